//! The types of resource on which each IAM and STS action is authorized. Policy warnings use them
//! to find statements whose actions and resources can never go together.

use crate::policy::{ActionScope, ResourceType};

const ROLES: ResourceType = ResourceType { name: "roles", form: "arn:aws:iam::N:role/N" };
const IAM: ResourceType = ResourceType { name: "IAM's resources", form: "arn:aws:iam::N:T" };
/// Each resource type, with the word that stands for it in the names of operations.
const NOUNS: [(&str, ResourceType); 6] = [
    ("User", ResourceType { name: "users", form: "arn:aws:iam::N:user/N" }),
    ("Group", ResourceType { name: "groups", form: "arn:aws:iam::N:group/N" }),
    ("Role", ROLES),
    ("Policy", ResourceType { name: "policies", form: "arn:aws:iam::N:policy/N" }),
    (
        "InstanceProfile",
        ResourceType { name: "instance profiles", form: "arn:aws:iam::N:instance-profile/N" },
    ),
    (
        "OpenIDConnect",
        ResourceType { name: "OIDC providers", form: "arn:aws:iam::N:oidc-provider/N" },
    ),
];

/// Infers an operation's resource types from the nouns in its name. A `List` operation may also be
/// authorized on `*`.
fn resources_of(operation: &str) -> Vec<ResourceType> {
    let named = NOUNS.iter().filter(|(noun, _)| operation.contains(noun));
    let mut types = Vec::from_iter(named.map(|(_, it)| *it));
    if types.is_empty() || operation.contains("Principal") {
        types = vec![IAM, ResourceType::NONE];
    } else if operation.starts_with("List") {
        types.push(ResourceType::NONE);
    }
    types
}

/// Returns every IAM and STS action with its resource types.
#[must_use]
pub fn action_scopes() -> Vec<ActionScope> {
    let of_iam = super::OPERATIONS.iter().map(|row| ActionScope {
        action: format!("iam:{}", row.name),
        resources: resources_of(row.name),
    });
    let of_sts = crate::sts::OPERATIONS.iter().map(|row| ActionScope {
        action: format!("sts:{}", row.name),
        resources: vec![if row.name.starts_with("AssumeRole") { ROLES } else { ResourceType::ANY }],
    });
    of_iam.chain(of_sts).collect()
}
