//! Converts `CK_MECHANISM` to the SDK's types, using the parameter form in the mechanism table.
//!
//! A parameter passed to a mechanism that takes none is ignored, as in other modules. Source: PKCS#11 3.2 §6.

use casemate_sdk::{
    EcdhKdf, Functions, Hash, Hedge, KdfField, KeyType, Mechanism, MechanismRow, MechanismType,
    Oaep, ParameterForm, Parameters, Salt, cloudhsm,
};
use cryptoki_sys as ck;

use crate::abi;
use crate::code::{Code, Result};
use crate::gcm_iv::IvBuffer;
use crate::token::Token;
use crate::ulong::widen;

mod cloudhsm_kdf;

/// A mechanism with its parsed parameters.
pub(crate) struct Chosen {
    pub(crate) row: &'static MechanismRow,
    parameters: Parameters,
    /// The IV of `CKM_AES_GCM`, if a generated one would fit there.
    pub(crate) iv: Option<IvBuffer>,
}

impl Chosen {
    /// For encryption and wrapping: lets the HSM generate the IV if the caller asks for that, and returns the buffer
    /// for it.
    pub(crate) fn request_iv(&mut self, token: &Token) -> Option<IvBuffer> {
        if let (Some(buffer), Parameters::Gcm { iv, .. }) = (&self.iv, &mut self.parameters)
            && token.ivs.generates(&token.client, buffer)
        {
            iv.clear();
            return self.iv.take();
        }
        None
    }

    /// If the IV has only zeros, returns the same mechanism with a generated IV, whose result has the same length.
    pub(crate) fn without_zero_iv(&self) -> Option<Mechanism> {
        let Parameters::Gcm { iv, aad, tag_bits } = &self.parameters else { return None };
        let is_zero = !iv.is_empty() && iv.iter().all(|byte| *byte == 0);
        (is_zero && self.row.mechanism == MechanismType::AesGcm).then(|| {
            let gcm = Parameters::Gcm { iv: Vec::new(), aad: aad.clone(), tag_bits: *tag_bits };
            Mechanism::new(MechanismType::AesGcm, gcm)
        })
    }
}

impl From<Chosen> for Mechanism {
    fn from(chosen: Chosen) -> Self {
        Self::new(chosen.row.mechanism, chosen.parameters)
    }
}

/// The size limit of a variable-length field in a parameter.
const FIELD_BYTES_MAX: ck::CK_ULONG = 1 << 20;
/// The longest GCM IV that `ulIvBits` alone can state.
const IV_BITS_MAX: ck::CK_ULONG = 128;
/// The most fields in an SP 800-108 input.
const KDF_FIELDS_MAX: ck::CK_ULONG = 64;

const INVALID: Code = Code::MECHANISM_PARAM_INVALID;

/// Looks up a mechanism by its own number or by AWS's, which is valid in every profile.
pub(crate) fn look_up(number: ck::CK_MECHANISM_TYPE) -> Result<&'static MechanismRow> {
    let aliased = || cloudhsm::mechanism_alias(widen(number)).map(|alias| alias.mechanism);
    let known = MechanismType::from_number(widen(number)).or_else(aliased);
    known.map(MechanismType::row).ok_or(Code::MECHANISM_INVALID)
}

/// Looks up a mechanism for a function.
///
/// # Errors
/// `CKR_ARGUMENTS_BAD` for NULL, `CKR_MECHANISM_INVALID` if it is unknown or lacks this function.
///
/// # Safety
/// The caller's contract ([`crate::abi`]).
pub(crate) unsafe fn row(
    pointer: *const ck::CK_MECHANISM,
    function: Functions,
) -> Result<&'static MechanismRow> {
    // SAFETY: the caller's contract.
    let number = unsafe { abi::read(pointer) }?.mechanism;
    let row = look_up(number)
        .map_err(|code| code.because(format_args!("mechanism {number:#x} is not supported")))?;

    // GnuTLS 3.7 generates Ed25519 pairs with the signature mechanism.
    if row.mechanism == MechanismType::Eddsa && function == Functions::GENERATE_KEY_PAIR {
        return look_up(ck::CKM_EC_EDWARDS_KEY_PAIR_GEN);
    }
    if !row.functions.contains(function) {
        let cause = format_args!("{} does not work with this function", row.name);
        return Err(Code::MECHANISM_INVALID.because(cause));
    }
    Ok(row)
}

