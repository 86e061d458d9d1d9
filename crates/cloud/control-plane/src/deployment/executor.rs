//! Carries out the planner's steps against the driver, the HSMs and the database. Choosing a step
//! is left to the planner.

use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::path::Path;

use casemate_aws_wire::{Region, UnixMillis};
use casemate_iam::Activity;
use casemate_sdk::Refusal;
use casemate_sdk::admin::backup::RestoreTarget;
use casemate_sdk::backup_chain::{Link, Next, Verifier};
use casemate_sdk::provider::{Bind, Connection, Custody, Health, ProviderError, Source};
use serde_json::json;
use zeroize::Zeroizing;

use super::monitor::Monitor;
use super::observation::{Observation, View};
use super::placement::claim_addresses;
use super::plan::{ClusterKind, ClusterResources, EmptyHsm, Plan};
use super::record::{Deployment, Instance, LastBackup, Phase};
use super::step::{Action, Step};
use crate::config::HostingConfig;
use crate::context::Context;
use crate::context::error::{HostingError, Result, invalid, waiting};
use crate::driver::{Bootstrap, CLIENT_PORT, Launch, PEER_PORT, Vacancy};
use crate::files;

/// Performs the steps of one pass, and keeps `record` equal to what it has last saved.
pub(super) struct Executor<'a> {
    pub(super) context: &'a Context,
    pub(super) plan: &'a Plan,
    pub(super) resources: &'a dyn ClusterResources,
    pub(super) monitor: &'a mut Monitor,
    pub(super) seen: &'a Observation,
    pub(super) record: Deployment,
}

impl<'a> Executor<'a> {
    /// Performs the step's actions in order. If the step ends with a save, the log line is written
    /// after the other actions and before that save.
    pub(super) fn perform(&mut self, step: &Step) -> Result<()> {
        let name = step.label.as_ref().map_or("record", |(name, _)| name);
        let _span = tracing::info_span!("step", step = %name).entered();

        let (effects, rest) = match step.actions.as_slice() {
            [_, .., Action::Save(_)] => step.actions.split_at(step.actions.len() - 1),
            all => (all, &[][..]),
        };
        effects.iter().try_for_each(|action| self.act(action))?;

        if let Some((step, instance)) = &step.label {
            tracing::info!(cluster = %self.plan.id, %instance, %step, "maintenance");
        }
        rest.iter().try_for_each(|action| self.act(action))
    }

    fn act(&mut self, action: &Action) -> Result<()> {
        if self.monitor.lease.as_ref().is_some_and(|lease| lease.left().is_zero()) {
            return Err(HostingError::Superseded);
        }

        let context = self.context;
        let (driver, credentials) = (&context.driver, &context.credentials);
        match action {
            Action::Save(next) => {
                self.save(Deployment { backup: self.record.backup.clone(), ..next.clone() })?;
            }
            Action::Place(next, host) => {
                let next = Deployment { backup: self.record.backup.clone(), ..next.clone() };
                self.save_on(next, std::slice::from_ref(host))?;
            }
            Action::Start(instance) => self.start(instance)?,
            Action::Stop(name) => driver.stop(name)?,
            Action::EndBootstrap(name) => driver.end_bootstrap(name)?,
            Action::Destroy(instance) => self.destroy(instance)?,
            Action::PrepareAdoption(name) => self.prepare_adoption(name)?,
            Action::Enlist(daemon) => self.resources.enlist(daemon)?,
            Action::Bind { via } => {
                let binding = Bind {
                    authority: credentials.newest_authority()?.public_key().to_vec(),
                    escrow_key: self.resources.escrow_key()?,
                    managed: self.plan.kind != ClusterKind::CustomerCustody,
                    service: self.plan.kind == ClusterKind::Service,
                };
                self.connection(via)?.bind(binding)?;
            }
            Action::RotateAuthority { via } => {
                let pinned = self.pinned()?;
                let newest = credentials.newest_authority()?;
                self.connection(via)?.rotate_authority(&pinned, &newest)?;
            }
            Action::RotateRecipient { via, key } => self.rotate_recipient(via, key)?,
            Action::Admit { via, hsm, pool_signature } => {
                let pinned = self.pinned()?;
                self.connection(via)?.add_pool_hsm(hsm, pool_signature, &pinned)?;
            }
            Action::Remove { via, member, leaving } => {
                self.remove(via, member, leaving.as_deref())?;
            }
            Action::Close { via } => self.connection(via)?.close_cluster()?,
            Action::BackUp => self.back_up()?,
            Action::Restore { target } => self.restore(target)?,
            Action::RaiseFeatureLevel { via, level } => {
                self.connection(via)?.raise_feature_level(*level)?;
                self.record_event("RaiseFeatureLevel", via, json!({ "featureLevel": level }));
            }
        }
        Ok(())
    }

