//! Installs the global allocator, which wipes memory when it is freed, and tunes glibc's `malloc`
//! underneath it.

#[global_allocator]
static ALLOCATOR: casemate_crypto::wipe::Allocator = casemate_crypto::wipe::Allocator;

/// Makes glibc map each buffer of 128 KiB or more separately, so that freeing it returns the memory
/// to the system.
///
/// By default, glibc raises that threshold to the largest buffer freed so far. Freed event buffers
/// then stay in each of its arenas, which triples the memory of a busy front end.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "no library wraps mallopt")]
pub(crate) fn release_large_buffers() {
    // SAFETY: `mallopt` takes no pointer, and glibc documents this parameter and value.
    unsafe { nix::libc::mallopt(nix::libc::M_MMAP_THRESHOLD, 128 << 10) };
}

#[cfg(not(target_env = "gnu"))]
pub(crate) const fn release_large_buffers() {}
