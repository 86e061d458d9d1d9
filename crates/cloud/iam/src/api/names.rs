//! Validates the parameters that name an entity, a path or a page. AWS's API model gives them the
//! same constraints in every operation, so they are checked in one place.

use casemate_aws_wire::{Arn, Error, Params, Result, validate};

use super::input::check_name;

const PATH_BYTES: usize = 512;

/// Checks each such parameter that is present in the request.
pub(super) fn check_parameters(params: &Params) -> Result<()> {
    for (name, value) in params.iter() {
        let member = || name[..1].to_ascii_lowercase() + &name[1..];
        match name {
            "CustomSuffix" | "NewUserName" | "RoleName" => {
                check_name(&member(), value, 1..=64)?;
            }
            "AWSServiceName"
            | "GroupName"
            | "InstanceProfileName"
            | "NewGroupName"
            | "PolicyName"
            | "UserName" => {
                check_name(&member(), value, 1..=128)?;
            }
            "MaxItems" => {
                validate::range("maxItems", params.parsed(name)?.unwrap_or(1), 1..=1000)?;
            }
            "NewPath" | "Path" => check_path(&member(), value)?,
            "PathPrefix" => {
                validate::length("pathPrefix", value.len(), 1..=PATH_BYTES)?;
                validate::pattern("pathPrefix", is_prefix(value), r"\u002F[\u0021-\u007F]*")?;
            }
            "PermissionsBoundary" | "PolicyArn" => {
                validate::length(member(), value.len(), 20..=2048)?;
                let invalid = || Error::validation("Invalid ARN:  Could not be parsed!");
                Arn::parse(value).ok_or_else(invalid)?;
            }
            "VersionId" => {
                let pattern = r"v[1-9][0-9]*(\.[A-Za-z0-9-]*)?";
                validate::pattern("versionId", is_version_id(value), pattern)?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_prefix(text: &str) -> bool {
    text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn check_path(member: &str, path: &str) -> Result<()> {
    validate::length(member, path.len(), 1..=PATH_BYTES)?;
    let rule = "begin and end with / and contain only printable ASCII characters without spaces";
    validate::require(member, is_prefix(path) && path.ends_with('/'), rule)
}

/// Checks the path of a managed policy, which may contain only slashes and the characters allowed
/// in names.
pub(super) fn check_policy_path(member: &str, path: &str) -> Result<()> {
    let is_plain = check_name(member, &path.replace('/', "_"), 1..=PATH_BYTES).is_ok();
    validate::pattern(member, is_plain, r"((/[A-Za-z0-9\.,\+@=_-]+)*)/")
}

fn is_version_id(text: &str) -> bool {
    let (version, suffix) = text.split_once('.').unwrap_or((text, ""));
    let number = version.strip_prefix('v').unwrap_or_default();
    number.starts_with(|first| matches!(first, '1'..='9'))
        && number.bytes().all(|byte| byte.is_ascii_digit())
        && suffix.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
