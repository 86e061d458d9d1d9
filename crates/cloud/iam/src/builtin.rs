//! The built-in managed policies, such as `AdministratorAccess`. They have AWS's names and ARNs,
//! every account can attach them, and they are not stored in the database.

use std::sync::LazyLock;

use casemate_aws_wire::{AccountId, UnixMillis};
use casemate_crypto::digest::sha256;
use serde_json::json;

use crate::records::{Entity, Kind};

/// The account field in the ARN of a built-in policy.
pub(crate) const ACCOUNT: &AccountId = &AccountId::from_static("aws");

/// Each policy's name, and the actions that it allows on all resources.
const ACTIONS: &[(&str, &[&str])] = &[
    ("AdministratorAccess", &["*"]),
    (
        "ReadOnlyAccess",
        &[
            "*:Describe*",
            "*:List*",
            "cloudhsm:Get*",
            "cloudtrail:LookupEvents",
            "iam:GenerateCredentialReport",
            "iam:Get*",
            "kms:GetKey*",
            "kms:GetPublicKey",
            "iam:Simulate*",
            "tag:Get*",
        ],
    ),
    (
        "PowerUserAccess",
        &["cloudhsm:*", "cloudtrail:*", "ec2:*", "iam:ListRoles", "kms:*", "sts:*", "tag:*"],
    ),
    (
        "AWSKeyManagementServicePowerUser",
        &[
            "iam:ListGroups",
            "iam:ListRoles",
            "iam:ListUsers",
            "kms:CreateAlias",
            "kms:CreateKey",
            "kms:DeleteAlias",
            "kms:Describe*",
            "kms:GenerateRandom",
            "kms:Get*",
            "kms:List*",
            "kms:TagResource",
            "kms:UntagResource",
        ],
    ),
    (
        "SecurityAudit",
        &[
            "cloudtrail:LookupEvents",
            "ec2:Describe*",
            "iam:GenerateCredentialReport",
            "iam:Get*",
            "iam:List*",
            "iam:Simulate*",
            "kms:Describe*",
            "kms:Get*",
            "kms:List*",
            "tag:GetResources",
        ],
    ),
    ("IAMFullAccess", &["iam:*"]),
    (
        "IAMReadOnlyAccess",
        &["iam:GenerateCredentialReport", "iam:Get*", "iam:List*", "iam:Simulate*"],
    ),
    ("ResourceGroupsandTagEditorReadOnlyAccess", &["tag:Get*"]),
    ("AmazonVPCReadOnlyAccess", &["ec2:Describe*"]),
    ("AmazonVPCFullAccess", &["ec2:*"]),
    ("AWSCloudHSMFullAccess", &["cloudhsm:*"]),
    ("AWSCloudHSMReadOnlyAccess", &["cloudhsm:Describe*", "cloudhsm:Get*", "cloudhsm:List*"]),
];

pub(crate) static POLICIES: LazyLock<Vec<Entity>> =
    LazyLock::new(|| ACTIONS.iter().map(|(name, actions)| policy(name, actions)).collect());

fn policy(name: &str, actions: &[&str]) -> Entity {
    let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": "*" });
    let document = json!({ "Version": "2012-10-17", "Statement": [statement] });

    let unique_id = format!("ANPA{:.17}", hex::encode_upper(sha256(&[name.as_bytes()])));
    let mut policy = Entity {
        unique_id,
        created: UnixMillis::EPOCH,
        ..Entity::new(Kind::Policy, ACCOUNT, "/", name)
    };

    policy.versions.default = policy.versions.add(document.to_string(), UnixMillis::EPOCH);
    policy
}
