//! Routes requests that manage or use objects.

use casemate_protocol::identity::ObjectNumber;
use casemate_protocol::messages::{Answer, Ask};

use crate::handlers::objects::{
    copy, create, destroy, get_attributes, search, set_attributes, sharing, size,
};
use crate::handlers::operations;
use crate::handlers::quorum::key_guard;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;
use crate::runtime::reader::Reader;

/// Answers a request about objects or their use.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other requests use a key")]
pub(crate) fn handle(context: &Context<'_>, ask: Ask) -> Outcome {
    let result = match ask {
        Ask::CreateObject(template) => create(context, &template),
        Ask::CopyObject(request) => copy(context, &request),
        Ask::DestroyObject(reference) => destroy(context, &reference),
        Ask::SetAttributes(request) => set_attributes(context, &request),
        Ask::ShareObject(request) => sharing::share(context, &request),
        Ask::GetAttributes(request) => get_attributes(context, &request).map(Outcome::answer),
        Ask::FindObjects(request) => search::find(context, request),
        Ask::ObjectSize(reference) => size(context, &reference).map(Outcome::answer),
        ask => operations::handle(context, ask),
    };
    key_guard::finish(context, result.into())
}

/// Whether the answer can name a new token object. A derived or unwrapped key can be a token object
/// even if the request does not ask for one, because the template stored on the base or unwrapping
/// key may say so.
pub(super) fn may_create(ask: &Ask) -> bool {
    ask.changes_state()
        || matches!(
            ask,
            Ask::UnwrapKey(_) | Ask::DeriveKey(_) | Ask::Encapsulate(_) | Ask::Decapsulate(_)
        )
}

/// Adds the fingerprints of new token objects to the reply, and a key pair's attributes, which most programs read next.
/// `apply` cannot add them, because its replies are part of the replicated state, which must be the same on older HSMs.
pub(super) fn with_fingerprints(reader: Reader, outcome: Outcome) -> Outcome {
    outcome.amended(move |reply| {
        let is_pair = matches!(reply.answer, Some(Answer::PairMade(_)));
        let made = match &mut reply.answer {
            Some(Answer::Made(made)) => [Some(made), None],
            Some(Answer::PairMade(pair)) => [pair.public.as_mut(), pair.private.as_mut()],
            Some(Answer::Encapsulated(it)) => [it.made.as_mut(), None],
            _ => return,
        };
        let published = reader.shared().state.load();
        for made in made.into_iter().flatten() {
            let number = ObjectNumber(made.object.as_ref().map_or(0, |it| it.number));
            let Some(object) = published.state.objects.get(number) else { continue };
            made.fingerprint = object.fingerprint();
            if is_pair {
                made.attributes = Some(object.header().all_visible(number));
            }
        }
    })
}
