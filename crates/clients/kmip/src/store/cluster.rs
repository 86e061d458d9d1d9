//! The few calls that the store makes to a cluster. Tests interrupt and interleave them.

use std::time::Duration;

use casemate_sdk::{
    AttributeType, Attributes, Client, Found, Object, ObjectClass, Refusal, Search,
};

use super::uid::Uid;
use crate::error::Result;

/// What a token object is to KMIP. The "key" of a certificate or a large secret is a data object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A key that is being created or destroyed. It is destroyable.
    PendingKey,
    /// A key that clients can reach. It is not destroyable.
    Key,
    Record,
    Entry,
}

#[derive(Clone, Copy)]
pub(crate) enum Selector<'a> {
    Label(&'a str),
    Role(Role),
}

/// One of the user's own token objects. Only records and entries need their value.
pub(crate) struct Stored<'a> {
    pub(crate) number: u64,
    pub(crate) role: Role,
    pub(crate) label: &'a str,
    pub(crate) value: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Destroyed,
    Missing,
    NotDestroyable,
}

/// Objects are numbered in the order of their creation, and a caller sees its own writes and all
/// earlier ones. Every write except `create` reaches all HSMs in contact before it returns.
pub(crate) trait Cluster {
    fn user(&self) -> Result<String>;
    /// Visits records and entries in the order of their numbers.
    fn find(
        &self,
        selector: Selector<'_>,
        visit: impl FnMut(Stored<'_>) -> Result<()>,
    ) -> Result<()>;
    /// It reads none of them, and may count those that other users have shared.
    fn has_more_records_than(&self, count: usize) -> Result<bool>;
    fn exists(&self, number: u64) -> Result<bool>;
    fn create(&self, role: Role, label: &str, value: &[u8]) -> Result<u64>;
    /// Writes a key again, with a new role if one is given. Returns whether the key exists.
    fn rewrite(&self, key: u64, role: Option<Role>) -> Result<bool>;
    fn destroy(&self, number: u64) -> Result<Removal>;
    /// Lets other writers proceed. Correctness does not depend on it.
    fn pause(&self, duration: Duration);
}

impl Role {
    const ALL: [Self; 4] = [Self::PendingKey, Self::Key, Self::Record, Self::Entry];

    /// These values are part of the stored format.
    const fn marker(self) -> &'static str {
        match self {
            Self::PendingKey => "kmip-pending",
            Self::Key => "kmip",
            Self::Record => "kmip-record",
            Self::Entry => "kmip-index",
        }
    }

    /// Marks a key.
    fn on_key(self) -> Attributes {
        Attributes::new().id(self.marker())
    }

    /// Marks a data object, which has no `CKA_ID`.
    fn on_data(self) -> Attributes {
        Attributes::new().with_bytes(AttributeType::Application, self.marker())
    }
}

fn pending(marked: Attributes, uid: &Uid) -> Attributes {
    marked
        .label(&uid.label())
        .token(true)
        .with_flag(AttributeType::Private, true)
        .with_flag(AttributeType::Copyable, false)
}

/// The template of a new key, before the store commits it.
pub(crate) fn pending_key(uid: &Uid) -> Attributes {
    pending(Role::PendingKey.on_key(), uid)
}

/// The template of a data object that takes the place of a key.
pub(crate) fn pending_data(uid: &Uid) -> Attributes {
    pending(Role::PendingKey.on_data(), uid)
}

/// A real cluster.
pub(crate) struct Hsms<'a>(&'a Client);

impl<'a> Hsms<'a> {
    pub(crate) const fn new(client: &'a Client) -> Self {
        Self(client)
    }
}

fn stored(found: &Found) -> Option<Stored<'_>> {
    let marker = |attribute| found.attributes.bytes(attribute).filter(|it| !it.is_empty());
    let marker = marker(AttributeType::Id).or_else(|| marker(AttributeType::Application))?;
    Some(Stored {
        number: found.object.reference()?,
        role: Role::ALL.into_iter().find(|role| role.marker().as_bytes() == marker)?,
        label: str::from_utf8(found.attributes.bytes(AttributeType::Label)?).ok()?,
        value: found.attributes.bytes(AttributeType::Value).unwrap_or_default(),
    })
}

fn found<T>(result: casemate_sdk::Result<T>) -> Result<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(error) if error.refusal() == Some(Refusal::ObjectNotFound) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

impl Cluster for Hsms<'_> {
    fn user(&self) -> Result<String> {
        let user = self.0.user().ok_or(casemate_sdk::Error::Refused(Refusal::LogInRequired))?;
        Ok(user.to_ascii_lowercase())
    }

    fn find(
        &self,
        selector: Selector<'_>,
        mut visit: impl FnMut(Stored<'_>) -> Result<()>,
    ) -> Result<()> {
        use AttributeType::{Application, Id, Label, Value};
        let user = self.user()?;
        let whole = [Label, Id, Application, Value];
        let data = |role: Role| role.on_data().class(ObjectClass::Data);
        let (filters, wanted) = match selector {
            Selector::Label(label) => ([Some(Attributes::new().label(label)), None], &whole[..]),
            Selector::Role(role @ (Role::PendingKey | Role::Key)) => {
                ([Some(role.on_key()), Some(data(role))], &whole[..3])
            }
            Selector::Role(role) => ([Some(data(role)), None], &whole[..]),
        };
        for filter in filters.into_iter().flatten() {
            let mut search = Search::new(filter).with_attributes(wanted);
            while !search.is_done() {
                let page = search.next_page(self.0, usize::MAX)?;
                // A search also finds what other users have shared or made public.
                page.iter()
                    .filter(|it| it.owner == user)
                    .filter_map(stored)
                    .try_for_each(&mut visit)?;
            }
        }
        // Without a login, a search succeeds and finds nothing.
        self.user().map(drop)
    }

    fn has_more_records_than(&self, count: usize) -> Result<bool> {
        let mut search = Search::new(Role::Record.on_data().class(ObjectClass::Data));
        let mut seen = 0;
        while !search.is_done() && seen <= count {
            seen += search.next_page(self.0, count + 1 - seen)?.len();
        }
        Ok(seen > count)
    }

    fn exists(&self, number: u64) -> Result<bool> {
        found(self.0.object_size(&Object::from_reference(number)))
    }

    fn create(&self, role: Role, label: &str, value: &[u8]) -> Result<u64> {
        let object = self.0.create_data_object(value, role.on_data().label(label).token(true))?;
        Ok(object.reference().ok_or(casemate_sdk::Error::UnexpectedReply)?)
    }

    fn rewrite(&self, key: u64, role: Option<Role>) -> Result<bool> {
        let write = |mark: fn(Role) -> Attributes| {
            let attributes = role.map_or_else(Attributes::new, |role| {
                mark(role).with_flag(AttributeType::Destroyable, role != Role::Key)
            });
            self.0.set_attributes(&mut Object::from_reference(key), attributes)
        };
        found(match write(Role::on_key) {
            Err(error) if matches!(error.refusal(), Some(Refusal::AttributeTypeInvalid(_))) => {
                write(Role::on_data)
            }
            result => result,
        })
    }

    fn destroy(&self, number: u64) -> Result<Removal> {
        match self.0.destroy(&Object::from_reference(number)) {
            Err(error) if error.refusal() == Some(Refusal::ActionProhibited) => {
                Ok(Removal::NotDestroyable)
            }
            result => Ok(if found(result)? { Removal::Destroyed } else { Removal::Missing }),
        }
    }

    fn pause(&self, duration: Duration) {
        std::thread::sleep(duration);
    }
}
