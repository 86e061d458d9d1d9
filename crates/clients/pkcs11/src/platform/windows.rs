//! The Windows loader.

pub(crate) use std::io::stderr as standard_error;

use windows_sys::Win32::Foundation::HMODULE;
use windows_sys::Win32::System::LibraryLoader as loader;

/// Returns this DLL, which from then on survives `FreeLibrary`: a DNS lookup may still run in it.
fn pin() -> Option<HMODULE> {
    static ANCHOR: u16 = 0;
    let flags =
        loader::GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS | loader::GET_MODULE_HANDLE_EX_FLAG_PIN;
    let mut module = HMODULE::default();
    // SAFETY: the address is only looked up, and `module` is writable.
    let found = unsafe { loader::GetModuleHandleExW(flags, &raw const ANCHOR, &raw mut module) };
    (found != 0).then_some(module)
}

/// Pins the DLL; Windows has no `fork`. Returns whether that succeeded.
pub(crate) fn attach(_in_child: extern "C" fn()) -> bool {
    pin().is_some()
}

pub(crate) fn loaded_as_cloudhsm() -> bool {
    // SAFETY: the name is NUL-terminated.
    pin() == Some(unsafe { loader::GetModuleHandleW(windows_sys::w!("cloudhsm_pkcs11.dll")) })
}
