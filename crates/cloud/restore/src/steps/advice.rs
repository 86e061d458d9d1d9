//! What a restore or a drill tells the operator at its end.

use casemate_installation::error::Result;
use casemate_installation::report::{Report, SUSPENDED};
use casemate_installation::{Backend, keys};
use casemate_restore_rules::Fact;
use casemate_restore_rules::restore::Scope;

use crate::credentials::CaughtUp;

/// Says that the installation is restored, and lists what the operator must still do.
pub(super) fn after_restore(
    backend: &Backend,
    scope: Scope,
    caught_up: CaughtUp,
    report: &Report,
) -> Result<()> {
    report.note("The installation is restored. Start the front ends.");
    report.advise(SUSPENDED);

    if scope == Scope::Copy {
        report.advise("It is a staging copy. It has the original's keys and credentials, so guard it as well.");
    }
    if backend.installation.credentials.rotation_stage().is_some() {
        report.advise("A rotation was under way. Finish it with `casemate-cloud rotate credentials --resume`.");
    }
    if !backend.diverged_streams()?.is_empty() {
        report.advise("It had lost writes. Bring them back with `casemate-cloud restore merge`.");
    }
    keys::external_store_notes(backend)?.iter().for_each(|note| report.advise(note));

    if let Some(warning) = caught_up.warning {
        report.add(Fact::Retired(warning));
    }
    Ok(())
}

/// Names the external key stores, whose keys no backup holds. It also reports unmerged lost writes
/// as a loss, so that the drill fails: a real restore would lack those writes too.
pub(super) fn after_drill(backend: &Backend, report: &Report) -> Result<()> {
    keys::outer_key_notes(backend)?.iter().for_each(|note| report.advise(note));
    for stream in &backend.diverged_streams()? {
        report.add(Fact::Loss { stream, what: "it awaits `casemate-cloud restore merge`" });
    }
    Ok(())
}
