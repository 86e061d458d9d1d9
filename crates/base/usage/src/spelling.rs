//! Names that differ only in case and separators, such as `SHA-256`, `SHA_256` and `sha256`.

use std::ffi::OsStr;

use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use clap::{Arg, Command, ValueEnum};

/// Whether two names are equal, ignoring case, hyphens and underscores.
#[must_use]
pub fn is_same_name(one: &str, other: &str) -> bool {
    let plain = |name: &str| name.replace(['-', '_'], "").to_ascii_lowercase();
    plain(one) == plain(other)
}

fn is_named(value: &PossibleValue, text: &str) -> bool {
    value.get_name_and_aliases().any(|name| is_same_name(name, text))
}

/// The variant that `text` names, by its name or an alias.
#[must_use]
pub fn variant<E: ValueEnum>(text: &str) -> Option<E> {
    let mut variants = E::value_variants().iter();
    variants
        .find(|it| it.to_possible_value().is_some_and(|value| is_named(&value, text)))
        .cloned()
}

/// The [`Spelled`] parser of an enum.
#[must_use]
pub fn spelled<E: ValueEnum + Send + Sync + 'static>() -> Spelled<EnumValueParser<E>> {
    Spelled(EnumValueParser::new())
}

/// Lets a parser accept each of its possible values by [`is_same_name`].
#[derive(Clone)]
pub struct Spelled<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for Spelled<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<P::Value, clap::Error> {
        let found =
            value.to_str().and_then(|text| self.possible_values()?.find(|it| is_named(it, text)));
        self.0.parse_ref(
            command,
            argument,
            found.as_ref().map_or(value, |it| it.get_name().as_ref()),
        )
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}
