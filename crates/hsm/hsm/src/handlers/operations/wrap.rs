//! Key wrapping and unwrapping.
//!
//! A key is wrapped only if it is extractable, the caller owns it, and the wrapping key qualifies
//! (`CKA_WRAP_WITH_TRUSTED`, `CKA_WRAP_TEMPLATE`). An unwrapped key is never `CKA_ALWAYS_SENSITIVE` or
//! `CKA_NEVER_EXTRACTABLE`. Bad padding, a bad tag and a malformed key all yield the same error.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "variants of other families, including future ones, are all handled alike"
)]

use casemate_crypto::{Secret, aes, des3, ec, ed25519, ml_dsa, rsa};
use casemate_protocol::mechanisms::{Functions, MechanismRow};
use casemate_protocol::messages::{MechanismUse, Parameter, UnwrapKey, WrapKey};
use casemate_protocol::quorum::EC_OR_EDWARDS;
use casemate_protocol::{
    Attribute, AttributeType, Error, KeyType, Mechanism, ObjectClass, Template,
};
use prost::Message as _;

use super::cipher::{KWP_IV, aes_decrypt, aes_encrypt, check_gcm_iv, count_gcm};
use super::parameters::{gcm, invalid, none, oaep, required};
use super::usable;
use super::{UNWRAP, Usable, WRAP, operation_error, run, zero_padding};
use crate::commands::quorum::table::KeyAction;
use crate::handlers::objects::header::header;
use crate::handlers::objects::{ObjectFactory, access};
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;
use crate::state::objects::curve::ec_params;
use crate::state::objects::key::{OpenKey, ml_dsa_set};
use crate::state::objects::material::Draft;
use crate::state::objects::object::{Header, Object};
use crate::state::objects::rules::Function;

/// The size at which AES key wrap takes about 100 µs: it encrypts twelve blocks, one after another, for each 16 bytes.
const LONG_WRAP_BYTES: usize = 4 << 10;

pub(super) fn wrap(context: &Context<'_>, request: &WrapKey) -> Result<Outcome, Error> {
    let mechanism = request.mechanism.clone();
    let wrapping = usable(context, request.wrapping_key.as_ref(), mechanism.as_ref(), WRAP)?;
    check_mode(&wrapping, mechanism.as_ref(), Functions::WRAP)?;

    let target = access::find(context, request.key.as_ref(), Error::KeyHandleInvalid)?;
    check_wrappable(context, &wrapping.object, &target)?;
    context.require(KeyAction::Export, &target)?;

    let mut payload = payload(&*access::open(context, &target)?)?;
    if target.class() == ObjectClass::SecretKey {
        payload = zero_padding::add(payload, wrapping.row.mechanism);
    }
    check_gcm_iv(context, &wrapping, mechanism.as_ref())?;
    count_gcm(context, &wrapping)?;

    let slow = !is_short(&wrapping.key, payload.len());
    Ok(run(slow, move || wrap_bytes(&wrapping.key, wrapping.row, mechanism.as_ref(), &payload)))
}

/// Whether wrapping or unwrapping so many bytes under this key is short enough to run inline.
const fn is_short(key: &OpenKey, bytes: usize) -> bool {
    matches!(key, OpenKey::Aes(_)) && bytes <= LONG_WRAP_BYTES
}

