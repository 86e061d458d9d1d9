//! Validation of `dwFlags` and `dwLegacyKeySpec`.

use crate::error::{Nte, Result, ensure};

pub(crate) const MACHINE_KEY: u32 = 0x20;
pub(crate) const SILENT: u32 = 0x40;
pub(crate) const OVERWRITE: u32 = 0x80;
pub(crate) const PREFER_VBS: u32 = 0x1_0000;
pub(crate) const REQUIRE_VBS: u32 = 0x2_0000;
pub(crate) const PER_BOOT_KEY: u32 = 0x4_0000;
pub(crate) const PERSIST_ONLY: u32 = 0x4000_0000;
pub(crate) const PERSIST: u32 = 0x8000_0000;
/// The `*_SECURITY_INFORMATION` bits, which select parts of a security descriptor.
const SECURITY_INFORMATION: u32 = 0x1f;

/// `NCRYPT_SILENT_FLAG` is always allowed.
pub(crate) fn check(flags: u32, allowed: u32) -> Result {
    ensure(flags & !(allowed | SILENT) == 0, Nte::BadFlags)
}

/// For creating or importing a key, which never gets virtualization-based security (VBS).
pub(crate) fn check_new_key(flags: u32, also_allowed: u32) -> Result {
    let per_boot = if flags & (PREFER_VBS | REQUIRE_VBS) == 0 { 0 } else { PER_BOOT_KEY };
    check(flags, MACHINE_KEY | OVERWRITE | PREFER_VBS | REQUIRE_VBS | per_boot | also_allowed)?;
    ensure(flags & REQUIRE_VBS == 0, Nte::NotSupported)
}

/// For getting or setting the named property.
pub(crate) fn check_property(name: &str, flags: u32, also_allowed: u32) -> Result {
    if name == "Security Descr" {
        ensure(flags & SECURITY_INFORMATION != 0, Nte::BadFlags)?;
        check(flags, SECURITY_INFORMATION | also_allowed)
    } else {
        check(flags, PERSIST_ONLY | also_allowed)
    }
}

/// None, `AT_KEYEXCHANGE`, `AT_SIGNATURE`, or the `CERT_NCRYPT_KEY_SPEC` of a certificate's link to its key.
pub(crate) fn check_key_spec(key_spec: u32) -> Result {
    ensure(matches!(key_spec, 0..=2 | u32::MAX), Nte::InvalidParameter)
}
