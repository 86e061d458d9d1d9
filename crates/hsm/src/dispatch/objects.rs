//! Routes requests that manage or use objects.

use casemate_protocol::messages::Ask;

use crate::handlers::objects::{
    copy, create, destroy, get_attributes, search, set_attributes, sharing, size,
};
use crate::handlers::operations;
use crate::handlers::quorum::key_guard;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;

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