/// Reads a mechanism for a function.
///
/// # Errors
/// As [`row`], and `CKR_MECHANISM_PARAM_INVALID`.
///
/// # Safety
/// The caller's contract, for the parameter and for what it points at.
pub(crate) unsafe fn read(
    token: &Token,
    pointer: *const ck::CK_MECHANISM,
    function: Functions,
) -> Result<Chosen> {
    // SAFETY: the caller's contract.
    let row = unsafe { row(pointer, function) }?;
    // SAFETY: the caller's contract; `row` saw that it is not null.
    let mechanism = unsafe { abi::read(pointer) }?;
    let raw = Raw { pointer: mechanism.pParameter, length: mechanism.ulParameterLen };
    // SAFETY: the caller's contract.
    let parameters = unsafe { parameter(token, row, &raw) }.map_err(|code| {
        code.because(format_args!("the parameter of {} is invalid or not supported", row.name))
    })?;
    let mut chosen = Chosen { row, parameters, iv: None };
    if let (MechanismType::AesGcm, Parameters::Gcm { iv, .. }) = (row.mechanism, &chosen.parameters)
    {
        // SAFETY: `parameter` has read this structure, and both of its layouts start with `pIv`.
        let pointer = unsafe { raw.pointer.cast::<*mut u8>().read_unaligned() };
        // SAFETY: the documented contract for generated IVs.
        chosen.iv = unsafe { IvBuffer::new(pointer, iv) };
    }
    Ok(chosen)
}

/// An unparsed mechanism parameter.
struct Raw {
    pointer: *mut std::ffi::c_void,
    length: ck::CK_ULONG,
}

impl Raw {
    const fn is_absent(&self) -> bool {
        self.length == 0
    }

    /// Reads the parameter as a `T`, whose size it must have.
    unsafe fn as_structure<T: Copy>(&self) -> Result<T> {
        if usize::try_from(self.length) != Ok(size_of::<T>()) || self.pointer.is_null() {
            return Err(INVALID);
        }
        // SAFETY: not null and, by the caller's contract, as long as `T`, which is plain C data.
        Ok(unsafe { self.pointer.cast::<T>().read_unaligned() })
    }

    unsafe fn bytes(&self) -> Result<Vec<u8>> {
        // SAFETY: the caller's contract.
        unsafe { field(self.pointer.cast(), self.length) }
    }
}

/// Copies a field of a parameter.
unsafe fn field(pointer: *const u8, length: ck::CK_ULONG) -> Result<Vec<u8>> {
    if length > FIELD_BYTES_MAX {
        return Err(INVALID);
    }
    // SAFETY: the caller's contract.
    let bytes = unsafe { abi::slice(pointer, length) };
    bytes.map(<[u8]>::to_vec).map_err(|code| code.instead_of(Code::ARGUMENTS_BAD, INVALID.0))
}

