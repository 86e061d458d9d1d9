//! Attributes on the wire. KMIP 1 names an attribute in text, and KMIP 2 by a tag of its own.
//!
//! The two forms cannot be confused, so a request of any version may use either.

use super::Attribute;
use super::rules::{self, Access, Rule};
use crate::error::{Failure, Result};
use crate::limits::ATTRIBUTES_MAX;
use crate::ttlv::{Item, Structure, Tag, Value};
use crate::version::Version;

fn name_in(fields: &Structure) -> Result<String> {
    let name: &str = fields.required(Tag::ATTRIBUTE_NAME)?;
    match fields.optional(Tag::VENDOR_IDENTIFICATION)? {
        Some(vendor) => rules::vendor_name(vendor, name),
        None => Ok(name.to_owned()),
    }
}

/// An unknown tag gives a name that no object has, and that no client can set.
fn name_of(tag: Tag) -> String {
    rules::name_of(tag).map_or_else(|| tag.to_string(), str::to_owned)
}

fn vendor_fields(name: &str) -> Structure {
    let (vendor, name) = rules::vendor_parts(name).unwrap_or(("y", name));
    Structure::new().with(Tag::VENDOR_IDENTIFICATION, vendor).with(Tag::ATTRIBUTE_NAME, name)
}

impl Attribute {
    /// Reads the fields of an Attribute structure.
    pub(crate) fn read(fields: &Structure) -> Result<Self> {
        fields.only(&[
            Tag::VENDOR_IDENTIFICATION,
            Tag::ATTRIBUTE_NAME,
            Tag::ATTRIBUTE_INDEX,
            Tag::ATTRIBUTE_VALUE,
        ])?;
        Ok(Self {
            name: name_in(fields)?,
            index: fields.optional(Tag::ATTRIBUTE_INDEX)?.unwrap_or(0),
            value: fields.required::<&Value>(Tag::ATTRIBUTE_VALUE)?.clone(),
        })
    }

    pub(crate) fn from_item(item: &Item) -> Result<Self> {
        match item.tag {
            Tag::ATTRIBUTE => Self::read(item.read()?),
            tag => Ok(Self { name: name_of(tag), index: 0, value: item.value.clone() }),
        }
    }

    /// Reads items that are attributes, or lists of attributes.
    pub(crate) fn read_all<'a>(items: impl IntoIterator<Item = &'a Item>) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        for item in items {
            match item.tag {
                Tag::ATTRIBUTES | Tag::TEMPLATE_ATTRIBUTE => {
                    all.extend(Self::read_all(&item.read::<&Structure>()?.0)?);
                }
                _ => all.push(Self::from_item(item)?),
            }
            if all.len() > ATTRIBUTES_MAX {
                return Err(Failure::invalid_field(format!(
                    "more than {ATTRIBUTES_MAX} attributes"
                )));
            }
        }
        Ok(all)
    }

    pub(crate) fn exists_in(&self, version: Version) -> bool {
        let is_removed = version.is_2() && self.name == rules::OPERATION_POLICY_NAME;
        !is_removed && rules::rule(&self.name).is_none_or(|rule| rule.since <= version)
    }

    /// Omits the fields that `version` lacks, because older clients fail on them.
    fn value_in(&self, version: Version) -> Value {
        let mut value = self.value.clone();
        if let Value::Structure(fields) = &mut value {
            let old_digest = self.name == rules::DIGEST && version == Version::V1_0;
            fields.0.retain(|it| {
                version.has(it.tag) && !(old_digest && it.tag == Tag::KEY_FORMAT_TYPE)
            });
        }
        value
    }

    fn fields(&self, version: Version, has_index: bool) -> Structure {
        Structure::new()
            .with(Tag::ATTRIBUTE_NAME, self.name.as_str())
            .with_each(Tag::ATTRIBUTE_INDEX, has_index.then_some(self.index))
            .with(Tag::ATTRIBUTE_VALUE, self.value_in(version))
    }

    /// The fields of an Attribute structure of KMIP 1. The standard makes an index of 0 optional, but
    /// PyKMIP's clients expect it in the standard attributes that can have several instances.
    pub(crate) fn to_structure(&self, version: Version) -> Structure {
        let is_listed = |rule: Rule| rule.access == Access::Multiple && rule.tag.is_some();
        self.fields(version, self.index != 0 || rules::rule(&self.name).is_some_and(is_listed))
    }

    /// The fields that a record holds.
    pub(crate) fn to_stored(&self) -> Structure {
        self.fields(Version::V2_1, self.index != 0)
    }

    fn to_item(&self, version: Version) -> Item {
        if !version.is_2() {
            return Item::new(Tag::ATTRIBUTE, self.to_structure(version));
        }
        match rules::rule(&self.name).and_then(|rule| rule.tag) {
            Some(tag) => Item::new(tag, self.value.clone()),
            None => Item::new(
                Tag::ATTRIBUTE,
                vendor_fields(&self.name).with(Tag::ATTRIBUTE_VALUE, self.value.clone()),
            ),
        }
    }
}

