//! Key derivation and key encapsulation.
//!
//! A derived key that reveals its base (concatenation, XOR) inherits the base's protection (PKCS#11 3.2 §6.43): it
//! stays sensitive, non-extractable or wrappable only by trusted keys. It cannot be truncated either, because a few
//! bytes could be brute-forced. With a one-way function the template decides.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "variants of other families, including future ones, are all handled alike"
)]

use casemate_crypto::ec::Curve;
use casemate_crypto::{Hash, Secret, kdf};
use casemate_protocol::mechanisms::MechanismRow;
use casemate_protocol::messages::{
    Answer, CounterKdf, DeriveKey, Ecdh, Encapsulated, Hkdf, MechanismUse, ObjectReference,
    Parameter, UnwrapKey,
};
use casemate_protocol::{AttributeType, Error, KeyType, Mechanism, ObjectClass, Template};

use super::disclosure::{encrypts_data, reveals_base_key};
use super::generate::wanted_length;
use super::parameters::{hash, invalid, none, required, wire_hash};
use super::wrap::impose;
use super::{DECAPSULATE, usable};
use super::{DERIVE, ENCAPSULATE, Usable, operation_error, secret_bytes};
use crate::handlers::objects::ObjectFactory;
use crate::handlers::objects::header::header;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;
use crate::state::objects::key::OpenKey;
use crate::state::objects::material::{Draft, ec_public_key, point_of};
use crate::state::objects::object::Header;
use crate::state::objects::rules::Function;

/// The secret key to be created.
struct Target {
    header: Header,
    template: Template,
    key_type: KeyType,
    factory: ObjectFactory,
    /// The cluster's `ecdh_last_bytes` setting.
    ecdh_last_bytes: bool,
}

impl Target {
    fn new(context: &Context<'_>, template: Template, function: Function) -> Result<Self, Error> {
        template.check()?;
        if template.class()?.is_some_and(|class| class != ObjectClass::SecretKey) {
            return Err(Error::TemplateInconsistent(AttributeType::Class.number()));
        }
        let key_type = template.key_type()?.unwrap_or(KeyType::GenericSecret);
        if !key_type.is_secret() {
            return Err(Error::TemplateInconsistent(AttributeType::KeyType.number()));
        }

        let header = header(context, &template, function, ObjectClass::SecretKey, Some(key_type))?;
        let factory = ObjectFactory::new(context);
        let ecdh_last_bytes = context.state.ecdh_last_bytes;
        Ok(Self { header, template, key_type, factory, ecdh_last_bytes })
    }

    /// Builds the key from the requested number of leading bytes, or from all.
    fn draft(self, value: &Secret, base: &Usable) -> Result<(Draft, ObjectFactory), Error> {
        let row = base.row;
        let length = match wanted_length(&self.template, self.key_type) {
            Ok(length) => length,
            Err(Error::TemplateIncomplete(_)) => value.len(),
            Err(error) => return Err(error),
        };

        // Short fragments could be brute-forced one by one, and reassembled into the base key.
        if reveals_base_key(row.mechanism) && length != value.len() {
            return Err(Error::KeySizeRange);
        }
        // Related keys would reduce the base key to the strength of single DES.
        if reveals_base_key(row.mechanism) && self.key_type == KeyType::Des3 {
            return Err(Error::TemplateInconsistent(AttributeType::KeyType.number()));
        }

        let value =
            value.expose().get(..length).map(Secret::from_slice).ok_or(Error::KeySizeRange)?;
        let mut draft = Draft::secret(self.header, &self.template, value)?;
        base.approval.new_secret(length)?;
        // Where `C_Encrypt` with the base key yields the same value, the new key was not always
        // sensitive.
        draft.set_computed_attributes(
            (!encrypts_data(row.mechanism)).then_some(&base.object.header()),
            row.mechanism,
        );
        Ok((draft, self.factory))
    }
}