unsafe fn parameter(token: &Token, row: &MechanismRow, raw: &Raw) -> Result<Parameters> {
    let absent = raw.is_absent();
    #[expect(
        clippy::multiple_unsafe_ops_per_block,
        reason = "all arms share the caller's contract"
    )]
    // SAFETY: for every arm, the caller's contract is passed on.
    let parameter = unsafe {
        match row.parameter {
            ParameterForm::None => Parameters::None,
            ParameterForm::Eddsa | ParameterForm::MlDsa if absent => Parameters::None,
            // Key wrap has a default IV.
            ParameterForm::Iv if absent && key_wrap_iv_bytes(row).is_some() => Parameters::None,
            ParameterForm::Iv if usize::try_from(raw.length) != Ok(iv_bytes(row)) => {
                return Err(INVALID);
            }
            ParameterForm::Iv => Parameters::Iv(raw.bytes()?),
            ParameterForm::Counter => {
                let counter = raw.as_structure::<ck::CK_AES_CTR_PARAMS>()?;
                Parameters::Counter { bits: widen(counter.ulCounterBits), block: counter.cb }
            }
            ParameterForm::Gcm => gcm(raw, row.mechanism == MechanismType::CloudHsmAesGcm)?,
            ParameterForm::Oaep => Parameters::Oaep(oaep(&raw.as_structure()?)?),
            ParameterForm::Pss => pss(&raw.as_structure()?)?,
            ParameterForm::RsaAes => rsa_aes(&raw.as_structure()?)?,
            ParameterForm::Ecdh => ecdh(&raw.as_structure()?)?,
            ParameterForm::Eddsa => eddsa(&raw.as_structure()?)?,
            ParameterForm::MlDsa => ml_dsa(&raw.as_structure()?)?,
            ParameterForm::MacLength => {
                Parameters::MacLength(widen(raw.as_structure::<ck::CK_MAC_GENERAL_PARAMS>()?))
            }
            ParameterForm::Hkdf => hkdf(token, &raw.as_structure()?)?,
            ParameterForm::Pbkdf2 => pbkdf2(raw)?,
            ParameterForm::CounterKdf if row.mechanism == MechanismType::CloudHsmCounterKdf => {
                cloudhsm_kdf::read(raw.as_structure()?)?
            }
            ParameterForm::CounterKdf => counter_kdf(&raw.as_structure()?)?,
            ParameterForm::Data => {
                let data = raw.as_structure::<ck::CK_KEY_DERIVATION_STRING_DATA>()?;
                Parameters::Data(field(data.pData, data.ulLen)?)
            }
            ParameterForm::CbcData => {
                let cbc = raw.as_structure::<ck::CK_AES_CBC_ENCRYPT_DATA_PARAMS>()?;
                Parameters::CbcData { iv: cbc.iv, data: field(cbc.pData, cbc.length)? }
            }
            ParameterForm::Envelope => Parameters::Envelope { aad: raw.bytes()? },
            ParameterForm::Key => {
                let handle = raw.as_structure::<ck::CK_OBJECT_HANDLE>()?;
                Parameters::Key(token.objects.get(handle, Code::KEY_HANDLE_INVALID)?)
            }
        }
    };
    Ok(parameter)
}

fn iv_bytes(row: &MechanismRow) -> usize {
    let block = if row.key_types == [KeyType::Des3] { 8 } else { 16 };
    key_wrap_iv_bytes(row).unwrap_or(block)
}

/// The length of a key wrap's optional IV (RFC 3394, RFC 5649).
#[expect(clippy::wildcard_enum_match_arm, reason = "the others are not key wraps")]
const fn key_wrap_iv_bytes(row: &MechanismRow) -> Option<usize> {
    match row.mechanism {
        MechanismType::AesKeyWrap
        | MechanismType::CloudHsmAesKeyWrapNoPad
        | MechanismType::CloudHsmAesKeyWrapPkcs5Pad => Some(8),
        MechanismType::AesKeyWrapPad | MechanismType::AesKeyWrapKwp => Some(4),
        MechanismType::CloudHsmAesKeyWrapZeroPad => Some(0),
        _ => None,
    }
}

/// The hash that a digest mechanism names.
fn hash(mechanism: ck::CK_MECHANISM_TYPE) -> Result<Hash> {
    let row = MechanismType::from_number(widen(mechanism)).ok_or(INVALID)?.row();
    let digest = row.functions.contains(Functions::DIGEST).then_some(row.hash).flatten();
    digest.ok_or(INVALID)
}

fn mgf(mgf: ck::CK_RSA_PKCS_MGF_TYPE) -> Result<Hash> {
    let hash = match mgf {
        ck::CKG_MGF1_SHA1 => Hash::Sha1,
        ck::CKG_MGF1_SHA224 => Hash::Sha224,
        ck::CKG_MGF1_SHA256 => Hash::Sha256,
        ck::CKG_MGF1_SHA384 => Hash::Sha384,
        ck::CKG_MGF1_SHA512 => Hash::Sha512,
        ck::CKG_MGF1_SHA3_224 => Hash::Sha3_224,
        ck::CKG_MGF1_SHA3_256 => Hash::Sha3_256,
        ck::CKG_MGF1_SHA3_384 => Hash::Sha3_384,
        ck::CKG_MGF1_SHA3_512 => Hash::Sha3_512,
        _ => return Err(INVALID),
    };
    Ok(hash)
}

