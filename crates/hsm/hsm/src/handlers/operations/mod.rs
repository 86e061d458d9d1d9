//! Cryptographic operations: one file per family, driven by the mechanism table.
//!
//! Every use of a key goes through [`usable`], which checks that the mechanism supports the function and is allowed in
//! the cluster's mode, that the caller may use the key, and that its type and attributes permit the operation. Short
//! operations run inline. Those that take longer than about 100 µs go to the thread pool.

pub(crate) mod cipher;
pub(crate) mod derive;
pub(crate) mod disclosure;
pub(crate) mod envelope;
mod fips;
pub(crate) mod generate;
pub(crate) mod parameters;
pub(crate) mod sign;
pub(crate) mod wrap;
mod zero_padding;

use std::sync::Arc;

use casemate_crypto::ec::Curve;
use casemate_protocol::mechanisms::{Functions, MechanismRow};
use casemate_protocol::messages::{Answer, Ask, Data, MechanismUse, ObjectReference};
use casemate_protocol::{
    AttributeType, Error, KeyType, Mechanism, ObjectClass, limits as wire, template,
};

use self::fips::Approval;
use super::login::password;
use super::objects::access;
use crate::commands::quorum::table::KeyAction;
use crate::entropy::Time;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;
use crate::state::objects::key::OpenKey;
use crate::state::objects::object::{Header, Object};

/// Handles a request that uses or generates keys.
#[expect(clippy::too_many_lines, reason = "one line for each request")]
pub(crate) fn handle(context: &Context<'_>, ask: Ask) -> Result<Outcome, Error> {
    match ask {
        Ask::Sign(operation) => sign::sign(context, &operation),
        Ask::Verify(verify) => sign::verify(context, &verify),
        Ask::Encrypt(operation) => cipher::encrypt(context, &operation),
        Ask::Decrypt(operation) => cipher::decrypt(context, &operation),
        Ask::WrapKey(request) => wrap::wrap(context, &request),
        Ask::UnwrapKey(request) => wrap::unwrap(context, &request),
        Ask::DeriveKey(request) => derive::derive(context, &request),
        Ask::Encapsulate(request) => derive::encapsulate(context, &request),
        Ask::Decapsulate(request) => derive::decapsulate(context, &request),
        Ask::GenerateKey(request) => generate::key(context, &request),
        Ask::GenerateKeyPair(request) => generate::pair(context, &request),
        Ask::Random(length) => random(length),
        Ask::Ping(_)
        | Ask::Members(_)
        | Ask::Status(_)
        | Ask::Csr(_)
        | Ask::Initialize(_)
        | Ask::Activate(_)
        | Ask::Settings(_)
        | Ask::Settle(_)
        | Ask::ListJoining(_)
        | Ask::AddHsm(_)
        | Ask::RemoveHsm(_)
        | Ask::ChangeSettings(_)
        | Ask::RaiseFeatureLevel(_)
        | Ask::RotateMaskingKey(_)
        | Ask::Attest(_)
        | Ask::AttestMember(_)
        | Ask::Custody(_)
        | Ask::SetAcceptList(_)
        | Ask::LogIn(_)
        | Ask::ContinueLogIn(_)
        | Ask::UseTicket(_)
        | Ask::LogOut(_)
        | Ask::SuspendLogIn(_)
        | Ask::ConfirmPassword(_)
        | Ask::CreateUser(_)
        | Ask::ListUsers(_)
        | Ask::ChangePassword(_)
        | Ask::OverlapPassword(_)
        | Ask::EndPasswordOverlap(_)
        | Ask::DeleteUser(_)
        | Ask::RestrictUser(_)
        | Ask::ReviewUser(_)
        | Ask::CreateObject(_)
        | Ask::CopyObject(_)
        | Ask::DestroyObject(_)
        | Ask::DiscardObject(_)
        | Ask::SetAttributes(_)
        | Ask::GetAttributes(_)
        | Ask::FindObjects(_)
        | Ask::ObjectSize(_)
        | Ask::BackUp(_)
        | Ask::NameRecipients(_)
        | Ask::Module(_)
        | Ask::ReadAuditLog(_)
        | Ask::ReadKeyUse(_)
        | Ask::ReadLoginLog(_)
        | Ask::AuditExported(_)
        | Ask::RenewCertificate(_)
        | Ask::Quorum(_)
        | Ask::Pinned(_)
        | Ask::ShareObject(_)
        | Ask::MtlsPolicy(_)
        | Ask::ChangeMtls(_)
        | Ask::Zeroize(_)
        | Ask::SelfTest(_)
        | Ask::LastSelfTest(_)
        | Ask::AttestKey(_)
        | Ask::ExportReplica(_)
        | Ask::ImportReplica(_)
        | Ask::Restore(_) => Err(Error::UnknownRequest),
    }
}

