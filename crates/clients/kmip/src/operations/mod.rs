//! The operations, and what they share within a batch.

mod attributes;
mod cipher;
mod create;
mod new_object;
mod query;
mod rekey;
mod retrieve;
mod signature;
mod state;
mod table;

use casemate_sdk::Client;

use crate::attributes::rules;
use crate::enumerations::ObjectType;
use crate::error::{Failure, Reason, Result};
use crate::fresh::FreshWrites;
use crate::lifecycle::{self, Use};
use crate::store::cluster::Hsms;
use crate::store::{Managed, Store, Uid};
use crate::ttlv::{Date, Structure, Tag, Value};
use crate::version::Version;
pub(crate) use table::{CREATE, REVOKE, name};

/// The Unique Identifier by which KMIP 2 refers to the ID Placeholder.
const ID_PLACEHOLDER: u32 = 1;

pub(crate) struct Context<'a> {
    pub(crate) client: &'a Client,
    pub(crate) store: &'a Store<Hsms<'a>>,
    pub(crate) fresh: &'a FreshWrites,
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

/// Returns the response payload.
pub(crate) fn perform(
    context: &mut Context<'_>,
    operation: u32,
    payload: &Structure,
) -> Result<Structure> {
    let outcome = table::find(operation).and_then(|operation| {
        operation.check(payload)?;
        (operation.perform)(context, payload)
    });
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
            None | Some(&Value::Enumeration(ID_PLACEHOLDER)) => {
                self.placeholder.uid.clone().ok_or_else(|| {
                    Failure::new(
                        Reason::ItemNotFound,
                        "no Unique Identifier, and the ID Placeholder is empty",
                    )
                })?
            }
            Some(_) => Uid::parse(payload.required(Tag::UNIQUE_IDENTIFIER)?)
                .ok_or_else(Failure::no_object)?,
        };
        self.placeholder.subject = Some(uid.clone());
        Ok(uid)
    }

    /// The key of a cryptographic operation, if its lifecycle permits the use.
    fn key(&mut self, payload: &Structure, usage: Use) -> Result<(Uid, Managed)> {
        let uid = self.target(payload)?;
        let object = self.store.load(&uid, self.now)?;
        lifecycle::permit_use(&object.attributes, usage, self.now)?;
        let is_part = payload.optional(Tag::INIT_INDICATOR)?.unwrap_or(false)
            != payload.optional(Tag::FINAL_INDICATOR)?.unwrap_or(false);
        if is_part || payload.has(Tag::CORRELATION_VALUE) {
            return Err(Failure::unsupported("streaming"));
        }
        Ok((uid, object))
    }

    /// Checks that the request's version has an object type.
    fn require_type(&self, kind: ObjectType) -> Result<()> {
        if kind == ObjectType::Template && self.version.is_2() {
            return Err(Failure::unsupported("a Template object in KMIP 2"));
        }
        Ok(())
    }

    /// Counts a use against the key's Usage Limits, before its result reaches the client.
    fn consume(&self, uid: &Uid, key: &Managed, bytes: usize) -> Result<()> {
        if !key.attributes.has(rules::USAGE_LIMITS) {
            return Ok(());
        }
        self.store.update(uid, self.now, |attributes| lifecycle::consume(attributes, bytes))
    }

    /// Answers an operation that has created an object.
    fn created(&mut self, uid: Uid) -> Structure {
        let response = about(&uid);
        self.placeholder.set(Some(uid));
        response
    }
}

/// The start of most responses.
fn about(uid: &Uid) -> Structure {
    Structure::new().with(Tag::UNIQUE_IDENTIFIER, uid.as_str())
}
