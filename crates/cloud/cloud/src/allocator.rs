//! The allocator, which wipes what it frees, and the settings of glibc's beneath it.

#[global_allocator]
static ALLOCATOR: casemate_crypto::wipe::Allocator = casemate_crypto::wipe::Allocator;

/// Has large buffers mapped separately, so that freeing one returns its memory.
///
/// By default glibc raises this threshold to the largest buffer freed so far. The buffers of events
/// then stay behind in each of its arenas, which triples the memory of a busy front end.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "no library wraps mallopt")]
pub(crate) fn release_large_buffers() {
    // SAFETY: `mallopt` takes no pointer, and glibc documents this parameter and value.
    unsafe { nix::libc::mallopt(nix::libc::M_MMAP_THRESHOLD, 128 << 10) };
}

#[cfg(not(target_env = "gnu"))]
pub(crate) const fn release_large_buffers() {}
