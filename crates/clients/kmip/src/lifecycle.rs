//! The states of an object, their transitions, and what each permits (KMIP 1.4 §3.22).
//!
//! ```text
//! Pre-Active ──▶ Active ──▶ Deactivated        Destroy: from every state except Active
//!      └───────────┴────────────┴──▶ Compromised
//! ```
//!
//! A date that has passed takes effect when the object is read ([`advance`]), without a write.

use crate::attributes::{AttributeList, rules};
use crate::enumerations::{RevocationCode, State, UsageUnit, usage};
use crate::error::{Detail, Failure, Result};
use crate::limits::LEASE_SECONDS;
use crate::ttlv::{Date, Structure, Tag, Value};

/// A cryptographic use of a key, by its bit in the usage mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub(crate) enum Use {
    Sign = usage::SIGN,
    Verify = usage::VERIFY,
    Encrypt = usage::ENCRYPT,
    Decrypt = usage::DECRYPT,
    Wrap = usage::WRAP_KEY,
    Unwrap = usage::UNWRAP_KEY,
    Mac = usage::MAC_GENERATE,
    VerifyMac = usage::MAC_VERIFY,
    Derive = usage::DERIVE_KEY,
}

impl Use {
    pub(crate) const ALL: [Self; 9] = [
        Self::Sign,
        Self::Verify,
        Self::Encrypt,
        Self::Decrypt,
        Self::Wrap,
        Self::Unwrap,
        Self::Mac,
        Self::VerifyMac,
        Self::Derive,
    ];

    /// Whether it applies protection, in contrast to processing data that is protected.
    pub(crate) const fn protects(self) -> bool {
        matches!(self, Self::Sign | Self::Encrypt | Self::Wrap | Self::Mac | Self::Derive)
    }

    pub(crate) const fn verb(self) -> &'static str {
        match self {
            Self::Sign => "sign",
            Self::Verify => "verify a signature",
            Self::Encrypt => "encrypt",
            Self::Decrypt => "decrypt",
            Self::Wrap => "wrap a key",
            Self::Unwrap => "unwrap a key",
            Self::Mac => "compute a MAC",
            Self::VerifyMac => "verify a MAC",
            Self::Derive => "derive a key",
        }
    }
}

pub(crate) struct Revocation<'a> {
    pub(crate) code: RevocationCode,
    pub(crate) message: Option<&'a str>,
    pub(crate) occurred: Option<Date>,
}

/// An object without a known state permits nothing.
pub(crate) fn state(object: &AttributeList) -> State {
    object.get(rules::STATE).unwrap_or(State::Destroyed)
}

fn has_passed(object: &AttributeList, date: &str, now: Date) -> bool {
    object.get(date).is_some_and(|date: Date| date <= now)
}

fn wrong_state(message: String) -> Failure {
    Failure::denied(message).detailed(Detail::WrongKeyLifecycleState)
}

fn require(object: &AttributeList, states: &[State], action: &str) -> Result<()> {
    match state(object) {
        state if states.contains(&state) => Ok(()),
        state => Err(wrong_state(format!("cannot {action}: the object is {state:?}"))),
    }
}

/// Gives a new object its state, its dates and its full usage allowance.
pub(crate) fn begin(object: &mut AttributeList, now: Date) -> Result<()> {
    object.set(rules::STATE, State::PreActive);
    object.set(rules::INITIAL_DATE, now);
    object.set(rules::LAST_CHANGE_DATE, now);
    object.set(rules::LEASE_TIME, Value::Interval(LEASE_SECONDS));
    advance(object, now);
    if let Some(limits) = object.get::<&Structure>(rules::USAGE_LIMITS) {
        let total = limits.required(Tag::USAGE_LIMITS_TOTAL)?;
        let count = limits.optional(Tag::USAGE_LIMITS_COUNT)?.unwrap_or(total);
        if !(0..=total).contains(&count) {
            return Err(Failure::invalid_field("the usage limits count must be 0 to their total"));
        }
        object.set(rules::USAGE_LIMITS, usage_limits(limits, count)?);
    }
    Ok(())
}

/// Applies the transitions that are due by date.
pub(crate) fn advance(object: &mut AttributeList, now: Date) {
    for (from, date, to) in [
        (State::PreActive, rules::ACTIVATION_DATE, State::Active),
        (State::Active, rules::DEACTIVATION_DATE, State::Deactivated),
    ] {
        if state(object) == from && has_passed(object, date, now) {
            object.set(rules::STATE, to);
        }
    }
}

pub(crate) fn activate(object: &mut AttributeList, now: Date) -> Result<()> {
    require(object, &[State::PreActive], "activate")?;
    object.set(rules::STATE, State::Active);
    object.set(rules::ACTIVATION_DATE, now);
    Ok(())
}

