//! Installs the provider. Every function needs administrator rights.

use std::path::Path;
use std::{fs, io};

use windows_sys::Win32::Foundation::{
    NTSTATUS, RtlNtStatusToDosError, STATUS_NOT_FOUND, STATUS_OBJECT_NAME_COLLISION,
};
use windows_sys::Win32::Security::Cryptography::{
    self as cng, CRYPT_LOCAL, NCRYPT_KEY_STORAGE_ALGORITHM as FUNCTION,
    NCRYPT_KEY_STORAGE_INTERFACE as INTERFACE,
};

use crate::text::wide;

/// The provider's name.
pub const NAME: &str = "Casemate Key Storage Provider";
/// The name of AWS's provider, which existing certificates and scripts refer to.
pub const CLOUDHSM_NAME: &str = "CloudHSM Key Storage Provider";
/// The provider's file name.
pub const DLL: &str = "casemate_ksp.dll";

const DEFAULT_CONTEXT: *const u16 = std::ptr::null();

fn explain(action: &str, error: &io::Error) -> io::Error {
    let denied = error.kind() == io::ErrorKind::PermissionDenied;
    let hint = if denied { "; run this command as an administrator" } else { "" };
    io::Error::new(error.kind(), format!("cannot {action}: {error}{hint}"))
}

fn check(action: &str, status: NTSTATUS, already_done: Option<NTSTATUS>) -> io::Result<()> {
    if status >= 0 || Some(status) == already_done {
        return Ok(());
    }
    // SAFETY: a table lookup without pointers.
    let code = unsafe { RtlNtStatusToDosError(status) };
    Err(explain(action, &io::Error::from_raw_os_error(code.cast_signed())))
}

/// Writes the DLL to System32, where CNG looks for providers.
///
/// # Errors
/// If the file cannot be written.
pub fn install(dll: &[u8]) -> io::Result<()> {
    let root =
        std::env::var_os("SystemRoot").ok_or_else(|| io::Error::other("SystemRoot is not set"))?;
    let path = Path::new(&root).join("System32").join(DLL);
    if fs::read(&path).is_ok_and(|installed| installed == dll) {
        return Ok(());
    }
    let replace = || {
        let (new, old) = (path.with_extension("new"), path.with_extension("old"));
        fs::write(&new, dll)?;
        // A loaded DLL can be renamed, but not overwritten or deleted.
        if path.exists() {
            fs::rename(&path, &old)?;
        }
        fs::rename(new, &path).inspect(|()| drop(fs::remove_file(old)))
    };
    replace().map_err(|error| explain(&format!("write {}", path.display()), &error))
}

/// Registers the DLL under a name, replacing any provider of that name. The default provider stays.
///
/// # Errors
/// If Windows refuses.
pub fn register(name: &str) -> io::Result<()> {
    let (action, name, mut dll) = (format!("register {name}"), wide(name), wide(DLL));
    let mut function = FUNCTION.cast_mut();
    let mut interface = cng::CRYPT_INTERFACE_REG {
        dwInterface: INTERFACE,
        dwFlags: CRYPT_LOCAL,
        cFunctions: 1,
        rgpszFunctions: &raw mut function,
    };
    let mut interfaces = &raw mut interface;
    let mut image = cng::CRYPT_IMAGE_REG {
        pszImage: dll.as_mut_ptr(),
        cInterfaces: 1,
        rgpInterfaces: &raw mut interfaces,
    };
    let provider = cng::CRYPT_PROVIDER_REG { pUM: &raw mut image, ..Default::default() };
    let (name, last) = (name.as_ptr(), cng::CRYPT_PRIORITY_BOTTOM);
    // SAFETY: the structures and NUL-terminated strings outlive both calls, which only read them.
    unsafe {
        check(
            &action,
            cng::BCryptRegisterProvider(name, cng::CRYPT_OVERWRITE, &raw const provider),
            None,
        )?;
        let status = cng::BCryptAddContextFunctionProvider(
            CRYPT_LOCAL,
            DEFAULT_CONTEXT,
            INTERFACE,
            FUNCTION,
            name,
            last,
        );
        check(&action, status, Some(STATUS_OBJECT_NAME_COLLISION))
    }
}

/// Removes a registration, if it exists.
///
/// # Errors
/// If Windows refuses.
pub fn unregister(name: &str) -> io::Result<()> {
    let (action, name) = (format!("unregister {name}"), wide(name));
    // SAFETY: the strings are NUL-terminated.
    unsafe {
        let status = cng::BCryptRemoveContextFunctionProvider(
            CRYPT_LOCAL,
            DEFAULT_CONTEXT,
            INTERFACE,
            FUNCTION,
            name.as_ptr(),
        );
        check(&action, status, Some(STATUS_NOT_FOUND))?;
        check(&action, cng::BCryptUnregisterProvider(name.as_ptr()), Some(STATUS_NOT_FOUND))
    }
}
