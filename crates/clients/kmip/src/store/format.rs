//! The stored form of records and index entries: TTLV, with tags from the extension range.

use std::collections::BTreeMap;

use casemate_crypto::digest;

use super::cluster::Stored;
use super::uid::Uid;
use crate::attributes::filter::Term;
use crate::attributes::{Attribute, AttributeList, rules};
use crate::enumerations::{KeyFormat, SOFTWARE_STORAGE};
use crate::error::{Failure, Reason, Result};
use crate::ttlv::{Date, Item, Structure, Tag, Value, codec};

// A form that older gateways must not use gets another outer tag.
const RECORD: Tag = Tag(0x54_0001);
const ENTRY: Tag = Tag(0x54_0002);
const SEQUENCE: Tag = Tag(0x54_0003);
const KEY_NUMBER: Tag = Tag(0x54_0004);
const ANCESTOR: Tag = Tag(0x54_0005);
const LABEL: Tag = Tag(0x54_0006);
const ENTRY_NUMBER: Tag = Tag(0x54_0007);
/// A record with any of the fields below, which the gateway of release 0.4 would ignore.
const EXTENDED_RECORD: Tag = Tag(0x54_0008);
const IS_DATA: Tag = Tag(0x54_0009);
const WRAPPED: Tag = Tag(0x54_000a);
const HANDOVER: Tag = Tag(0x54_000b);
const REPLACED: Tag = Tag(0x54_000c);
const STATED_FORMAT: Tag = Tag(0x54_000d);

/// A managed object, as operations see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Managed {
    /// The number of the token object that holds the key or secret.
    pub(crate) key: u64,
    /// The format that Get returns by default.
    pub(crate) format: KeyFormat,
    /// What the registering client called that format, if it named another.
    pub(crate) stated_format: Option<KeyFormat>,
    /// The Secret Data Type, or the Opaque Data Type.
    pub(crate) secret_type: Option<u32>,
    /// Whether the token object is a data object, which the HSM cannot use as a key.
    pub(crate) is_data: bool,
    pub(crate) wrapped: Option<Wrapped>,
    pub(crate) attributes: AttributeList,
}

/// The Key Value and the Key Wrapping Data of a wrapped key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wrapped {
    pub(crate) value: Value,
    pub(crate) data: Structure,
}

/// A Re-key of the object, which takes effect if and when the replacement's key is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Handover {
    pub(super) replacement: Uid,
    pub(super) date: Date,
}

impl Managed {
    pub(crate) const fn new(key: u64, format: KeyFormat, attributes: AttributeList) -> Self {
        Self {
            key,
            format,
            stated_format: None,
            secret_type: None,
            is_data: false,
            wrapped: None,
            attributes,
        }
    }

    /// The stored attributes, and those of KMIP 2 that follow from the object.
    pub(crate) fn all_attributes(self) -> AttributeList {
        let mut all = self.attributes;
        let short = all.get(rules::UNIQUE_IDENTIFIER).and_then(Uid::parse).map(|it| it.short());
        all.set(rules::SHORT_IDENTIFIER, short.unwrap_or_default().as_slice());
        all.set(rules::KEY_FORMAT_TYPE, self.format);
        all.set(rules::PROTECTION_STORAGE, SOFTWARE_STORAGE);
        all
    }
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
    pub(super) handover: Option<Handover>,
    /// The object whose handover to this one may not be settled yet.
    pub(super) replaced: Option<Uid>,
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
    pub(super) fn first(object: Managed, replaced: Option<Uid>) -> Self {
        let (ancestors, entries) = (Vec::new(), BTreeMap::new());
        Self { sequence: 0, ancestors, entries, object, handover: None, replaced }
    }