    fn connection(&mut self, to: &Instance) -> Result<&mut Connection> {
        self.monitor.connection(self.context, to)
    }

    fn view(&self) -> Result<&'a View> {
        self.seen.view.as_ref().ok_or_else(|| invalid("no HSM answers"))
    }

    /// The custody terms of an attested cluster. The terms that its HSMs report come first, because
    /// the HSMs may have a newer accept list than the plan.
    fn terms(&self) -> Option<Custody> {
        self.seen.terms().or(self.plan.attested.as_ref()).cloned()
    }

    /// The version of the installation CA that the cluster has pinned.
    fn pinned(&self) -> Result<casemate_sdk::provider::Authority> {
        self.context.credentials.pinned_authority(&self.view()?.health.authority)
    }

    fn record_event(
        &self,
        name: &'static str,
        instance: &Instance,
        mut details: serde_json::Value,
    ) {
        details["clusterId"] = self.plan.id.as_str().into();
        let mut event = Activity::service("cloudhsm", name).details(details);
        // The API does not list witnesses.
        if let Some(account) = self.plan.account.as_ref().filter(|_| !instance.slot.witness) {
            let region = instance.slot.zone.trim_end_matches(|it: char| it.is_ascii_lowercase());
            event = event.account(account).region(&Region::new(region));
        }
        event.record();
    }

    fn save(&mut self, next: Deployment) -> Result<()> {
        self.save_on(next, &[])
    }

    /// Stores `next` as the cluster's record, and claims the addresses of its new daemons in the
    /// same transaction. Fails with `Superseded` if another reconciler has written the record
    /// meanwhile.
    fn save_on(&mut self, mut next: Deployment, vacancies: &[Vacancy]) -> Result<()> {
        let (context, before) = (self.context, &self.record);
        next.revision = before.revision + 1;

        context.runtime.block_on(async {
            let mut transaction = context.database.begin().await?;
            // A restored database can repeat a revision, so the whole record is compared.
            let stored = transaction.get::<Deployment>(&next.id).await?;
            if stored.map_or(before.revision != 0, |stored| stored != *before) {
                return Err(HostingError::Superseded);
            }

            claim_addresses(context, &mut transaction, (before, &mut next), vacancies).await?;
            transaction.put(&next).await?;
            Ok(transaction.commit().await?)
        })?;

        self.monitor.timers.note_save();
        self.record = next;
        Ok(())
    }

    fn start(&mut self, instance: &Instance) -> Result<()> {
        self.monitor.note_start(&instance.name);
        if let Some(cause) = self.seen.reading(instance).failure() {
            tracing::info!(instance = %instance.name, cause, "a daemon is not running");
        }

        let mut attested = self.terms();
        if let Some(terms) = attested.as_mut().filter(|_| instance.phase == Phase::Creating) {
            // The terms may still name the cluster key of an earlier first HSM, which was deleted
            // before activation.
            terms.cluster_key_sha256.clear();
        }

        let passphrase = match attested {
            Some(_) => Zeroizing::default(),
            None => self.resources.passphrase(&instance.name)?,
        };

        let others = self.record.instances.iter().filter(|it| it.name != instance.name);
        let others = others.filter(|it| instance.moved && it.phase != Phase::Destroying);
        let (context, plan) = (self.context, self.plan);
        Ok(context.driver.start(&Launch {
            bootstrap: bootstrap(&context.config, plan, instance),
            peer_hints: others.map(|it| format!("{}:{PEER_PORT}", it.provider_ip)).collect(),
            attested,
            ..instance.launch(context, &plan.id, plan.account.as_ref(), passphrase)?
        })?)
    }

    fn destroy(&mut self, instance: &Instance) -> Result<()> {
        let (cluster, name) = (&self.plan.id, &instance.name);
        let mut zeroized = false;
        if self.seen.health(instance).is_some() {
            let result = self.connection(instance)?.zeroize();
            zeroized = result.is_ok();
            match result {
                Ok(()) => {
                    tracing::info!(%cluster, instance = %name, step = %"zeroize", "maintenance");
                }
                Err(error) => tracing::warn!(instance = %name, %error, "cannot zeroize"),
            }
        }

        match self.context.driver.inventory().filter(|_| zeroized) {
            // A pool host deletes its data itself, and is now restarting.
            Some(pool) => pool.await_standby(name, instance.provider_ip),
            None => self.context.driver.destroy(name)?,
        }

        let details = json!({ "hsmId": instance.slot.id, "zeroized": zeroized });
        self.record_event("DestroyHsmData", instance, details);
        Ok(())
    }

    fn rotate_recipient(&mut self, via: &Instance, key: &[u8]) -> Result<()> {
        if self.resources.escrow_key()? != key {
            return Err(invalid("the escrow key has changed again"));
        }

        let (plan, health) = (self.plan, &self.view()?.health);
        let approval = match health.pool_key.is_empty() {
            true => Vec::new(),
            false => self.resources.approve_recipient(&health.recipient_key)?,
        };
        let pinned = self.pinned()?;
        let rotated = self.connection(via)?.rotate_approved_recipient(key, &approval, &pinned);
        // Under customer custody, the provider's recipient is not in effect.
        rotated.map_err(|error| match health.managed {
            true => HostingError::of_recipient(&plan.id, error),
            false => error.into(),
        })
    }

    fn prepare_adoption(&mut self, name: &str) -> Result<()> {
        if self.context.driver.address(name)?.is_none() {
            self.monitor.unknown.retain(|it| it.name != name);
            return Err(invalid(format!("{name} no longer exists")));
        }
        self.context.suspend_deletions(&format!("the database is older than the daemon {name}"))
    }

    fn remove(&mut self, via: &Instance, member: &str, leaving: Option<&Instance>) -> Result<()> {
        let id = member.parse().map_err(io::Error::other)?;
        match (self.connection(via)?.remove_hsm(id), leaving) {
            (Ok(()) | Err(ProviderError::Refused(Refusal::HsmNotFound)), _) => Ok(()),
            (Err(error @ ProviderError::Refused(Refusal::HsmNeeded)), Some(instance)) => {
                self.save(self.record.clone().with_phase(instance, Phase::Member))?;
                Err(error.into())
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Takes a backup of the most advanced copy, stores it, verifies the stored bytes and records
    /// it as the last backup. If the cluster is unchanged, the last backup's content is reused.
    fn back_up(&mut self) -> Result<()> {
        let context = self.context;
        let taken = UnixMillis::now();
        let view = most_advanced(context, &self.record, self.seen);
        let view = view.ok_or_else(|| invalid("no HSM answers"))?;

        if let Some(last) = self.unchanged_backup(&view)? {
            self.resources.repeat_backup(&last.content, &view.health)?;
            let backup = Some(LastBackup { taken, ..last });
            return self.save(Deployment { backup, ..self.record.clone() });
        }

        let (file, link) =
            take_backup(&context.config.directory, self.connection(&view.from)?, &view.health)?;
        let content = self.resources.store_backup(file, &link, &view.health)?;
        self.verify_stored(&content, &view.health)?;

        let backup = LastBackup {
            content,
            taken,
            incarnation: Some(view.incarnation()),
            index: link.index(),
            covers: view.coverage(),
        };

        self.save(Deployment { backup: Some(backup), ..self.record.clone() })?;
        self.resources.prune_backups(&link)
    }

    fn verify_stored(&self, content: &str, health: &Health) -> Result<Link> {
        let link = self.resources.open_backup(content).and_then(|file| verify(&file, health));
        // A failure of the database or of the temporary file says nothing about the content.
        if matches!(link, Err(HostingError::DamagedBackup(_) | HostingError::Provider(_))) {
            self.resources.note_damage(content)?;
        }
        link
    }

    /// Returns the last backup if it can be reused: it is intact, and the majority confirms that
    /// the cluster has not changed since.
    ///
    /// A final backup marks the log index at which the cluster ended, and customers who unlock a
    /// backup themselves check its signed time and index. Those backups are always taken in full.
    fn unchanged_backup(&mut self, view: &View) -> Result<Option<LastBackup>> {
        let may_share = self.plan.kind == ClusterKind::Managed
            && view.health.has_majority
            && !view.health.closed;
        let last = self.record.backup.clone().filter(|it| {
            may_share && it.incarnation == Some(view.incarnation()) && it.covers == view.coverage()
        });
        let Some(last) = last else { return Ok(None) };

        let link = match self.verify_stored(&last.content, &view.health) {
            Ok(link) => link,
            Err(error) => {
                tracing::error!(content = last.content, %error, "the last backup is unusable, so a full one is taken");
                return Ok(None);
            }
        };

        match self.connection(&view.from)?.next_increment(&link, Source::Majority)? {
            Next::Unchanged { .. } => Ok(Some(last)),
            // Read the increment to its end. An unread download would occupy one of the HSM's few
            // slots for backups.
            Next::Increment(mut rest) => Ok(io::copy(&mut rest, &mut io::sink()).map(|_| None)?),
            Next::NewChain => Ok(None),
        }
    }

    fn restore(&mut self, target: &Instance) -> Result<()> {
        let last = self.record.backup.as_ref().ok_or_else(|| invalid("there is no backup"))?;
        let mut file = self.resources.open_backup(&last.content)?;
        let link = Link::read(&file).map_err(ProviderError::from)?;
        file.rewind()?;

        let health = self.seen.health(target).ok_or_else(|| invalid("no HSM answers"))?;
        let identity =
            health.identity.as_ref().ok_or_else(|| invalid("the HSM has no keys yet"))?;
        let empty = EmptyHsm { address: target.provider_ip, health, identity };
        let key = self.resources.unlock_backup(link.header(), &empty)?;
        let needs_customer = key.is_none();

        match self.connection(target)?.restore_chain([Ok(BufReader::new(file))], key) {
            Err(ProviderError::Refused(Refusal::BackupUnknown)) if needs_customer => {
                let proof = match self.plan.attested {
                    Some(_) => "--accept-list FILE".to_owned(),
                    None => format!("--module {}", RestoreTarget::fingerprint_of(identity)),
                };
                Err(waiting(format!(
                    "Waiting for your recovery key: casemate cluster unlock-backup \
                     --address {}:{CLIENT_PORT} {proof} --key FILE",
                    target.client_ip(),
                )))
            }
            result => Ok(result.map(drop)?),
        }
    }
}

/// How a daemon obtains its state if its disk is empty, which depends on its phase.
fn bootstrap(config: &HostingConfig, plan: &Plan, instance: &Instance) -> Bootstrap {
    match instance.phase {
        Phase::Creating => {
            let fips = plan.fips;
            let open = plan.kind != ClusterKind::CustomerCustody;
            let mut settings = toml::toml! {
                fips_mode = fips
                activation_open = open
            };
            if let (ClusterKind::Service, Some(rounds)) =
                (plan.kind, config.service_password_rounds)
            {
                settings.insert("password_rounds".into(), rounds.into());
            }
            Bootstrap::Create(settings)
        }
        Phase::Restoring => Bootstrap::Restore,
        Phase::Joining => {
            Bootstrap::Join(instance.peers.iter().map(|ip| format!("{ip}:{PEER_PORT}")).collect())
        }
        // A member that lost its disk must not create another cluster or restore an old state.
        _ => Bootstrap::Existing,
    }
}

/// Chooses the HSM to take a backup from.
///
/// Without a majority, several survivors can report the same log index and still differ in the
/// writes that they hold without knowing that these were committed. Only the start of a backup
/// reveals those writes, so this starts one on each such survivor and compares them.
pub(crate) fn most_advanced(
    context: &Context,
    record: &Deployment,
    seen: &Observation,
) -> Option<View> {
    let best = seen.view.clone()?;

    let is_equal = |it: &&Instance| {
        let status = seen.reading(it).status();
        status.is_some_and(|it| {
            (&it.incarnation, it.index) == (&best.status.incarnation, best.status.index)
        })
    };
    let equals: Vec<_> = record.instances.iter().filter(is_equal).collect();
    if best.health.has_majority || equals.len() < 2 {
        return Some(best);
    }

    let position = |it: &&Instance| {
        let mut hsm = it.connect(context).ok()?;
        let download = hsm.start_backup(Source::Replica).ok()?;
        Some((download.link().index(), download.link().unconfirmed()))
    };
    Some(View { from: equals.into_iter().max_by_key(position)?.clone(), ..best })
}

/// Downloads a backup into a temporary file in `directory` and verifies it. If the cluster has no
/// majority, the backup holds the state of this HSM's own replica.
pub(crate) fn take_backup(
    directory: &Path,
    hsm: &mut Connection,
    health: &Health,
) -> Result<(File, Link)> {
    let mut file = files::temporary(directory)?;
    let source = if health.has_majority { Source::Majority } else { Source::Replica };
    io::copy(&mut hsm.start_backup(source)?, &mut file)?;
    let link = verify(&file, health)?;
    Ok((file, link))
}

/// Verifies a backup against the cluster's key, and rewinds the file.
fn verify(mut file: &File, health: &Health) -> Result<Link> {
    file.rewind()?;
    let link = Verifier::new(&health.cluster_key).verify(BufReader::new(file));
    file.rewind()?;
    Ok(link.map_err(ProviderError::Chain)?)
}
