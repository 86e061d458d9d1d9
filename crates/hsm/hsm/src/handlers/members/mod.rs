//! Requests to list, add and remove HSMs.
//!
//! A new HSM asks to join on the peer port ([`join`]), as does a [`witness`]. The requests here
//! come from admins, and [`crate::state::members`] shows how the two fit together.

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
use crate::runtime::reader::Reader;
use crate::state::State;
use crate::state::provider::{is_managed, is_service};

/// Refuses an admission that does not come through the provider port, where the daemon checks the
/// pool key's signature.
///
/// A service cluster is covered under every join policy, because the provider is also its admin.
fn check_pool_key(reader: &Reader, state: &State) -> Result<(), Error> {
    let is_covered = reader.this().has_pool_key && (is_service(state) || is_managed(state));
    if is_covered { Err(Error::NotPoolHost) } else { Ok(()) }
}

/// Lists the join requests that are pending at this HSM.
pub(crate) fn list_joining(context: &Context<'_>) -> Outcome {
    let mut requests = context.reader.shared().joining.list(context.now);
    // An HSM that was just admitted is still in the list until it repeats its request.
    requests.retain(|request| context.state.members.is_new(request));
    Outcome::answer(Answer::JoinRequests(JoinRequests { requests }))
}

/// Proposes an admission. `apply` repeats the checks, except for that of the pool key.
pub(crate) fn add(context: &Context<'_>, admission: AddHsm) -> Result<Outcome, Error> {
    check_pool_key(context.reader, context.state)?;
    let incarnation = context.reader.shared().secrets().incarnation();
    let now = context.state.time.max(context.now);
    members::check_admission(context.state, &admission, incarnation, now)?;
    let change = Change::Member(MemberChange::Admit(Box::new(admission)));
    Ok(context.propose(Action::ManageHsms, change))
}

/// Continues with `removal` only if the members other than `id` have a majority that can write.
pub(crate) fn if_majority_remains(context: &Context<'_>, id: HsmId, removal: Outcome) -> Outcome {
    let Some(has_majority) = context.reader.shared().write_check.get().cloned() else {
        return removal;
    };
    let remaining = context.state.members.iter().filter(|hsm| hsm.id != id);
    let remaining = remaining.map(|hsm| hsm.address()).collect();
    Outcome::offload(move || {
        if has_majority(remaining) { removal } else { Outcome::error(Error::HsmNeeded) }
    })
}

/// Proposes to remove an HSM.
pub(crate) fn remove(context: &Context<'_>, request: &RemoveHsm) -> Result<Outcome, Error> {
    let id = request.hsm.as_slice().try_into().map(HsmId::from_bytes);
    let id = id.map_err(|_error: std::array::TryFromSliceError| Error::HsmNotFound)?;
    let removal = context.propose(Action::ManageHsms, Change::Member(MemberChange::Remove(id)));
    Ok(if_majority_remains(context, id, removal))
}
