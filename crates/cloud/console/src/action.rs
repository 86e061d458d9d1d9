//! The API call that a submitted form asks for.
//!
//! A page turns its form into an [`Action`]. Performing the action asks the user for confirmation
//! if necessary, calls the API, and decides which page the browser shows next.

use casemate_aws_wire::{Error, Result};
use serde_json::Value;

use crate::context::Context;

pub(crate) fn unknown_action() -> Error {
    Error::validation("This page has no such action.")
}

/// A resource whose dependents the user must see before confirming.
pub(crate) enum Stake {
    /// The id of a KMS key that will stop working. The page shows its aliases and recent use.
    Key(String),
    /// The kind, `User` or `Role`, and the name of a principal that will be deleted. The page shows
    /// the keys that nobody could manage afterwards.
    Principal(&'static str, String),
    /// The id of a key store, or of a cluster that may have one. The page shows the store's keys.
    KeyStore(String),
}

/// The question that precedes a destructive action.
pub(crate) struct Confirmation {
    /// The action in words, such as "Delete HSM". It is the page's title and the button's label.
    pub(crate) verb: &'static str,
    /// The affected resource, as people know it.
    pub(crate) subject: String,
    /// What will happen if the user confirms.
    pub(crate) consequence: String,
    /// Whether the user must type `delete`.
    pub(crate) typed: bool,
    pub(crate) stake: Option<Stake>,
    /// A field that the answer has in addition to those of the first form.
    pub(crate) carried: Option<(&'static str, String)>,
}

/// What the browser shows after the call has succeeded.
enum Afterwards {
    /// Redirects to the same page.
    Reload,
    /// Renders the same page with the form's input and the API's reply, without a redirect.
    Stay,
    /// Redirects to this path, which is relative to the region.
    Open(String),
    /// Redirects to the created resource's page. The fields are the section, and the JSON pointer
    /// to the resource's id in the reply.
    OpenCreated(&'static str, &'static str),
}

/// An API call, with its optional confirmation and the page that follows it.
pub(crate) struct Action {
    service: &'static str,
    operation: &'static str,
    input: Value,
    replaced: Option<String>,
    confirmation: Option<Confirmation>,
    afterwards: Afterwards,
}

/// How to answer a submitted form.
pub(crate) enum Outcome {
    /// Redirect to this address, and show the notice of this operation there.
    Done(String, &'static str),
    /// Show the page with this API reply. There is no redirect, because a reply can hold a secret
    /// that must not appear in a URL.
    Reply(Value),
    /// Ask the user to confirm. The API has not been called.
    Ask(Confirmation),
}

impl Action {
    pub(crate) const fn new(service: &'static str, operation: &'static str, input: Value) -> Self {
        let afterwards = Afterwards::Reload;
        Self { service, operation, input, replaced: None, confirmation: None, afterwards }
    }

    /// Makes the call fail unless the stored policy, or the id of the alias's key, is still
    /// `shown`. The call then cannot undo a concurrent change.
    pub(crate) fn replacing(self, shown: String) -> Self {
        Self { replaced: Some(shown), ..self }
    }

    /// Asks the user for confirmation before the call.
    pub(crate) fn confirm(self, verb: &'static str, subject: &str, consequence: &str) -> Self {
        let question = Confirmation {
            verb,
            subject: subject.into(),
            consequence: consequence.into(),
            typed: false,
            stake: None,
            carried: None,
        };
        Self { confirmation: Some(question), ..self }
    }

    fn amend(self, change: impl FnOnce(Confirmation) -> Confirmation) -> Self {
        Self { confirmation: self.confirmation.map(change), ..self }
    }

    /// Makes the user confirm by typing `delete`. Call this after [`Self::confirm`].
    pub(crate) fn by_typing(self) -> Self {
        self.amend(|it| Confirmation { typed: true, ..it })
    }

    /// Shows what depends on `stake` in the confirmation. Call this after [`Self::confirm`].
    pub(crate) fn risking(self, stake: Stake) -> Self {
        self.amend(|it| Confirmation { stake: Some(stake), ..it })
    }

    /// Adds a hidden field to the confirmation. Call this after [`Self::confirm`].
    pub(crate) fn carrying(self, name: &'static str, value: String) -> Self {
        self.amend(|it| Confirmation { carried: Some((name, value)), ..it })
    }

    pub(crate) fn stay(self) -> Self {
        Self { afterwards: Afterwards::Stay, ..self }
    }

    pub(crate) fn open(self, path: &str) -> Self {
        Self { afterwards: Afterwards::Open(path.into()), ..self }
    }

    pub(crate) fn open_created(self, section: &'static str, pointer: &'static str) -> Self {
        Self { afterwards: Afterwards::OpenCreated(section, pointer), ..self }
    }

    /// Calls the API, unless the action needs a confirmation that the form does not carry yet.
    pub(crate) async fn perform(self, cx: &Context<'_>) -> Result<Outcome> {
        let Self { service, operation, input, replaced, confirmation, afterwards } = self;

        let answer = cx.form.text("confirm");
        let is_unanswered = |it: &Confirmation| answer != if it.typed { "delete" } else { "yes" };
        if let Some(confirmation) = confirmation.filter(is_unanswered) {
            return Ok(Outcome::Ask(confirmation));
        }

        let reply: Value = cx.write(service, operation, input, replaced.as_deref()).await?;

        let location = match afterwards {
            Afterwards::Stay => return Ok(Outcome::Reply(reply)),
            Afterwards::Reload => cx.here(),
            Afterwards::Open(path) => format!("{}/{path}", cx.base),
            Afterwards::OpenCreated(section, pointer) => {
                let id = reply.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
                format!("{}/{section}/{id}", cx.base)
            }
        };
        Ok(Outcome::Done(location, operation))
    }
}
