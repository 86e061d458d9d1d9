//! The IAM policy language. Parsing and evaluation are pure functions.

mod condition;
mod decision;
mod document;
mod ids;
mod pattern;
mod principal;
mod syntax;
#[cfg(test)]
mod tests;

pub use decision::{Access, Denial, ResourcePolicy, decide};
pub use document::{MalformedPolicy, Policy, PolicyKind};
pub use ids::PrincipalIds;
pub use pattern::wildcard_match;
pub use principal::{Principal, PrincipalMatch};

/// Returns the values of a condition key, or none if the request lacks the key. The key is passed
/// in lower case. It is called only for keys that a policy uses.
pub type Context<'a> = &'a (dyn Fn(&str) -> Vec<String> + Sync);

/// The values of `aws:ResourceTag/*`, `aws:RequestTag/*` and `aws:TagKeys`, for a [`Context`].
#[must_use]
pub fn tag_context(
    key: &str,
    resource: &casemate_aws_wire::Tags,
    request: &casemate_aws_wire::Tags,
) -> Vec<String> {
    match key.split_once('/') {
        Some(("aws:resourcetag", name)) => tag_values(resource, name),
        Some(("aws:requesttag", name)) => tag_values(request, name),
        None if key == "aws:tagkeys" => request.keys().cloned().collect(),
        _ => Vec::new(),
    }
}

/// The values of the entries whose key, in lower case, is `name`.
#[must_use]
pub fn tag_values(tags: &casemate_aws_wire::Tags, name: &str) -> Vec<String> {
    let named = tags.iter().filter(|(key, _)| key.to_lowercase() == name);
    named.map(|(_, value)| value.clone()).collect()
}
