//! Carries out the steps of a rotation. Each step can safely be repeated.
//!
//! A *leftover* is something that still uses an old secret, such as a daemon that has not
//! restarted. The rotation waits for each leftover, unless the operator has named it with
//! `--ignore`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use casemate_control_plane::seal_report::SealReport;
use casemate_control_plane::{Leftover, Obstacle, SecretsKey};
use casemate_database::Trust;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::kms_clusters::KmsClusters;
use casemate_installation::risks::{Risk, Risks};
use casemate_installation::{Backend, front_ends};
use casemate_kms::{Clusters, ExternalKeys, KeptPassword};
use casemate_restore_rules::Fact;

use crate::store::{self, Streams};
use casemate_installation::keys;
use casemate_installation::report::Report;

const LOG_TARGET: &str = "casemate_cloud::recovery::rotation::steps";
const PAUSE: Duration = Duration::from_millis(500);
/// The pause before a failed step is repeated. It is longer than `PAUSE`, because each attempt may
/// end logins or generate a key.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// One run of a rotation.
pub struct Steps<'a> {
    pub(crate) backend: &'a Backend,
    pub(crate) report: &'a Report,
    ignored: &'a [String],
    timeout: Duration,
    /// The things that keep an old secret, by name, each with its description. They are listed at
    /// the end.
    kept: RefCell<BTreeMap<String, String>>,
}

impl<'a> Steps<'a> {
    /// The run may finish without the `ignored` leftovers. `timeout` limits a step without
    /// progress.
    pub const fn new(
        backend: &'a Backend,
        ignored: &'a [String],
        timeout: Duration,
        report: &'a Report,
    ) -> Self {
        Self { backend, report, ignored, timeout, kept: RefCell::new(BTreeMap::new()) }
    }

    /// Repeats `step` until it succeeds or the timeout has passed. HSMs restart during a rotation,
    /// so most failures are temporary.
    pub(crate) fn retry<T>(&self, mut step: impl FnMut() -> Result<T>) -> Result<T> {
        let start = Instant::now();
        loop {
            match step() {
                Err(error) if start.elapsed() < self.timeout => {
                    self.check_no_recovery_due()?;
                    tracing::info!(target: LOG_TARGET, %error, "repeating a step");
                    sleep(RETRY_PAUSE);
                }
                result => return result,
            }
        }
    }

    /// Fails if a service cluster needs `cluster recover`. Such a cluster does not return by
    /// itself, so waiting for it would only delay the operator.
    fn check_no_recovery_due(&self) -> Result<()> {
        let installation = &self.backend.installation;
        // Errors are ignored here. If the database does not answer, the step itself fails and is
        // retried.
        let blocked = installation.maintenance.obstacles().unwrap_or_default().blocked;
        let services = installation.clusters.service_clusters().unwrap_or_default();

        // The recorded obstacle remains after a recovery until a front end runs again, so the
        // majority is checked as well.
        let is_lost = |it: &&Obstacle| {
            services.contains(&it.cluster)
                && ["majority_lost", "recovery_interrupted"].contains(&it.reason.as_str())
                && !installation.clusters.has_majority(&it.cluster)
        };
        let Some(Obstacle { cluster, action, .. }) = blocked.iter().find(is_lost) else {
            return Ok(());
        };
        Err(format!("{cluster} must be recovered first. {action}").into())
    }

    /// Calls `poll` until no leftover is worth waiting for, or until nothing has changed for the
    /// timeout. Returns the remaining leftovers.
    ///
    /// It does not wait for leftovers that need the operator, nor for ignored ones if `may_ignore`
    /// is set.
    pub(crate) fn wait_for(
        &self,
        may_ignore: bool,
        mut poll: impl FnMut() -> Result<Vec<Leftover>>,
    ) -> Result<Vec<Leftover>> {
        let mut seen = Vec::new();
        let mut changed = Instant::now();
        loop {
            let left = self.retry(&mut poll)?;
            let is_awaited = |it: &&Leftover| {
                !(it.needs_operator || may_ignore && self.ignored.contains(&it.name))
            };

            // Only a state that was never seen counts as progress, because a daemon that keeps
            // failing alternates between the same states.
            for new in left.iter().filter(is_awaited) {
                if !seen.contains(new) {
                    seen.push(new.clone());
                    changed = Instant::now();
                }
            }
            if !left.iter().any(|it| is_awaited(&it)) || changed.elapsed() > self.timeout {
                return Ok(left);
            }

            self.check_no_recovery_due()?;
            let mut awaited = left.iter().filter(is_awaited);
            if let Some(Leftover { name, .. }) = awaited.next() {
                let step = match awaited.count() {
                    0 => format!("Waiting for {name}"),
                    more => format!("Waiting for {name} and {more} more"),
                };
                self.report.progress.step(&step);
            }
            sleep(PAUSE);
        }
    }

