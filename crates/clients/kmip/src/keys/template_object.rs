//! The content of a Template object: attributes for other objects (KMIP 1.3 §2.2.6).

use super::der_formats::Der;
use crate::attributes::{Attribute, AttributeList, rules};
use crate::error::{Failure, Reason, Result};
use crate::ttlv::{Item, Structure, Tag, Value, codec};

/// Returns the template's own names, which KMIP 1.0 puts among its fields, and its stored content.
pub(super) fn split(template: &Structure) -> Result<(Vec<Attribute>, Der)> {
    let all = Attribute::read_all(&template.only(&[Tag::ATTRIBUTE])?.0)?;
    let (names, others) = all.into_iter().partition(|it| it.name == rules::NAME);
    AttributeList::from_client(others)?;
    Ok((names, codec::encode(&Item::new(Tag::TEMPLATE, template.clone()))))
}

/// The fields that were registered.
pub(super) fn fields(content: &[u8]) -> Result<Structure> {
    match codec::decode(content) {
        Ok(Item { tag: Tag::TEMPLATE, value: Value::Structure(fields) }) => Ok(fields),
        _ => Err(Failure::new(Reason::GeneralFailure, "the stored template cannot be read")),
    }
}

/// The attributes that a new object takes from a template.
pub(crate) fn attributes(content: &[u8]) -> Result<Vec<Attribute>> {
    let mut all = Attribute::read_all(&fields(content)?.0)?;
    all.retain(|it| it.name != rules::NAME);
    Ok(all)
}
