//! The table of operations, and what they share within a batch.

mod attributes;
mod cipher;
mod create;
mod query;
mod retrieve;
mod state;

use casemate_sdk::Client;

use crate::error::{Failure, Reason, Result};
use crate::message::{BatchItem, DISCOVER_VERSIONS, Version};
use crate::store::cluster::Hsms;
use crate::store::{Store, Uid};
use crate::ttlv::{Date, Structure, Tag};

pub(crate) struct Context<'a> {
    pub(crate) client: &'a Client,
    pub(crate) store: &'a Store<Hsms<'a>>,
    pub(crate) version: Version,
    pub(crate) now: Date,
    pub(crate) placeholder: &'a mut Placeholder,
}

/// The ID Placeholder, by which a batch item refers to the object of an earlier one.
#[derive(Default)]
pub(crate) struct Placeholder {
    uid: Option<Uid>,
    /// The object of the current item, for the log.
    subject: Option<Uid>,
}

struct Operation {
    number: u32,
    name: &'static str,
    /// The first version that has the operation.
    since: Version,
    perform: Perform,
}

type Perform = fn(&mut Context<'_>, &Structure) -> Result<Structure>;

const fn operation(number: u32, name: &'static str, minor: i32, perform: Perform) -> Operation {
    Operation { number, name, since: Version(minor), perform }
}

const OPERATIONS: &[Operation] = &[
    operation(0x01, "Create", 0, create::create),
    operation(0x02, "CreateKeyPair", 0, create::create_key_pair),
    operation(0x03, "Register", 0, create::register),
    operation(0x08, "Locate", 0, retrieve::locate),
    operation(0x09, "Check", 0, state::check),
    operation(0x0a, "Get", 0, retrieve::get),
    operation(0x0b, "GetAttributes", 0, attributes::get),
    operation(0x0c, "GetAttributeList", 0, attributes::list),
    operation(0x0d, "AddAttribute", 0, attributes::add),
    operation(0x0e, "ModifyAttribute", 0, attributes::modify),
    operation(0x0f, "DeleteAttribute", 0, attributes::delete),
    operation(0x10, "ObtainLease", 0, state::obtain_lease),
    operation(0x12, "Activate", 0, state::activate),
    operation(0x13, "Revoke", 0, state::revoke),
    operation(0x14, "Destroy", 0, state::destroy),
    operation(0x18, "Query", 0, query::query),
    operation(DISCOVER_VERSIONS, "DiscoverVersions", 1, query::discover_versions),
    operation(0x1f, "Encrypt", 2, cipher::encrypt),
    operation(0x20, "Decrypt", 2, cipher::decrypt),
];

fn find(number: u32) -> Option<&'static Operation> {
    OPERATIONS.iter().find(|operation| operation.number == number)
}

pub(crate) fn name(number: u32) -> Option<&'static str> {
    find(number).map(|operation| operation.name)
}

/// Returns the response payload.
pub(crate) fn perform(context: &mut Context<'_>, item: &BatchItem<'_>) -> Result<Structure> {
    let outcome = match find(item.operation) {
        Some(operation) => (operation.perform)(context, item.payload),
        None => {
            let message = format!("operation {:#04x} is not supported", item.operation);
            Err(Failure::new(Reason::OperationNotSupported, message))
        }
    };
    // After a failed Create, a batch that continues must not act on an earlier object.
    if outcome.is_err() && context.placeholder.subject.is_none() {
        context.placeholder.set(None);
    }
    outcome
}

impl Placeholder {
    fn set(&mut self, uid: Option<Uid>) {
        self.subject = uid.clone().or_else(|| self.subject.take());
        self.uid = uid;
    }

    pub(crate) fn take_subject(&mut self) -> Option<String> {
        self.subject.take().map(|uid| uid.as_str().to_owned())
    }
}

impl Context<'_> {
    /// The object that a request names, or else that of the placeholder.
    fn target(&mut self, payload: &Structure) -> Result<Uid> {
        let uid = match payload.optional(Tag::UNIQUE_IDENTIFIER)? {
            Some(text) => Uid::parse(text).ok_or_else(Failure::no_object)?,
            None => self.placeholder.uid.clone().ok_or_else(|| {
                Failure::new(
                    Reason::ItemNotFound,
                    "no Unique Identifier, and the ID Placeholder is empty",
                )
            })?,
        };
        self.placeholder.subject = Some(uid.clone());
        Ok(uid)
    }
}

/// The start of most responses.
fn about(uid: &Uid) -> Structure {
    Structure::new().with(Tag::UNIQUE_IDENTIFIER, uid.as_str())
}
