//! The parameters of a Query request.

use std::collections::{BTreeMap, BTreeSet};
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

    fn under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a String)> {
        let from_prefix = self.0.range(prefix.to_owned()..);
        from_prefix.map_while(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }

    fn indexes(&self, list: &str) -> BTreeSet<u32> {
        let prefix = format!("{list}.");
        self.under(&prefix).filter_map(|(name, _)| name.split('.').next()?.parse().ok()).collect()
    }

    /// The strings `list.1`, `list.2` and so on.
    #[must_use]
    pub fn strings(&self, list: &str) -> Vec<&str> {
        self.indexes(list)
            .iter()
            .filter_map(|index| self.get(&format!("{list}.{index}")))
            .collect()
    }

    /// The structures `list.1.*`, `list.2.*` and so on.
    #[must_use]
    pub fn structures(&self, list: &str) -> Vec<Self> {
        let structure = |index| {
            let prefix = format!("{list}.{index}.");
            Self(self.under(&prefix).map(|(name, value)| (name.into(), value.clone())).collect())
        };
        self.indexes(list).into_iter().map(structure).collect()
    }

    /// A list of `Key` and `Value` structures.
    pub fn tags(&self, list: &str) -> Result<crate::Tags> {
        let pair = |tag: &Self| {
            Ok((tag.required("Key")?.to_owned(), tag.get("Value").unwrap_or_default().to_owned()))
        };
        self.structures(list).iter().map(pair).collect()
    }
}