pub(super) fn derive(context: &Context<'_>, request: &DeriveKey) -> Result<Outcome, Error> {
    let mechanism = request.mechanism.clone();
    let base = usable(context, request.base_key.as_ref(), mechanism.as_ref(), DERIVE)?;
    let mut template = request.template.clone().unwrap_or_default();
    impose(&base.object.header(), AttributeType::DeriveTemplate, &mut template)?;
    // The second key is resolved before the target is built, because the target's command must
    // carry the approvals of both keys.
    let other = other_key(context, mechanism.as_ref())?;
    let mut target = Target::new(context, template, Function::Derive)?;

    if reveals_base_key(base.row.mechanism) {
        inherit(&mut target.header, &base.object.header());
        if let Some(other) = &other {
            inherit(&mut target.header, &other.object.header());
        }
    }

    let is_inline = has_quick_agreement(&base.key);
    let finish = move || {
        let derived = value(&base, other.as_ref(), mechanism.as_ref(), &target);
        let made = derived.and_then(|value| {
            let (draft, factory) = target.draft(&value, &base)?;
            factory.one(draft)
        });
        made.into()
    };
    Ok(if is_inline { finish() } else { Outcome::offload(finish) })
}

/// Whether an agreement with this key costs little more than a hand-over to the thread pool.
fn has_quick_agreement(key: &OpenKey) -> bool {
    match key {
        OpenKey::Ec(key) => key.curve() == Curve::P256,
        OpenKey::X25519(_) => true,
        _ => false,
    }
}

/// The second key of a derivation, if it has one.
pub(crate) fn second_key(mechanism: Option<&MechanismUse>) -> Option<&ObjectReference> {
    match mechanism?.parameter.as_ref()? {
        Parameter::Key(reference) => Some(reference),
        Parameter::Hkdf(Hkdf { salt_key, .. }) => salt_key.as_ref(),
        _ => None,
    }
}

/// Unseals a derivation's second key, which must also permit derivation.
fn other_key(
    context: &Context<'_>,
    mechanism: Option<&MechanismUse>,
) -> Result<Option<Usable>, Error> {
    let reference = second_key(mechanism);
    reference.map(|reference| usable(context, Some(reference), mechanism, DERIVE)).transpose()
}

fn inherit(header: &mut Header, base: &Header) {
    if base.flags.has(AttributeType::Sensitive) {
        header.flags.set(AttributeType::Sensitive, true);
    }
    if !base.flags.has(AttributeType::Extractable) {
        header.flags.set(AttributeType::Extractable, false);
    }
    for flag in [AttributeType::WrapWithTrusted, AttributeType::NeedsMajority] {
        if base.flags.has(flag) {
            header.flags.set(flag, true);
        }
    }
}

fn value(
    base: &Usable,
    other: Option<&Usable>,
    mechanism: Option<&MechanismUse>,
    target: &Target,
) -> Result<Secret, Error> {
    let row = base.row;
    let length = || wanted_length(&target.template, target.key_type);
    let parameter = required(mechanism, row)?;

    match (row.mechanism, parameter) {
        (Mechanism::AesEcbEncryptData | Mechanism::AesCbcEncryptData, _) => {
            encrypt_data(base, parameter)
        }
        (Mechanism::Ecdh1Derive | Mechanism::Ecdh1CofactorDerive, Parameter::Ecdh(ecdh)) => {
            agree(base, ecdh, target)
        }
        (Mechanism::HkdfDerive, Parameter::Hkdf(parameter)) => hkdf(base, other, parameter, length),
        (
            Mechanism::Sp800108CounterKdf | Mechanism::CloudHsmCounterKdf,
            Parameter::CounterKdf(parameter),
        ) => counter(base, parameter, length()?),
        (_, Parameter::Data(data)) => with_data(secret(base)?, data, row),
        (Mechanism::ConcatenateBaseAndKey, Parameter::Key(_)) => {
            let other =
                other.and_then(|other| secret_bytes(&other.key)).ok_or(Error::KeyHandleInvalid)?;
            Ok(Secret::from_vec([secret(base)?, other].concat()))
        }
        _ => Err(invalid(row)),
    }
}

fn secret(base: &Usable) -> Result<&[u8], Error> {
    secret_bytes(&base.key).ok_or_else(|| Error::KeyTypeInconsistent(base.row.mechanism.number()))
}

fn encrypt_data(base: &Usable, parameter: &Parameter) -> Result<Secret, Error> {
    let row = base.row;
    let encrypted = match (base.key.as_ref(), parameter) {
        (OpenKey::Aes(key), Parameter::Data(data)) => key.encrypt_ecb(data),
        (OpenKey::Aes(key), Parameter::CbcData(cbc)) => {
            let iv = cbc.iv.as_slice().try_into().map_err(|_error| invalid(row))?;
            key.encrypt_cbc(iv, &cbc.data)
        }
        _ => return Err(invalid(row)),
    };
    encrypted.map(Secret::from_vec).map_err(|error| operation_error(error, row))
}

