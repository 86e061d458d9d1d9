//! Constraints on members, reported in the form of AWS's `ValidationException`.

use std::fmt::Display;
use std::ops::RangeInclusive;

use crate::{Error, Result};

/// `value` is empty, or a space and the value.
pub(crate) fn violation(
    member: impl Display,
    value: impl Display,
    constraint: impl Display,
) -> Error {
    Error::validation(format!(
        "1 validation error detected: Value{value} at '{member}' failed to satisfy constraint: \
         Member must {constraint}"
    ))
}

/// Fails with "Member must `constraint`" unless `satisfied`.
pub fn require(member: impl Display, satisfied: bool, constraint: impl Display) -> Result<()> {
    if satisfied { Ok(()) } else { Err(violation(member, "", constraint)) }
}

/// Fails unless `matches`, and quotes the `pattern` of AWS's model.
pub fn pattern(member: impl Display, matches: bool, pattern: &str) -> Result<()> {
    require(member, matches, format_args!("satisfy regular expression pattern: {pattern}"))
}

/// Returns a required member.
pub fn present<T>(member: impl Display, value: Option<T>) -> Result<T> {
    value.ok_or_else(|| violation(member, " null", "not be null"))
}

/// Checks the length of a string, blob or list.
pub fn length(member: impl Display, length: usize, allowed: RangeInclusive<usize>) -> Result<()> {
    length_of(member, "", length, allowed)
}

pub(crate) fn length_of(
    member: impl Display,
    value: impl Display,
    length: usize,
    allowed: RangeInclusive<usize>,
) -> Result<()> {
    let Some((side, bound)) = exceeded(length, allowed) else { return Ok(()) };
    Err(violation(member, value, format_args!("have length {side} than or equal to {bound}")))
}

/// Checks a number and returns it.
pub fn range(member: impl Display, value: i64, allowed: RangeInclusive<i64>) -> Result<i64> {
    let Some((side, bound)) = exceeded(value, allowed) else { return Ok(value) };
    let constraint = format!("have value {side} than or equal to {bound}");
    Err(violation(member, format_args!(" '{value}'"), constraint))
}

fn exceeded<T: Ord>(value: T, allowed: RangeInclusive<T>) -> Option<(&'static str, T)> {
    let (min, max) = allowed.into_inner();
    if value < min { Some(("greater", min)) } else { (value > max).then_some(("less", max)) }
}

/// What [`is_region`] accepts, for messages.
pub const REGION_RULE: &str = "1 to 32 lower-case letters, digits and hyphens";

/// Whether `text` can name a region.
#[must_use]
pub fn is_region(text: &str) -> bool {
    (1..=32).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

/// Whether `text` is a 12-digit account id.
#[must_use]
pub fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}