fn random(length: u64) -> Result<Outcome, Error> {
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > wire::RANDOM_BYTES_MAX {
        return Err(Error::DataLength);
    }
    let mut data = vec![0; length];
    casemate_crypto::random::fill(&mut data);
    Ok(data_answer(data))
}

fn data_answer(data: Vec<u8>) -> Outcome {
    Outcome::answer(Answer::Data(Data { data: data.into(), ..Data::default() }))
}

/// Looks up a mechanism, and checks it and its parameter for `function`.
fn row_for(
    context: &Context<'_>,
    mechanism: Option<&MechanismUse>,
    function: Functions,
) -> Result<(&'static MechanismRow, Approval), Error> {
    let mechanism = mechanism.ok_or(Error::Malformed)?;
    let number = mechanism.mechanism;
    let invalid = Error::MechanismInvalid(number);
    let row = Mechanism::from_number(number).ok_or(invalid)?.row();
    if !row.functions.contains(function) {
        return Err(invalid);
    }

    let approval = Approval::of(context.state, row, function)?;
    let parameter = mechanism.parameter.as_ref();
    parameters::fits(parameter, row)?;
    approval.parameter(parameter)?;
    Ok((row, approval))
}

/// An unsealed key that the caller may use with a mechanism.
struct Usable {
    object: Arc<Object>,
    key: Arc<OpenKey>,
    row: &'static MechanismRow,
    approval: Approval,
}

/// An operation's usage attribute and mechanism function.
#[derive(Clone, Copy)]
struct Need {
    flag: AttributeType,
    function: Functions,
}

const SIGN: Need = Need { flag: AttributeType::Sign, function: Functions::SIGN };
const VERIFY: Need = Need { flag: AttributeType::Verify, function: Functions::VERIFY };
const ENCRYPT: Need = Need { flag: AttributeType::Encrypt, function: Functions::ENCRYPT };
const DECRYPT: Need = Need { flag: AttributeType::Decrypt, function: Functions::DECRYPT };
const WRAP: Need = Need { flag: AttributeType::Wrap, function: Functions::WRAP };
const UNWRAP: Need = Need { flag: AttributeType::Unwrap, function: Functions::UNWRAP };
const DERIVE: Need = Need { flag: AttributeType::Derive, function: Functions::DERIVE };
const ENCAPSULATE: Need =
    Need { flag: AttributeType::Encapsulate, function: Functions::ENCAPSULATE };
const DECAPSULATE: Need =
    Need { flag: AttributeType::Decapsulate, function: Functions::DECAPSULATE };