fn with_data(base: &[u8], data: &[u8], row: &MechanismRow) -> Result<Secret, Error> {
    match row.mechanism {
        Mechanism::ConcatenateBaseAndData => Ok(Secret::from_vec([base, data].concat())),
        Mechanism::ConcatenateDataAndBase => Ok(Secret::from_vec([data, base].concat())),
        // The result has the shorter length (§6.43.6), so short data would truncate the key: see `Target::draft`.
        Mechanism::XorBaseAndData if data.len() < base.len() => Err(Error::KeySizeRange),
        Mechanism::XorBaseAndData => {
            Ok(Secret::from_vec(base.iter().zip(data).map(|(a, b)| a ^ b).collect()))
        }
        _ => Err(invalid(row)),
    }
}

fn agree(base: &Usable, ecdh: &Ecdh, target: &Target) -> Result<Secret, Error> {
    let row = base.row;
    let map = |error| operation_error(error, row);
    let shared = match base.key.as_ref() {
        OpenKey::Ec(key) => {
            let public = ec_public_key(key.curve(), &ecdh.public);
            key.agree(&public.map_err(map)?).map_err(map)?
        }
        OpenKey::X25519(key) => {
            let raw: Result<&[u8; 32], _> = ecdh.public.as_slice().try_into();
            let public = raw.or_else(|_error| point_of(&ecdh.public).try_into());
            let public = public.map_err(|_error: std::array::TryFromSliceError| invalid(row))?;
            key.agree(public).map_err(map)?
        }
        _ => return Err(Error::KeyTypeInconsistent(row.mechanism.number())),
    };

    let length = || wanted_length(&target.template, target.key_type);
    let is_whole = !length().is_ok_and(|length| length < shared.len());
    base.approval.shared_secret(ecdh.kdf, target.key_type, is_whole)?;

    match ecdh.kdf {
        // PKCS#11 3.2 §6.3.17 removes the leading bytes.
        1 if ecdh.shared.is_empty() && target.ecdh_last_bytes => {
            let removed = length().map_or(0, |length| shared.len().saturating_sub(length));
            shared.expose().get(removed..).map(Secret::from_slice).ok_or(Error::KeySizeRange)
        }
        1 if ecdh.shared.is_empty() => Ok(shared),
        1 => Err(invalid(row)),
        number => {
            let (hash, x963) = ecdh_kdf(number).ok_or_else(|| invalid(row))?;
            let length = length()?;
            Ok(if x963 {
                kdf::x963(hash, shared.expose(), &ecdh.shared, length)
            } else {
                kdf::one_step(hash, shared.expose(), &ecdh.shared, length)
            })
        }
    }
}

/// `CKD_*_KDF` (X9.63) and `CKD_*_KDF_SP800` (SP 800-56C one-step): the hash, and whether it is X9.63.
const fn ecdh_kdf(number: u64) -> Option<(Hash, bool)> {
    Some(match number {
        2 => (Hash::Sha1, true),
        5 => (Hash::Sha224, true),
        6 => (Hash::Sha256, true),
        7 => (Hash::Sha384, true),
        8 => (Hash::Sha512, true),
        10 => (Hash::Sha3_224, true),
        11 => (Hash::Sha3_256, true),
        12 => (Hash::Sha3_384, true),
        13 => (Hash::Sha3_512, true),
        14 => (Hash::Sha1, false),
        15 => (Hash::Sha224, false),
        16 => (Hash::Sha256, false),
        17 => (Hash::Sha384, false),
        18 => (Hash::Sha512, false),
        19 => (Hash::Sha3_224, false),
        20 => (Hash::Sha3_256, false),
        21 => (Hash::Sha3_384, false),
        22 => (Hash::Sha3_512, false),
        _ => return None,
    })
}