/// `CK_GCM_PARAMS`, also without `ulIvBits` as before PKCS#11 2.40.
#[repr(C)]
#[cfg_attr(windows, repr(packed))]
#[derive(Clone, Copy)]
struct OldGcm {
    iv: *mut u8,
    iv_length: ck::CK_ULONG,
    aad: *mut u8,
    aad_length: ck::CK_ULONG,
    tag_bits: ck::CK_ULONG,
}

/// `ulIvBits` counts only where `ulIvLen` is missing, because many programs leave it uninitialized.
fn gcm_iv_length(parameter: &ck::CK_GCM_PARAMS, iv_in_ciphertext: bool) -> ck::CK_ULONG {
    let bits = parameter.ulIvBits;
    let counts = parameter.ulIvLen == 0
        && !iv_in_ciphertext
        && bits.is_multiple_of(8)
        && bits <= IV_BITS_MAX;
    if counts { bits / 8 } else { parameter.ulIvLen }
}

unsafe fn gcm(raw: &Raw, iv_in_ciphertext: bool) -> Result<Parameters> {
    let old = if usize::try_from(raw.length) == Ok(size_of::<OldGcm>()) {
        // SAFETY: the caller's contract.
        unsafe { raw.as_structure::<OldGcm>() }?
    } else {
        // SAFETY: the caller's contract.
        let new = unsafe { raw.as_structure::<ck::CK_GCM_PARAMS>() }?;
        OldGcm {
            iv: new.pIv,
            iv_length: gcm_iv_length(&new, iv_in_ciphertext),
            aad: new.pAAD,
            aad_length: new.ulAADLen,
            tag_bits: new.ulTagBits,
        }
    };
    // An empty IV would make the HSM generate one, with no place to return it.
    if (old.iv_length == 0 && !iv_in_ciphertext) || old.tag_bits > 128 {
        return Err(INVALID);
    }
    // Programs that pass no IV buffer may still state the IV's length.
    let iv_length = if iv_in_ciphertext && old.iv.is_null() { 0 } else { old.iv_length };
    // SAFETY: the caller's contract.
    let iv = unsafe { field(old.iv, iv_length) }?;
    // SAFETY: the caller's contract.
    let aad = unsafe { field(old.aad, old.aad_length) }?;
    Ok(Parameters::Gcm { iv, aad, tag_bits: widen(old.tag_bits) })
}

unsafe fn oaep(parameter: &ck::CK_RSA_PKCS_OAEP_PARAMS) -> Result<Oaep> {
    // Some callers leave the source 0 when there is no label.
    let labelled = parameter.ulSourceDataLen != 0;
    if labelled && parameter.source != ck::CKZ_DATA_SPECIFIED {
        return Err(INVALID);
    }
    // SAFETY: the caller's contract.
    let label = unsafe { field(parameter.pSourceData.cast(), parameter.ulSourceDataLen) }?;
    Ok(Oaep { hash: hash(parameter.hashAlg)?, mgf: mgf(parameter.mgf)?, label })
}

fn pss(parameter: &ck::CK_RSA_PKCS_PSS_PARAMS) -> Result<Parameters> {
    let (hash, mgf) = (hash(parameter.hashAlg)?, mgf(parameter.mgf)?);
    Ok(Parameters::Pss { hash, mgf, salt_len: widen(parameter.sLen) })
}

unsafe fn rsa_aes(parameter: &ck::CK_RSA_AES_KEY_WRAP_PARAMS) -> Result<Parameters> {
    // SAFETY: the caller's contract.
    let inner = unsafe { abi::read(parameter.pOAEPParams) }.map_err(|_code| INVALID)?;
    // SAFETY: the caller's contract.
    let oaep = unsafe { oaep(&inner) }?;
    Ok(Parameters::RsaAes { aes_bits: widen(parameter.ulAESKeyBits), oaep })
}

