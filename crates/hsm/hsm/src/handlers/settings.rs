//! Requests to read and change cluster settings.

use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, ChangeSettings};

use crate::commands::Change;
use crate::commands::lifecycle::LifecycleChange;
use crate::commands::settings::check_authorization;
use crate::permissions::Action;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;

pub(crate) fn show(context: &Context<'_>) -> Outcome {
    Outcome::answer(Answer::Settings(context.state.wire_settings()))
}

/// Proposes a settings change. The checks only fail early: `apply` repeats them.
pub(crate) fn change(context: &Context<'_>, request: ChangeSettings) -> Result<Outcome, Error> {
    let now = context.state.time.max(context.now);
    context.state.settings().changed(&request, now)?;
    let incarnation = context.reader.shared().secrets().incarnation();
    check_authorization(context.state, &request, incarnation, now)?;
    let change = Change::Lifecycle(LifecycleChange::Settings(request));
    Ok(context.propose(Action::ManageSettings, change))
}
