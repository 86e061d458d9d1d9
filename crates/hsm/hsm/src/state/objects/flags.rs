//! An object's boolean attributes, as a bit set.

use casemate_protocol::AttributeType;

/// The flag attributes in bit order. Never reorder them: every sealed header depends on the order.
const ORDER: [AttributeType; 27] = [
    AttributeType::Token,
    AttributeType::Private,
    AttributeType::Trusted,
    AttributeType::Sensitive,
    AttributeType::Encrypt,
    AttributeType::Decrypt,
    AttributeType::Wrap,
    AttributeType::Unwrap,
    AttributeType::Sign,
    AttributeType::SignRecover,
    AttributeType::Verify,
    AttributeType::VerifyRecover,
    AttributeType::Derive,
    AttributeType::Extractable,
    AttributeType::Local,
    AttributeType::NeverExtractable,
    AttributeType::AlwaysSensitive,
    AttributeType::Modifiable,
    AttributeType::Copyable,
    AttributeType::Destroyable,
    AttributeType::AlwaysAuthenticate,
    AttributeType::WrapWithTrusted,
    AttributeType::Encapsulate,
    AttributeType::Decapsulate,
    AttributeType::NeedsMajority,
    AttributeType::WasTrusted,
    AttributeType::WithoutMajority,
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags(u32);

fn bit(attribute: AttributeType) -> u32 {
    let place =
        ORDER.iter().position(|&flag| flag == attribute).and_then(|at| u32::try_from(at).ok());
    place.map_or(0, |place| 1 << place)
}

impl Flags {
    pub(crate) const fn from_word(word: u32) -> Self {
        Self(word)
    }

    pub(crate) const fn word(self) -> u32 {
        self.0
    }

    pub(crate) fn has(self, attribute: AttributeType) -> bool {
        self.0 & bit(attribute) != 0
    }

    /// A key that was ever trusted may have wrapped other users' keys, which its owner must not be able to read.
    pub(crate) fn is_or_was_trusted(self) -> bool {
        self.has(AttributeType::Trusted) || self.has(AttributeType::WasTrusted)
    }

    pub(crate) fn set(&mut self, attribute: AttributeType, value: bool) {
        if value {
            self.0 |= bit(attribute);
        } else {
            self.0 &= !bit(attribute);
        }
    }

    pub(crate) fn all() -> impl Iterator<Item = AttributeType> {
        ORDER.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use casemate_protocol::attributes::{ATTRIBUTES, ValueForm};

    #[test]
    fn every_flag_has_a_bit() {
        for row in ATTRIBUTES.iter().filter(|row| row.form == ValueForm::Flag) {
            assert!(ORDER.contains(&row.attribute), "{}", row.name);
        }
        assert!(ORDER.iter().all(|flag| flag.row().form == ValueForm::Flag));
    }
}
