//! Sends a backup to an empty HSM.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use casemate_client::{Client, ClientError, Config, allow_expired_certificate};
use casemate_crypto::{Secret, digest, hybrid};
use casemate_protocol::identity::Incarnation;
use casemate_protocol::messages::{
    Answer, Ask, BackupHeader, Empty, JoinRequest, Restore, Restored,
};
use casemate_protocol::statements;

use super::file::Backup;
use super::key::RecoveryKey;
use crate::admin::client_config::same_endpoint;
use crate::admin::connection::Admin;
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

/// An empty HSM that waits for a backup.
#[derive(Clone, Debug)]
pub struct RestoreTarget {
    /// Its client address.
    pub address: String,
    /// The fingerprint from its log, which authenticates it.
    pub fingerprint: String,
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

impl RestoreTarget {
    /// The fingerprint of an HSM with these keys.
    #[must_use]
    pub fn fingerprint_of(module: &JoinRequest) -> String {
        hex::encode(&digest::sha256(&[&statements::module(module)])[..16])
    }

    pub(super) fn authenticate(&self, client: &Client) -> Result<JoinRequest, AdminError> {
        let Answer::JoinRequests(answer) = client.call(Ask::Module(Empty {}))? else {
            return Err(AdminError::UNEXPECTED);
        };
        let module = answer.requests.into_iter().next().ok_or(AdminError::UNEXPECTED)?;
        let found = Self::fingerprint_of(&module);
        let Self { address, fingerprint } = self;
        if found.eq_ignore_ascii_case(fingerprint.trim()) {
            return Ok(module);
        }
        Err(AdminError::Conflict(format!(
            "the HSM at {address} has the fingerprint {found}, not {fingerprint}: nothing was sent to it"
        )))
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
    /// If the target has another fingerprint or rejects the backup.
    pub fn drill(&self, target: &RestoreTarget) -> Result<RestoreReport, AdminError> {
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
        let report = self.send(target, false)?;
        let address = &target.address;
        let config = Config { deadline: POLL_TIMEOUT, ..config.only(address.clone()) };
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
        let Backup { path, first, last } = &self.backup;
        let context = statements::restore(&first.digest(), &module, drill);
        let mut key = hybrid::seal(&module.receiving_key, &context, self.key.expose())?;
        let restoration = Secret::random(16).expose().to_vec();
        let mut report = None;
        for_each_record([File::open(path)], Some(last.sequence()), |_, part| {
            let (restoration, key) = (restoration.clone(), std::mem::take(&mut key));
            let part = Restore { restoration, key, drill, ..part };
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