/// Restricts a secret key that is or was trusted to AES key wrap (SP 800-38F). Other modes would reveal the wrapped key
/// to the wrapping key's owner: wrapping a known key with GCM under the same IV yields the keystream, and CBC is a
/// padding oracle.
///
/// Key wrap itself becomes a padding oracle when unpadded output is unwrapped as padded, because success reveals the
/// key's last byte. That rules out unwrapping with PKCS#5 padding, and KW with the IV of KWP.
fn check_mode(
    by: &Usable,
    mechanism: Option<&MechanismUse>,
    function: Functions,
) -> Result<(), Error> {
    let ever = [AttributeType::Trusted, AttributeType::WasTrusted];
    let trusted = ever.into_iter().any(|flag| by.object.has(flag));
    if !trusted || by.object.class() != ObjectClass::SecretKey {
        return Ok(());
    }

    let wraps = function == Functions::WRAP;
    let parameter = mechanism.and_then(|mechanism| mechanism.parameter.as_ref());
    let imitates_kwp = matches!(parameter, Some(Parameter::Iv(iv)) if iv.starts_with(&KWP_IV));
    match by.row.mechanism {
        Mechanism::AesKeyWrap if wraps && imitates_kwp => Err(invalid(by.row)),
        Mechanism::CloudHsmAesKeyWrapPkcs5Pad if wraps => Ok(()),
        Mechanism::AesKeyWrap
        | Mechanism::AesKeyWrapPad
        | Mechanism::AesKeyWrapKwp
        | Mechanism::CloudHsmAesKeyWrapNoPad
        | Mechanism::CloudHsmAesKeyWrapZeroPad => Ok(()),
        other => Err(Error::MechanismInvalid(other.number())),
    }
}

fn check_wrappable(context: &Context<'_>, wrapping: &Object, target: &Object) -> Result<(), Error> {
    let user = context.log_in.ok_or(Error::LogInRequired)?.user;
    if !matches!(target.class(), ObjectClass::SecretKey | ObjectClass::PrivateKey) {
        return Err(Error::KeyNotWrappable);
    }
    if target.owner() != user {
        return Err(if target.is_for(user) { Error::NotOwner } else { Error::KeyHandleInvalid });
    }
    if !target.has(AttributeType::Extractable) {
        return Err(Error::KeyUnextractable);
    }
    if target.has(AttributeType::WrapWithTrusted) && !wrapping.has(AttributeType::Trusted) {
        return Err(Error::KeyNotWrappable);
    }

    let header = wrapping.header();
    let Some(template) = header.value(AttributeType::WrapTemplate) else { return Ok(()) };
    let template =
        Template::decode(template).map_err(|_error: prost::DecodeError| Error::Internal)?;
    if fits(&target.header(), target, &template) { Ok(()) } else { Err(Error::KeyNotWrappable) }
}

fn fits(header: &Header, object: &Object, template: &Template) -> bool {
    template.attributes.iter().all(|entry| {
        entry.attribute().is_ok_and(|attribute| {
            header.visible(object.number(), attribute).as_deref() == Some(entry.value.as_slice())
        })
    })
}

/// Returns the bytes to wrap: a secret key's value, or a private key's PKCS#8.
fn payload(key: &OpenKey) -> Result<Secret, Error> {
    let pkcs8 = match key {
        OpenKey::Aes(key) => return Ok(Secret::from_slice(key.secret().expose())),
        OpenKey::Secret(secret) => return Ok(Secret::from_slice(secret.expose())),
        OpenKey::Rsa(key) => key.to_pkcs8(),
        OpenKey::Ec(key) => key.to_pkcs8(),
        OpenKey::Ed25519(key) => key.to_pkcs8(),
        OpenKey::X25519(key) => key.to_pkcs8(),
        OpenKey::MlDsa(key) => key.to_pkcs8(),
        OpenKey::RsaPublic(_)
        | OpenKey::EcPublic(_)
        | OpenKey::Ed25519Public(_)
        | OpenKey::X25519Public
        | OpenKey::MlDsaPublic(_)
        | OpenKey::MlKem(_)
        | OpenKey::MlKemPublic(_)
        | OpenKey::None => return Err(Error::KeyNotWrappable),
    };
    pkcs8.map_err(|_error: casemate_crypto::Error| Error::KeyNotWrappable)
}

