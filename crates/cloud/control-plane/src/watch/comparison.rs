//! Compares the state of a service cluster with what the installation has made. `status` and
//! `rotate credentials` both use [`differences`], so that they cannot disagree.

use std::collections::BTreeSet;

use casemate_sdk::Role;
use casemate_sdk::admin::JoinPolicy;
use serde::{Deserialize, Serialize};

use crate::access::service::{CONTROL_PLANE_USER, KMS_USER};
use crate::access::service_admin::ADMIN;

/// The name of the recipient that a rotation puts in the place of unknown recipients. The private
/// half of its key is discarded.
pub(crate) const NOBODY: &str = "nobody";
const USERS: [(&str, Role); 3] =
    [(ADMIN, Role::Admin), (CONTROL_PLANE_USER, Role::CryptoUser), (KMS_USER, Role::CryptoUser)];

/// Something in a service cluster that the installation did not make.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The name by which the operator accepts or ignores the difference, such as
    /// `service-1/user/alice`.
    pub name: String,
    /// A description of the difference, and of how to undo it.
    pub what: String,
}

/// A user of a service cluster.
#[derive(Clone, Debug)]
pub(crate) struct FoundUser {
    pub(crate) name: String,
    pub(crate) role: Option<Role>,
    /// What the user has besides one password, such as `mfa`.
    pub(crate) extras: Vec<&'static str>,
}

/// The state of a service cluster, as far as it decides who can reach the keys.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// `None` if the admin could not log in.
    pub(crate) users: Option<Vec<FoundUser>>,
    pub(crate) members: Vec<String>,
    /// The names of the backup recipients that an admin has set.
    pub(crate) recipients: Vec<String>,
    /// The fingerprint of the backup recipient that was set through the provider port.
    pub(crate) recovery_key: String,
    /// The services that need more than one approval, each with its value.
    pub(crate) quorums: Vec<(&'static str, u64)>,
    /// `None` for a policy that this release does not know.
    pub(crate) join_policy: Option<JoinPolicy>,
}

/// What the installation has made, apart from what is the same in every service cluster.
#[derive(Clone, Debug)]
pub(crate) struct Made {
    pub(crate) members: BTreeSet<String>,
    /// The fingerprints of the current and the retired recovery keys.
    pub(crate) recovery_keys: BTreeSet<String>,
}

/// Returns the name of the difference for a backup recipient that an admin has set.
pub(crate) fn recipient_name(cluster: &str, recipient: &str) -> String {
    format!("{cluster}/recipient/{recipient}")
}

/// Lists what `found` has and the installation did not make.
///
/// A name includes the value that differs, so that the acceptance of one value does not cover
/// another.
pub(crate) fn differences(cluster: &str, found: &Found, made: &Made) -> Vec<Difference> {
    let mut all = Vec::new();
    if let Some(users) = &found.users {
        all.extend(user_differences(cluster, users));
    }
    let mut add = |name: String, what: &str| all.push(Difference { name, what: what.into() });

    for id in found.members.iter().filter(|it| !made.members.contains(*it)) {
        add(
            format!("{cluster}/member/{id}"),
            &format!(
                "the installation did not admit this member, and an HSM has all the cluster's \
                 keys; remove it with `casemate cluster remove-hsm --hsm {id}`"
            ),
        );
    }

    for recipient in found.recipients.iter().filter(|it| *it != NOBODY) {
        add(
            recipient_name(cluster, recipient),
            "the key of this recipient opens the cluster's backups",
        );
    }
    if !made.recovery_keys.contains(&found.recovery_key) {
        add(
            format!("{cluster}/recovery-key/{}", found.recovery_key),
            "the cluster's backups are encrypted for this key, which is not among the \
             installation's recovery keys",
        );
    }

    for (service, value) in &found.quorums {
        add(
            format!("{cluster}/quorum/{service}={value}"),
            "the installation did not set this quorum, which prevents a rotation of the credentials",
        );
    }

    if found.join_policy != Some(JoinPolicy::Managed) {
        add(
            format!(
                "{cluster}/join-policy/{}",
                found.join_policy.map_or("unknown", JoinPolicy::name)
            ),
            "under this join policy the installation replaces no HSM, and its recovery key opens \
             no new backup; run `casemate cluster set-join-policy managed \
             --customer-key FILE --customer-cert FILE`",
        );
    }
    all
}

