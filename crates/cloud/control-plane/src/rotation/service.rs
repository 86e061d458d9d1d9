//! Moves a service cluster to the current credentials, and looks for users, members and backup
//! recipients that a thief of the old credentials may have added.

use casemate_sdk::Role;
use casemate_sdk::admin::{Admin, Renewal};

use super::{Leftover, Rotation};
use crate::access::service::{CONTROL_PLANE_USER, KMS_USER};
use crate::access::service_admin::ADMIN;
use crate::clusters::ServiceCluster;
use crate::context::credentials::Logins;
use crate::context::error::{HostingError, Result, waiting};
use crate::deployment::observation::View;
use crate::watch::comparison::{Difference, Made, differences, recipient_prefix};
use crate::watch::records::{Acceptance, Bookmark};
use crate::watch::{recipients, state};

impl Rotation {
    /// Fails if a service cluster has a quorum, which would stop a rotation half done.
    pub fn check_no_quorum(&self) -> Result<()> {
        self.check_each(|cluster| self.access.check_no_quorum(cluster))
    }

    /// Fails if someone has changed the login of a service cluster's admin.
    pub fn check_admin_logins(&self) -> Result<()> {
        self.check_each(|cluster| self.access.log_in_as_admin(cluster).map(drop))
    }

    /// Returns the first lasting failure of `check`. A cluster that does not answer passes, because
    /// [`Self::secure_service_cluster`] waits for it, and checks again before it changes anything.
    fn check_each(&self, check: impl Fn(&ServiceCluster) -> Result<()>) -> Result<()> {
        for name in self.clusters.service_clusters()? {
            let cluster = self.clusters.service_cluster(&name)?;
            if self.clusters.view_of(&name).is_ok()
                && let Err(error) = check(&cluster)
                && error.is_loss_of_control()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Replaces a service cluster's pinned CA, backup recipient, passwords and certificate, which
    /// ends all logins to the cluster.
    ///
    /// Returns the differences from what the installation has made, also those that the operator
    /// has accepted, because a thief may have written an acceptance. Unknown backup recipients are
    /// removed, unless `kept` names all of them. Repeat the call after any error except a
    /// [loss of control](HostingError::is_loss_of_control).
    pub fn secure_service_cluster(&self, name: &str, kept: &[String]) -> Result<Vec<Leftover>> {
        let cluster = self.clusters.service_cluster(name)?;
        let view = self.clusters.view_of(name).map_err(|error| waiting(error.to_string()))?;
        if !view.health.has_majority {
            return Err(waiting(format!("{name} has no majority")));
        }

        self.access.check_no_quorum(&cluster)?;
        self.rebind(name, &view)?;

        let current = self.context.credentials.current();
        let admin = self.change_passwords(&cluster, current)?;
        self.renew_certificate(&cluster, &admin, current)?;

        let before = self.clusters.deployment(name)?;
        let view = self.clusters.view_of(name).map_err(|error| waiting(error.to_string()))?;
        let made = Made {
            members: state::recorded_members([&before, &self.clusters.deployment(name)?]),
            recovery_keys: state::recovery_keys(&self.context.credentials)?,
        };

        let (bookmark, accepted) = self.records_for_kept(name, kept)?;
        let recipients = recipients::read(&self.context, &view)?;
        let found = state::read(&view, &admin, true, recipients, bookmark.last_changes())?;
        let mut left = differences(name, &found, &made);

        // A thief can give their own user or key the name of one that the operator wants to keep.
        for difference in left.iter_mut().filter(|it| kept.contains(&it.name)) {
            if accepted.iter().any(|it| it.is_contradicted_by(difference)) {
                difference.name.push_str("/changed");
                difference.what.insert_str(0, "this has changed since it was accepted: ");
            }
        }

        self.remove_unknown_recipients(name, &mut left, &admin, kept)?;
        Ok(left.into_iter().map(|it| Leftover::for_operator(it.name, it.what)).collect())
    }

    /// Reads the watch's records, which can only make the rotation stricter about `kept`. Without
    /// such names they are not read, so that a forged record cannot stop the rotation here.
    fn records_for_kept(&self, name: &str, kept: &[String]) -> Result<(Bookmark, Vec<Acceptance>)> {
        let context = &self.context;
        if !kept.iter().any(|it| it.starts_with(&format!("{name}/"))) {
            return Ok((Bookmark::at_start(name), Vec::new()));
        }

        let bookmark = context.run(context.database.get::<Bookmark>(name))?;
        let accepted = context.run(context.database.list::<Acceptance>(name))?;
        Ok((bookmark.unwrap_or_else(|| Bookmark::at_start(name)), accepted))
    }

    /// Changes the passwords of the admin and both crypto users. Returns an admin session that is
    /// logged in with the new password.
    fn change_passwords(&self, cluster: &ServiceCluster, current: Logins<'_>) -> Result<Admin> {
        self.access.log_in_as_admin(cluster)?.change_password(
            ADMIN,
            Role::Admin,
            current.admin_password,
        )?;

        let admin = self.access.log_in_as_admin(cluster)?;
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
        let pinned = pinned.map_err(|_unknown| HostingError::ForeignAuthority(name.into()))?;
        if pinned.public_key() != newest.public_key() {
            hsm.rotate_authority(&pinned, &newest)?;
        }

        // No root names a key for isolated scratch HSMs, whose backups nobody keeps.
        if self.context.config.isolation.is_some() {
            return Ok(());
        }

        let present = &view.health.recipient_key;
        let wanted = credentials.recovery_key()?;
        if *present != wanted && !credentials.retired_recovery_keys()?.contains(present) {
            tracing::error!(
                cluster = name,
                "its backups were encrypted for an unknown key, whose owner may have all its keys"
            );
        }
        hsm.rotate_recipient(&wanted, &newest).map_err(|it| HostingError::of_recipient(name, it))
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

    /// Removes the backup recipients among `left`, unless `kept` lists them all, and says so in
    /// their descriptions.
    fn remove_unknown_recipients(
        &self,
        name: &str,
        left: &mut [Difference],
        admin: &Admin,
        kept: &[String],
    ) -> Result<()> {
        let prefix = recipient_prefix(name);
        let unknown = Vec::from_iter(left.iter_mut().filter(|it| it.name.starts_with(&prefix)));
        if unknown.iter().all(|it| kept.contains(&it.name)) {
            return Ok(());
        }

        let root = self.context.credentials.service_root.customer_key()?;
        admin.set_backup_recipients(&[recipients::placeholder()], &root)?;

        for recipient in unknown {
            recipient.what = format!(
                "the installation did not name this recipient (SHA-256 {}), and has now removed \
                 it; its key opens every backup that was taken meanwhile",
                recipient.identity
            );
        }
        Ok(())
    }
}
