//! The command that records how far an audit log has been exported.

use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, AuditExported, AuditLogKind, Empty};

use super::author::Author;
use crate::permissions::{Action, Asker, permits};
use crate::state::State;

/// Advances the export mark. It affects only status and metrics, never which entries are kept.
pub(crate) fn apply(
    state: &mut State,
    author: Option<&Author>,
    export: AuditExported,
) -> Result<Answer, Error> {
    permits(Asker::from(author.map(|author| author.role)), Action::ReadAuditLog)?;
    let log = state.log_mut(AuditLogKind::from_number(export.log).ok_or(Error::Malformed)?);
    if export.number > log.last() {
        return Err(Error::Malformed);
    }
    log.exported = log.exported.max(export.number);
    Ok(Answer::Done(Empty {}))
}