/// Resolves and unseals a key, if the caller may use it for this operation.
fn usable(
    context: &Context<'_>,
    reference: Option<&ObjectReference>,
    mechanism: Option<&MechanismUse>,
    need: Need,
) -> Result<Usable, Error> {
    let (row, approval) = row_for(context, mechanism, need.function)?;

    let object = access::find(context, reference, Error::KeyHandleInvalid)?;
    let user = context.log_in.ok_or(Error::LogInRequired)?.user;
    let public = object.class() == ObjectClass::PublicKey;
    if !public && !object.is_for(user) {
        return Err(Error::KeyHandleInvalid);
    }
    // Only the owner may derive from a key, because a derived key would outlast a share.
    if need.flag == AttributeType::Derive && !public && object.owner() != user {
        return Err(Error::NotOwner);
    }

    let number = row.mechanism.number();
    // CloudHSM computes an HMAC under an AES key. The PKCS#11 library follows the table instead.
    let fits = |key_type| {
        row.key_types.contains(&key_type) || (key_type == KeyType::Aes && row.mechanism.is_hmac())
    };
    if !object.key_type().is_some_and(fits) {
        let wrapping = matches!(need.flag, AttributeType::Wrap | AttributeType::Unwrap);
        return Err(if wrapping {
            Error::WrappingKeyTypeInconsistent(number)
        } else {
            Error::KeyTypeInconsistent(number)
        });
    }
    if !need.flag.row().classes.contains(object.class()) || !object.has(need.flag) {
        return Err(Error::KeyFunctionNotPermitted(need.flag.number()));
    }

    // Sign and decrypt check the password themselves. No other function has a step for a context-specific login.
    let checks_password = matches!(need.flag, AttributeType::Sign | AttributeType::Decrypt);
    if !checks_password && object.has(AttributeType::AlwaysAuthenticate) {
        return Err(Error::PasswordRequired);
    }

    if object.is_restricted() {
        let header = object.header();
        check_allowed_mechanisms(&header, row.mechanism)?;
        if !context.state.dates_for_reference {
            check_dates(&header, need, context.now)?;
        }
        check_quorum(context, &object, row.mechanism, need)?;
    }

    // The key is unsealed last, once the caller is known to be allowed to use it.
    let key = access::open(context, &object)?;
    approval.key(&key)?;
    Ok(Usable { object, key, row, approval })
}

/// Checks the approval for a key that has a quorum.
fn check_quorum(
    context: &Context<'_>,
    key: &Object,
    mechanism: Mechanism,
    need: Need,
) -> Result<(), Error> {
    // A key with a quorum allows no derivation that reveals it, because one approval would yield an
    // equivalent key without a quorum.
    if disclosure::reveals_base_key(mechanism) && key.has_quorum() {
        return Err(Error::QuorumKeyConfined);
    }
    let wraps = matches!(need.flag, AttributeType::Wrap | AttributeType::Unwrap);
    context.require(if wraps { KeyAction::Export } else { KeyAction::Use }, key)
}

fn check_allowed_mechanisms(header: &Header, mechanism: Mechanism) -> Result<(), Error> {
    let allowed = header.value(AttributeType::AllowedMechanisms).unwrap_or_default();
    if !allowed.is_empty() && !template::allowed_mechanisms(allowed).any(|known| known == mechanism)
    {
        return Err(Error::MechanismInvalid(mechanism.number()));
    }
    Ok(())
}

/// Checks a key's start and end dates. Verifying, decrypting, unwrapping and decapsulating are
/// allowed outside them. A date of all zeros counts as no date.
fn check_dates(header: &Header, need: Need, now: Time) -> Result<(), Error> {
    let protects_new_data = !matches!(
        need.flag,
        AttributeType::Verify
            | AttributeType::Decrypt
            | AttributeType::Unwrap
            | AttributeType::Decapsulate
    );

    let today = date(now);
    let date_of =
        |attribute| header.value(attribute).filter(|it| it.iter().any(|digit| *digit != b'0'));
    let early = date_of(AttributeType::StartDate).is_some_and(|start| today.as_bytes() < start);
    let late = date_of(AttributeType::EndDate).is_some_and(|end| today.as_bytes() > end);
    if protects_new_data && (early || late) { Err(Error::KeyExpired) } else { Ok(()) }
}

/// Returns the UTC date as `YYYYMMDD`, the format of `CK_DATE`.
fn date(now: Time) -> String {
    let days = i64::try_from(now.seconds() / 86_400).unwrap_or(i64::MAX);
    let date = time::Date::from_ordinal_date(1970, 1)
        .ok()
        .and_then(|epoch| epoch.checked_add(time::Duration::days(days)));
    date.map_or_else(String::new, |date| {
        format!("{:04}{:02}{:02}", date.year(), u8::from(date.month()), date.day())
    })
}

/// Maps a library error to a protocol error.
fn operation_error(error: casemate_crypto::Error, row: &MechanismRow) -> Error {
    match error {
        casemate_crypto::Error::KeyLength => Error::KeySizeRange,
        casemate_crypto::Error::KeyInvalid => Error::KeyWeak,
        casemate_crypto::Error::PublicKeyInvalid => Error::PublicKeyInvalid,
        casemate_crypto::Error::DataLength => Error::DataLength,
        casemate_crypto::Error::DataInvalid => Error::DataInvalid,
        casemate_crypto::Error::Parameter => {
            Error::MechanismParameterInvalid(row.mechanism.number())
        }
        casemate_crypto::Error::Decryption => Error::EncryptedDataInvalid,
        casemate_crypto::Error::Signature => Error::SignatureInvalid,
        casemate_crypto::Error::Pairwise
        | casemate_crypto::Error::Integrity
        | casemate_crypto::Error::SelfTest(_) => Error::SelfTestFailed,
        casemate_crypto::Error::Library => Error::Internal,
    }
}

