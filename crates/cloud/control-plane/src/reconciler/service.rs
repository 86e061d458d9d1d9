//! The pass over a service cluster. The cluster is maintained like any managed cluster, and the
//! provider takes the steps that a customer would take.
//!
//! A service cluster's backups are files, so that they survive the loss of the database. Only the
//! operator's recovery key decrypts them.

use std::fs::File;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_sdk::admin::Admin;
use casemate_sdk::admin::backup::RecoveryKey;
use casemate_sdk::backup_chain::Link;
use casemate_sdk::provider::{Health, Lifecycle, is_pool_host};
use casemate_sdk::{AttributeType, Attributes, ClusterId, KeySpec, Role};
use zeroize::Zeroizing;

use super::passes::Passes;
use crate::access::service::{CONTROL_PLANE_USER, KMS_USER, SEALING_KEY, SECRETS_KEY};
use crate::backups::lineage::Position;
use crate::backups::service::BackupFiles;
use crate::clusters::{FIRST_SERVICE_CLUSTER, ServiceCluster};
use crate::context::error::{HostingError, Result, invalid};
use crate::deployment::monitor::Monitor;
use crate::deployment::observation::View;
use crate::deployment::plan::{
    ClusterKind, ClusterResources, EmptyHsm, Plan, Recipient, with_witness,
};
use crate::deployment::record::Slot;
use crate::deployment::report::{IDLE_PAUSE, Overall, Report, start_up_pause};
use crate::{deployment, files};

/// Every KMS key depends on these backups, so they are taken more often than customers'.
const BACKUP_INTERVAL_MAX_SECONDS: u64 = 3_600;

/// A cluster that is not set up has no backup, so the usual way on from a quorum does not apply.
fn quorum_before_set_up(name: &str) -> HostingError {
    invalid(format!(
        "{name} got a quorum before it was set up. If the quorum is yours, have its approvers set \
         each value to 1 with `casemate quorum token-sign set-quorum-value --service SERVICE \
         --value 1 --approval FILE`. If a thief has set it, treat the credentials as leaked, and \
         do without this cluster, which holds no key yet: lower `hsms.service_clusters`, or begin \
         a new installation if it is the first"
    ))
}

pub(crate) struct Service<'a> {
    pub(super) passes: &'a Passes,
    pub(super) name: &'a str,
    /// The keys that decrypt the cluster's backups. Empty except during a restore.
    pub(super) recovery_keys: &'a [RecoveryKey],
}

