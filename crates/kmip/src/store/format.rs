//! The stored form of records and index entries: TTLV, with tags from the extension range.

use std::collections::BTreeMap;

use casemate_crypto::digest;

use super::cluster::Stored;
use super::uid::Uid;
use crate::attributes::filter::Term;
use crate::attributes::{Attribute, AttributeList};
use crate::enumerations::KeyFormat;
use crate::error::{Failure, Reason, Result};
use crate::message::Version;
use crate::ttlv::{Item, Structure, Tag, codec};

// A form that older gateways must not use gets another outer tag.
const RECORD: Tag = Tag(0x54_0001);
const ENTRY: Tag = Tag(0x54_0002);
const SEQUENCE: Tag = Tag(0x54_0003);
const KEY_NUMBER: Tag = Tag(0x54_0004);
const ANCESTOR: Tag = Tag(0x54_0005);
const LABEL: Tag = Tag(0x54_0006);
const ENTRY_NUMBER: Tag = Tag(0x54_0007);

/// A managed object, as operations see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Managed {
    /// The number of the token object that holds the key or secret.
    pub(crate) key: u64,
    /// The format that Get returns by default.
    pub(crate) format: KeyFormat,
    pub(crate) secret_type: Option<u32>,
    pub(crate) attributes: AttributeList,
}

/// One revision of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) sequence: i64,
    /// The numbers of the latest revisions before this one, newest first.
    pub(super) ancestors: Vec<u64>,
    /// The numbers of the object's index entries, by label.
    pub(super) entries: BTreeMap<String, u64>,
    pub(super) object: Managed,
}

/// Says that an object may have the term of the entry's label. Only its record is authoritative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) uid: Uid,
    pub(super) key: u64,
    /// The revision for which the entry was created.
    pub(super) sequence: i64,
}

/// The label of a term's entries. It includes the user, so that no search passes another's entries.
pub(super) fn index_label(user: &str, term: &Term) -> String {
    let (kind, first, second) = match term {
        Term::Name(name) => ("name", name, ""),
        Term::Application { namespace, data } => ("application", namespace, data.as_str()),
        Term::AlternativeName(name) => ("alternative-name", name, ""),
        Term::Group(group) => ("group", group, ""),
    };
    let text = format!("{user}/{}/{first}{second}", first.len());
    format!("kmip/{kind}/{}", hex::encode(&digest::sha256(&[text.as_bytes()])[..16]))
}

impl Record {
    pub(super) fn encode(&self) -> Vec<u8> {
        let entries = self.entries.iter().map(|(label, number)| {
            Structure::new().with(LABEL, label.as_str()).with(ENTRY_NUMBER, number.cast_signed())
        });
        let attributes = self.object.attributes.0.iter().map(|it| it.to_structure(Version::NEWEST));
        let fields = Structure::new()
            .with(SEQUENCE, self.sequence)
            .with_each(ANCESTOR, self.ancestors.iter().map(|number| number.cast_signed()))
            .with_each(ENTRY, entries)
            .with(KEY_NUMBER, self.object.key.cast_signed())
            .with(Tag::KEY_FORMAT_TYPE, self.object.format)
            .with_each(Tag::SECRET_DATA_TYPE, self.object.secret_type)
            .with_each(Tag::ATTRIBUTE, attributes);
        codec::encode(&Item::new(RECORD, fields)).to_vec()
    }

    pub(super) fn decode(stored: &Stored<'_>) -> Result<Self> {
        decode(stored, RECORD, |fields| {
            let entry = |it: &Structure| {
                Ok((it.required::<&str>(LABEL)?.to_owned(), number(it, ENTRY_NUMBER)?))
            };
            let attributes = fields.all(Tag::ATTRIBUTE)?.into_iter().map(Attribute::read);
            Ok(Self {
                sequence: fields.required(SEQUENCE)?,
                ancestors: fields.all(ANCESTOR)?.into_iter().map(i64::cast_unsigned).collect(),
                entries: fields.all(ENTRY)?.into_iter().map(entry).collect::<Result<_>>()?,
                object: Managed {
                    key: number(fields, KEY_NUMBER)?,
                    format: fields.required(Tag::KEY_FORMAT_TYPE)?,
                    secret_type: fields.optional(Tag::SECRET_DATA_TYPE)?,
                    attributes: AttributeList(attributes.collect::<Result<_>>()?),
                },
            })
        })
    }

    pub(super) fn has_entry(&self, number: u64) -> bool {
        self.entries.values().any(|own| *own == number)
    }
}

impl Entry {
    pub(super) fn encode(&self) -> Vec<u8> {
        let fields = Structure::new()
            .with(Tag::UNIQUE_IDENTIFIER, self.uid.as_str())
            .with(KEY_NUMBER, self.key.cast_signed())
            .with(SEQUENCE, self.sequence);
        codec::encode(&Item::new(ENTRY, fields)).to_vec()
    }

    pub(super) fn decode(stored: &Stored<'_>) -> Result<Self> {
        decode(stored, ENTRY, |fields| {
            let uid = Uid::parse(fields.required(Tag::UNIQUE_IDENTIFIER)?);
            Ok(Self {
                uid: uid.ok_or_else(Failure::no_object)?,
                key: number(fields, KEY_NUMBER)?,
                sequence: fields.required(SEQUENCE)?,
            })
        })
    }
}

fn number(fields: &Structure, tag: Tag) -> Result<u64> {
    fields.required(tag).map(i64::cast_unsigned)
}

fn decode<T>(
    stored: &Stored<'_>,
    tag: Tag,
    read: impl FnOnce(&Structure) -> Result<T>,
) -> Result<T> {
    let item = codec::decode(stored.value).ok().filter(|item| item.tag == tag);
    item.and_then(|item| item.read().and_then(read).ok()).ok_or_else(|| {
        let (number, label) = (stored.number, stored.label);
        let message = format!(
            "data object {number:#018x} ({label}) is unreadable: a newer gateway or another program wrote it"
        );
        Failure::new(Reason::GeneralFailure, message)
    })
}