pub(crate) fn revoke(object: &mut AttributeList, why: &Revocation<'_>, now: Date) -> Result<()> {
    if matches!(why.code, RevocationCode::KeyCompromise | RevocationCode::CaCompromise) {
        require(object, &[State::PreActive, State::Active, State::Deactivated], "revoke")?;
        let occurred = why.occurred.or_else(|| object.get(rules::INITIAL_DATE)).unwrap_or(now);
        object.set(rules::STATE, State::Compromised);
        object.set(rules::COMPROMISE_DATE, now);
        object.set(rules::COMPROMISE_OCCURRENCE_DATE, occurred);
    } else {
        require(object, &[State::Active], "deactivate")?;
        object.set(rules::STATE, State::Deactivated);
        object.set(rules::DEACTIVATION_DATE, now);
    }
    let reason = Structure::new()
        .with(Tag::REVOCATION_REASON_CODE, why.code)
        .with_each(Tag::REVOCATION_MESSAGE, why.message);
    object.set(rules::REVOCATION_REASON, reason);
    Ok(())
}

pub(crate) fn destroy(object: &mut AttributeList) -> Result<()> {
    let states = [State::PreActive, State::Deactivated, State::Compromised];
    require(object, &states, "destroy before Revoke")?;
    object.set(rules::STATE, State::Destroyed);
    Ok(())
}

/// Checks that a client may add or modify an attribute. A date that has taken effect is fixed.
pub(crate) fn permit_change(object: &AttributeList, name: &str, now: Date) -> Result<()> {
    let states: &[State] = match name {
        rules::ACTIVATION_DATE => &[State::PreActive],
        rules::PROCESS_START_DATE | rules::PROTECT_STOP_DATE if has_passed(object, name, now) => {
            return Err(Failure::denied(format!("cannot change the {name}: it has passed")));
        }
        rules::PROCESS_START_DATE | rules::PROTECT_STOP_DATE | rules::DEACTIVATION_DATE => {
            &[State::PreActive, State::Active]
        }
        _ => return Ok(()),
    };
    require(object, states, &format!("change the {name}"))
}

/// Checks the usage mask, the state and the dates.
pub(crate) fn permit_use(object: &AttributeList, usage: Use, now: Date) -> Result<()> {
    permit_usage(object, usage as i32)?;
    let states: &[State] = match usage {
        // Clients derive from a password or seed that they have just registered.
        Use::Derive => &[State::PreActive, State::Active],
        _ if usage.protects() => &[State::Active],
        _ => &[State::Active, State::Deactivated, State::Compromised],
    };
    require(object, states, usage.verb())?;
    let starts_later = object.get(rules::PROCESS_START_DATE).is_some_and(|start: Date| now < start);
    match usage.protects() {
        true if has_passed(object, rules::PROTECT_STOP_DATE, now) => {
            Err(wrong_state(format!("cannot {} after the Protect Stop Date", usage.verb())))
        }
        false if starts_later => {
            Err(wrong_state(format!("cannot {} before the Process Start Date", usage.verb())))
        }
        _ => Ok(()),
    }
}

/// A client that holds a revoked key learns of it when its lease ends.
pub(crate) fn permit_lease(object: &AttributeList) -> Result<()> {
    require(object, &[State::PreActive, State::Active], "lease")
}

pub(crate) fn permit_usage(object: &AttributeList, bits: i32) -> Result<()> {
    if object.get::<i32>(rules::USAGE_MASK).unwrap_or(0) & bits == bits {
        return Ok(());
    }
    Err(Failure::denied("the Cryptographic Usage Mask does not permit this use")
        .detailed(Detail::IncompatibleUsageMask))
}

/// Returns the usage count that remains after `units` more, or `None` if there is no limit.
pub(crate) fn remaining_after(object: &AttributeList, units: i64) -> Result<Option<i64>> {
    let Some(limits) = object.get::<&Structure>(rules::USAGE_LIMITS) else { return Ok(None) };
    match limits.required::<i64>(Tag::USAGE_LIMITS_COUNT)?.saturating_sub(units) {
        ..0 => Err(Failure::denied("this use would exceed the Usage Limits")),
        remaining => Ok(Some(remaining)),
    }
}

/// Counts one use that protects `bytes` against the usage limits.
pub(crate) fn consume(object: &mut AttributeList, bytes: usize) -> Result<()> {
    let Some(limits) = object.get::<&Structure>(rules::USAGE_LIMITS) else { return Ok(()) };
    let units = match limits.required(Tag::USAGE_LIMITS_UNIT)? {
        UsageUnit::Byte => i64::try_from(bytes).unwrap_or(i64::MAX),
        UsageUnit::Object => 1,
    };
    let remaining = remaining_after(object, units)?.unwrap_or(0);
    object.set(rules::USAGE_LIMITS, usage_limits(limits, remaining)?);
    Ok(())
}