impl Service<'_> {
    /// Runs one pass. Until the cluster is set up, the pass also takes the next step of the setup.
    pub(crate) fn reconcile(&self, may_upgrade: bool, monitor: &mut Monitor) -> Result<Report> {
        let context = &self.passes.context;
        let set_up = context.run(context.database.get::<ServiceCluster>(self.name))?.is_some();

        // Backup files without any record mean that the database was lost. Do not create an empty
        // cluster in place of the real one.
        if !set_up
            && self.passes.clusters.deployment(self.name)?.revision == 0
            && !self.files().list(None)?.is_empty()
        {
            return Err(invalid(format!(
                "the database does not know {}, which has backups: restore the database, or run \
                 `casemate-cloud cluster adopt` or `casemate-cloud cluster recover`",
                self.name
            )));
        }

        let mut report = deployment::reconcile(context, &self.plan(may_upgrade)?, self, monitor)?;
        if let Some(view) =
            report.view.as_ref().filter(|it| !set_up && !it.health.authority.is_empty())
            && self.set_up(view, report.overall, monitor)?
        {
            report.pause = Duration::ZERO;
        } else if !set_up && report.pause < IDLE_PAUSE {
            report.pause = report.pause.min(start_up_pause(monitor.age()));
        }

        Ok(report)
    }

    pub(crate) fn plan(&self, may_upgrade: bool) -> Result<Plan> {
        let config = &self.passes.context.config;
        let zones = ["a", "b", "c"].map(String::from);
        let slots =
            (1..=config.service_hsms).zip(zones.iter().cycle()).map(|(number, zone)| Slot {
                id: format!("{}-hsm{number}", self.name),
                zone: zone.clone(),
                interface: None,
                witness: false,
            });

        let seconds = config.backup_interval_seconds.min(BACKUP_INTERVAL_MAX_SECONDS);
        Ok(Plan {
            id: self.name.to_owned(),
            kind: ClusterKind::Service,
            recipient: Recipient::recovery(&self.passes.context)?,
            attested: None,
            ending: false,
            account: None,
            fips: self.passes.context.credentials.fips_mode,
            slots: with_witness(self.name, slots.collect(), &zones),
            backup_interval: Duration::from_secs(seconds),
            may_upgrade,
            lacks_recovery_key: self.recovery_keys.is_empty(),
        })
    }

    /// Takes the next step of the setup: initialize the cluster, activate it, and then create its
    /// users and keys and back it up. Returns whether a step was taken.
    fn set_up(&self, view: &View, overall: Overall, monitor: &mut Monitor) -> Result<bool> {
        let context = &self.passes.context;
        let id =
            ClusterId::from_bytes(view.status.cluster.as_slice().try_into().unwrap_or_default());
        let cluster = ServiceCluster { name: self.name.to_owned(), cluster_id: id.to_string() };
        let hsm = monitor.connection(context, &view.from)?;

        match view.lifecycle() {
            Some(Lifecycle::Uninitialized) => {
                let root = &context.credentials.service_root;
                let certificate = root.sign_request(&hsm.certificate_request()?)?;
                hsm.initialize(&certificate, &root.certificate)?;
            }
            Some(Lifecycle::Initialized) => {
                let admin = Admin::connect(self.passes.access.client_config(&cluster)?);
                admin.activate(&context.credentials.service_admin_password, None)?;
            }
            Some(Lifecycle::Active) if overall == Overall::Converged => {
                self.create_users_and_keys(&cluster)?;
                let (file, link) =
                    deployment::take_backup(&context.config.directory, hsm, &view.health)?;
                self.store_backup(file, &link, &view.health)?;
                context.run(context.database.put(&cluster))?;
                tracing::info!(cluster = %self.name, %id, "the service cluster is ready");
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Creates the crypto users and, in the first service cluster, the control plane's keys.
    /// Whatever exists already is kept.
    fn create_users_and_keys(&self, cluster: &ServiceCluster) -> Result<()> {
        let Passes { access, .. } = self.passes;
        let admin = access.log_in_as_admin(cluster)?;

        let existing = admin.users()?;
        for user in [CONTROL_PLANE_USER, KMS_USER] {
            if !existing.iter().any(|found| found.name == user) {
                access.check_no_quorum(cluster).map_err(|error| match error {
                    HostingError::HasQuorum { .. } => quorum_before_set_up(self.name),
                    other => other,
                })?;
                admin.create_user(user, Role::CryptoUser, &access.password(cluster, user))?;
            }
        }

        if self.name != FIRST_SERVICE_CLUSTER {
            return Ok(());
        }

        let client = access.log_in(cluster, CONTROL_PLANE_USER)?;
        for (label, spec, usages) in [
            (SECRETS_KEY, KeySpec::Aes256, [AttributeType::Encrypt, AttributeType::Decrypt]),
            (
                SEALING_KEY,
                KeySpec::GenericSecret { bytes: 32 },
                [AttributeType::Sign, AttributeType::Verify],
            ),
        ] {
            let named = Attributes::new().label(label);
            if client.count(named.clone())? == 0 {
                let key = named
                    .token(true)
                    .extractable(false)
                    .with_flag(AttributeType::Destroyable, false);
                client.generate_key(
                    spec,
                    usages.into_iter().fold(key, |key, it| key.with_flag(it, true)),
                )?;
            }
        }
        Ok(client.logout()?)
    }

    fn files(&self) -> BackupFiles<'_> {
        BackupFiles::of(&self.passes.context, self.name)
    }
}

impl ClusterResources for Service<'_> {
    fn passphrase(&self, instance: &str) -> Result<Zeroizing<String>> {
        self.passes.access.service_passphrase(instance)
    }

    fn escrow_key(&self) -> Result<Vec<u8>> {
        self.passes.context.credentials.recovery_key()
    }

    fn store_backup(&self, backup: File, link: &Link, _source: &Health) -> Result<String> {
        Ok(self.files().store(backup, &Position::of(link))?)
    }

    fn open_backup(&self, name: &str) -> Result<File> {
        let path = self.files().path(name);
        Ok(File::open(&path).map_err(files::at(&path))?)
    }

    fn prune_backups(&self, newest: &Link) -> Result<()> {
        self.files().prune(&Position::of(newest))
    }

    fn unlock_backup(&self, header: &[u8], target: &EmptyHsm<'_>) -> Result<Option<Vec<u8>>> {
        // A thief of the credentials can pose as any host, but cannot sign with the pool key.
        let pool_key = self.passes.context.config.pool_key_sha256;
        if pool_key.is_some_and(|it| !is_pool_host(target.health, &it)) {
            return Err(HostingError::NotPoolHost(target.address));
        }

        let mut result = Err(invalid("only the recovery key opens a service cluster's backup"));
        for key in self.recovery_keys {
            result = result.or_else(|_| Ok(key.rewrap(header, target.identity)?));
        }
        result.map(Some)
    }

    fn agreed_time(&self) -> Option<UnixMillis> {
        self.passes.clock.time().ok().flatten()
    }

    fn installation_level(&self) -> Result<u32> {
        self.passes.clusters.feature_level()
    }
}