    fn extensions(&self) -> Structure {
        let wrapped = self.object.wrapped.clone().map(|Wrapped { value, data }| {
            Structure::new().with(Tag::KEY_VALUE, value).with(Tag::KEY_WRAPPING_DATA, data)
        });
        let handover = self.handover.as_ref().map(|it| {
            Structure::new()
                .with(Tag::UNIQUE_IDENTIFIER, it.replacement.as_str())
                .with(Tag::LAST_CHANGE_DATE, it.date)
        });
        Structure::new()
            .with_each(IS_DATA, self.object.is_data.then_some(true))
            .with_each(WRAPPED, wrapped)
            .with_each(STATED_FORMAT, self.object.stated_format)
            .with_each(HANDOVER, handover)
            .with_each(REPLACED, self.replaced.as_ref().map(Uid::as_str))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let entries = self.entries.iter().map(|(label, number)| {
            Structure::new().with(LABEL, label.as_str()).with(ENTRY_NUMBER, number.cast_signed())
        });
        let attributes = self.object.attributes.0.iter().map(Attribute::to_stored);
        let extensions = self.extensions();
        let tag = if extensions.0.is_empty() { RECORD } else { EXTENDED_RECORD };
        let fields = extensions
            .with(SEQUENCE, self.sequence)
            .with_each(ANCESTOR, self.ancestors.iter().map(|number| number.cast_signed()))
            .with_each(ENTRY, entries)
            .with(KEY_NUMBER, self.object.key.cast_signed())
            .with(Tag::KEY_FORMAT_TYPE, self.object.format)
            .with_each(Tag::SECRET_DATA_TYPE, self.object.secret_type)
            .with_each(Tag::ATTRIBUTE, attributes);
        codec::encode(&Item::new(tag, fields)).to_vec()
    }

    pub(super) fn decode(stored: &Stored<'_>) -> Result<Self> {
        decode(stored, &[RECORD, EXTENDED_RECORD], |fields| {
            let entry = |it: &Structure| {
                Ok((it.required::<&str>(LABEL)?.to_owned(), number(it, ENTRY_NUMBER)?))
            };
            let attributes = fields.all(Tag::ATTRIBUTE)?.into_iter().map(Attribute::read);
            let wrapped = |it: &Structure| -> Result<_> {
                Ok(Wrapped {
                    value: it.required::<&Value>(Tag::KEY_VALUE)?.clone(),
                    data: it.required::<&Structure>(Tag::KEY_WRAPPING_DATA)?.clone(),
                })
            };
            let handover = |it: &Structure| -> Result<_> {
                Ok(Handover {
                    replacement: uid(it.required(Tag::UNIQUE_IDENTIFIER)?)?,
                    date: it.required(Tag::LAST_CHANGE_DATE)?,
                })
            };
            Ok(Self {
                handover: fields.optional(HANDOVER)?.map(handover).transpose()?,
                replaced: fields.optional(REPLACED)?.map(uid).transpose()?,
                sequence: fields.required(SEQUENCE)?,
                ancestors: fields.all(ANCESTOR)?.into_iter().map(i64::cast_unsigned).collect(),
                entries: fields.all(ENTRY)?.into_iter().map(entry).collect::<Result<_>>()?,
                object: Managed {
                    key: number(fields, KEY_NUMBER)?,
                    format: fields.required(Tag::KEY_FORMAT_TYPE)?,
                    stated_format: fields.optional(STATED_FORMAT)?,
                    secret_type: fields.optional(Tag::SECRET_DATA_TYPE)?,
                    is_data: fields.has(IS_DATA),
                    wrapped: fields.optional(WRAPPED)?.map(wrapped).transpose()?,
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
        decode(stored, &[ENTRY], |fields| {
            Ok(Self {
                uid: uid(fields.required(Tag::UNIQUE_IDENTIFIER)?)?,
                key: number(fields, KEY_NUMBER)?,
                sequence: fields.required(SEQUENCE)?,
            })
        })
    }
}

fn uid(text: &str) -> Result<Uid> {
    Uid::parse(text).ok_or_else(Failure::no_object)
}

fn number(fields: &Structure, tag: Tag) -> Result<u64> {
    fields.required(tag).map(i64::cast_unsigned)
}

fn decode<T>(
    stored: &Stored<'_>,
    tags: &[Tag],
    read: impl FnOnce(&Structure) -> Result<T>,
) -> Result<T> {
    let item = codec::decode(stored.value).ok().filter(|item| tags.contains(&item.tag));
    item.and_then(|item| item.read().and_then(read).ok()).ok_or_else(|| {
        let (number, label) = (stored.number, stored.label);
        let message = format!(
            "data object {number:#018x} ({label}) is unreadable: a newer gateway or another program wrote it"
        );
        Failure::new(Reason::GeneralFailure, message)
    })
}
