//! Warnings about what a quorum does not protect, and about lockouts.

use casemate_sdk::Role;
use casemate_sdk::admin::User;

const EARLIER_BACKUPS: &str = "backups made until now lack this quorum: whoever can restore one, in the cloud any admin who may call CreateCluster, can reset a password in the clone and use the keys. Make a new backup, then delete the earlier ones and their copies, and generate the most important keys anew";

fn admins(users: &[User]) -> impl Iterator<Item = &User> {
    users.iter().filter(|user| user.role == Some(Role::Admin))
}

/// What to say after a quorum value was set.
pub(super) fn of_value(value: u64, users: &[User]) -> Vec<String> {
    if value < 2 {
        return Vec::new();
    }
    let approvers = admins(users).filter(|admin| admin.quorum).count();
    let unanimous = u64::try_from(approvers).is_ok_and(|approvers| approvers <= value);
    let unanimous = unanimous.then(|| {
        format!(
            "all {approvers} approvers must sign, so each has a veto and a lost key blocks the cluster's administration: register one more"
        )
    });
    std::iter::once(EARLIER_BACKUPS.to_owned()).chain(unanimous).collect()
}

/// What to say before a user gets a second factor.
pub(super) fn of_second_factor((name, role): (&str, Role), users: &[User]) -> Option<String> {
    let helper = admins(users).any(|other| !other.locked && !other.name.eq_ignore_ascii_case(name));
    (role == Role::Admin && !helper).then(|| {
        format!(
            "{name} is the only admin who can log in: if the MFA key is lost, nobody can remove it or administer the cluster. Create a second admin first"
        )
    })
}
