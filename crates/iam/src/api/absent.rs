//! Kinds of credentials and resources that do not exist here. OpenTofu lists them before it
//! deletes a user or role.

use casemate_aws_wire::Result;

use super::request::{Outcome, Request, missing};

fn none(request: &Request<'_>, member: &str) -> Result<Outcome> {
    request.page(member, std::iter::empty()).map(Outcome::Read)
}

fn none_of_user(request: &Request<'_>, member: &str) -> Result<Outcome> {
    request.user_or_caller()?;
    none(request, member)
}

fn none_of_account(request: &Request<'_>, member: &str) -> Result<Outcome> {
    request.authorize(request.call.operation, "*", None)?;
    none(request, member)
}

pub(super) fn instance_profiles(request: &Request<'_>) -> Result<Outcome> {
    request.target()?;
    none(request, "InstanceProfiles")
}

pub(super) fn login_profile(request: &Request<'_>) -> Result<Outcome> {
    let user = request.user_or_caller()?;
    Err(missing("login profile of", user.as_ref().map_or("root", |user| &user.name)))
}

pub(super) fn mfa_devices(request: &Request<'_>) -> Result<Outcome> {
    none_of_user(request, "MFADevices")
}

pub(super) fn ssh_keys(request: &Request<'_>) -> Result<Outcome> {
    none_of_user(request, "SSHPublicKeys")
}

pub(super) fn certificates(request: &Request<'_>) -> Result<Outcome> {
    none_of_user(request, "Certificates")
}

pub(super) fn service_credentials(request: &Request<'_>) -> Result<Outcome> {
    none_of_user(request, "ServiceSpecificCredentials")
}

pub(super) fn virtual_mfa_devices(request: &Request<'_>) -> Result<Outcome> {
    none_of_account(request, "VirtualMFADevices")
}

pub(super) fn account_aliases(request: &Request<'_>) -> Result<Outcome> {
    none_of_account(request, "AccountAliases")
}
