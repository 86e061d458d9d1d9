//! Sends a backup to an empty HSM.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::mem::take;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use casemate_client::{Client, ClientError, Config, allow_expired_certificate};
use casemate_crypto::{Secret, hybrid};
use casemate_protocol::identity::Incarnation;
use casemate_protocol::messages::{Answer, Ask, BackupHeader, Empty, Restore, Restored};
use casemate_protocol::statements;

use super::file::Backup;
use super::key::RecoveryKey;
use super::target::{RestoreTarget, expect_unattested, seal_for_attested};
use crate::admin::client_config::same_endpoint;
use crate::admin::connection::Admin;
use crate::admin::custody::SignedAcceptList;
use crate::admin::error::AdminError;
use crate::backup_chain::for_each_record;

/// A record holds up to a thousand keys, and a drill uses each of them.
const RECORD_TIMEOUT: Duration = Duration::from_secs(120);
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(10);

/// A verified backup together with its decryption key.
pub struct UnlockedBackup {
    backup: Backup,
    key: Secret,
}

/// The outcome of a restore or a drill.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The restored cluster's incarnation.
    pub incarnation: Option<Incarnation>,
    /// The number of objects.
    pub objects: u64,
    /// The number of users.
    pub users: u64,
    /// How many keys a drill tested.
    pub keys_tested: u64,
    /// The references of the first thousand keys that failed.
    pub faulty_keys: Vec<u64>,
}

impl RestoreReport {
    pub(crate) fn new(restored: Restored) -> Self {
        Self {
            incarnation: restored.incarnation.as_slice().try_into().ok(),
            objects: restored.objects,
            users: restored.users,
            keys_tested: restored.keys,
            faulty_keys: restored.faulty,
        }
    }
}

impl Backup {
    /// Decrypts the backup's key.
    ///
    /// # Errors
    /// If `recovery` is not one of its recipients.
    pub fn unlock(self, recovery: &RecoveryKey) -> Result<UnlockedBackup, AdminError> {
        Ok(UnlockedBackup { key: recovery.backup_key(&self.first.fields)?, backup: self })
    }
}

impl RecoveryKey {
    pub(super) fn backup_key(&self, header: &BackupHeader) -> Result<Secret, AdminError> {
        let sealed = header.keys.iter().find(|key| key.key_sha256 == self.fingerprint());
        let sealed = sealed.ok_or_else(|| {
            let names: Vec<_> = header.keys.iter().map(|key| key.recipient.as_str()).collect();
            AdminError::Invalid(format!(
                "the backup is encrypted for {}, not for this key",
                names.join(", ")
            ))
        })?;
        let key = self.0.open(&statements::backup(header), &sealed.sealed);
        key.map_err(|_error| AdminError::Invalid("the backup's key is corrupt".to_owned()))
    }
}

impl UnlockedBackup {
    /// Returns the backup.
    #[must_use]
    pub const fn backup(&self) -> &Backup {
        &self.backup
    }

