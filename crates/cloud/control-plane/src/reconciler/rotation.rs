//! Rotation of the recovery key and of the escrow key, on the operator's request.

use super::copies::Position;
use super::service_backups::BackupFiles;
use crate::config::HostingConfig;
use crate::deployment::observation::View;
use crate::deployment::plan::{ClusterKind, Recipient};
use crate::deployment::take_backup;
use crate::installation::Installation;
use crate::installation::service_access::FIRST_SERVICE_CLUSTER;
use crate::site::credentials::{Credentials, KeyForm};
use crate::site::error::{Result, invalid};

impl Installation {
    /// Writes a new public recovery key to the credentials. Restarted front ends make it the
    /// recipient of the service clusters' backups, as does [`Self::roll_out_recipients`].
    pub fn set_recovery_key(
        config: &HostingConfig,
        public_key: &[u8],
        form: KeyForm,
    ) -> Result<()> {
        let mut credentials = Credentials::read(&config.credentials_file())?;
        credentials.replace_recovery_key(public_key)?;
        credentials.recovery_key_form = form;
        credentials.write(&config.credentials_file())
    }

    /// The public recovery key in the credentials with which the installation was opened.
    pub fn recovery_key(&self) -> Result<Vec<u8>> {
        self.site.credentials.recovery_key()
    }

    /// Gives the first service cluster a new random escrow key, and backs that cluster up. The old
    /// keys still open old backups. Maintenance then moves the customers' clusters to the new one.
    pub fn rotate_escrow_key(&self) -> Result<()> {
        // Otherwise a retired recovery key would open the backup that holds the new escrow key.
        let recovery = self.recovery_recipient()?;
        let view = self.move_recipient(FIRST_SERVICE_CLUSTER, &recovery)?;
        let authority = self.site.credentials.pinned_authority(&view.health.authority)?;
        let generation = view.health.escrow_generation + 1;
        view.from.connect(&self.site)?.rotate_escrow_key(generation, &authority)?;
        self.back_up_escrow_key().map(drop)
    }

    /// Moves every cluster to the current recovery key or escrow key now. Returns a line for each
    /// cluster that remains on an old one, with the reason.
    pub fn roll_out_recipients(&self) -> Result<Vec<String>> {
        let recovery = self.recovery_recipient()?;
        let (services, tenants): (Vec<_>, Vec<_>) =
            self.hosted_clusters()?.into_iter().partition(|it| it.kind == ClusterKind::Service);
        let behind = |id: &str, recipient: &Recipient| {
            self.move_recipient(id, recipient).err().map(|error| format!("{id}: {error}"))
        };
        let mut lines: Vec<_> =
            services.iter().filter_map(|it| behind(&it.id, &recovery)).collect();
        let escrow = Recipient::Escrow(self.back_up_escrow_key()?);
        lines.extend(tenants.iter().filter_map(|it| behind(&it.id, &escrow)));
        Ok(lines)
    }

    pub(super) fn recovery_recipient(&self) -> Result<Recipient> {
        let retired = self.site.credentials.retired_recovery_keys()?;
        Ok(Recipient::Recovery { key: self.recovery_key()?, retired })
    }

    /// Returns the view from before the change.
    fn move_recipient(&self, id: &str, recipient: &Recipient) -> Result<View> {
        let view = self.view_of(id)?;
        if view.status.feature_level < Recipient::ROTATION_LEVEL {
            return Err(invalid(format!(
                "keys can be rotated from feature level {}, which {id} reaches a day after its upgrade",
                Recipient::ROTATION_LEVEL
            )));
        }
        if let Some(key) = recipient.successor_of(&view.health.recipient_key) {
            let authority = self.site.credentials.pinned_authority(&view.health.authority)?;
            view.from.connect(&self.site)?.rotate_recipient(key, &authority)?;
        }
        Ok(view)
    }

    /// Returns the escrow key once a backup holds it.
    fn back_up_escrow_key(&self) -> Result<Vec<u8>> {
        let view = self.view_of(FIRST_SERVICE_CLUSTER)?;
        if !view.health.has_majority {
            return Err(invalid(format!("{FIRST_SERVICE_CLUSTER} has no majority")));
        }
        let (site, mut hsm) = (&self.site, view.from.connect(&self.site)?);
        let (file, link) = take_backup(&site.config.directory, &mut hsm, &view.health)?;
        BackupFiles::of(site, FIRST_SERVICE_CLUSTER).store(file, &Position::of(&link))?;
        Ok(view.health.escrow_key)
    }
}
