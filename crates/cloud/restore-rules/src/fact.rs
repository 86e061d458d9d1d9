//! The facts that a restore, drill, merge or rotation reports, and the text of each.
//!
//! Scripts parse the lines that begin with a lowercase word, such as `copy`, `loss` or `missing`.

use std::fmt;
use std::net::Ipv4Addr;

use crate::Shortfall;

/// Something that a procedure has done or found, which becomes a line of its output.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "each field is a word of the variant's line")]
pub enum Fact<'a> {
    /// A progress message. It does not affect the outcome.
    Note(&'a str),
    /// A message that the operator still needs after the command has ended. It does not affect the
    /// outcome.
    Advice(&'a str),
    /// Names the copy of a stream that the procedure uses. The copy has every write before `time`.
    Copy { stream: &'a str, time: &'a str, source: &'a str },
    /// Writes that are known to be missing.
    Loss { stream: &'a str, what: &'a str },
    /// An unusable object of the backup store.
    Damage(&'a str),
    /// A record that refers to something that does not exist, or that differs from the same record
    /// in the running installation.
    Gap { table: &'a str, id: &'a str, what: &'a str },
    /// A change from a lost history. The merge has applied the change, or has left it out if
    /// `is_left` is set.
    Change { is_left: bool, table: &'a str, id: &'a str, what: &'a str },
    /// A change that the operator must decide. `values` holds the value that the database has kept
    /// and the lost value, if the conflict is between two values.
    Conflict {
        table: &'a str,
        id: &'a str,
        reason: &'a str,
        name: &'a str,
        account: &'a str,
        values: Option<[&'a str; 2]>,
    },
    /// The state of one key material, after a cluster was compared with the database.
    Material { difference: Difference, location: &'a str, id: &'a str, arn: &'a str },
    /// Keys whose cluster was not examined.
    Unchecked { location: &'a str, keys: usize, reason: UncheckedReason<'a> },
    /// A cluster that could not be restored. `had_keys` is false if the cluster was never
    /// activated.
    NotRestored { cluster: &'a str, cause: &'a str, had_keys: bool },
    /// A merge has added a lost state of a customer's cluster to that cluster's backups.
    Offered { cluster: &'a str, backup: &'a str },
    /// A customer's HSM that has come back at another address.
    Moved { cluster: &'a str, hsm: &'a str, address: Ipv4Addr },
    /// Secrets that a rotation has retired are still in use.
    Retired(&'a str),
    /// Something that keeps a rotation from finishing. `needs_config` is set for a pool host or a
    /// relay that only needs a new configuration.
    Leftover { name: &'a str, what: &'a str, needs_config: bool },
    /// A secret that the rotation has not replaced, and that does not keep it from finishing.
    NotReplaced { name: &'a str, what: &'a str },
}

/// How a cluster and the database differ about one key material.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The cluster has the material, but the database has no record of it. No known key is lost.
    Unknown,
    /// The database refers to the material, but the cluster lacks it.
    Missing,
    /// The material is missing, but the operator has acknowledged the loss or the owner had deleted
    /// the key.
    GivenUp,
    /// The cluster did not answer.
    Unreachable,
    /// In a dry run: a real merge would search the cluster's backups for the material.
    Wanted,
    /// The material was copied back into the cluster from a backup.
    Recovered,
}

/// Why keys were not examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UncheckedReason<'a> {
    /// The cluster waits for its customer, because only the customer can decrypt its backup.
    Waiting,
    /// The owner has disconnected the custom key store.
    Disconnected,
    /// The cluster does not answer, but the procedure does not depend on that cluster.
    Unrelated(&'a str),
    /// The cluster does not answer, although the procedure needs it.
    Failed(&'a str),
}

impl Fact<'_> {
    /// The kind of failure that this fact shows, if any.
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

/// Escapes line breaks and other control characters. An attacker may have chosen the name, and
/// could otherwise forge further lines of output.
fn one_line(name: &str) -> String {
    name.escape_debug().to_string().replace("\\'", "'")
}