fn hkdf(
    base: &Usable,
    other: Option<&Usable>,
    parameter: &Hkdf,
    length: impl Fn() -> Result<usize, Error>,
) -> Result<Secret, Error> {
    let row = base.row;
    let hash = wire_hash(parameter.hash, row)?;
    if !parameter.extract && !parameter.expand {
        return Err(invalid(row));
    }

    let salt = match other {
        Some(other) => secret_bytes(&other.key).ok_or(Error::KeyHandleInvalid)?,
        None => &parameter.salt,
    };
    let extracted = parameter
        .extract
        .then(|| secret(base).map(|secret| kdf::hkdf_extract(hash, salt, secret)));
    let extracted = extracted.transpose()?;
    let key = match &extracted {
        Some(key) => key.expose(),
        None => secret(base)?,
    };

    if !parameter.expand {
        return Ok(Secret::from_slice(key));
    }
    kdf::hkdf_expand(hash, key, &parameter.info, length()?)
        .map_err(|error| operation_error(error, row))
}

fn counter(base: &Usable, parameter: &CounterKdf, length: usize) -> Result<Secret, Error> {
    let row = base.row;
    let prf = match Mechanism::from_number(parameter.prf) {
        Some(Mechanism::AesCmac) => kdf::Prf::AesCmac,
        // PKCS#11 3.2 §6.42.7 names the PRF by its HMAC; some programs name the hash.
        Some(mechanism) => match mechanism.row().hash {
            Some(digest) if mechanism.is_hmac() || mechanism.row().key_types.is_empty() => {
                kdf::Prf::Hmac(hash(digest))
            }
            _ => return Err(invalid(row)),
        },
        None => return Err(invalid(row)),
    };

    if parameter.fields.len() > 16 {
        return Err(invalid(row));
    }

    let width = |bits: u64| {
        usize::try_from(bits / 8)
            .ok()
            .filter(|_| bits.is_multiple_of(8) && bits <= 64)
            .ok_or_else(|| invalid(row))
    };
    let fields = parameter.fields.iter().map(|field| match field.kind {
        1 => Ok(kdf::Field::Counter {
            width_bytes: width(field.width_bits)?,
            little_endian: field.little_endian,
        }),
        3 => Ok(kdf::Field::Length {
            width_bytes: width(field.width_bits)?,
            little_endian: field.little_endian,
            whole_blocks: field.length_method == 2,
        }),
        4 => Ok(kdf::Field::Bytes(field.bytes.clone())),
        _ => Err(invalid(row)),
    });
    let fields = fields.collect::<Result<Vec<_>, Error>>()?;

    kdf::counter(prf, secret(base)?, &fields, length).map_err(|error| operation_error(error, row))
}

pub(super) fn encapsulate(context: &Context<'_>, request: &DeriveKey) -> Result<Outcome, Error> {
    let public =
        usable(context, request.base_key.as_ref(), request.mechanism.as_ref(), ENCAPSULATE)?;
    none(request.mechanism.as_ref(), public.row)?;
    let target =
        Target::new(context, request.template.clone().unwrap_or_default(), Function::Derive)?;

    Ok(Outcome::offload(move || {
        let OpenKey::MlKemPublic(key) = public.key.as_ref() else {
            return Outcome::error(Error::KeyTypeInconsistent(public.row.mechanism.number()));
        };
        let made = key.encapsulate().map_err(|error| operation_error(error, public.row));
        let made = made.and_then(|(ciphertext, shared)| {
            let (draft, factory) = target.draft(&shared, &public)?;
            let rest = Encapsulated { ciphertext: ciphertext.into(), made: None };
            factory.one_with(draft, Answer::Encapsulated(rest))
        });
        made.into()
    }))
}

pub(super) fn decapsulate(context: &Context<'_>, request: &UnwrapKey) -> Result<Outcome, Error> {
    let reference = request.unwrapping_key.as_ref();
    let private = usable(context, reference, request.mechanism.as_ref(), DECAPSULATE)?;
    none(request.mechanism.as_ref(), private.row)?;
    let target =
        Target::new(context, request.template.clone().unwrap_or_default(), Function::Unwrap)?;
    let ciphertext = request.wrapped.clone();

    Ok(Outcome::offload(move || {
        let OpenKey::MlKem(key) = private.key.as_ref() else {
            return Outcome::error(Error::KeyTypeInconsistent(private.row.mechanism.number()));
        };
        let made = key.decapsulate(&ciphertext).map_err(|error| {
            match operation_error(error, private.row) {
                Error::DataLength => Error::WrappedKeyLength,
                error => error,
            }
        });
        let made = made.and_then(|shared| {
            let (draft, factory) = target.draft(&shared, &private)?;
            factory.one(draft)
        });
        made.into()
    }))
}
