//! Mechanisms and their parameters as C structures.

use std::ffi::c_void;
use std::ptr;

use cryptoki_sys as ck;

use crate::call::ulong;

/// A mechanism with its parameter.
#[derive(Clone, Copy, Debug)]
pub struct Mechanism<'a>(pub ck::CK_MECHANISM_TYPE, pub Parameter<'a>);

/// The parameter of a mechanism.
#[derive(Clone, Copy, Debug)]
pub enum Parameter<'a> {
    /// NULL.
    None,
    /// Raw bytes, such as an IV.
    Bytes(&'a [u8]),
    /// A `CK_ULONG`: `CK_MAC_GENERAL_PARAMS`, or the handle of a key.
    Number(ck::CK_ULONG),
    /// `CK_KEY_DERIVATION_STRING_DATA`
    Data(&'a [u8]),
    /// `CK_GCM_PARAMS`
    Gcm {
        /// The caller's IV.
        iv: &'a [u8],
        /// Additional authenticated data.
        aad: &'a [u8],
        /// The length of the tag.
        tag_bits: ck::CK_ULONG,
    },
    /// `CK_RSA_PKCS_PSS_PARAMS`
    Pss {
        /// The digest mechanism.
        hash: ck::CK_MECHANISM_TYPE,
        /// The mask generation function.
        mgf: ck::CK_RSA_PKCS_MGF_TYPE,
        /// The length of the salt.
        salt: ck::CK_ULONG,
    },
    /// `CK_RSA_PKCS_OAEP_PARAMS`
    Oaep {
        /// The digest mechanism.
        hash: ck::CK_MECHANISM_TYPE,
        /// The mask generation function.
        mgf: ck::CK_RSA_PKCS_MGF_TYPE,
        /// The label.
        label: &'a [u8],
    },
    /// `CK_ECDH1_DERIVE_PARAMS` without a key derivation function.
    Ecdh {
        /// The peer's public key.
        public: &'a [u8],
    },
    /// `CK_HKDF_PARAMS`, extract and expand.
    Hkdf {
        /// The digest mechanism.
        hash: ck::CK_MECHANISM_TYPE,
        /// The salt, none if empty.
        salt: &'a [u8],
        /// The info.
        info: &'a [u8],
    },
    /// `CK_PKCS5_PBKD2_PARAMS2`
    Pbkdf2 {
        /// `CKP_PKCS5_PBKD2_HMAC_*`
        prf: ck::CK_ULONG,
        /// The salt.
        salt: &'a [u8],
        /// The iteration count.
        rounds: ck::CK_ULONG,
        /// The password.
        password: &'a [u8],
    },
    /// `CK_SIGN_ADDITIONAL_CONTEXT`
    Context(&'a [u8]),
}

impl Mechanism<'_> {
    #[expect(clippy::too_many_lines, reason = "one match arm per parameter structure")]
    /// Builds the C structures, which are valid while `call` runs. The module only reads the bytes that they point to.
    #[inline]
    pub(crate) fn with<T>(&self, call: impl FnOnce(*mut ck::CK_MECHANISM) -> T) -> T {
        match self.1 {
            Parameter::None => self.with_pointer(ptr::null(), 0, call),
            Parameter::Bytes(bytes) => self.with_pointer(bytes.as_ptr().cast(), bytes.len(), call),
            Parameter::Number(number) => self.with_structure(&number, call),
            Parameter::Data(data) => {
                let (data, length) = raw_parts(data);
                let data = ck::CK_KEY_DERIVATION_STRING_DATA { pData: data, ulLen: length };
                self.with_structure(&data, call)
            }
            Parameter::Gcm { iv, aad, tag_bits } => {
                let ((iv, iv_length), (aad, aad_length)) = (raw_parts(iv), raw_parts(aad));
                let gcm = ck::CK_GCM_PARAMS {
                    pIv: iv,
                    ulIvLen: iv_length,
                    ulIvBits: iv_length.saturating_mul(8),
                    pAAD: aad,
                    ulAADLen: aad_length,
                    ulTagBits: tag_bits,
                };
                self.with_structure(&gcm, call)
            }
            Parameter::Pss { hash, mgf, salt } => {
                let pss = ck::CK_RSA_PKCS_PSS_PARAMS { hashAlg: hash, mgf, sLen: salt };
                self.with_structure(&pss, call)
            }
            Parameter::Oaep { hash, mgf, label } => {
                let (label, length) = raw_parts(label);
                let oaep = ck::CK_RSA_PKCS_OAEP_PARAMS {
                    hashAlg: hash,
                    mgf,
                    source: ck::CKZ_DATA_SPECIFIED,
                    pSourceData: label.cast(),
                    ulSourceDataLen: length,
                };
                self.with_structure(&oaep, call)
            }
            Parameter::Ecdh { public } => {
                let (public, length) = raw_parts(public);
                let ecdh = ck::CK_ECDH1_DERIVE_PARAMS {
                    kdf: ck::CKD_NULL,
                    ulSharedDataLen: 0,
                    pSharedData: ptr::null_mut(),
                    ulPublicDataLen: length,
                    pPublicData: public,
                };
                self.with_structure(&ecdh, call)
            }
            Parameter::Hkdf { hash, salt, info } => {
                let null = salt.is_empty();
                let ((salt, salt_length), (info, info_length)) = (raw_parts(salt), raw_parts(info));
                let hkdf = ck::CK_HKDF_PARAMS {
                    bExtract: ck::CK_TRUE,
                    bExpand: ck::CK_TRUE,
                    prfHashMechanism: hash,
                    ulSaltType: if null { ck::CKF_HKDF_SALT_NULL } else { ck::CKF_HKDF_SALT_DATA },
                    pSalt: salt,
                    ulSaltLen: salt_length,
                    hSaltKey: 0,
                    pInfo: info,
                    ulInfoLen: info_length,
                };
                self.with_structure(&hkdf, call)
            }
            Parameter::Pbkdf2 { prf, salt, rounds, password } => {
                let ((salt, salt_length), (password, length)) =
                    (raw_parts(salt), raw_parts(password));
                let pbkdf2 = ck::CK_PKCS5_PBKD2_PARAMS2 {
                    saltSource: ck::CKZ_SALT_SPECIFIED,
                    pSaltSourceData: salt.cast(),
                    ulSaltSourceDataLen: salt_length,
                    iterations: rounds,
                    prf,
                    pPrfData: ptr::null_mut(),
                    ulPrfDataLen: 0,
                    pPassword: password,
                    ulPasswordLen: length,
                };
                self.with_structure(&pbkdf2, call)
            }
            Parameter::Context(context) => {
                let (context, length) = raw_parts(context);
                let context = ck::CK_SIGN_ADDITIONAL_CONTEXT {
                    hedgeVariant: ck::CKH_HEDGE_PREFERRED,
                    pContext: context,
                    ulContextLen: length,
                };
                self.with_structure(&context, call)
            }
        }
    }

    fn with_structure<S, T>(
        &self,
        structure: &S,
        call: impl FnOnce(*mut ck::CK_MECHANISM) -> T,
    ) -> T {
        self.with_pointer(ptr::from_ref(structure).cast(), size_of::<S>(), call)
    }

    fn with_pointer<T>(
        &self,
        parameter: *const c_void,
        length: usize,
        call: impl FnOnce(*mut ck::CK_MECHANISM) -> T,
    ) -> T {
        let mut mechanism = ck::CK_MECHANISM {
            mechanism: self.0,
            pParameter: parameter.cast_mut(),
            ulParameterLen: ulong(length),
        };
        call(&raw mut mechanism)
    }
}

/// Pointer and length. The cast is needed because the C structures do not use `const`.
#[inline]
fn raw_parts(bytes: &[u8]) -> (*mut ck::CK_BYTE, ck::CK_ULONG) {
    (bytes.as_ptr().cast_mut(), ulong(bytes.len()))
}
