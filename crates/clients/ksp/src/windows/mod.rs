//! The FFI boundary with Windows.
//!
//! Every `unsafe fn` here relies on CNG's contract: a pointer is null or valid for the call, a buffer
//! has its stated length, and a string is NUL-terminated.
#![expect(clippy::multiple_unsafe_ops_per_block, reason = "one contract covers a call's pointers")]

mod abi;
mod enumeration;
mod host;
mod keys;
mod operations;
mod providers;
pub mod registration;
mod unsupported;

use windows_sys::Win32::Security::Cryptography::{
    BCRYPT_INTERFACE_VERSION, NCRYPT_KEY_STORAGE_FUNCTION_TABLE,
};
use windows_sys::core::{HRESULT, PCWSTR};

static TABLE: NCRYPT_KEY_STORAGE_FUNCTION_TABLE = NCRYPT_KEY_STORAGE_FUNCTION_TABLE {
    Version: BCRYPT_INTERFACE_VERSION { MajorVersion: 1, MinorVersion: 0 },
    OpenProvider: Some(providers::open),
    GetProviderProperty: Some(providers::get_property),
    SetProviderProperty: Some(providers::set_property),
    IsAlgSupported: Some(providers::is_algorithm_supported),
    FreeProvider: Some(providers::free),
    EnumAlgorithms: Some(enumeration::algorithms),
    EnumKeys: Some(enumeration::keys),
    FreeBuffer: Some(enumeration::free_buffer),
    OpenKey: Some(keys::open),
    CreatePersistedKey: Some(keys::create),
    GetKeyProperty: Some(keys::get_property),
    SetKeyProperty: Some(keys::set_property),
    FinalizeKey: Some(keys::finalize),
    ImportKey: Some(keys::import),
    ExportKey: Some(keys::export),
    DeleteKey: Some(keys::delete),
    FreeKey: Some(keys::free),
    SignHash: Some(operations::sign),
    VerifySignature: Some(operations::verify),
    Encrypt: Some(operations::crypt::<true>),
    Decrypt: Some(operations::crypt::<false>),
    SecretAgreement: Some(operations::agree),
    DeriveKey: Some(operations::derive),
    FreeSecret: Some(operations::free_secret),
    PromptUser: Some(unsupported::prompt_user),
    NotifyChangeKey: Some(unsupported::notify_change_key),
    KeyDerivation: Some(unsupported::key_derivation),
    CreateClaim: Some(unsupported::create_claim),
    VerifyClaim: Some(unsupported::verify_claim),
};

#[unsafe(no_mangle)]
unsafe extern "system" fn GetKeyStorageInterface(
    _name: PCWSTR,
    table: *mut *const NCRYPT_KEY_STORAGE_FUNCTION_TABLE,
    _flags: u32,
) -> HRESULT {
    abi::enter(|| {
        host::pin_library()?;
        // SAFETY: CNG's contract.
        unsafe { abi::Place::new(table) }?.set(&raw const TABLE);
        Ok(())
    })
}
