//! Operations on things that an installation never has, such as MFA devices and SSH keys. They
//! return an empty list or a not-found error. They exist because OpenTofu calls them before it
//! deletes a user, and inventory tools stop at an unknown action.

use casemate_aws_wire::{Error, Result};
use serde_json::json;

use super::input::NoMembers;
use super::request::{Outcome, Request, missing, not_found};

fn none(request: &Request<'_>, member: &str) -> Result<Outcome> {
    request.page(member, std::iter::empty())
}

fn none_of_user(request: &Request<'_>, member: &str) -> Result<Outcome> {
    request.user_or_caller()?;
    none(request, member)
}

fn none_of_account(request: &Request<'_>, member: &str) -> Result<Outcome> {
    request.authorize_operation()?;
    none(request, member)
}

pub(super) fn login_profile(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let user = request.user_or_caller()?;
    Err(missing("login profile of the user", user.as_ref().map_or("root", |user| &user.name)))
}

pub(super) fn mfa_devices(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    none_of_user(request, "MFADevices")
}

pub(super) fn ssh_keys(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    none_of_user(request, "SSHPublicKeys")
}

pub(super) fn certificates(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    none_of_user(request, "Certificates")
}

pub(super) fn service_credentials(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    none_of_user(request, "ServiceSpecificCredentials")
}

pub(super) fn virtual_mfa_devices(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    none_of_account(request, "VirtualMFADevices")
}

pub(super) fn account_aliases(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    none_of_account(request, "AccountAliases")
}

pub(super) fn server_certificates(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    none_of_account(request, "ServerCertificateMetadataList")
}

pub(super) fn saml_providers(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    request.authorize_operation()?;
    Ok(Outcome::Done(json!({ "SAMLProviderList": [] })))
}

pub(super) fn password_policy(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    request.authorize_operation()?;
    let account = request.account();
    Err(not_found(format!("The Password Policy with domain name {account} cannot be found.")))
}

/// An empty report would call every permission unused. Inventory tools skip a report that is denied.
pub(super) fn service_accesses(_: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    Err(Error::access_denied(
        "Casemate does not record the last access to each service. Use GetAccessKeyLastUsed, or a \
         role's RoleLastUsed.",
    ))
}
