//! `casemate key set-attribute` and `delete`.

use casemate_sdk::{AttributeType, Attributes};
use clap::Args;
use serde_json::json;

use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::Result;
use crate::input::key_filter::{parse, with_attribute};
use crate::keys::Keys;
use crate::revocation::Wait;

#[derive(Debug, Args)]
pub(crate) struct SetAttribute {
    /// attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    filter: Vec<String>,
    /// Name of the attribute
    #[arg(long)]
    name: String,
    /// New value
    #[arg(long)]
    value: String,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    approval: Approval,
}

impl SetAttribute {
    pub(super) fn run(self, keys: &Keys<'_>, context: &Context) -> Result {
        let change = with_attribute(Attributes::new(), &format!("{}={}", self.name, self.value))?;
        let mut key = keys.select(parse(&self.filter)?)?;
        if key.reference().is_none() && change.flag(AttributeType::Token) == Some(true) {
            // A session key becomes a token key as a copy, with a new reference.
            keys.client.copy_object(&key, change)?;
            keys.session.forget(&key);
        } else {
            self.approval.run(keys.client.quorum(), || {
                Ok(keys.client.set_attributes(&mut key.object, change)?)
            })?;
            keys.session.update(&key);
        }
        let text = "Attribute set successfully";
        let result = (text.to_owned(), json!({ "message": text }));
        self.wait.report(
            context,
            keys.client.take_unconfirmed(),
            "the key's old attributes",
            result,
        )
    }
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    filter: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

impl Delete {
    pub(super) fn run(self, keys: &Keys<'_>, context: &Context) -> Result {
        let key = keys.select(parse(&self.filter)?)?;
        keys.client.destroy(&key)?;
        keys.session.forget(&key);
        let result =
            (format!("deleted key {key}"), json!({ "message": "Key deleted successfully" }));
        self.wait.report(context, keys.client.take_unconfirmed(), "the key", result)
    }
}
