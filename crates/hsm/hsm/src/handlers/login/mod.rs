//! Login by password or ticket, and logout.

pub(crate) mod former_password;
pub(crate) mod password;
pub(crate) mod second_factor;
pub(crate) mod ticket;

use casemate_protocol::Error;

use crate::commands::Change;
use crate::limits;
use crate::permissions::Action;
use crate::runtime::context::Context;
use crate::runtime::outcome::{Answered, CallerChange, Outcome};
use crate::state::login::LogIn;

pub(crate) fn log_out(context: &Context<'_>) -> Result<Outcome, Error> {
    let log_in = context.log_in.ok_or(Error::LogInRequired)?;
    let log_out = |reply| Answered { caller: CallerChange::LoggedOut, ..Answered::new(reply) };
    Ok(context.author().propose_with(Action::LogOut, logout_of(log_in), log_out))
}

/// Returns the change that revokes a login.
pub(super) const fn logout_of(log_in: &LogIn) -> Change {
    Change::LogOut { log_in: log_in.id, until: log_in.expires.after_ms(limits::CLOCK_TOLERANCE_MS) }
}
