//! Overwrites the copies of secrets that no type owns: in freed memory, on the stack, and in buffers that are reused.

use std::alloc::{GlobalAlloc, Layout, System};
use std::io;
use std::mem::MaybeUninit;

use crate::ffi;

/// How far [`stack`] reaches below its caller.
const STACK_BYTES: usize = 128 << 10;

/// Zeroes memory with a write that the compiler cannot remove.
pub fn bytes(memory: &mut [u8]) {
    // SAFETY: the pointer and the length are those of one slice.
    unsafe { ffi::OPENSSL_cleanse(memory.as_mut_ptr().cast(), memory.len()) }
}

/// Removes up to `count` bytes from the front of a buffer, and leaves nothing in the capacity that this frees.
pub fn drain(buffer: &mut Vec<u8>, count: usize) {
    let count = count.min(buffer.len());
    if count > 0 {
        let kept = buffer.len() - count;
        buffer.copy_within(count.., 0);
        bytes(&mut buffer[kept..]);
        buffer.truncate(kept);
    }
}

/// Zeroes the stack frames of the calls that the caller has made, where every move of a value has left a copy.
#[inline(never)]
pub fn stack() {
    let mut frames = MaybeUninit::<[u8; STACK_BYTES]>::uninit();
    // SAFETY: the pointer is valid for writes of that length, and nothing is read.
    unsafe { ffi::OPENSSL_cleanse(frames.as_mut_ptr().cast(), STACK_BYTES) }
}

/// A reader that zeroes the buffer it is given, and then reports `WouldBlock`.
///
/// rustls decrypts records in its receive buffer and leaves them there. Only `read_tls` exposes that buffer.
pub struct Reader {
    /// How much of the buffer can hold a secret.
    pub bytes_max: usize,
}

impl io::Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.bytes_max.min(buffer.len());
        bytes(&mut buffer[..length]);
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// The system's allocator, except that it zeroes each block before it frees or moves it. AWS-LC's own does the same.
pub struct Allocator;

// SAFETY: `System` provides every block. The default `realloc` calls `alloc` and `dealloc`.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both functions have the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both functions have the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller gives up a live block of this size.
        unsafe { ffi::OPENSSL_cleanse(block.cast(), layout.size()) };
        // SAFETY: `System` allocated the block with this layout.
        unsafe { System.dealloc(block, layout) }
    }
}
