//! Moves a service cluster to the current credentials, and looks for users, members and backup
//! recipients that a thief of the old credentials may have added.

use casemate_sdk::admin::backup::RecoveryKey;
use casemate_sdk::admin::{Admin, Renewal};
use casemate_sdk::{Credentials, Refusal, Role};

use super::{Leftover, Rotation};
use crate::access::service::{CONTROL_PLANE_USER, KMS_USER, refusal_of};
use crate::clusters::ServiceCluster;
use crate::context::credentials::Logins;
use crate::context::error::{Result, invalid, waiting};
use crate::deployment::observation::{View, member_id};

const ADMIN: &str = "admin";
const NOBODY: &str = "nobody";
const USERS: [(&str, Role); 3] =
    [(ADMIN, Role::Admin), (CONTROL_PLANE_USER, Role::CryptoUser), (KMS_USER, Role::CryptoUser)];

impl Rotation {
    /// Replaces a service cluster's pinned CA, backup recipient, passwords and certificate, which
    /// ends all logins to the cluster.
    ///
    /// Returns the users, members and recipients that the installation did not create. Those
    /// recipients are removed, unless `kept` names all of them. The error
    /// [`Invalid`](crate::HostingError::Invalid) means that repeating the call cannot help.
    pub fn secure_service_cluster(&self, name: &str, kept: &[String]) -> Result<Vec<Leftover>> {
        let cluster = self.clusters.service_cluster(name)?;
        let view = self.clusters.view_of(name).map_err(|error| waiting(error.to_string()))?;
        if !view.health.has_majority {
            return Err(waiting(format!("{name} has no majority")));
        }

        self.rebind(name, &view)?;

        let current = self.context.credentials.current();
        let admin = self.change_passwords(&cluster, current)?;
        self.renew_certificate(&cluster, &admin, current)?;

        let mut found = unknown_users(name, &admin)?;
        // Ask the cluster for its members before reading the database. A daemon is recorded before
        // it joins, so in this order a new member is never mistaken for an unknown one.
        let view = self.clusters.view_of(name).map_err(|error| waiting(error.to_string()))?;
        found.extend(self.unknown_members(name, &view)?);
        found.extend(self.remove_unknown_recipients(name, &view, &admin, kept)?);
        Ok(found)
    }

    /// Changes the passwords of the admin and both crypto users. Returns an admin session that is
    /// logged in with the new password.
    fn change_passwords(&self, cluster: &ServiceCluster, current: Logins<'_>) -> Result<Admin> {
        self.log_in_as_admin(cluster)?.change_password(
            ADMIN,
            Role::Admin,
            current.admin_password,
        )?;

        let admin = self.log_in_as_admin(cluster)?;
        for user in [CONTROL_PLANE_USER, KMS_USER] {
            admin.change_password(
                user,
                Role::CryptoUser,
                &current.password(&cluster.name, user),
            )?;
        }
        Ok(admin)
    }

    fn renew_certificate(
        &self,
        cluster: &ServiceCluster,
        admin: &Admin,
        current: Logins<'_>,
    ) -> Result<()> {
        // Try the roots in reverse order: the oldest is the most likely, and each miss logs a
        // warning.
        let root = self.root_of(cluster, self.context.credentials.accepted().into_iter().rev())?;
        if root.number == current.number {
            return Ok(());
        }

        let certificate = current.service_root.sign_request(admin.certificate_request()?.pem())?;
        let mut renewal = Renewal::new(casemate_x509::from_pem(&certificate).into_iter().collect());
        renewal.trust_anchors = vec![current.service_root.certificate_der()?];
        // The old root need not stay valid, because every front end trusts the new root already.
        renewal.end_overlap = true;

        admin.renew_certificate(&renewal, &root.service_root.customer_key()?)?;
        Ok(())
    }

    /// Whether a service cluster still uses a retired version of the secrets, as it may after a
    /// restore.
    pub fn has_retired_secrets(&self, name: &str) -> Result<bool> {
        let credentials = &**self.context.credentials;
        let oldest = credentials.oldest_in_use();
        let root = || self.root_of(&self.clusters.service_cluster(name)?, credentials.accepted());
        Ok(oldest > 0 && root()?.number < oldest)
    }

