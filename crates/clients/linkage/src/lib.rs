//! Keeps a shared library from mixing allocators with the program that loads it.
//!
//! A library that is loaded with `RTLD_DEEPBIND` gets glibc's `malloc` and `free`, while glibc itself uses the
//! program's, such as jemalloc's. Memory must therefore be freed by the side that allocated it.
//! Each of our shared libraries for Linux links this crate with `use casemate_linkage as _;`. Its unsafe code calls glibc.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::ffi::c_char;
use std::ptr;

// AWS-LC calls these five functions if anything in the process defines them. The linker resolves a hidden weak
// symbol to null, so AWS-LC uses `malloc` and `free` alone, and its code stays as the FIPS build requires.
// This block must share a module with `realpath`, whose symbol makes the linker include the object file.
std::arch::global_asm!(
    ".irp hook, sdallocx, OPENSSL_memory_alloc, OPENSSL_memory_free, OPENSSL_memory_get_size, OPENSSL_memory_realloc",
    ".weak \\hook",
    ".hidden \\hook",
    ".endr",
    ".hidden realpath",
);

unsafe extern "C" {
    /// glibc's `realpath` under the name that `_FORTIFY_SOURCE` uses.
    fn __realpath_chk(path: *const c_char, resolved: *mut c_char, size: usize) -> *mut c_char;
}

/// Replaces `realpath` inside the library. In `canonicalize` and in backtraces, Rust's standard library has
/// `realpath` allocate the result, and then frees it itself.
///
/// # Safety
/// `path` is NUL-terminated, and `resolved` is null or has room for `PATH_MAX` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn realpath(path: *const c_char, resolved: *mut c_char) -> *mut c_char {
    const SIZE: usize = libc::PATH_MAX as usize;
    if !resolved.is_null() {
        // SAFETY: the caller's contract.
        return unsafe { __realpath_chk(path, resolved, SIZE) };
    }
    let mut buffer = [0; SIZE];
    // SAFETY: the caller's contract, and a buffer of the stated size.
    if unsafe { __realpath_chk(path, buffer.as_mut_ptr(), SIZE) }.is_null() {
        return ptr::null_mut();
    }
    // SAFETY: any size is valid.
    let copy = unsafe { libc::malloc(SIZE) }.cast::<[c_char; SIZE]>();
    if !copy.is_null() {
        // SAFETY: the allocation has the array's size.
        unsafe { copy.write(buffer) };
    }
    copy.cast()
}
