//! The claims of an ID token, and the checks of its subject and validity period.

use std::time::Duration;

use casemate_aws_wire::{Code, Error, Result, Timestamp, UnixSeconds};
use serde_json::{Map, Value};

use crate::invalid_token;
use crate::limits::{CLOCK_SKEW_SECONDS, SUBJECT_LENGTH};

const CLOCK_SKEW: Duration = Duration::from_secs(CLOCK_SKEW_SECONDS);

/// The claims of a token. Code outside this crate gets them only after the token was verified.
pub struct Claims(pub(crate) Map<String, Value>);

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Reads a `NumericDate` of RFC 7519, and drops any fraction of a second.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn seconds(claim: &Value) -> Option<UnixSeconds> {
    claim.as_f64().map(|it| UnixSeconds(it as i64))
}

impl Claims {
    /// Every claim by its name.
    #[must_use]
    pub const fn all(&self) -> &Map<String, Value> {
        &self.0
    }

    /// The value of the claim `name`, if it is a string.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    /// Converts a claim to a list of strings. A string, number or Boolean gives one value, and an
    /// array gives one for each such element. Anything else gives no values.
    #[must_use]
    pub fn values_of(claim: &Value) -> Vec<String> {
        let items = claim.as_array().map_or_else(|| std::slice::from_ref(claim), Vec::as_slice);
        items.iter().filter_map(scalar).collect()
    }

    /// The [values](Self::values_of) of a claim.
    #[must_use]
    pub fn values(&self, name: &str) -> Vec<String> {
        self.0.get(name).map(Self::values_of).unwrap_or_default()
    }

    /// The claim `sub`.
    #[must_use]
    pub fn subject(&self) -> &str {
        self.text("sub").unwrap_or_default()
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.text(name).filter(|text| !text.is_empty()).ok_or_else(|| missing(name))
    }

    /// When the person signed in. A time in the future counts as unknown.
    #[must_use]
    pub fn authentication_time(&self, now: Timestamp) -> Option<UnixSeconds> {
        seconds(self.0.get("auth_time")?).filter(|it| *it <= now.seconds() + CLOCK_SKEW)
    }

    fn time(&self, name: &str) -> Result<Option<UnixSeconds>> {
        let Some(claim) = self.0.get(name) else { return Ok(None) };
        let invalid = || invalid_token(format!("The claim {name} must be a number."));
        seconds(claim).map(Some).ok_or_else(invalid)
    }

    pub(crate) fn check(&self, now: Timestamp) -> Result<()> {
        let now = now.seconds();
        if self.required("sub")?.chars().count() > SUBJECT_LENGTH {
            return Err(invalid_token(format!(
                "The claim sub exceeds {SUBJECT_LENGTH} characters."
            )));
        }

        let expires = self.time("exp")?.ok_or_else(|| missing("exp"))?;
        if expires <= now - CLOCK_SKEW {
            let message = format!(
                "Token expired: current date/time {now} must be before the expiration date/time \
                 {expires}"
            );
            return Err(Error::new(Code::ExpiredTokenException, message));
        }

        match self.time("nbf")?.max(self.time("iat")?) {
            Some(start) if start > now + CLOCK_SKEW => Err(invalid_token(format!(
                "The token is not valid before {start}, and the current date/time is {now}."
            ))),
            _ => Ok(()),
        }
    }
}

fn missing(name: &str) -> Error {
    invalid_token(format!("Missing a required claim: {name}"))
}