fn usage_limits(limits: &Structure, count: i64) -> Result<Structure> {
    Ok(Structure::new()
        .with(Tag::USAGE_LIMITS_TOTAL, limits.required::<i64>(Tag::USAGE_LIMITS_TOTAL)?)
        .with(Tag::USAGE_LIMITS_COUNT, count)
        .with(Tag::USAGE_LIMITS_UNIT, limits.required::<UsageUnit>(Tag::USAGE_LIMITS_UNIT)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Date = Date(100);

    fn object(state: State) -> AttributeList {
        let mut object = AttributeList::default();
        object.set(rules::USAGE_MASK, usage::ENCRYPT | usage::DECRYPT);
        begin(&mut object, Date(10)).unwrap();
        object.set(rules::STATE, state);
        object
    }

    #[test]
    fn each_state_permits_exactly_its_transitions_and_uses() {
        use State::{Active, Compromised, Deactivated, Destroyed, PreActive};
        let why = |code| Revocation { code, message: None, occurred: None };
        // The state after Activate, a deactivation, a compromise and Destroy; then Encrypt and Decrypt.
        for (from, transitions, uses) in [
            (PreActive, [Some(Active), None, Some(Compromised), Some(Destroyed)], [false, false]),
            (Active, [None, Some(Deactivated), Some(Compromised), None], [true, true]),
            (Deactivated, [None, None, Some(Compromised), Some(Destroyed)], [false, true]),
            (Compromised, [None, None, None, Some(Destroyed)], [false, true]),
            (Destroyed, [None; 4], [false, false]),
        ] {
            let after = |change: &dyn Fn(&mut AttributeList) -> Result<()>| {
                let mut changed = object(from);
                let result = change(&mut changed);
                assert!(result.is_ok() || changed == object(from));
                result.ok().map(|()| state(&changed))
            };
            let reached = [
                after(&|it| activate(it, NOW)),
                after(&|it| revoke(it, &why(RevocationCode::Superseded), NOW)),
                after(&|it| revoke(it, &why(RevocationCode::KeyCompromise), NOW)),
                after(&destroy),
            ];
            assert_eq!(reached, transitions, "{from:?}");
            let directions = [Use::Encrypt, Use::Decrypt];
            assert_eq!(directions.map(|it| permit_use(&object(from), it, NOW).is_ok()), uses);
        }
    }

    #[test]
    fn dates_take_effect_at_their_second() {
        let mut dated = object(State::PreActive);
        for (name, seconds) in [
            (rules::ACTIVATION_DATE, 20),
            (rules::PROCESS_START_DATE, 30),
            (rules::PROTECT_STOP_DATE, 40),
            (rules::DEACTIVATION_DATE, 50),
        ] {
            dated.set(name, Date(seconds));
        }
        for (seconds, expected, encrypts, decrypts, extends) in [
            (19, State::PreActive, false, false, true),
            (20, State::Active, true, false, true),
            (30, State::Active, true, true, true),
            (40, State::Active, false, true, false),
            (50, State::Deactivated, false, true, false),
        ] {
            let (mut object, now) = (dated.clone(), Date(seconds));
            advance(&mut object, now);
            assert_eq!(state(&object), expected);
            assert_eq!(permit_use(&object, Use::Encrypt, now).is_ok(), encrypts);
            assert_eq!(permit_use(&object, Use::Decrypt, now).is_ok(), decrypts);
            assert_eq!(permit_change(&object, rules::PROTECT_STOP_DATE, now).is_ok(), extends);
            assert_eq!(permit_change(&object, rules::ACTIVATION_DATE, now).is_ok(), seconds < 20);
            assert_eq!(permit_change(&object, rules::DEACTIVATION_DATE, now).is_ok(), seconds < 50);
        }
    }

    #[test]
    fn the_usage_mask_and_the_limits_restrict_encryption() {
        let mut limited = object(State::Active);
        limited.set(rules::USAGE_MASK, usage::DECRYPT);
        assert!(permit_use(&limited, Use::Encrypt, NOW).is_err());
        for (unit, permitted) in [(UsageUnit::Byte, 2), (UsageUnit::Object, 8)] {
            let limits = Structure::new().with(Tag::USAGE_LIMITS_TOTAL, 8_i64);
            limited.set(rules::USAGE_LIMITS, limits.with(Tag::USAGE_LIMITS_UNIT, unit));
            begin(&mut limited, NOW).unwrap();
            assert_eq!((0..20).filter(|_| consume(&mut limited, 4).is_ok()).count(), permitted);
        }
    }
}
