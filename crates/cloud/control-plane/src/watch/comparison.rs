//! Compares the state of a service cluster with what the installation has made. `status` and
//! `rotate credentials` both use [`differences`], so that they cannot disagree.

use std::collections::BTreeSet;

use casemate_sdk::Role;
use casemate_sdk::admin::JoinPolicy;
use serde::{Deserialize, Serialize};

use super::recipients::FoundRecipient;
use crate::access::service::{CONTROL_PLANE_USER, KMS_USER};
use crate::access::service_admin::ADMIN;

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
    /// What tells this user or recipient from a later one of the same name. It is empty if the name
    /// says everything.
    #[serde(skip)]
    pub(crate) identity: String,
}

/// A user of a service cluster.
#[derive(Clone, Debug)]
pub(crate) struct FoundUser {
    pub(crate) name: String,
    pub(crate) role: Option<Role>,
    /// What the user has besides one password, such as `mfa`.
    pub(crate) extras: Vec<&'static str>,
    /// The fingerprint of the log entry that last gave the user a password or a key. It is empty if
    /// the log no longer has that entry.
    pub(crate) last_change: String,
}

/// The state of a service cluster, as far as it decides who can reach the keys.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// `None` if the admin could not log in.
    pub(crate) users: Option<Vec<FoundUser>>,
    pub(crate) members: Vec<String>,
    pub(crate) recipients: Vec<FoundRecipient>,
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

/// Returns how the name of each difference for a backup recipient begins.
pub(crate) fn recipient_prefix(cluster: &str) -> String {
    format!("{cluster}/recipient/")
}

/// Lists what `found` has and the installation did not make.
///
/// The name or the identity includes the value that differs, so that the acceptance of one value
/// does not cover another. No two differences have the same name.
pub(crate) fn differences(cluster: &str, found: &Found, made: &Made) -> Vec<Difference> {
    let mut all = Vec::new();
    if let Some(users) = &found.users {
        all.extend(user_differences(cluster, users));
    }
    let recipients = found.recipients.iter().filter(|it| !it.is_placeholder());
    all.extend(recipients.map(|it| recipient_difference(cluster, it)));

    let mut add = |name: String, what: &str| {
        all.push(Difference { name, what: what.into(), identity: String::new() });
    };

    for id in found.members.iter().filter(|it| !made.members.contains(*it)) {
        add(
            format!("{cluster}/member/{id}"),
            &format!(
                "the installation did not admit this member, and an HSM has all the cluster's \
                 keys; remove it with \
                 `casemate-cloud cluster admin {cluster} -- cluster remove-hsm --hsm {id}`"
            ),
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
            &format!(
                "under this join policy the installation replaces no HSM, and its recovery key \
                 opens no new backup; run \
                 `casemate-cloud cluster admin {cluster} -- cluster set-join-policy managed`"
            ),
        );
    }
    join_namesakes(all)
}

/// Joins the differences that share a name, as users of different roles or several recipients can.
/// An acceptance then covers exactly that group.
fn join_namesakes(all: Vec<Difference>) -> Vec<Difference> {
    let mut joined: Vec<Difference> = Vec::new();
    for next in all {
        match joined.iter_mut().find(|it| it.name == next.name) {
            Some(first) => {
                first.what = format!("{}; also, {}", first.what, next.what);
                first.identity = format!("{} {}", first.identity, next.identity);
            }
            None => joined.push(next),
        }
    }
    joined
}

fn recipient_difference(cluster: &str, recipient: &FoundRecipient) -> Difference {
    let key = hex::encode(recipient.key_sha256);
    Difference {
        name: recipient_prefix(cluster) + &recipient.name,
        what: format!("the key of this recipient (SHA-256 {key}) opens the cluster's backups"),
        identity: key,
    }
}