    /// Reports the leftovers and fails, unless the operator has chosen to ignore all of them.
    fn stop_for(&self, left: Vec<Leftover>) -> Result<()> {
        let (ignored, left): (Vec<_>, Vec<_>) =
            left.into_iter().partition(|it| self.ignored.contains(&it.name));
        self.kept.borrow_mut().extend(ignored.into_iter().map(|it| (it.name, it.what)));

        for Leftover { name, what, needs_config, .. } in &left {
            self.report.add(Fact::Leftover { name, what, needs_config: *needs_config });
        }
        if left.is_empty() {
            return Ok(());
        }
        Err("resolve what is left above, or pass --ignore with its name".into())
    }

    /// Waits until at least one front end runs, and all that run have the current credentials.
    pub(crate) fn await_front_ends(&self) -> Result<()> {
        self.report.progress.step("Waiting for every front end to read the credentials");
        let wanted = self.backend.installation.credentials.fingerprint();
        let start = Instant::now();
        loop {
            let mut behind = self.retry(|| front_ends::running(self.backend))?;
            let is_any_running = !behind.is_empty();
            behind.retain(|(_, fingerprint)| *fingerprint != wanted);
            if is_any_running && behind.is_empty() {
                return Ok(());
            }

            // After this time, a front end that shares the credentials file has read it, and the
            // lease of a dead front end has expired.
            if start.elapsed() > (front_ends::LEASE_TERM + RETRY_PAUSE).min(self.timeout) {
                let file = self.backend.config.hsms.credentials_file();
                for (name, _) in &behind {
                    let what = &format!("this front end needs a copy of {}", file.display());
                    self.report.add(Fact::Leftover { name, what, needs_config: false });
                }
                return Err(match is_any_running {
                    true => {
                        "replace the credentials of the front ends above, which need no restart"
                    }
                    false => "start a front end of this release",
                }
                .into());
            }
            sleep(PAUSE / 5);
        }
    }

    /// Fails unless the hosts of a pool with a key accept the new recovery key alone.
    pub(crate) fn check_hosts(&self) -> Result<()> {
        let rotation = &self.backend.installation.rotation;
        self.stop_for(self.retry(|| Ok(rotation.hosts_without_recovery_key()?))?)
    }

    pub(crate) fn check_no_lost_writes(&self) -> Result<()> {
        let backend = self.backend;
        // An error of the store is ignored here. If the store does not answer, a later step fails.
        let is_open = backend.runtime.block_on(backend.database.lost_writes())?.is_some()
            || store::has_lost_writes(backend).unwrap_or(false);
        if is_open && !self.ignored.iter().any(|it| it == "lost-writes") {
            return Err("the database has lost writes, which only the old secrets can verify: \
                run `casemate-cloud restore merge` first, or add --ignore lost-writes"
                .into());
        }
        Ok(())
    }

    /// Gives every authentic record a MAC under the new key. Fails if any record is not authentic.
    pub(crate) fn authenticate_records(&self) -> Result<()> {
        self.report.progress.step("Authenticating the records");
        let Backend { database, runtime, .. } = self.backend;
        let review =
            self.retry(|| Ok(runtime.block_on(database.authenticate_records(Trust::Authentic))?))?;
        review.refused.iter().for_each(|refusal| self.report.note(format!("refused {refusal}")));

        if review.refused_count > 0 {
            return Err(format!(
                "{} records are not authentic: repair them with the help of `casemate-cloud \
                 check records`",
                review.refused_count
            )
            .into());
        }
        Ok(())
    }