    /// Has the target load the backup, test each key and discard everything.
    ///
    /// # Errors
    /// If the target has another fingerprint or rejects the backup. An attested cluster's backup is drilled only on
    /// this machine.
    pub fn drill(&self, target: &RestoreTarget) -> Result<RestoreReport, AdminError> {
        let is_local = target.address.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback());
        if self.backup.first.fields.is_attested() && !is_local {
            return Err(AdminError::Conflict(
                "the backup is under attested custody: drill it on this machine, without an address".to_owned(),
            ));
        }
        self.send(target, true)
    }

    /// Restores the cluster onto the target, and waits until it serves. See also [`Self::ensure_stopped`].
    ///
    /// # Errors
    /// If the target has another fingerprint, rejects the backup, or exits.
    pub fn restore(
        &self,
        target: &RestoreTarget,
        config: &Config,
    ) -> Result<RestoreReport, AdminError> {
        expect_unattested(&self.backup.first.fields)?;
        Self::wait_until_serving(&target.address, config, self.send(target, false)?)
    }

    /// Like [`Self::restore`] under attested custody: the HSM at `address` must show evidence that `list` accepts, and
    /// the restored cluster has that list.
    ///
    /// # Errors
    /// If the list is older than the backup's or not signed under the CA of `config`, or the evidence is refused.
    pub fn restore_attested(
        &self,
        address: &str,
        list: &SignedAcceptList,
        config: &Config,
    ) -> Result<RestoreReport, AdminError> {
        let (client, first) = (Client::new(Config::uninitialized(address)), &self.backup.first);
        let backup = (&first.fields, &first.digest(), &self.key);
        let (start, _) = seal_for_attested(&client, backup, list, config)?;
        Self::wait_until_serving(address, config, self.upload(&client, start)?)
    }

    fn wait_until_serving(
        address: &str,
        config: &Config,
        report: RestoreReport,
    ) -> Result<RestoreReport, AdminError> {
        let config = Config { deadline: POLL_TIMEOUT, ..config.only(address.to_owned()) };
        let start = Instant::now();
        loop {
            // The daemon listens for as long as it runs, however busy it is.
            if TcpStream::connect(address)
                .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
            {
                return Err(AdminError::Incomplete(format!(
                    "the HSM at {address} exited during the restore: check its log, restart it and restore again"
                )));
            }
            // A new connection each time: a client that saw the HSM without a cluster distrusts it.
            match Admin::connect(allow_expired_certificate(&config)).status() {
                Ok(status) if status.incarnation == report.incarnation => return Ok(report),
                Ok(_) => return Err(AdminError::UNEXPECTED),
                Err(error) if start.elapsed() > START_TIMEOUT => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }

    /// Checks that the original cluster is down. Otherwise clients would see two diverging clusters with one identity.
    ///
    /// # Errors
    /// [`AdminError::Conflict`] if an HSM answers, or its state cannot be determined.
    pub fn ensure_stopped(
        &self,
        target: &RestoreTarget,
        config: &Config,
    ) -> Result<(), AdminError> {
        let known: BTreeSet<&String> =
            config.addresses.iter().chain(&self.backup.last.fields.addresses).collect();
        let others = known.into_iter().filter(|other| !same_endpoint(other, &target.address));
        let others = Config {
            addresses: others.cloned().collect(),
            deadline: LIVENESS_TIMEOUT,
            start_patience: Duration::from_secs(1),
            ..config.clone()
        };
        if others.addresses.is_empty() {
            return Ok(());
        }
        let members = match Admin::connect(allow_expired_certificate(&others)).survey() {
            Ok(survey) => survey.cluster.members,
            Err(AdminError::Client(ClientError::NotRunning { .. })) => return Ok(()),
            Err(error) => {
                return Err(AdminError::Conflict(format!(
                    "cannot tell whether the cluster is still running ({error})"
                )));
            }
        };
        let running: Vec<String> =
            members.into_iter().filter(|hsm| hsm.lag.is_some()).map(|hsm| hsm.address).collect();
        // A target that has a cluster refuses the backup itself.
        if running.contains(&target.address) {
            return Ok(());
        }
        Err(AdminError::Conflict(format!(
            "the cluster is still running at {}: stop its HSMs first, and never restart them with their old data directories",
            running.join(", ")
        )))
    }

    fn send(&self, target: &RestoreTarget, drill: bool) -> Result<RestoreReport, AdminError> {
        let client = Client::new(Config::uninitialized(&target.address));
        let module = target.authenticate(&client)?;
        let context = statements::restore(&self.backup.first.digest(), &module, drill);
        let key = hybrid::seal(&module.receiving_key, &context, self.key.expose())?;
        self.upload(&client, Restore { key, drill, ..Restore::default() })
    }

    /// Sends the records. `start` has the fields that the first one needs.
    fn upload(&self, client: &Client, start: Restore) -> Result<RestoreReport, AdminError> {
        let Backup { path, last, .. } = &self.backup;
        let Restore { mut key, mut accept_list, drill, .. } = start;
        let restoration = Secret::random(16).expose().to_vec();
        let mut report = None;
        for_each_record([File::open(path)], Some(last.sequence()), |_, part| {
            let (restoration, key) = (restoration.clone(), take(&mut key));
            let accept_list = take(&mut accept_list);
            let part = Restore { restoration, key, drill, accept_list, ..part };
            match client.call_within(Ask::Restore(part), RECORD_TIMEOUT)? {
                Answer::Done(Empty {}) => {}
                Answer::Restored(restored) => report = Some(RestoreReport::new(restored)),
                _ => return Err(AdminError::UNEXPECTED),
            }
            Ok(())
        })?;
        report.ok_or(AdminError::UNEXPECTED)
    }
}
