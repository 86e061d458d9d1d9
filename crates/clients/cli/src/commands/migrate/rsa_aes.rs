//! `CKM_RSA_AES_KEY_WRAP`, which the `cryptoki` crate lacks.

use std::ffi::c_ulong;

use cryptoki::mechanism::rsa::PkcsOaepParams;
use cryptoki::mechanism::vendor_defined::VendorDefinedMechanism;
use cryptoki::mechanism::{Mechanism, MechanismType};

use super::template::ulong;

/// The size of the key that the token generates for each wrap.
pub(super) const AES_BITS: u64 = 256;

/// `CK_RSA_AES_KEY_WRAP_PARAMS`
#[repr(C)]
#[cfg_attr(windows, repr(packed))]
pub(super) struct RsaAesParams<'a> {
    aes_bits: c_ulong,
    oaep: &'a PkcsOaepParams<'a>,
}

impl<'a> RsaAesParams<'a> {
    pub(super) fn new(oaep: &'a PkcsOaepParams<'a>) -> Self {
        Self { aes_bits: ulong(AES_BITS), oaep }
    }

    #[expect(
        unsafe_code,
        reason = "cryptoki constructs only the types that it knows, and vendors'"
    )]
    pub(super) fn mechanism(&self) -> Mechanism<'_> {
        let number = ulong(casemate_sdk::MechanismType::RsaAesKeyWrap.number());
        // SAFETY: `MechanismType` is a transparent wrapper of a `CK_ULONG`, and is only passed on to the module.
        let kind = unsafe { std::mem::transmute::<c_ulong, MechanismType>(number) };
        Mechanism::VendorDefined(VendorDefinedMechanism::new(kind, Some(self)))
    }
}