    /// Replaces the secrets in the service clusters, and the records' MACs. The passwords are
    /// replaced first, so that a thief is locked out before new keys are generated in those
    /// clusters.
    pub(crate) fn move_secrets(&self) -> Result<()> {
        let Backend { config, installation, .. } = self.backend;
        let services = installation.clusters.service_clusters()?;
        self.secure(&services)?;

        self.authenticate_records()?;
        self.report.note("Authenticated every record under the new key.");

        self.report.progress.step("Replacing the escrow key and the trail's key");
        self.retry(|| Ok(installation.recipients.rotate_escrow_key()?))
            .context("the escrow key")?;
        self.retry(|| Ok(installation.trail_key.replace()?)).context("the trail's key")?;
        self.report.note("Replaced the escrow key and the trail's key.");

        // A new key would hide from the merge that the stored secrets need the missing one.
        if self.retry(|| Ok(installation.secrets_key.is_missing()?))? {
            return Err(keys::SECRETS_KEY_MISSING.into());
        }
        self.retry(|| replace_secrets_key(self.backend, self.report)).context("the secrets key")?;

        // The backups come last, so that they have the new passwords and keys.
        let backups = config.hsms.directory.join("backups");
        for name in &services {
            self.retry(|| Ok(installation.backups.back_up(name, &backups)?)).context(name)?;
        }
        Ok(())
    }

    /// Replaces the service clusters' passwords and certificates. Fails if a cluster has something
    /// that the installation did not create, unless the operator ignores it.
    fn secure(&self, services: &[String]) -> Result<()> {
        let installation = &self.backend.installation;
        let mut unknown = Vec::new();
        for name in services {
            self.report.progress.step(&format!("Replacing the passwords of {name}"));
            let secure = || match installation.rotation.secure_service_cluster(name, self.ignored) {
                Err(error) if error.is_loss_of_control() => Ok(Err(error)),
                result => Ok(Ok(result?)),
            };
            unknown.extend(self.retry(secure).context(name)??);
            self.report.note(format!("Replaced the passwords and the certificate of {name}."));
        }
        self.stop_for(unknown)
    }

    /// Replaces the passwords of the custom key stores. Returns the connected stores for which that
    /// failed.
    fn replace_store_passwords(&self) -> Result<Vec<Leftover>> {
        let Backend { database, runtime, .. } = self.backend;
        let secrets = self.backend.secrets();
        let own = Arc::new(KmsClusters::new(self.backend));
        let clusters: Arc<dyn Clusters> = own.clone();

        // After the first round, only the stores that have failed are tried.
        let mut failed: Option<Vec<_>> = None;
        let left = self.wait_for(true, || {
            let is_wanted =
                |id: &str| failed.as_ref().is_none_or(|ids| ids.iter().any(|it| it == id));
            let replace =
                casemate_kms::replace_store_passwords(database, &secrets, &clusters, is_wanted);

            let mut left = Vec::new();
            for KeptPassword { store, account, failure } in runtime.block_on(replace)? {
                let remedy = format!("account {account} must change the password of `kmsuser`");
                let Some(code) = failure else {
                    let what = format!("this custom key store is not connected, so {remedy}");
                    self.kept.borrow_mut().insert(store, what);
                    continue;
                };
                let what =
                    format!("this custom key store fails with {code}; repair it, or {remedy}");
                let needs_operator = matches!(code, "INVALID_CREDENTIALS" | "USER_LOCKED_OUT");
                left.push(Leftover { needs_operator, ..Leftover::pending(store, what) });
            }

            let pending = left.iter().filter(|it| !it.needs_operator).count();
            failed = Some(left.iter().map(|it| it.name.clone()).collect::<Vec<String>>());
            sleep(if pending > 0 { RETRY_PAUSE } else { Duration::ZERO });
            Ok(left)
        });

        own.close();
        left
    }

    /// Waits until no daemon, host or relay has an old secret. This changes nothing.
    pub(crate) fn await_daemons(&self) -> Result<()> {
        self.stop_for(self.outdated_daemons()?)
    }

    fn outdated_daemons(&self) -> Result<Vec<Leftover>> {
        self.wait_for(true, || Ok(self.backend.installation.rotation.leftovers()?))
    }

    /// Waits for everything that depends on customers' clusters or on the operator: the daemons'
    /// restarts, the custom key stores' passwords, and the backups of those changes.
    pub(crate) fn await_the_rest(&self) -> Result<()> {
        self.report.step("Waiting for every daemon to restart with its new CA and passphrase");
        let mut left = self.outdated_daemons()?;

        self.report.step("Replacing the passwords of custom key stores");
        left.extend(self.replace_store_passwords()?);

        store::await_shipped(self, Streams::Own)?;
        if left.iter().all(|it| self.ignored.contains(&it.name)) {
            left.extend(store::lagging(self, Streams::Customers)?);
        }
        self.stop_for(left)
    }

