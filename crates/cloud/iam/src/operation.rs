//! A row of a service's table of operations.

use casemate_aws_wire::{Error, Result};

/// What an operation does to stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing. Cryptographic operations are reads too.
    Read,
    /// It changes records, and commits its event with them.
    Write,
    /// Like `Write`, but the records expire by themselves, and CloudTrail lists it as a read.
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
    /// As in `CreateKey`.
    pub name: &'static str,
    /// What it does to stored state.
    pub effect: Effect,
    /// Whatever the service needs to perform it.
    pub handler: Handler,
}

impl<Handler> Operation<Handler> {
    /// The row with this name.
    pub fn find<'a>(table: &'a [Self], name: &str) -> Result<&'a Self> {
        table.iter().find(|row| row.name == name).ok_or_else(|| Error::unknown_operation(name))
    }

    /// A section of the reference, which lists the rows.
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

    /// The effect of the row with this name.
    #[must_use]
    pub fn effect_of(table: &[Self], name: &str) -> Option<Effect> {
        table.iter().find(|row| row.name == name).map(|row| row.effect)
    }
}
