//! Activate, Revoke, Destroy, Obtain Lease and Check.

use super::{Context, about};
use crate::attributes::rules;
use crate::error::{Failure, Result};
use crate::lifecycle::{self, Revocation, Use};
use crate::limits::{LEASE_SECONDS, REVOCATION_MESSAGE_BYTES_MAX};
use crate::ttlv::{Date, Structure, Tag, Value};

pub(super) fn activate(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let (uid, now) = (context.target(payload)?, context.now);
    context.store.update(&uid, now, |attributes| lifecycle::activate(attributes, now))?;
    Ok(about(&uid))
}

pub(super) fn revoke(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let (uid, now) = (context.target(payload)?, context.now);
    let reason: &Structure = payload.required(Tag::REVOCATION_REASON)?;
    reason.only(&[Tag::REVOCATION_REASON_CODE, Tag::REVOCATION_MESSAGE])?;
    let why = Revocation {
        code: reason.required(Tag::REVOCATION_REASON_CODE)?,
        message: reason.optional(Tag::REVOCATION_MESSAGE)?,
        occurred: payload.optional(Tag::COMPROMISE_OCCURRENCE_DATE)?,
    };
    if why.message.is_some_and(|message| message.len() > REVOCATION_MESSAGE_BYTES_MAX) {
        let message =
            format!("a revocation message has at most {REVOCATION_MESSAGE_BYTES_MAX} bytes");
        return Err(Failure::invalid_field(message));
    }
    context.store.update(&uid, now, |attributes| lifecycle::revoke(attributes, &why, now))?;
    Ok(about(&uid))
}

pub(super) fn destroy(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    context.store.destroy(&uid, context.now)?;
    Ok(about(&uid))
}

pub(super) fn obtain_lease(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    let attributes = context.store.load(&uid, context.now)?.attributes;
    lifecycle::permit_lease(&attributes)?;
    Ok(about(&uid)
        .with(Tag::LEASE_TIME, Value::Interval(LEASE_SECONDS))
        .with_each(Tag::LAST_CHANGE_DATE, attributes.get::<Date>(rules::LAST_CHANGE_DATE)))
}

/// A refusal empties the placeholder, so that the rest of the batch cannot use the object.
pub(super) fn check(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    context.placeholder.set(None);
    let attributes = context.store.load(&uid, context.now)?.attributes;
    if let Some(lease) = payload.optional::<&Value>(Tag::LEASE_TIME)? {
        lifecycle::permit_lease(&attributes)?;
        if !matches!(lease, Value::Interval(..=LEASE_SECONDS)) {
            return Err(Failure::denied(format!("a lease lasts at most {LEASE_SECONDS} seconds")));
        }
    }
    let mask = payload.optional(Tag::CRYPTOGRAPHIC_USAGE_MASK)?.unwrap_or(0);
    lifecycle::permit_usage(&attributes, mask)?;
    for usage in Use::ALL.into_iter().filter(|usage| mask & *usage as i32 != 0) {
        lifecycle::permit_use(&attributes, usage, context.now)?;
    }
    lifecycle::remaining_after(
        &attributes,
        payload.optional(Tag::USAGE_LIMITS_COUNT)?.unwrap_or(0),
    )?;
    let response = about(&uid);
    context.placeholder.set(Some(uid));
    Ok(response)
}