fn user_differences(cluster: &str, users: &[FoundUser]) -> Vec<Difference> {
    let is = |user: &FoundUser, (name, role)| user.name == name && user.role == Some(role);
    let mut all = Vec::new();
    let mut add = |name: &str, what, identity: &str| {
        let name = format!("{cluster}/user/{name}");
        all.push(Difference { name, what, identity: identity.into() });
    };

    for user in users {
        let role = user.role.map_or("unknown role", Role::name);
        let identity = format!("{role}:{}", user.last_change);
        if USERS.iter().any(|own| is(user, *own)) {
            for extra in &user.extras {
                let what = "the installation did not give this to its user";
                add(&format!("{}/{extra}", user.name), what.into(), &identity);
            }
        } else {
            let what = format!(
                "the installation did not create this user ({role}); delete it with \
                 `casemate-cloud cluster admin {cluster} -- user delete --username {} --role {role}`",
                user.name
            );
            add(&user.name, what, &identity);
        }
    }

    for (name, _) in USERS.iter().filter(|own| !users.iter().any(|user| is(user, **own))) {
        let what = "someone has deleted this user of the installation";
        add(&format!("{name}/missing"), what.into(), "");
    }
    all
}

#[cfg(test)]
mod tests {
    use casemate_crypto::digest::sha256;

    use super::super::recipients::{NOBODY, placeholder};
    use super::*;

    fn user(name: &str, role: Role) -> FoundUser {
        FoundUser {
            name: name.into(),
            role: Some(role),
            extras: Vec::new(),
            last_change: "1".into(),
        }
    }

    fn recipient(name: &str, key: &[u8]) -> FoundRecipient {
        FoundRecipient { name: name.into(), key_sha256: sha256(&[key]) }
    }

    fn after(change: impl FnOnce(&mut Found)) -> Vec<String> {
        differences_after(change).into_iter().map(|it| it.name).collect()
    }

    /// The differences after `change` to a cluster as the installation made it.
    fn differences_after(change: impl FnOnce(&mut Found)) -> Vec<Difference> {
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
        differences("s", &found, &made)
    }

    fn after_users(change: impl FnOnce(&mut Vec<FoundUser>)) -> Vec<String> {
        after(|found| change(found.users.as_mut().unwrap()))
    }

    #[test]
    fn what_repairs_and_rotations_leave_is_no_difference() {
        assert!(after(|_| ()).is_empty());
        assert!(after(|it| it.members.truncate(1)).is_empty());
        assert!(after(|it| it.recipients.push(recipient(NOBODY, &placeholder().key))).is_empty());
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
        assert_eq!(after(|it| it.recipients.push(recipient(NOBODY, b"a"))), ["s/recipient/nobody"]);
        assert_eq!(after(|it| it.recovery_key = "eve".into()), ["s/recovery-key/eve"]);
        assert_eq!(after(|it| it.quorums.push(("user", 2))), ["s/quorum/user=2"]);
        assert_eq!(after(|it| it.join_policy = None), ["s/join-policy/unknown"]);
        assert_eq!(
            after(|it| it.join_policy = Some(JoinPolicy::Approved)),
            ["s/join-policy/approved"]
        );
    }

    #[test]
    fn namesakes_are_one_difference_and_each_group_has_its_own_identity() {
        let users = |added: &[FoundUser]| {
            differences_after(|it| it.users.as_mut().unwrap().extend_from_slice(added))
        };
        let keys = |keys: &[&[u8]]| {
            differences_after(|it| it.recipients.extend(keys.iter().map(|it| recipient("eve", it))))
        };
        let auditor = || user("eve", Role::Auditor);

        let groups = [
            users(&[auditor()]),
            users(&[user("eve", Role::Admin)]),
            users(&[auditor(), user("eve", Role::Admin)]),
            users(&[FoundUser { last_change: "2".into(), ..auditor() }]),
            keys(&[b"a"]),
            keys(&[b"b"]),
            keys(&[b"a", b"b"]),
        ];
        assert!(groups.iter().all(|it| it.len() == 1));
        assert_eq!(
            BTreeSet::from_iter(groups.iter().map(|it| &it[0].identity)).len(),
            groups.len()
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
