//! The pass over a customer's cluster. It turns the cluster's API record into a plan, and writes
//! the outcome back to that record.

use std::fs::File;
use std::time::Duration;

use casemate_aws_wire::{Timestamp, UnixMillis};
use casemate_sdk::Refusal;
use casemate_sdk::backup_chain::Link;
use casemate_sdk::provider::{Health, Lifecycle, ProviderError};
use casemate_x509::{Validity, from_pem, parse_all};
use zeroize::Zeroizing;

use super::passes::Passes;
use super::tenant_status::{self, custody};
use crate::backups::copies::RestoreHistory;
use crate::backups::tenant as tenant_backups;
use crate::clusters::adoption;
use crate::context::error::{HostingError, Result, invalid};
use crate::context::{Context, pki};
use crate::deployment::Stored;
use crate::deployment::monitor::Monitor;
use crate::deployment::observation::{Unknown, View};
use crate::deployment::plan::{
    ClusterKind, ClusterResources, EmptyHsm, Plan, Recipient, with_witness,
};
use crate::deployment::record::{Deployment, LastBackup, Slot};
use crate::deployment::report::{Condition, Problem, Report};
use crate::driver::Inventory;
use crate::model::{Backup, Cluster, ClusterState, Custody, HsmState, Mode};
use crate::network::{AddressRules, PROVIDER_POOL};
use crate::{deployment, network};

/// How often a cluster that awaits activation is polled. The customer activates the cluster
/// directly on the HSM, and scripts expect the API to show that promptly.
const ACTIVATION_POLL: Duration = Duration::from_millis(200);
/// How far behind the front end a host's clock may be when it checks a new certificate.
const CLOCK_LAG_SECONDS_MAX: u64 = 300;
const WAITS_FOR_STORE: &str =
    "Waiting for the provider's backup store, which may hold the cluster's newest keys.";

/// Runs one pass; returns `None` once the cluster is deleted.
pub(crate) fn reconcile(
    passes: &Passes,
    id: &str,
    may_upgrade: bool,
    recipient: Recipient,
    monitor: &mut Monitor,
) -> Result<Option<Report>> {
    let context = &passes.context;
    let cluster = context.run(context.database.get::<Cluster>(id))?;
    let Some(cluster) = cluster.filter(|it| it.state != ClusterState::Deleted) else {
        return Ok(None);
    };

    if cluster.state == ClusterState::CreateInProgress {
        adopt_source_backup(context, &cluster)?;
    }

    let tenant = Tenant { passes, cluster };
    let mut plan = tenant.plan(may_upgrade, recipient);

    // If the choice of a copy needs the backup store and cannot read it, plan no HSM. A first HSM
    // might otherwise restore an outdated copy.
    let history = match passes.copies.follow_history(id, !plan.slots.is_empty()) {
        Err(error @ HostingError::StoreUnreadable(_)) => Err(error),
        history => Ok(history?),
    };
    if history.is_err() {
        plan.slots.clear();
    }

    let mut report = deployment::reconcile(context, &plan, &tenant, monitor)?;
    let notice = history.map(|it| it.notice()).unwrap_or_else(|error| {
        report.advice = Some(WAITS_FOR_STORE.into());
        report.problem = Some(Problem { step: "choose-copy", error });
        None
    });

    if report.view.as_ref().is_some_and(|view| view.health.has_majority)
        && let Err(error) = passes.hand_overs.resume_writes(id)
    {
        report.problem = Some(Problem { step: "resume-writes", error });
    }

    let next = tenant.conclude(&mut report, notice, monitor)?;
    if next != tenant.cluster {
        context.run(publish(context, &tenant.cluster, &next))?;
    }
    Ok(Some(report))
}

/// The records that `inspect` needs for a cluster at rest.
pub(super) struct Records {
    cluster: Cluster,
    stored: Stored,
    history: RestoreHistory,
}

