//! `casemate key open`, `close` and `list-open`.

use casemate_sdk::ObjectClass;
use casemate_sdk::quorum::Opening;
use clap::Args;
use serde_json::{Value, json};

use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::Result;
use crate::keys::Keys;

/// The classes that can have a quorum.
const CLASSES: [ObjectClass; 2] = [ObjectClass::PrivateKey, ObjectClass::SecretKey];

#[derive(Debug, Args)]
pub(crate) struct Open {
    /// attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    filter: Vec<String>,
    /// The key's owner or a shared user; you if omitted
    #[arg(long)]
    username: Option<String>,
    /// How many operations the user may perform, at most 10,000
    #[arg(long, value_name = "N")]
    operations: u64,
    /// How long the key stays open, at most 10,080
    #[arg(long, value_name = "N")]
    minutes: u64,
    #[command(flatten)]
    approval: Approval,
}

impl Open {
    pub(super) fn run(self, keys: &Keys<'_>, context: &Context) -> Result {
        let Self { filter, username, operations, minutes, approval } = self;
        let (key, quorum) = (keys.select_of(&filter, &CLASSES)?, keys.client.quorum());
        let user = username.or_else(|| keys.client.user()).unwrap_or_default();
        approval.run(quorum, || Ok(quorum.open_key(&key, &user, operations, minutes)?))?;
        let (text, data) = describe(&key.to_string(), &user, operations, minutes);
        context.output.result(&format!("opened key {text}"), data);
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Close {
    /// attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    filter: Vec<String>,
}

impl Close {
    pub(super) fn run(self, keys: &Keys<'_>, context: &Context) -> Result {
        let key = keys.select_of(&self.filter, &CLASSES)?;
        keys.client.quorum().close_key(&key)?;
        context
            .output
            .result(&format!("closed key {key}"), json!({ "key-reference": key.to_string() }));
        Ok(())
    }
}

pub(super) fn list(context: &Context) -> Result {
    let openings = context.admin()?.quorum().openings()?;
    let entry = |it: &Opening| {
        describe(&format!("0x{:016x}", it.key), &it.user, it.operations_left, it.minutes_left)
    };
    let (lines, data): (Vec<_>, Vec<_>) = openings.iter().map(entry).unzip();
    let text = if lines.is_empty() { "no key is open".to_owned() } else { lines.join("\n") };
    context.output.result(&text, json!({ "open-keys": data }));
    Ok(())
}

fn describe(key: &str, user: &str, operations: u64, minutes: u64) -> (String, Value) {
    (
        format!("{key} to {user} for {operations} operations within {minutes} minutes"),
        json!({ "key-reference": key, "username": user, "operations": operations, "minutes": minutes }),
    )
}