fn wrap_bytes(
    key: &OpenKey,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    payload: &Secret,
) -> Result<casemate_protocol::messages::Answer, Error> {
    use casemate_protocol::messages::{Answer, Data};
    let map = |error| match operation_error(error, row) {
        Error::DataLength => Error::KeySizeRange,
        error => error,
    };
    let data = |data: Vec<u8>| Answer::Data(Data { data: data.into(), ..Data::default() });

    match (key, row.mechanism) {
        (OpenKey::Aes(key), Mechanism::AesGcm) => {
            let (gcm, tag_bytes) = gcm(mechanism, row)?;
            let prepared = key.gcm().map_err(map)?;
            if !gcm.iv.is_empty() {
                let sealed = prepared.seal_with_iv(&gcm.iv, &gcm.aad, payload.expose(), tag_bytes);
                return sealed.map(data).map_err(map);
            }
            let (iv, sealed) = prepared.seal(&gcm.aad, payload.expose(), tag_bytes).map_err(map)?;
            Ok(Answer::Data(Data {
                data: sealed.into(),
                iv: iv.to_vec().into(),
                ..Data::default()
            }))
        }
        (OpenKey::Aes(key), _) => {
            let wrapped = aes_encrypt(key, row, mechanism, payload.expose(), true);
            wrapped.map(data).map_err(|error| match error {
                Error::DataLength => Error::KeySizeRange,
                error => error,
            })
        }
        (OpenKey::RsaPublic(key), Mechanism::RsaAesKeyWrap) => {
            rsa_aes_wrap(key, row, mechanism, payload).map(data)
        }
        (OpenKey::RsaPublic(key), Mechanism::RsaPkcs) => {
            none(mechanism, row)?;
            key.encrypt_pkcs1(payload.expose()).map(data).map_err(map)
        }
        (OpenKey::RsaPublic(key), Mechanism::RsaPkcsOaep) => {
            let Parameter::Oaep(parameter) = required(mechanism, row)? else {
                return Err(invalid(row));
            };
            key.encrypt_oaep(oaep(parameter, row)?, payload.expose()).map(data).map_err(map)
        }
        _ => Err(Error::WrappingKeyTypeInconsistent(row.mechanism.number())),
    }
}

/// PKCS#11 3.2 §6.1.14: an ephemeral AES key encrypted with OAEP, followed by the payload wrapped under it with KWP.
fn rsa_aes_wrap(
    key: &rsa::PublicKey,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    payload: &Secret,
) -> Result<Vec<u8>, Error> {
    let map = |error| operation_error(error, row);
    let Parameter::RsaAes(parameter) = required(mechanism, row)? else { return Err(invalid(row)) };
    let length = match parameter.aes_bits {
        128 => 16,
        192 => 24,
        256 => 32,
        _ => return Err(invalid(row)),
    };
    let parameters = oaep(parameter.oaep.as_ref().ok_or_else(|| invalid(row))?, row)?;

    let fresh = Secret::random(length);
    let aes = aes::Key::new(fresh.expose()).map_err(map)?;
    let mut wrapped = key.encrypt_oaep(parameters, fresh.expose()).map_err(map)?;
    wrapped.extend(aes.wrap_padded(payload.expose()).map_err(map)?);
    Ok(wrapped)
}