impl Records {
    pub(super) fn read(passes: &Passes, id: &str) -> Result<Option<Self>> {
        let context = &passes.context;
        let Some(cluster) = context.run(context.database.get(id))? else { return Ok(None) };
        let stored = Stored::read(context, id)?;
        let history = context.run(context.database.get(id))?.unwrap_or_default();
        Ok(Some(Self { cluster, stored, history }))
    }
}

/// Checks whether a cluster is still at rest. Returns the report of a pass that has nothing to do,
/// or `None` if an ordinary pass is needed.
///
/// This changes neither the HSMs nor the database, so `records` may be outdated.
pub(super) fn inspect(
    passes: &Passes,
    records: &Records,
    may_upgrade: bool,
    recipient: Recipient,
    monitor: &mut Monitor,
) -> Result<Option<Report>> {
    let tenant = Tenant { passes, cluster: records.cluster.clone() };
    let plan = tenant.plan(may_upgrade, recipient);
    let report = deployment::inspect(&passes.context, &plan, &tenant, &records.stored, monitor)?;
    let Some(mut report) = report else { return Ok(None) };

    let lifecycle = report.view.as_ref().and_then(View::lifecycle);
    if lifecycle == Some(Lifecycle::Uninitialized) && tenant.cluster.trust_anchor.is_some() {
        // The customer's certificate is yet to be installed.
        return Ok(None);
    }

    let next = tenant.conclude(&mut report, records.history.notice(), monitor)?;
    Ok((next == tenant.cluster).then_some(report))
}

/// For a cluster that is created from a backup, records that backup as the one to restore. From
/// then on the backup's content is kept, even if its owner deletes the backup.
fn adopt_source_backup(context: &Context, cluster: &Cluster) -> Result<()> {
    let Some(source) = &cluster.source_backup else { return Ok(()) };
    context.runtime.block_on(async {
        let mut transaction = context.database.begin().await?;
        if transaction.get::<Deployment>(&cluster.id).await?.is_none() {
            let found = transaction.get::<Backup>(source).await?;
            let content =
                found.ok_or_else(|| invalid(format!("{source} no longer exists")))?.content;
            let backup = Some(LastBackup { content, ..LastBackup::default() });
            transaction
                .put(&Deployment { id: cluster.id.clone(), backup, ..Deployment::default() })
                .await?;
        }
        Ok(transaction.commit().await?)
    })
}

/// Stores `next` as the cluster's record, and releases the resources of deleted HSMs.
///
/// Nothing is stored if an API call has changed the record since `before` was read. That call
/// triggers another pass.
async fn publish(
    context: &Context,
    before: &Cluster,
    next: &Cluster,
) -> casemate_database::Result<()> {
    let mut transaction = context.database.begin().await?;
    if transaction.get::<Cluster>(&before.id).await?.as_ref() != Some(before) {
        return Ok(());
    }

    for deleted in before.hsms.iter().filter(|hsm| next.hsms.iter().all(|it| it.id != hsm.id)) {
        network::delete_interface(&mut transaction, &deleted.eni_id).await?;
        // The HSM may have been deleted before it took the host that was reserved for it.
        network::release_address(&mut transaction, PROVIDER_POOL, &deleted.id).await?;
    }

    if next.state == ClusterState::Deleted {
        network::delete_cluster_group(&mut transaction, next).await?;
        transaction.delete::<Deployment>(&next.id).await?;
        transaction.delete::<RestoreHistory>(&next.id).await?;
    }

    transaction.put(next).await?;
    transaction.commit().await
}

/// Whether a certificate in `pem` became valid so recently that an HSM with a slow clock may still
/// reject it.
fn is_recent(pem: &str) -> bool {
    let now = Timestamp::now().seconds().0.unsigned_abs();
    let earlier = Validity::at(now.saturating_sub(CLOCK_LAG_SECONDS_MAX));
    let bundle = from_pem(pem).unwrap_or_default();
    let certificates = parse_all(&bundle).unwrap_or_default();
    certificates.iter().any(|it| {
        it.check_validity(Validity::at(now)).is_ok() && it.check_validity(earlier).is_err()
    })
}