fn user_differences(cluster: &str, users: &[FoundUser]) -> Vec<Difference> {
    let is = |user: &FoundUser, (name, role)| user.name == name && user.role == Some(role);
    let mut all = Vec::new();
    let mut add = |name: &str, what| {
        all.push(Difference { name: format!("{cluster}/user/{name}"), what });
    };

    for user in users {
        if USERS.iter().any(|own| is(user, *own)) {
            for extra in &user.extras {
                let what = "the installation did not give this to its user";
                add(&format!("{}/{extra}", user.name), what.into());
            }
        } else {
            let role = user.role.map_or("unknown role", Role::name);
            let what = format!(
                "the installation did not create this user ({role}); delete it with \
                 `casemate user delete --username {} --role ROLE`",
                user.name
            );
            add(&user.name, what);
        }
    }

    for (name, _) in USERS.iter().filter(|own| !users.iter().any(|user| is(user, **own))) {
        add(&format!("{name}/missing"), "someone has deleted this user of the installation".into());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, role: Role) -> FoundUser {
        FoundUser { name: name.into(), role: Some(role), extras: Vec::new() }
    }

    /// The names of the differences after `change` to a cluster as the installation made it.
    fn after(change: impl FnOnce(&mut Found)) -> Vec<String> {
        let made = Made {
            members: ["hsm-a".into(), "hsm-b".into()].into(),
            recovery_keys: ["new".into(), "retired".into()].into(),
        };
        let mut found = Found {
            users: Some(USERS.map(|(name, role)| user(name, role)).into()),
            members: vec!["hsm-a".into(), "hsm-b".into()],
            recipients: Vec::new(),
            recovery_key: "new".into(),
            quorums: Vec::new(),
            join_policy: Some(JoinPolicy::Managed),
        };

        change(&mut found);
        differences("s", &found, &made).into_iter().map(|it| it.name).collect()
    }

    fn after_users(change: impl FnOnce(&mut Vec<FoundUser>)) -> Vec<String> {
        after(|found| change(found.users.as_mut().unwrap()))
    }

    #[test]
    fn what_repairs_and_rotations_leave_is_no_difference() {
        assert!(after(|_| ()).is_empty());
        assert!(after(|it| it.members.truncate(1)).is_empty());
        assert!(after(|it| it.recipients.push(NOBODY.into())).is_empty());
        assert!(after(|it| it.recovery_key = "retired".into()).is_empty());
    }

    #[test]
    fn a_user_is_known_by_name_and_role() {
        assert_eq!(after_users(|it| it.push(user("eve", Role::Auditor))), ["s/user/eve"]);
        assert_eq!(after_users(|it| it.truncate(2)), ["s/user/kms/missing"]);
        assert_eq!(
            after_users(|it| it[2] = user(KMS_USER, Role::Admin)),
            ["s/user/kms", "s/user/kms/missing"]
        );
        assert_eq!(
            after_users(|it| it[0].extras = vec!["mfa", "quorum-key"]),
            ["s/user/admin/mfa", "s/user/admin/quorum-key"]
        );
    }

    #[test]
    fn each_other_route_to_the_keys_is_named_with_its_value() {
        assert_eq!(after(|it| it.members.push("hsm-c".into())), ["s/member/hsm-c"]);
        assert_eq!(after(|it| it.recipients.push("eve".into())), ["s/recipient/eve"]);
        assert_eq!(after(|it| it.recovery_key = "eve".into()), ["s/recovery-key/eve"]);
        assert_eq!(after(|it| it.quorums.push(("user", 2))), ["s/quorum/user=2"]);
        assert_eq!(after(|it| it.join_policy = None), ["s/join-policy/unknown"]);
        assert_eq!(
            after(|it| it.join_policy = Some(JoinPolicy::Approved)),
            ["s/join-policy/approved"]
        );
    }

    #[test]
    fn without_the_admins_login_the_rest_is_still_compared() {
        let locked_out = |it: &mut Found| {
            it.users = None;
            it.members.push("hsm-c".into());
        };
        assert_eq!(after(locked_out), ["s/member/hsm-c"]);
    }
}