    /// Pins the newest installation CA in the cluster, and makes the current recovery key the
    /// backup recipient.
    ///
    /// The reconciler does the same, except that it does not replace a recipient that it does not
    /// know.
    fn rebind(&self, name: &str, view: &View) -> Result<()> {
        let credentials = &**self.context.credentials;
        let newest = credentials.newest_authority()?;
        let mut hsm = view.from.connect(&self.context)?;

        let pinned = credentials.pinned_authority(&view.health.authority);
        let pinned = pinned.map_err(|_unknown| {
            invalid(format!("{name} obeys an installation CA that the credentials do not have"))
        })?;
        if pinned.public_key() != newest.public_key() {
            hsm.rotate_authority(&pinned, &newest)?;
        }

        let present = &view.health.recipient_key;
        let wanted = credentials.recovery_key()?;
        if *present != wanted && !credentials.retired_recovery_keys()?.contains(present) {
            tracing::error!(
                cluster = name,
                "its backups were encrypted for an unknown key, whose owner may have all its keys"
            );
        }
        Ok(hsm.rotate_recipient(&wanted, &newest)?)
    }

    fn log_in_as_admin(&self, cluster: &ServiceCluster) -> Result<Admin> {
        let result = self.access.with_accepted_logins(|logins| {
            let credentials = Credentials::new(ADMIN, logins.admin_password).with_role(Role::Admin);
            Ok(Admin::log_in(self.access.client_config(cluster)?, credentials)?)
        });

        if refusal_of(&result) == Some(Refusal::PasswordIncorrect) {
            return Err(invalid(format!(
                "someone has changed the password of `admin` in {}: restore the cluster from \
                 before that: run `casemate-cloud cluster recover` with --exact, and with --backup for \
                 a file of that time",
                cluster.name
            )));
        }
        result
    }

    /// Finds the version of the secrets, among `candidates`, whose root CA issued the cluster's
    /// certificate.
    fn root_of<'a>(
        &self,
        cluster: &ServiceCluster,
        candidates: impl IntoIterator<Item = Logins<'a>>,
    ) -> Result<Logins<'a>> {
        for logins in candidates {
            let mut config = self.access.client_config(cluster)?;
            if let Some(trust) = &mut config.trust {
                trust.ca = logins.service_root.certificate_der()?;
            }
            if Admin::connect(config).status().is_ok() {
                return Ok(logins);
            }
        }
        Err(waiting(format!("{} does not answer under a root of the credentials", cluster.name)))
    }

    fn unknown_members(&self, name: &str, view: &View) -> Result<Vec<Leftover>> {
        let instances = self.clusters.deployment(name)?.instances;

        let mut found = Vec::new();
        for member in &view.status.hsms {
            let id = member_id(&member.hsm);
            if instances.iter().all(|it| it.member_id.as_ref() != Some(&id)) {
                let what = "the installation did not admit this member, and an HSM has all the \
                    cluster's keys; remove it with `casemate cluster remove-hsm`";
                found.push(Leftover::for_operator(format!("{name}/member/{id}"), what));
            }
        }
        Ok(found)
    }

    /// Removes the backup recipients that the installation did not name, unless `kept` lists them
    /// all. Returns these recipients in either case.
    fn remove_unknown_recipients(
        &self,
        name: &str,
        View { status, health, .. }: &View,
        admin: &Admin,
        kept: &[String],
    ) -> Result<Vec<Leftover>> {
        // Under managed custody, the last recipient is the installation's own, so it is skipped.
        let recipients = status.backup_recipients.iter().rev().skip(health.managed.into());
        let recipients =
            Vec::from_iter(recipients.map(|it| (it, format!("{name}/recipient/{it}"))));

        let is_removed = recipients.iter().any(|(_, leftover)| !kept.contains(leftover));
        if is_removed {
            // The list of recipients cannot be empty, so it gets a key whose private half is
            // discarded.
            let nobody = RecoveryKey::generate()?.recipient(NOBODY);
            let root = self.context.credentials.service_root.customer_key()?;
            admin.set_backup_recipients(&[nobody], &root)?;
        }

        let what = if is_removed {
            "the installation did not name this recipient, and has now removed it; its key \
             opens every backup that was taken meanwhile"
        } else {
            "the key of this recipient opens the cluster's backups"
        };
        let found = recipients.into_iter().filter(|(it, _)| *it != NOBODY);
        Ok(found.map(|(_, leftover)| Leftover::for_operator(leftover, what)).collect())
    }
}

fn unknown_users(cluster: &str, admin: &Admin) -> Result<Vec<Leftover>> {
    let mut found = Vec::new();
    for user in admin.users()? {
        if !USERS.iter().any(|(known, role)| user.name == *known && user.role == Some(*role)) {
            let role = user.role.map_or("unknown role", Role::name);
            let what = format!(
                "the installation did not create this user ({role}); delete it with \
                 `casemate user delete`"
            );
            found.push(Leftover::for_operator(format!("{cluster}/user/{}", user.name), what));
        }
    }
    Ok(found)
}
