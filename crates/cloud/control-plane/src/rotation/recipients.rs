//! Rotates the recovery key and the escrow key, at the operator's request.
//!
//! A *recipient* is a public key for which a cluster encrypts its backups. The operator's *recovery
//! key* is the recipient of the service clusters. The *escrow key*, which the first service cluster
//! holds, is the recipient of the customers' clusters under managed custody.

use std::sync::Arc;

use crate::backups::lineage::Position;
use crate::backups::service::BackupFiles;
use crate::clusters::{Clusters, FIRST_SERVICE_CLUSTER};
use crate::context::Context;
use crate::context::error::{HostingError, Result, invalid};
use crate::deployment::observation::View;
use crate::deployment::plan::{ClusterKind, Recipient};
use crate::deployment::take_backup;

/// Changes the provider's key among the recipients of the clusters' backups.
pub struct Recipients {
    pub(crate) context: Arc<Context>,
    pub(crate) clusters: Arc<Clusters>,
}

impl Recipients {
    /// Gives the first service cluster a new random escrow key, and backs that cluster up.
    ///
    /// The old escrow keys still decrypt old backups. The reconciler then moves the customers'
    /// clusters to the new key.
    pub fn rotate_escrow_key(&self) -> Result<()> {
        // Move to the current recovery key first. Otherwise a retired recovery key would decrypt
        // the backup that holds the new escrow key.
        let recovery = Recipient::recovery(&self.context)?;
        let view = self.move_recipient(FIRST_SERVICE_CLUSTER, &recovery)?;

        let authority = self.context.credentials.pinned_authority(&view.health.authority)?;
        let escrow_generation = view.health.escrow_generation + 1;
        view.from.connect(&self.context)?.rotate_escrow_key(escrow_generation, &authority)?;

        self.back_up_escrow_key().map(drop)
    }

    /// Moves every cluster to the current recovery key or escrow key now. Returns a line with the
    /// reason for each cluster that remains on an old key.
    pub fn roll_out(&self) -> Result<Vec<String>> {
        let recovery = Recipient::recovery(&self.context)?;
        let (services, tenants): (Vec<_>, Vec<_>) =
            self.clusters.hosted()?.into_iter().partition(|it| it.kind == ClusterKind::Service);
        let behind = |id: &str, recipient: &Recipient| {
            self.move_recipient(id, recipient).err().map(|error| format!("{id}: {error}"))
        };

        let mut lines: Vec<_> =
            services.iter().filter_map(|it| behind(&it.id, &recovery)).collect();

        let escrow = Recipient::Escrow(self.back_up_escrow_key()?);
        lines.extend(tenants.iter().filter_map(|it| behind(&it.id, &escrow)));
        Ok(lines)
    }

    /// Makes `recipient` the provider's backup recipient of the cluster `id`, if a change is due.
    /// Returns the cluster's state from before the change.
    fn move_recipient(&self, id: &str, recipient: &Recipient) -> Result<View> {
        let view = self.clusters.view_of(id)?;
        if view.status.feature_level < Recipient::ROTATION_LEVEL {
            return Err(invalid(format!(
                "keys can be rotated from feature level {}, which {id} reaches a day after its upgrade",
                Recipient::ROTATION_LEVEL
            )));
        }

        if let Some(key) = recipient.successor_of(&view.health.recipient_key) {
            let authority = self.context.credentials.pinned_authority(&view.health.authority)?;
            let approval = match recipient {
                Recipient::Escrow(_) if !view.health.pool_key.is_empty() => {
                    self.clusters.approve_escrow_successor(&view.health.recipient_key)?
                }
                _ => Vec::new(),
            };
            let mut hsm = view.from.connect(&self.context)?;
            hsm.rotate_approved_recipient(key, &approval, &authority)
                .map_err(|error| HostingError::of_recipient(id, error))?;
        }
        Ok(view)
    }

    /// Backs up the first service cluster, and returns the public escrow key. Customers' backups
    /// must not depend on an escrow key that no backup holds.
    fn back_up_escrow_key(&self) -> Result<Vec<u8>> {
        let view = self.clusters.view_of(FIRST_SERVICE_CLUSTER)?;
        if !view.health.has_majority {
            return Err(invalid(format!("{FIRST_SERVICE_CLUSTER} has no majority")));
        }

        let context = &self.context;
        let mut hsm = view.from.connect(context)?;
        let (file, link) = take_backup(&context.config.directory, &mut hsm, &view.health)?;
        BackupFiles::of(context, FIRST_SERVICE_CLUSTER).store(file, &Position::of(&link))?;
        Ok(view.health.escrow_key)
    }
}
