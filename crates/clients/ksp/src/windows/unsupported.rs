//! Functions for dialogs, change notification, symmetric keys and attestation.

use windows_sys::Win32::Foundation::{HANDLE, NTE_NOT_SUPPORTED};
use windows_sys::Win32::Security::Cryptography::BCryptBufferDesc as List;
use windows_sys::core::{HRESULT, PCWSTR};

macro_rules! unsupported {
    ($($name:ident($($parameter:ty),*);)*) => {$(
        pub(super) extern "system" fn $name($(_: $parameter),*) -> HRESULT {
            NTE_NOT_SUPPORTED
        }
    )*};
}

unsupported! {
    prompt_user(usize, usize, PCWSTR, u32);
    notify_change_key(usize, *mut HANDLE, u32);
    key_derivation(usize, usize, *const List, *mut u8, u32, *mut u32, u32);
    create_claim(usize, usize, usize, u32, *const List, *mut u8, u32, *mut u32, u32);
    verify_claim(usize, usize, usize, u32, *const List, *const u8, u32, *mut List, u32);
}
