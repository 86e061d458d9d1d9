//! One line of a procedure's output. Scripts read those that begin with a word in lower case.

use std::fmt;
use std::net::Ipv4Addr;

use crate::Shortfall;

/// What a procedure has done or found.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "each field is a word of the variant's line")]
pub enum Fact<'a> {
    /// Progress, which does not affect the outcome.
    Note(&'a str),
    /// What the operator must still know after the end. It does not affect the outcome either.
    Advice(&'a str),
    /// The copy that is used, which has every write before `time`.
    Copy { stream: &'a str, time: &'a str, source: &'a str },
    /// Writes that are known to be missing.
    Loss { stream: &'a str, what: &'a str },
    /// An unusable object of the backup store.
    Damage(&'a str),
    /// A record that names something absent, or that differs from the running installation's.
    Gap { table: &'a str, id: &'a str, what: &'a str },
    /// A change of a lost history, which a merge has applied or has left.
    Change { is_left: bool, table: &'a str, id: &'a str, what: &'a str },
    /// What a merge leaves to the operator, with the kept and the lost value if there are two.
    Conflict {
        table: &'a str,
        id: &'a str,
        reason: &'a str,
        name: &'a str,
        account: &'a str,
        values: Option<[&'a str; 2]>,
    },
    /// One key material.
    Material { difference: Difference, location: &'a str, id: &'a str, arn: &'a str },
    /// Keys whose cluster was not examined.
    Unchecked { location: &'a str, keys: usize, reason: UncheckedReason<'a> },
    /// A cluster that has not come back. One that was never activated had no keys to lose.
    NotRestored { cluster: &'a str, cause: &'a str, had_keys: bool },
    /// A state that a customer's cluster has lost, and that is now one of its backups.
    Offered { cluster: &'a str, backup: &'a str },
    /// A customer's HSM that has come back at another address.
    Moved { cluster: &'a str, hsm: &'a str, address: Ipv4Addr },
    /// Secrets that a rotation has retired are in use.
    Retired(&'a str),
    /// What keeps a rotation from finishing. A pool's host or relay may only need a new configuration.
    Leftover { name: &'a str, what: &'a str, needs_config: bool },
    /// What a rotation finishes without.
    NotReplaced { name: &'a str, what: &'a str },
}

/// How a cluster and the database differ about a key material.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// Only the cluster has it, which loses no key of the database.
    Unknown,
    /// Only the database names it.
    Missing,
    /// The same, but the operator has acknowledged that, or its owner had deleted it.
    GivenUp,
    /// The cluster did not answer.
    Unreachable,
    /// A merge would look for it in the cluster's copies.
    Wanted,
    /// A merge has brought it back.
    Recovered,
}

/// Why keys were not examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UncheckedReason<'a> {
    /// Only the customer can open their cluster.
    Waiting,
    /// Their owner has disconnected the store.
    Disconnected,
    /// Their cluster does not answer, but the procedure does not depend on it.
    Unrelated(&'a str),
    /// Their cluster should have answered.
    Failed(&'a str),
}

impl Fact<'_> {
    pub(crate) fn shortfall(self) -> Option<Shortfall> {
        match self {
            Self::Material { difference: Difference::Missing, .. }
            | Self::NotRestored { had_keys: true, .. } => Some(Shortfall::Keys),
            Self::Unchecked { reason: UncheckedReason::Failed(_), keys, .. } if keys > 0 => {
                Some(Shortfall::Keys)
            }
            Self::Loss { stream, .. } if stream != "metadata" => Some(Shortfall::Keys),
            Self::Loss { .. }
            | Self::Damage(_)
            | Self::Gap { .. }
            | Self::Conflict { .. }
            | Self::Change { is_left: true, .. } => Some(Shortfall::Writes),
            Self::Retired(_) | Self::Leftover { .. } => Some(Shortfall::Secrets),
            _ => None,
        }
    }
}

impl Difference {
    const fn word(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Missing | Self::GivenUp => "missing",
            Self::Unreachable => "unreachable",
            Self::Wanted => "wanted",
            Self::Recovered => "recovered",
        }
    }
}

impl fmt::Display for Fact<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Note(text) | Self::Advice(text) => out.write_str(text),
            Self::Copy { stream, time, source } => write!(out, "copy {stream} {time} {source}"),
            Self::Loss { stream, what } => write!(out, "loss {stream} {what}"),
            Self::Damage(what) => {
                write!(out, "Left out: {what}, and all that follows it in its chain.")
            }
            Self::Gap { table, id, what } => {
                write!(out, "gap {table} {}: {}", one_line(id), one_line(what))
            }
            Self::Change { is_left, table, id, what } => {
                write!(out, "{} {table} {id}: {what}", if is_left { "left" } else { "merged" })
            }
            Self::Conflict { table, id, reason, name, account, values } => {
                write!(
                    out,
                    "conflict {table} {id}: {reason}\n  id       {name}\n  account  {account}"
                )?;
                values.map_or(Ok(()), |[kept, lost]| {
                    write!(out, "\n  kept     {kept}\n  lost     {lost}")
                })
            }
            Self::Material { difference, location, id, arn } => {
                write!(out, "{} {location} {id} {arn}", difference.word())
            }
            Self::Unchecked { location, keys, reason } => {
                let keys = format!("{keys} keys in {location}");
                match reason {
                    UncheckedReason::Waiting => {
                        write!(out, "Not checked: {keys}, whose cluster waits.")
                    }
                    UncheckedReason::Disconnected => {
                        write!(out, "Not checked: {keys}, which is disconnected.")
                    }
                    UncheckedReason::Unrelated(cause) => {
                        write!(out, "Not checked: {keys} ({cause}).")
                    }
                    UncheckedReason::Failed(cause) => write!(out, "Cannot check {keys}: {cause}."),
                }
            }
            Self::NotRestored { cluster, cause, .. } => {
                write!(out, "{cluster} is not restored: {}.", cause.trim_end_matches('.'))
            }
            Self::Offered { cluster, backup } => write!(out, "offered {cluster} {backup}"),
            Self::Moved { cluster, hsm, address } => write!(out, "moved {cluster} {hsm} {address}"),
            Self::Retired(what) => write!(out, "Warning: {what}."),
            Self::Leftover { name, what, .. } => write!(out, "left {}: {what}", one_line(name)),
            Self::NotReplaced { name, what } => {
                write!(out, "not replaced: {}: {what}", one_line(name))
            }
        }
    }
}

/// A thief may have chosen the name.
fn one_line(name: &str) -> String {
    name.escape_debug().to_string().replace("\\'", "'")
}
