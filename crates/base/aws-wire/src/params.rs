//! The parameters of a Query request.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::{Code, Error, Result, limits};

/// Flattened members, such as `Tags.member.1.Key`.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Params(BTreeMap<String, String>);

impl Params {
    /// Decodes a URL-encoded form.
    pub fn parse(form: &[u8]) -> Result<Self> {
        let mut params = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(form) {
            if params.len() == limits::QUERY_PARAMETERS {
                let message = format!("A request has at most {} parameters.", params.len());
                return Err(Error::serialization(message));
            }
            if params.insert(name.to_string(), value.into_owned()).is_some() {
                return Err(Error::serialization(format!("The parameter {name:.64} is repeated.")));
            }
        }
        Ok(Self(params))
    }

    /// Encodes a form, for a call from this process.
    pub fn encode(pairs: impl IntoIterator<Item = (String, String)>) -> Vec<u8> {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish().into_bytes()
    }

    /// Every name with its value.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// An optional string.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// A required string.
    pub fn required(&self, name: &str) -> Result<&str> {
        self.get(name).ok_or_else(|| {
            Error::new(
                Code::MissingParameter,
                format!("The request must contain the parameter {name}."),
            )
        })
    }

    /// An optional number, Boolean or other parsed value.
    pub fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let invalid = || Error::validation(format!("The value '{text:.64}' of {name} is invalid."));
        text.parse().ok().map(Some).ok_or_else(invalid)
    }
}