unsafe fn ecdh(parameter: &ck::CK_ECDH1_DERIVE_PARAMS) -> Result<Parameters> {
    // SAFETY: the caller's contract.
    let shared_data = unsafe { field(parameter.pSharedData, parameter.ulSharedDataLen) }?;
    // SAFETY: the caller's contract.
    let public_key = unsafe { field(parameter.pPublicData, parameter.ulPublicDataLen) }?;
    let kdf = EcdhKdf::from_number(widen(parameter.kdf)).ok_or(INVALID)?;
    Ok(Parameters::Ecdh { kdf, shared_data, public_key })
}

unsafe fn eddsa(parameter: &ck::CK_EDDSA_PARAMS) -> Result<Parameters> {
    // SAFETY: the caller's contract.
    let context = unsafe { field(parameter.pContextData, parameter.ulContextDataLen) }?;
    Ok(Parameters::Eddsa { prehash: parameter.phFlag != ck::CK_FALSE, context })
}

unsafe fn ml_dsa(parameter: &ck::CK_SIGN_ADDITIONAL_CONTEXT) -> Result<Parameters> {
    // SAFETY: the caller's contract.
    let context = unsafe { field(parameter.pContext, parameter.ulContextLen) }?;
    let hedge = match parameter.hedgeVariant {
        ck::CKH_HEDGE_PREFERRED => Hedge::Preferred,
        ck::CKH_HEDGE_REQUIRED => Hedge::Required,
        ck::CKH_DETERMINISTIC_REQUIRED => Hedge::Deterministic,
        _ => return Err(INVALID),
    };
    Ok(Parameters::MlDsa { hedge, context })
}

unsafe fn hkdf(token: &Token, parameter: &ck::CK_HKDF_PARAMS) -> Result<Parameters> {
    let salt = match parameter.ulSaltType {
        // The standard ignores the salt of an expansion, so programs leave its type 0.
        0 if parameter.bExtract == 0 => Salt::None,
        ck::CKF_HKDF_SALT_NULL => Salt::None,
        ck::CKF_HKDF_SALT_DATA => {
            // SAFETY: the caller's contract.
            Salt::Data(unsafe { field(parameter.pSalt, parameter.ulSaltLen) }?)
        }
        ck::CKF_HKDF_SALT_KEY => {
            Salt::Key(token.objects.get(parameter.hSaltKey, Code::KEY_HANDLE_INVALID)?)
        }
        _ => return Err(INVALID),
    };
    // SAFETY: the caller's contract.
    let info = unsafe { field(parameter.pInfo, parameter.ulInfoLen) }?;
    let (extract, expand) = (parameter.bExtract != 0, parameter.bExpand != 0);
    // Programs written for wolfPKCS11 name the HMAC in place of its hash.
    let hmac =
        MechanismType::from_number(widen(parameter.prfHashMechanism)).filter(|it| it.is_hmac());
    let hash =
        hmac.and_then(|it| it.row().hash).map_or_else(|| hash(parameter.prfHashMechanism), Ok)?;
    Ok(Parameters::Hkdf { extract, expand, hash, salt, info })
}

/// Also reads the older `CK_PKCS5_PBKD2_PARAMS`, whose last field points to the password's length, as NSS sends it.
/// On Unix both have one size, so a value that is too large for a length is taken for that pointer.
unsafe fn pbkdf2_structure(raw: &Raw) -> Result<ck::CK_PKCS5_PBKD2_PARAMS2> {
    // SAFETY: the caller's contract.
    let current = unsafe { raw.as_structure::<ck::CK_PKCS5_PBKD2_PARAMS2>() };
    if current.as_ref().is_ok_and(|it| it.ulPasswordLen <= FIELD_BYTES_MAX) {
        return current;
    }
    // SAFETY: the caller's contract.
    let pointer = unsafe { raw.as_structure::<ck::CK_PKCS5_PBKD2_PARAMS>() }?.ulPasswordLen;
    #[cfg(unix)]
    let length = crate::platform::read_if_mapped(pointer);
    #[cfg(windows)]
    // SAFETY: the caller's contract; on 64-bit Windows the size has shown that this is a pointer.
    let length = unsafe { abi::read(pointer) }.ok();
    // SAFETY: the older structure has been read, is no smaller, and differs only in its last field.
    let common = unsafe { raw.pointer.cast::<ck::CK_PKCS5_PBKD2_PARAMS2>().read_unaligned() };
    Ok(ck::CK_PKCS5_PBKD2_PARAMS2 { ulPasswordLen: length.ok_or(INVALID)?, ..common })
}

