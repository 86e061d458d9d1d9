//! Revocations that are committed after their reply: of destroyed session objects, and of suspended logins.
//!
//! ```text
//! DiscardObject ──▶ in memory, and refused here ──▶ the daemon's next round: Change::Discarded, one for many
//! SuspendLogIn  ──▶ in memory for a grace period ──▶ Change::LogOut, unless a login by password has resumed it
//! ```
//!
//! Only someone who has stolen the client's ticket gains from the delay, because the client refuses its own copies at
//! once. Invariant: a revocation stays in memory until it is committed, whatever becomes of the client. This HSM can
//! fail first, so the client also tells a second HSM of each destroyed object ([`FollowUp::Copy`]). A logout gets no
//! copy, because a suspended login has no session objects: if its logout is lost, its ticket expires like that of a
//! program that was killed.

use std::sync::Arc;

use casemate_protocol::messages::{Answer, FollowUp, ObjectReference, Reply};
use casemate_protocol::{AttributeType, Error, Retry, Role};

use super::login::{log_out, logout_of};
use super::objects::{access, check_destroyable, needs_revocation};
use crate::commands::Change;
use crate::commands::author::Author;
use crate::commands::discarded_objects::{DiscardedObjects, SessionObjectId};
use crate::entropy::Time;
use crate::limits;
use crate::runtime::context::Context;
use crate::runtime::outcome::{Answered, CallerChange, Outcome, Proposal};
use crate::runtime::reader::Reader;
use crate::state::State;
use crate::state::features::Feature;
use crate::state::login::LogIn;

/// Whether the cluster lets a reply precede its revocation.
fn may_defer(state: &State) -> bool {
    state.supports(Feature::DeferredRevocations) && !state.needs_majority()
}

/// Whether a client may suspend this login.
pub(crate) fn may_suspend(state: &State, log_in: &LogIn) -> bool {
    may_defer(state) && log_in.role == Role::CryptoUser
}

/// Destroys a session object without a write, if that is allowed. A repeated request succeeds.
pub(crate) fn discard(
    context: &Context<'_>,
    reference: &ObjectReference,
) -> Result<Outcome, Error> {
    let follow_up = queue_object(context, reference)?;
    Ok(Outcome::answer(Answer::Number(follow_up as u64)))
}

fn queue_object(context: &Context<'_>, reference: &ObjectReference) -> Result<FollowUp, Error> {
    if reference.number != 0 {
        return Ok(FollowUp::Write);
    }
    let session = access::own_session_object(context, &reference.session)?;
    if context.state.has_revoked(session.id) {
        return Ok(FollowUp::Nothing);
    }
    session.check_floor(context.state)?;

    let object = &session.object;
    check_destroyable(context, object)?;
    if !needs_revocation(object) {
        return Ok(FollowUp::Nothing);
    }

    let is_deferred = may_defer(context.state)
        && !object.has(AttributeType::AlwaysAuthenticate)
        && !object.has(AttributeType::NeedsMajority);
    if !is_deferred || !context.reader.shared().discarded_objects.insert(session.id) {
        return Ok(FollowUp::Write);
    }

    // An HSM without contact commits only when it is back, but the client may reach others that can commit now.
    if !context.contact.is_held() {
        return Ok(FollowUp::Write);
    }
    let is_alone = context.state.members.hsms().nth(1).is_none();
    Ok(if is_alone { FollowUp::Nothing } else { FollowUp::Copy })
}

/// Logs the connection out, and schedules the end of its login.
pub(crate) fn suspend(context: &Context<'_>) -> Result<Outcome, Error> {
    let log_in = context.log_in.ok_or(Error::LogInRequired)?;
    let suspended = &context.reader.shared().suspended_log_ins;
    if !may_suspend(context.state, log_in) || !suspended.insert(log_in, context.now) {
        return log_out(context);
    }
    Ok(Outcome::Reply(Answered { caller: CallerChange::LoggedOut, ..Answered::new(Reply::done()) }))
}

impl Reader {
    /// Returns the proposals of the deferred revocations that are due. Call it several times a second, and finish each
    /// proposal, also after a failure.
    #[must_use]
    pub fn propose_revocations(&self, now: Time) -> Vec<Proposal> {
        // Without a majority, the repeated proposals would only fill the log.
        if !self.contact().is_held() {
            return Vec::new();
        }

        let state = self.state();
        let objects = self.shared().discarded_objects.take_due(|it| state.has_revoked(it));
        let batches = objects.chunks(limits::DISCARDED_OBJECTS_AT_ONCE);
        let log_ins = self.shared().suspended_log_ins.take_due(now);

        let batches = batches.map(|batch| self.propose_batch(batch.to_vec(), now));
        batches.chain(log_ins.into_iter().map(|it| self.propose_logout(it, now))).collect()
    }

    fn propose_batch(&self, objects: Vec<SessionObjectId>, now: Time) -> Proposal {
        let change = Change::Discarded(DiscardedObjects(objects.clone()));
        let reader = self.clone();
        self.own_authority(now).seal(change, &self.keyring(), move |reply| {
            let is_committed = matches!(reply.answer, Some(Answer::Done(_)));
            reader.shared().discarded_objects.end_proposal(&objects, is_committed);
            Answered::new(reply)
        })
    }

    fn propose_logout(&self, log_in: Arc<LogIn>, now: Time) -> Proposal {
        let author =
            Author { user: log_in.user, role: log_in.role, epoch: log_in.epoch, log_in: log_in.id };
        let reader = self.clone();
        self.authority(author, now).seal(logout_of(&log_in), &self.keyring(), move |reply| {
            reader.shared().suspended_log_ins.end_proposal(&log_in, is_final(&reply));
            Answered::new(reply)
        })
    }

    /// Makes the logouts of all suspended logins due, because this HSM is about to stop.
    pub fn end_suspensions(&self) {
        self.shared().suspended_log_ins.end_suspensions();
    }

    /// Whether all deferred revocations are committed, or can no longer be.
    #[must_use]
    pub fn has_committed_revocations(&self) -> bool {
        let shared = self.shared();
        self.state().members.get(shared.secrets().hsm()).is_none()
            || shared.discarded_objects.is_empty() && shared.suspended_log_ins.is_empty()
    }
}

/// Whether a logout has taken effect, or was refused in a way that another attempt would be too.
fn is_final(reply: &Reply) -> bool {
    let Some(Answer::Error(error)) = reply.answer else { return true };
    let error = Error::from(error);
    // The next attempt has a new time.
    error != Error::RequestTooOld && matches!(error.retry(), Retry::Never | Retry::AfterLogIn)
}
