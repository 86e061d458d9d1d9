//! Requests to list, add and remove HSMs.

pub(crate) mod join;
pub(crate) mod witness;

use casemate_protocol::Error;
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{AddHsm, Answer, JoinRequests, RemoveHsm};

use crate::commands::Change;
use crate::commands::members::{self, MemberChange};
use crate::permissions::Action;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;

/// Lists the join requests that are pending at this HSM.
pub(crate) fn list_joining(context: &Context<'_>) -> Outcome {
    let mut requests = context.reader.shared().joining.list(context.now);
    // An HSM that was just admitted is still in the list until it repeats its request.
    requests.retain(|request| context.state.members.is_new(request));
    Outcome::answer(Answer::JoinRequests(JoinRequests { requests }))
}

/// Proposes an admission. The check only fails early: `apply` repeats it.
pub(crate) fn add(context: &Context<'_>, admission: AddHsm) -> Result<Outcome, Error> {
    let incarnation = context.reader.shared().secrets().incarnation();
    let now = context.state.time.max(context.now);
    members::check_admission(context.state, &admission, incarnation, now)?;
    let change = Change::Member(MemberChange::Admit(Box::new(admission)));
    Ok(context.propose(Action::ManageHsms, change))
}

/// Checks that a majority of the remaining voters would be reachable, as far as this HSM knows.
pub(crate) fn expect_majority_without(context: &Context<'_>, id: HsmId) -> Result<(), Error> {
    let daemon_status = context.reader.daemon_status();
    let (away, voters) = (&daemon_status.away, &daemon_status.voters);
    let remaining = || context.state.members.iter().filter(|hsm| hsm.id != id);
    // If no voter remains, one of the learners has to be promoted.
    let none_votes = !remaining().any(|hsm| voters.contains(&hsm.node));
    let left = || remaining().filter(|hsm| none_votes || voters.contains(&hsm.node));
    let (all, unreachable) =
        (left().count(), left().filter(|hsm| away.contains(&hsm.node)).count());
    if unreachable > 0 && unreachable.saturating_mul(2) >= all {
        Err(Error::HsmNeeded)
    } else {
        Ok(())
    }
}

/// Proposes to remove an HSM.
pub(crate) fn remove(context: &Context<'_>, request: &RemoveHsm) -> Result<Outcome, Error> {
    let id = request.hsm.as_slice().try_into().map(HsmId::from_bytes);
    let id = id.map_err(|_error: std::array::TryFromSliceError| Error::HsmNotFound)?;
    expect_majority_without(context, id)?;
    Ok(context.propose(Action::ManageHsms, Change::Member(MemberChange::Remove(id))))
}