pub(super) fn unwrap(context: &Context<'_>, request: &UnwrapKey) -> Result<Outcome, Error> {
    let mechanism = request.mechanism.clone();
    let unwrapping = usable(context, request.unwrapping_key.as_ref(), mechanism.as_ref(), UNWRAP)?;
    check_mode(&unwrapping, mechanism.as_ref(), Functions::UNWRAP)?;

    let mut template = request.template.clone().unwrap_or_default();
    let by = unwrapping.object.header();
    let or_edwards = choose_ec_type(&by, &mut template)?;
    template.check()?;
    impose(&by, AttributeType::UnwrapTemplate, &mut template)?;
    // A key that is unwrapped under a trusted key stays protected. Otherwise a user could wrap a
    // key under the trusted key, and unwrap it again as a readable one.
    if by.flags.is_or_was_trusted() {
        let forced = [AttributeType::Sensitive, AttributeType::WrapWithTrusted];
        add(&mut template, forced.map(|flag| Attribute::flag(flag, true)))?;
    }

    let incomplete = |attribute: AttributeType| Error::TemplateIncomplete(attribute.number());
    let class = template.class()?.ok_or_else(|| incomplete(AttributeType::Class))?;
    let key_type = template.key_type()?.ok_or_else(|| incomplete(AttributeType::KeyType))?;
    let fits = match class {
        ObjectClass::SecretKey => key_type.is_secret(),
        ObjectClass::PrivateKey => !key_type.is_secret(),
        ObjectClass::Data | ObjectClass::Certificate | ObjectClass::PublicKey => false,
    };
    if !fits {
        return Err(Error::TemplateInconsistent(AttributeType::Class.number()));
    }

    let mut header = header(context, &template, Function::Unwrap, class, Some(key_type))?;
    let factory = ObjectFactory::new(context);
    let wrapped = request.wrapped.clone();

    // Under a trusted key, the stated length is not used to strip padding: success would show that
    // the secret ends in zeros.
    let fixed = (key_type == KeyType::Des3).then_some(des3::KEY_BYTES as u64);
    let stated = template.number(AttributeType::ValueLen)?.or(fixed);
    let stated = stated.filter(|_| !by.flags.is_or_was_trusted());

    // A private key is validated, which is slow.
    let is_inline = class == ObjectClass::SecretKey && is_short(&unwrapping.key, wrapped.len());
    let finish = move || {
        let value = unwrap_bytes(&unwrapping.key, unwrapping.row, mechanism.as_ref(), &wrapped);
        let made = value.and_then(|value| {
            let length = if class == ObjectClass::PrivateKey {
                zero_padding::sequence_length(value.expose())
            } else {
                stated.and_then(|length| usize::try_from(length).ok())
            };
            let value = zero_padding::strip(value, length, unwrapping.row.mechanism);
            if or_edwards && ed25519::PrivateKey::from_pkcs8(value.expose()).is_ok() {
                header.key_type = Some(KeyType::EcEdwards);
            }
            let mut draft = draft(header, &template, value)?;
            draft.set_computed_attributes(None, unwrapping.row.mechanism);
            factory.one(draft)
        });
        made.into()
    };
    Ok(if is_inline { finish() } else { Outcome::offload(finish) })
}

/// Replaces the key type [`EC_OR_EDWARDS`] by one of the two, and returns whether the wrapped key may still decide.
fn choose_ec_type(by: &Header, template: &mut Template) -> Result<bool, Error> {
    if template.number(AttributeType::KeyType) != Ok(Some(EC_OR_EDWARDS)) {
        return Ok(false);
    }
    let mut demanded = Template::default();
    impose(by, AttributeType::UnwrapTemplate, &mut demanded)?;
    let demanded = demanded.key_type()?;
    let chosen = demanded.filter(|it| *it == KeyType::EcEdwards).unwrap_or(KeyType::Ec);
    template.set(Attribute::number(AttributeType::KeyType, chosen.number()));
    Ok(demanded.is_none())
}

/// Merges a key's `CKA_UNWRAP_TEMPLATE` or `CKA_DERIVE_TEMPLATE` into the caller's template.
///
/// # Errors
/// [`Error::TemplateInconsistent`] if the two conflict.
pub(super) fn impose(
    by: &Header,
    attribute: AttributeType,
    template: &mut Template,
) -> Result<(), Error> {
    let Some(demanded) = by.value(attribute) else { return Ok(()) };
    let demanded =
        Template::decode(demanded).map_err(|_error: prost::DecodeError| Error::Internal)?;
    add(template, demanded.attributes)
}

fn add(
    template: &mut Template,
    demanded: impl IntoIterator<Item = Attribute>,
) -> Result<(), Error> {
    for entry in demanded {
        match template.attributes.iter().find(|given| given.number == entry.number) {
            Some(given) if given.value != entry.value => {
                return Err(Error::TemplateInconsistent(entry.number));
            }
            Some(_) => {}
            None => template.attributes.push(entry),
        }
    }
    Ok(())
}