    /// Moves a restored database and its service clusters to the current credentials.
    ///
    /// This needs no running front end. The caller must have made the installation accept the
    /// retired logins and records.
    pub(crate) fn catch_up(&self) -> Result<()> {
        self.catch_up_own_secrets()?;
        self.catch_up_key_stores()
    }

    /// The first half of [`Self::catch_up`], for the database and the service clusters.
    pub(crate) fn catch_up_own_secrets(&self) -> Result<()> {
        let installation = &self.backend.installation;
        installation.rotation.check_no_quorum()?;

        installation.rotation.record_current_authority()?;
        self.authenticate_records()?;
        installation.credentials.publish_roots()?;

        self.move_secrets()
    }

    /// The second half of [`Self::catch_up`], which logs in to the customers' clusters.
    pub(crate) fn catch_up_key_stores(&self) -> Result<()> {
        let left = self.replace_store_passwords()?;
        self.stop_for(left)?;

        self.list_kept();
        self.report.note("The database and the service clusters have the current secrets.");
        Ok(())
    }

    fn list_kept(&self) {
        for (name, what) in &self.kept.take() {
            self.report.add(Fact::NotReplaced { name, what });
        }
    }

    /// Tells the operator which secrets the rotation has not replaced.
    pub(crate) fn list_not_replaced(&self) -> Result<()> {
        let Backend { config, installation, .. } = self.backend;
        let list = |name: &str, what: &str| self.report.add(Fact::NotReplaced { name, what });
        self.list_kept();
        for daemon in installation.census.unrecorded_daemons()?.iter().filter(|it| it.set_aside) {
            list(&daemon.name, "the old passphrase opens this daemon that was set aside");
        }
        for ExternalKeys { store, account, .. } in keys::external_keys(self.backend)? {
            list(&store, &format!("account {account} must rotate its proxy's credential"));
        }

        let own = ["the API's TLS key", "the database's password"].into_iter();
        let own = own.chain(config.backup.as_ref().map(|_| "the backup store's credentials"));
        list(&Vec::from_iter(own).join(", "), "replace them if they leaked too");
        if SealReport::read().is_ok_and(|it| it.provider == "passphrase") {
            list("this host's passphrase", "if it leaked too, seal the host with a new one");
        }
        let risks = Risks::of(&config.file).list()?;
        if risks.keys().any(|name| name.starts_with(Risk::FormerPassphrase.prefix())) {
            list(
                "this host's former passphrase",
                "it opens what this disk held before, until the disk is destroyed",
            );
        }
        if config.hsms.pool_key_sha256.is_some() {
            list("the pool key", "replace it if a host's root or disk has leaked too");
        }
        list(
            "tenants' access keys and sessions",
            "if the database leaked too, run `casemate-cloud account revoke-credentials --all`",
        );
        list(
            "the old kms-client-root.crt in customers' clusters",
            "they must register the new one, and deregister the old one",
        );
        self.report.advise("not replaced: the clusters' own keys, and the material of KMS keys");
        Ok(())
    }
}

/// Generates a new secrets key, backs it up, and encrypts the database's secrets under it.
pub fn replace_secrets_key(backend: &Backend, report: &Report) -> Result<()> {
    let Backend { config, database, installation, iam, runtime, .. } = backend;
    report.progress.step("Replacing the secrets key");
    let version = installation.secrets_key.create()?;

    // No secret may depend on a key that has no backup.
    let backup = installation
        .backups
        .back_up(SecretsKey::CLUSTER, &config.hsms.directory.join("backups"))?;
    if !backup.is_some_and(|backup| backup.has_majority) {
        return Err("service-1 has no backup with the new key, so the key is not in use".into());
    }
    installation.secrets_key.use_version(version)?;

    let secrets = backend.secrets();
    let count = runtime.block_on(iam.reencrypt_secrets())?
        + runtime.block_on(casemate_kms::reencrypt_secrets(database, &secrets))?;
    report.note(format!("Encrypted {count} secrets under secrets key {version}."));
    Ok(())
}
