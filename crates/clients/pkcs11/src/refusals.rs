//! Tells the operator why a call was refused, because daemons drop return codes, and some carry on without the key.
//!
//! A refusal is a warning, which reaches standard error by default. It is only information if any token would have
//! refused the call, or if the program loses nothing by it.

use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use casemate_sdk::Refusal;
use cryptoki_sys as ck;

use crate::ulong::widen;

/// Limits each cause to one line a minute, because programs may retry in a loop. It takes no lock, which a forked
/// child could find held.
fn is_due(cause: &str) -> bool {
    static LOGGED: [AtomicU64; 256] = [const { AtomicU64::new(0) }; 256];
    let minute = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs() / 60);

    let mut hasher = DefaultHasher::new();
    cause.hash(&mut hasher);
    let [slot, ..] = hasher.finish().to_be_bytes();
    minute.hash(&mut hasher);

    let entry = hasher.finish();
    LOGGED.get(usize::from(slot)).is_some_and(|it| it.swap(entry, Ordering::Relaxed) != entry)
}

/// Logs a refusal that another token may not have made.
pub(crate) fn warn(cause: impl Display) {
    let cause = cause.to_string();
    if is_due(&cause) {
        tracing::warn!("refused: {cause}");
    }
}

/// Logs a refusal that programs expect.
pub(crate) fn inform(cause: impl Display) {
    if !tracing::enabled!(tracing::Level::INFO) {
        return;
    }
    let cause = cause.to_string();
    if is_due(&cause) {
        tracing::info!("refused: {cause}");
    }
}

/// Logs why an HSM rejected a call, in more detail than the return code.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new refusal is a warning")]
pub(crate) fn of_hsm(cause: &Refusal) {
    match cause {
        Refusal::SignatureInvalid
        | Refusal::SignatureLength
        | Refusal::EncryptedDataInvalid
        | Refusal::EncryptedDataLength
        | Refusal::WrappedKeyInvalid
        | Refusal::WrappedKeyLength
        | Refusal::ObjectNotFound
        | Refusal::PasswordIncorrect
        | Refusal::AlreadyLoggedIn => inform(cause),
        // NSS tries its own attributes on every token, and then does without.
        Refusal::AttributeTypeInvalid(number) if *number >= widen(ck::CKA_VENDOR_DEFINED) => {
            inform(cause);
        }
        Refusal::MechanismNotApproved(_)
        | Refusal::ParameterNotApproved(_)
        | Refusal::KeyNotApproved(_) => warn(format_args!(
            "{cause}: use what docs/operate/fips.md allows, or a cluster that was created in non-FIPS mode"
        )),
        _ => warn(cause),
    }
}

/// Names the command that lifts a quorum's refusal, because programs show only `CKR_ACTION_PROHIBITED`. `used_key` is
/// the key's reference, if the call was a use of one key.
pub(crate) fn needs_approval(used_key: Option<u64>) {
    match used_key {
        Some(key) => warn(format_args!(
            "the key needs a quorum's approval: run `casemate key open --filter key-reference=0x{key:016x} --operations N --minutes N --request-approval FILE`"
        )),
        None => warn(
            "the key needs a quorum's approval: to use it, run `casemate key open --filter attr.label=LABEL --operations N --minutes N --request-approval FILE`; to change, export or delete it, add --request-approval to its command in `casemate key --help`",
        ),
    }
}

/// Names the profile that replaces a zero IV, because programs show only `CKR_MECHANISM_PARAM_INVALID`.
pub(crate) fn zero_iv(cause: &casemate_sdk::Error) {
    if is_due(&cause.to_string()) {
        tracing::error!(
            "{cause}; a program for AWS CloudHSM needs profile = \"cloudhsm\" under [client] in casemate.toml, or CASEMATE_PROFILE=cloudhsm"
        );
    }
}