struct Tenant<'a> {
    passes: &'a Passes,
    cluster: Cluster,
}

impl Tenant<'_> {
    fn plan(&self, may_upgrade: bool, recipient: Recipient) -> Plan {
        let cluster = &self.cluster;
        let wanted = cluster.hsms.iter().filter(|hsm| hsm.state != HsmState::DeleteInProgress);
        let zones = ["a", "b", "c"].map(|letter| format!("{}{letter}", cluster.region));
        Plan {
            id: cluster.id.clone(),
            attested: cluster.attested_terms(),
            recipient,
            ending: cluster.state == ClusterState::DeleteInProgress,
            kind: if cluster.custody == Custody::Managed {
                ClusterKind::Managed
            } else {
                ClusterKind::CustomerCustody
            },
            account: Some(cluster.account.clone()),
            fips: cluster.mode == Mode::Fips,
            slots: with_witness(&cluster.id, wanted.map(Slot::from).collect(), &zones),
            backup_interval: Duration::from_secs(
                self.passes.context.config.backup_interval_seconds,
            ),
            may_upgrade,
            lacks_recovery_key: false,
        }
    }

    fn new_backup(&self, source: &Health) -> Result<Backup> {
        let attestation = source.custody.as_ref().map(Into::into);
        let record = Backup { custody: custody(source), attestation, ..Backup::of(&self.cluster) };
        self.passes.backups.as_newest(record)
    }

    /// Returns the cluster's API record as it should be after a pass. This also takes any due step
    /// of the cluster's initialization.
    fn conclude(
        &self,
        report: &mut Report,
        notice: Option<String>,
        monitor: &mut Monitor,
    ) -> Result<Cluster> {
        let mut next = self.cluster.clone();
        // Remember the addresses before this pass removes or moves an HSM.
        next.remember_addresses();

        // Publish the CSR in the same pass in which the HSM becomes `ACTIVE`, because scripts wait
        // for either one.
        let ready = |view: &&View| report.slots.get(&view.from.slot.id) == Some(&Condition::Ready);
        if let Some(view) = report.view.as_ref().filter(ready) {
            if self.certify(&mut next, view, monitor)? {
                report.pause = Duration::ZERO;
            } else if view.lifecycle() == Some(Lifecycle::Initialized) {
                report.pause = report.pause.min(ACTIVATION_POLL);
            }
        }

        // A cluster that has a backup was initialized. If the record lacks the certificate, the
        // record is older than that, so take the certificate from the backup.
        if let Some(backup) =
            report.backup.as_ref().filter(|_| next.certificates.cluster_certificate.is_none())
        {
            let link =
                Link::read(self.open_backup(&backup.content)?).map_err(ProviderError::from)?;
            let certificate = casemate_keyfile::certificates_to_pem(&[link.certificate().to_vec()]);
            next.certificates.cluster_certificate = Some(certificate);
        }

        tenant_status::apply(&mut next, report);
        let machines = self.passes.context.driver.inventory().map(Inventory::machines);
        tenant_status::note_hosts(&mut next, report, machines.as_ref());
        if next.hsms.iter().any(|it| !next.known_addresses.contains(&it.eni_ip)) {
            self.address_rules()?.record_addresses(&mut next);
        }
        if next.state == ClusterState::Active && next.state_message.is_empty() {
            next.state_message = notice.unwrap_or_default();
        }
        Ok(next)
    }

    /// Publishes the CSR or, once the customer has signed it, installs the certificate. Returns
    /// whether it did either.
    fn certify(&self, next: &mut Cluster, view: &View, monitor: &mut Monitor) -> Result<bool> {
        let context = &self.passes.context;
        if view.lifecycle() != Some(Lifecycle::Uninitialized) || view.health.closed {
            return Ok(false);
        }

        let hsm = monitor.connection(context, &view.from)?;
        // The CSR is compared on every pass, because deleting the only HSM before activation
        // discards the CSR's key.
        let csr = hsm.certificate_request()?;
        if next.certificates.cluster_csr.as_ref() != Some(&csr) {
            let keys = &context.credentials;
            tenant_status::uninitialize(next, "");
            next.certificates =
                pki::attest(csr, &view.from.slot.id, &keys.provider_root, &keys.manufacturer_root)?;
            return Ok(true);
        }

        let (Some(certificate), Some(anchor)) =
            (&next.certificates.cluster_certificate, &next.trust_anchor)
        else {
            return Ok(false);
        };
        match hsm.initialize(certificate, anchor) {
            Ok(()) | Err(ProviderError::Refused(Refusal::AlreadyInitialized)) => {}
            Err(ProviderError::Refused(Refusal::CertificateExpired))
                if is_recent(certificate) || is_recent(anchor) =>
            {
                return Ok(false);
            }
            Err(error) if error.is_permanent() => {
                tenant_status::uninitialize(next, &format!("Initialization failed: {error}."));
            }
            Err(error) => return Err(error.into()),
        }

        tracing::info!(cluster = %next.id, instance = %view.from.name, step = %"initialize", "maintenance");
        Ok(true)
    }
}

