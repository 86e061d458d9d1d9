//! Prevents a crash when the library is unloaded while a thread still runs its code, or has yet to run its destructors.

/// The C library delays unmapping while a thread has a destructor registered in this library.
struct Keep;

impl Drop for Keep {
    fn drop(&mut self) {}
}

thread_local! {
    static KEEP: Keep = const { Keep };
}

/// Keeps this library mapped until the calling thread exits, even after `dlclose`.
pub fn stay_mapped() {
    // Fails only while the thread exits.
    let _kept = KEEP.try_with(|_| ()).is_ok();
}