unsafe fn pbkdf2(raw: &Raw) -> Result<Parameters> {
    // SAFETY: the caller's contract.
    let parameter = unsafe { pbkdf2_structure(raw) }?;
    if parameter.saltSource != ck::CKZ_SALT_SPECIFIED {
        return Err(INVALID);
    }
    let hash = match parameter.prf {
        ck::CKP_PKCS5_PBKD2_HMAC_SHA1 => Hash::Sha1,
        ck::CKP_PKCS5_PBKD2_HMAC_SHA224 => Hash::Sha224,
        ck::CKP_PKCS5_PBKD2_HMAC_SHA256 => Hash::Sha256,
        ck::CKP_PKCS5_PBKD2_HMAC_SHA384 => Hash::Sha384,
        ck::CKP_PKCS5_PBKD2_HMAC_SHA512 => Hash::Sha512,
        _ => return Err(INVALID),
    };
    let salt = parameter.pSaltSourceData.cast();
    // SAFETY: the caller's contract.
    let salt = unsafe { field(salt, parameter.ulSaltSourceDataLen) }?;
    // SAFETY: the caller's contract.
    let password = unsafe { field(parameter.pPassword, parameter.ulPasswordLen) }?.into();
    Ok(Parameters::Pbkdf2 { hash, salt, iterations: widen(parameter.iterations), password })
}

unsafe fn counter_kdf(parameter: &ck::CK_SP800_108_KDF_PARAMS) -> Result<Parameters> {
    if parameter.ulAdditionalDerivedKeys != 0 || parameter.ulNumberOfDataParams > KDF_FIELDS_MAX {
        return Err(INVALID);
    }
    // SAFETY: the caller's contract.
    let given = unsafe { abi::read_array(parameter.pDataParams, parameter.ulNumberOfDataParams) }
        .map_err(|_code| INVALID)?;
    let mut fields = Vec::with_capacity(given.len());
    for entry in &given {
        // SAFETY: the caller's contract.
        fields.push(unsafe { counter_kdf_field(entry) }?);
    }
    Ok(Parameters::CounterKdf {
        prf: MechanismType::from_number(widen(parameter.prfType)).ok_or(INVALID)?,
        fields,
    })
}

unsafe fn counter_kdf_field(entry: &ck::CK_PRF_DATA_PARAM) -> Result<KdfField> {
    let raw = Raw { pointer: entry.pValue, length: entry.ulValueLen };
    Ok(match entry.type_ {
        ck::CK_SP800_108_ITERATION_VARIABLE => {
            // SAFETY: the caller's contract.
            let counter = unsafe { raw.as_structure::<ck::CK_SP800_108_COUNTER_FORMAT>() }?;
            let little_endian = counter.bLittleEndian != ck::CK_FALSE;
            KdfField::Counter { bits: widen(counter.ulWidthInBits), little_endian }
        }
        ck::CK_SP800_108_DKM_LENGTH => {
            // SAFETY: the caller's contract.
            let length = unsafe { raw.as_structure::<ck::CK_SP800_108_DKM_LENGTH_FORMAT>() }?;
            KdfField::OutputLength {
                bits: widen(length.ulWidthInBits),
                little_endian: length.bLittleEndian != ck::CK_FALSE,
                whole_blocks: length.dkmLengthMethod == ck::CK_SP800_108_DKM_LENGTH_SUM_OF_SEGMENTS,
            }
        }
        // SAFETY: the caller's contract.
        ck::CK_SP800_108_BYTE_ARRAY => KdfField::Bytes(unsafe { raw.bytes() }?),
        _ => return Err(INVALID),
    })
}
