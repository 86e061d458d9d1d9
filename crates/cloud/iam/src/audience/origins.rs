//! Tells a reviewer where an IAM policy comes from, so that they know what to change.

use crate::Caller;
use crate::records::{Entity, Kind};

fn inline(holder: &Entity, cited: &str) -> Option<String> {
    let name = cited.strip_suffix(&holder.arn())?.strip_suffix(" of ")?;
    Some(match holder.kind {
        Kind::Group => format!("the inline policy {name} of the group {}", holder.name),
        _ => format!("the inline policy {name}"),
    })
}

/// Describes the policy of `caller` that a citation calls `cited`: a managed policy's ARN, or
/// `NAME of ARN` for an inline policy.
pub(super) fn describe(caller: &Caller, cited: &str) -> Option<String> {
    let entities = caller.basis.entities();
    if let Some(description) = entities.iter().find_map(|holder| inline(holder, cited)) {
        return Some(description);
    }

    let policy = entities.iter().find(|it| it.kind == Kind::Policy && it.arn() == cited)?;
    let mut ways = Vec::new();
    for holder in &entities {
        if holder.attached.contains(cited) {
            ways.push(match holder.kind {
                Kind::Group => format!("through the group {}", holder.name),
                _ => "attached".into(),
            });
        }
        if holder.boundary.as_deref() == Some(cited) {
            ways.push("permissions boundary".into());
        }
    }
    Some(format!("the policy {} ({})", policy.name, ways.join(", ")))
}