/// Whether operations with this key are slow enough to delay other requests.
fn is_slow(key: &OpenKey) -> bool {
    match key {
        OpenKey::Rsa(_)
        | OpenKey::MlDsa(_)
        | OpenKey::MlKem(_)
        | OpenKey::MlDsaPublic(_)
        | OpenKey::MlKemPublic(_) => true,
        OpenKey::Ec(key) => !matches!(key.curve(), Curve::P256 | Curve::P384),
        OpenKey::EcPublic(key) => key.curve() != Curve::P256,
        OpenKey::Aes(_)
        | OpenKey::Secret(_)
        | OpenKey::RsaPublic(_)
        | OpenKey::Ed25519(_)
        | OpenKey::Ed25519Public(_)
        | OpenKey::X25519(_)
        | OpenKey::X25519Public
        | OpenKey::None => false,
    }
}

/// The data size at which a symmetric operation takes about 100 µs.
const LONG_DATA_BYTES: usize = 128 << 10;

/// Runs an operation inline, or in the thread pool if it is slow.
fn run(slow: bool, operation: impl FnOnce() -> Result<Answer, Error> + Send + 'static) -> Outcome {
    if slow { Outcome::offload(move || Outcome::of(operation())) } else { Outcome::of(operation()) }
}

/// Runs an operation with a key that may require the password for each use (`CKA_ALWAYS_AUTHENTICATE`, PKCS#11 3.2
/// §5.6.8). The password comes in the request itself, because a token in its place could be replayed or stolen.
fn run_confirmed(
    context: &Context<'_>,
    wants_password: bool,
    (password, slow): (&str, bool),
    operation: impl FnOnce() -> Result<Answer, Error> + Send + 'static,
) -> Result<Outcome, Error> {
    if !wants_password {
        return Ok(run(slow, operation));
    }
    if password.is_empty() {
        return Err(Error::PasswordRequired);
    }
    password::confirm(context, password, move || run(slow, operation))
}

fn secret_bytes(key: &OpenKey) -> Option<&[u8]> {
    match key {
        OpenKey::Aes(key) => Some(key.secret().expose()),
        OpenKey::Secret(secret) => Some(secret.expose()),
        OpenKey::Rsa(_)
        | OpenKey::RsaPublic(_)
        | OpenKey::Ec(_)
        | OpenKey::EcPublic(_)
        | OpenKey::Ed25519(_)
        | OpenKey::Ed25519Public(_)
        | OpenKey::X25519(_)
        | OpenKey::X25519Public
        | OpenKey::MlDsa(_)
        | OpenKey::MlDsaPublic(_)
        | OpenKey::MlKem(_)
        | OpenKey::MlKemPublic(_)
        | OpenKey::None => None,
    }
}

/// Returns a key type's default length in bytes, if it has one.
const fn default_length(key_type: KeyType) -> Option<usize> {
    match key_type {
        KeyType::Aes
        | KeyType::GenericSecret
        | KeyType::Hkdf
        | KeyType::Rsa
        | KeyType::Ec
        | KeyType::EcEdwards
        | KeyType::EcMontgomery
        | KeyType::MlKem
        | KeyType::MlDsa => None,
        KeyType::Des3 => Some(casemate_crypto::des3::KEY_BYTES),
        KeyType::HmacSha1 => Some(20),
        KeyType::HmacSha224 => Some(28),
        KeyType::HmacSha256 => Some(32),
        KeyType::HmacSha384 => Some(48),
        KeyType::HmacSha512 => Some(64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_follow_the_gregorian_calendar() {
        assert_eq!(date(Time(0)), "19700101");
        assert_eq!(date(Time(951_782_400_000)), "20000229");
        assert_eq!(date(Time(1_800_000_000_000)), "20270115");
    }
}