/// Builds the key from the unwrapped bytes. Bytes that do not parse all yield the same error.
fn draft(mut header: Header, template: &Template, value: Secret) -> Result<Draft, Error> {
    let damaged = |_error: casemate_crypto::Error| Error::WrappedKeyInvalid;
    let key_type = header.key_type.ok_or(Error::Internal)?;
    if header.class == ObjectClass::SecretKey {
        return Draft::secret(header, template, value).map_err(|error| match error {
            Error::KeySizeRange => Error::WrappedKeyInvalid,
            error => error,
        });
    }

    let material = match key_type {
        KeyType::Rsa => {
            let key = rsa::PrivateKey::from_pkcs8(value.expose()).map_err(damaged)?;
            header.set(AttributeType::Modulus, key.components().map_err(damaged)?.modulus);
            key.to_short().map_err(damaged)?
        }
        KeyType::Ec => {
            let key = ec::PrivateKey::from_pkcs8(value.expose()).map_err(damaged)?;
            let params = ec_params(key.curve());
            if header.value(AttributeType::EcParams).is_some_and(|given| given != params) {
                return Err(Error::TemplateInconsistent(AttributeType::EcParams.number()));
            }
            header.set(AttributeType::EcParams, params.to_vec());
            key.into_short_pkcs8().map_err(damaged)?
        }
        KeyType::EcEdwards => {
            let params = casemate_protocol::Curve::Ed25519.ec_params().to_vec();
            header.set(AttributeType::EcParams, params);
            ed25519::PrivateKey::from_pkcs8(value.expose()).map_err(damaged)?.seed()
        }
        KeyType::EcMontgomery => {
            let params = casemate_protocol::Curve::X25519.ec_params().to_vec();
            header.set(AttributeType::EcParams, params);
            casemate_crypto::x25519::PrivateKey::from_pkcs8(value.expose())
                .map_err(damaged)?
                .secret()
        }
        KeyType::MlDsa => {
            let key = ml_dsa::PrivateKey::from_pkcs8(ml_dsa_set(&header)?, value.expose())
                .map_err(damaged)?;
            let seed = key.seed().map(|seed| Secret::from_slice(seed.expose()));
            seed.map_or_else(|| key.expanded().map_err(damaged), Ok)?
        }
        KeyType::MlKem
        | KeyType::GenericSecret
        | KeyType::Des3
        | KeyType::Aes
        | KeyType::HmacSha1
        | KeyType::HmacSha224
        | KeyType::HmacSha256
        | KeyType::HmacSha384
        | KeyType::HmacSha512
        | KeyType::Hkdf => {
            return Err(Error::TemplateInconsistent(AttributeType::KeyType.number()));
        }
    };
    Draft::pair_half(header, material)
}

fn unwrap_bytes(
    key: &OpenKey,
    row: &'static MechanismRow,
    mechanism: Option<&MechanismUse>,
    wrapped: &[u8],
) -> Result<Secret, Error> {
    let one_error = |error: Error| match error {
        Error::EncryptedDataInvalid | Error::DataInvalid => Error::WrappedKeyInvalid,
        Error::EncryptedDataLength | Error::DataLength => Error::WrappedKeyLength,
        error => error,
    };
    let map = |error| one_error(operation_error(error, row));

    match (key, row.mechanism) {
        (OpenKey::Aes(key), _) => {
            let value = aes_decrypt(key, row, mechanism, wrapped, true).map_err(one_error)?;
            Ok(Secret::from_vec(value))
        }
        (OpenKey::Rsa(key), Mechanism::RsaPkcs) => {
            none(mechanism, row)?;
            key.decrypt_pkcs1(wrapped).map_err(map)
        }
        (OpenKey::Rsa(key), Mechanism::RsaPkcsOaep) => {
            let Parameter::Oaep(parameter) = required(mechanism, row)? else {
                return Err(invalid(row));
            };
            key.decrypt_oaep(oaep(parameter, row)?, wrapped).map_err(map)
        }
        (OpenKey::Rsa(key), Mechanism::RsaAesKeyWrap) => {
            let Parameter::RsaAes(parameter) = required(mechanism, row)? else {
                return Err(invalid(row));
            };
            let parameters = oaep(parameter.oaep.as_ref().ok_or_else(|| invalid(row))?, row)?;
            let size = key.public_key().modulus_bytes();
            let (front, rest) = wrapped.split_at_checked(size).ok_or(Error::WrappedKeyLength)?;
            let fresh = key.decrypt_oaep(parameters, front).map_err(map)?;
            let aes = aes::Key::new(fresh.expose())
                .map_err(|_error: casemate_crypto::Error| Error::WrappedKeyInvalid)?;
            aes.unwrap_padded(rest).map_err(map)
        }
        _ => Err(Error::WrappingKeyTypeInconsistent(row.mechanism.number())),
    }
}