/// Appends the attributes that `version` has.
pub(crate) fn with_attributes<'a>(
    mut parent: Structure,
    attributes: impl IntoIterator<Item = &'a Attribute>,
    version: Version,
) -> Structure {
    let items = attributes.into_iter().filter(|it| it.exists_in(version));
    let items = items.map(|it| it.to_item(version));
    if version.is_2() {
        return parent.with(Tag::ATTRIBUTES, Structure(items.collect()));
    }
    parent.0.extend(items);
    parent
}

/// Reads the Attribute Name and Attribute Reference fields.
pub(crate) fn read_names(parent: &Structure) -> Result<Vec<String>> {
    let read = |item: &Item| match (item.tag, &item.value) {
        (Tag::ATTRIBUTE_REFERENCE, Value::Enumeration(tag)) => Ok(name_of(Tag(*tag))),
        (Tag::ATTRIBUTE_REFERENCE, _) => name_in(item.read()?),
        _ => item.read::<&str>().map(str::to_owned),
    };
    let is_name = |it: &&Item| matches!(it.tag, Tag::ATTRIBUTE_NAME | Tag::ATTRIBUTE_REFERENCE);
    parent.0.iter().filter(is_name).map(read).collect()
}

pub(crate) fn name_item(name: &str, version: Version) -> Item {
    match rules::rule(name).and_then(|rule| rule.tag) {
        _ if !version.is_2() => Item::new(Tag::ATTRIBUTE_NAME, name),
        Some(tag) => Item::new(Tag::ATTRIBUTE_REFERENCE, tag.0),
        None => Item::new(Tag::ATTRIBUTE_REFERENCE, vendor_fields(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attributes::tests::name;

    #[test]
    fn attributes_and_their_names_survive_each_encoding() {
        let all = [name("a"), Attribute::new("x-a:b", 1), Attribute::new("acme.v2:x-b", "c")];
        for (version, count) in [(Version::V1_0, 2), (Version::V1_4, 2), (Version::V2_1, 3)] {
            let encoded = with_attributes(Structure::new(), &all, version);
            assert_eq!(Attribute::read_all(&encoded.0).unwrap(), all[..count]);
            let names = Structure(all.iter().map(|it| name_item(&it.name, version)).collect());
            assert_eq!(read_names(&names).unwrap(), all.clone().map(|it| it.name));
        }
    }

    #[test]
    fn a_client_cannot_pose_as_the_server_or_another_vendor() {
        assert!(rules::rule(&rules::vendor_name("y", "a").unwrap()).is_none());
        assert!(rules::vendor_name("x-a", "b").is_err() && rules::vendor_name("", "b").is_err());
    }

    #[test]
    fn older_versions_get_only_their_fields() {
        let tags = |attribute: &Attribute, minor| {
            let fields = attribute.to_structure(Version::closest((1, minor)));
            fields.required::<&Structure>(Tag::ATTRIBUTE_VALUE).unwrap().0.len()
        };
        let fields = Structure::new().with(Tag::HASHING_ALGORITHM, 6_u32);
        let digest =
            Attribute::new(rules::DIGEST, fields.clone().with(Tag::KEY_FORMAT_TYPE, 1_u32));
        assert_eq!((tags(&digest, 0), tags(&digest, 1)), (1, 2));
        let parameters = Attribute::new(rules::PARAMETERS, fields.with(Tag::RANDOM_IV, true));
        assert_eq!((tags(&parameters, 1), tags(&parameters, 2)), (1, 2));
        assert!(!Attribute::new(rules::SENSITIVE, true).exists_in(Version::V1_3));
    }
}