impl ClusterResources for Tenant<'_> {
    fn passphrase(&self, instance: &str) -> Result<Zeroizing<String>> {
        self.passes.access.tenant_passphrase(instance)
    }

    fn escrow_key(&self) -> Result<Vec<u8>> {
        Ok(self.passes.clusters.escrow_holder()?.1.escrow_key)
    }

    fn approve_recipient(&self, current: &[u8]) -> Result<Vec<u8>> {
        self.passes.clusters.approve_escrow_successor(current)
    }

    fn store_backup(&self, backup: File, link: &Link, source: &Health) -> Result<String> {
        self.passes.copies.note_backup(&self.cluster.id, link, source)?;
        tenant_backups::store(&self.passes.context, &self.new_backup(source)?, backup)
    }

    fn repeat_backup(&self, name: &str, source: &Health) -> Result<()> {
        let record = Backup { content: name.into(), ..self.new_backup(source)? };
        tenant_backups::store_sharing(&self.passes.context, &record)
    }

    fn open_backup(&self, name: &str) -> Result<File> {
        tenant_backups::open(&self.passes.context, name)
    }

    fn note_damage(&self, name: &str) -> Result<()> {
        self.passes.backups.note_damaged_content(name)
    }

    fn agreed_time(&self) -> Option<UnixMillis> {
        self.passes.clock.time().ok().flatten()
    }

    fn installation_level(&self) -> Result<u32> {
        self.passes.clusters.feature_level()
    }

    fn address_rules(&self) -> Result<AddressRules> {
        let context = &self.passes.context;
        let clusters = context.run(self.passes.clusters.cluster_table.read())?;
        Ok(AddressRules::of(&self.cluster, clusters.records(), context.config.network))
    }

    fn enlist(&self, daemon: &Unknown) -> Result<()> {
        adoption::enlist(&self.passes.context, &self.cluster.id, daemon)
    }

    fn unlock_backup(&self, header: &[u8], target: &EmptyHsm<'_>) -> Result<Option<Vec<u8>>> {
        if self.cluster.custody == Custody::Attested {
            return Ok(None);
        }
        let (mut service, health) = self.passes.clusters.escrow_holder()?;
        let authority = self.passes.context.credentials.pinned_authority(&health.authority)?;
        let signature = &target.health.pool_signature;
        match service.rewrap_for_pool_hsm(header, target.identity, signature, &authority) {
            Err(ProviderError::Refused(Refusal::BackupNotEscrowed)) => Ok(None),
            key => Ok(Some(key?)),
        }
    }
}
