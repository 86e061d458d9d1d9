//! Each service declares its operations in a table. This file defines the table's rows: an
//! operation's name, whether it writes, and its handler.

use casemate_aws_wire::{Error, Result};

/// What an operation does to stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The operation stores nothing. Cryptographic operations count as reads.
    Read,
    /// The operation changes records, and commits its event in the same transaction.
    Write,
    /// Like `Write`, but the records expire by themselves, and CloudTrail lists the operation as
    /// read-only. `AssumeRole` is an example.
    Prepare,
}

impl Effect {
    /// The `readOnly` member of the operation's events.
    #[must_use]
    pub fn is_read_only(self) -> bool {
        self != Self::Write
    }
}

/// An operation of a service.
pub struct Operation<Handler> {
    /// The operation's name in the API, such as `CreateKey`.
    pub name: &'static str,
    /// What the operation does to stored state.
    pub effect: Effect,
    /// What the service needs to perform the operation, usually a function.
    pub handler: Handler,
}

impl<Handler> Operation<Handler> {
    /// Finds the operation with this name, or fails with the unknown-operation error.
    pub fn find<'a>(table: &'a [Self], name: &str) -> Result<&'a Self> {
        table.iter().find(|row| row.name == name).ok_or_else(|| Error::unknown_operation(name))
    }

    /// Renders `table` as a Markdown section for the manual's reference.
    #[must_use]
    pub fn reference(table: &[Self], service: &str) -> String {
        let row = |Self { name, effect, .. }: &Self| {
            let commits = if *effect == Effect::Read { "no" } else { "yes" };
            format!("| `{name}` | {commits} | `{}` |\n", effect.is_read_only())
        };
        let rows: String = table.iter().map(row).collect();
        format!(
            "\n## {service}\n\n| operation | writes | `readOnly` |\n| --- | --- | --- |\n{rows}"
        )
    }

    /// Returns the effect of the operation with this name, if `table` has it.
    #[must_use]
    pub fn effect_of(table: &[Self], name: &str) -> Option<Effect> {
        table.iter().find(|row| row.name == name).map(|row| row.effect)
    }
}
