//! Obtains the machine key after a boot, and then keeps testing that the next boot will obtain it
//! too.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixSeconds;
use casemate_control_plane::seal_report::SealReport;
use casemate_crypto::{Secret, hybrid};
use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_installation::recovery_key::key_files::KeyFiles;
use casemate_installation::service_user::as_root;
use casemate_keyfile::Passphrase;
use casemate_secrets::{SEAL_FILE, exposures};
use casemate_service::signals;

use crate::memory::{Memory, is_locked};
use crate::stored::{Secrets, Stored};
use crate::{host, report, weakness};

const LOG_TARGET: &str = "casemate_cloud::seal::unlock";
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a locked host asks its providers before it reads the seal again.
const ROUND: Duration = Duration::from_secs(20);
const SWAP_PAUSE: Duration = Duration::from_secs(1);
/// How often the bindings are tested while they all work.
const CHECK_SECONDS: i64 = 300;
const RECHECK_PAUSE: Duration = Duration::from_secs(10);

/// Asks all unattended providers for the key in parallel, so that one that does not answer delays
/// no other. With `repeats`, each provider is asked until it succeeds.
fn ask(stored: &Stored, repeats: bool) -> Receiver<(String, Result<Secret>)> {
    let (sender, answers) = mpsc::channel();
    for binding in stored.bindings.iter().filter(|it| it.is_unattended()) {
        let binding = binding.clone();
        let sender = sender.clone();
        thread::spawn(move || {
            loop {
                let answer = binding.release(None);
                let is_final = !repeats || answer.is_ok();
                if sender.send((binding.name().into(), answer)).is_err() || is_final {
                    break;
                }
                thread::sleep(RETRY_PAUSE);
            }
        });
    }
    answers
}

/// Asks every unattended provider for the key once. Returns a report, and the key if any provider
/// released one that decrypts the seal.
pub(crate) fn test(stored: &Stored) -> (SealReport, Option<Secret>) {
    let mut failures = BTreeMap::new();
    let mut working = None;
    for (name, answer) in ask(stored, false) {
        match answer.and_then(|key| stored.open(&key)) {
            Ok(secrets) => working = Some(secrets.key),
            Err(error) => drop(failures.insert(name, error.to_string())),
        }
    }
    (report::new(Some(stored), failures), working)
}

/// Like [`test()`], but also writes the report that `status` reads.
pub(crate) fn check(memory: &Memory) -> Result<(SealReport, Option<Secret>)> {
    let (report, key) = test(&Stored::read()?);
    memory.announce(&report).map(|()| (report, key))
}

/// Unlocks the host with the key that a binding releases.
///
/// `passphrase` is called only if the seal has a passphrase binding, and the passphrase is then
/// returned.
pub fn with_binding(passphrase: impl FnOnce() -> Result<Passphrase>) -> Result<Option<Passphrase>> {
    let stored = Stored::read()?;
    let attended = stored.bindings.iter().find(|it| !it.is_unattended());
    let passphrase = attended.map(|_| passphrase()).transpose()?;

    let key = attended.map_or_else(release_unattended, |it| it.release(passphrase.as_ref()))?;
    unlock(&Memory::acquire()?, &key)?;
    Ok(passphrase)
}

fn release_unattended() -> Result<Secret> {
    let (report, key) = check(&Memory::acquire()?)?;
    let faults = report.faults().unwrap_or_default();
    key.ok_or_else(|| {
        format!("no key comes from {faults}: repair that, or pass --recovery-key").into()
    })
}

/// Unlocks a front end with the recovery key. Returns whether the host has kept its seal, which is
/// replaced if the recovered key does not decrypt it.
pub fn with_recovery_keys(config_file: &Path, files: &KeyFiles) -> Result<bool> {
    let config = host::configuration(config_file)?.ok_or_else(|| {
        format!(
            "only a front end's key is wrapped for the recovery key: delete {SEAL_FILE}, and seal \
             and configure this host again"
        )
    })?;

    let key = recover_key(&config, files)?;
    as_root(|| unlock_credentials(&Memory::acquire()?, key))
}

/// Uses the recovery key in `files` to recover the key under which the credentials are sealed.
pub(crate) fn recover_key(config: &Config, files: &KeyFiles) -> Result<Secret> {
    let mut private = Vec::new();
    for key in files.read()? {
        private.push(hybrid::PrivateKey::from_bytes(key.to_bytes()?.expose())?);
    }
    Ok(casemate_secrets::recover_key(&config.hsms.credentials_file(), &private)?)
}

/// Decrypts the seal's secrets into memory.
fn unlock(memory: &Memory, key: &Secret) -> Result<()> {
    memory.publish(&Stored::read()?.open(key)?)
}

/// Unlocks the host with the key that was recovered from the credentials, and returns whether the
/// host has kept its seal.
///
/// If that key does not decrypt the seal, the seal is saved as `seal.json.damaged` and replaced by
/// one without bindings or files.
fn unlock_credentials(memory: &Memory, key: Secret) -> Result<bool> {
    if let Ok(secrets) = Stored::read().and_then(|it| it.open(&key)) {
        return memory.publish(&secrets).map(|()| true);
    }

    if Stored::exists() {
        std::fs::copy(SEAL_FILE, Path::new(SEAL_FILE).with_added_extension("damaged"))?;
    }

    let secrets = Secrets::under(key);
    // What this disk has held is no longer known, so assume that it has held plaintext.
    Stored::new(&secrets, Vec::new(), true)?.write()?;
    memory.publish(&secrets)?;
    check(memory).map(|_| false)
}

/// The main loop of `casemate-unseal.service`, which unlocks the host and then tests the bindings
/// periodically.
///
/// The service is reported as ready once the host is unlocked. Returns when the host no longer has
/// a seal.
pub fn watch() -> Result<()> {
    let mut last_reason = String::new();
    while is_locked() {
        if let Err(error) = await_key(&mut last_reason) {
            report_locked(
                &report::new(None, [("its seal".into(), error.to_string())].into()),
                &mut last_reason,
            )?;
            thread::sleep(RETRY_PAUSE);
        }
    }
    signals::notify("READY=1\nSTATUS=Unlocked");

    thread::spawn(watch_swap);
    if let Err(error) = weakness::note_own_tang_servers() {
        tracing::warn!(target: LOG_TARGET, %error, "cannot examine the Tang servers");
    }

    let mut is_due = true;
    while Stored::exists() {
        if is_due {
            let memory = Memory::acquire()?;
            if let Err(error) = check(&memory) {
                let failures = [("the seal".into(), error.to_string())].into();
                memory.announce(&report::new(None, failures))?;
            }
        }

        thread::sleep(RECHECK_PAUSE);
        let is_recent = |time| (0..CHECK_SECONDS).contains(&UnixSeconds::now().seconds_since(time));
        is_due = !SealReport::read().is_ok_and(|it| it.failures.is_empty() && is_recent(it.time));
    }
    Ok(())
}

/// Checks for unencrypted swap every second. Swap keeps what was written to it even after it is
/// turned off, so a short use must be recorded too.
fn watch_swap() {
    let mut has_failed = false;
    loop {
        let noted = exposures::note_swap();
        if let (Err(error), false) = (&noted, has_failed) {
            tracing::error!(target: LOG_TARGET, %error, "cannot record the unencrypted swap");
        }
        has_failed = noted.is_err();
        thread::sleep(SWAP_PAUSE);
    }
}

/// Asks the providers for up to `ROUND`, and unlocks the host if one releases the key. Also returns
/// early if an operator's command unlocks the host.
fn await_key(last_reason: &mut String) -> Result<()> {
    let stored = Stored::read()?;
    let start = Instant::now();
    let answers = ask(&stored, true);
    let mut failures = SealReport::read().map(|it| it.failures).unwrap_or_default();
    failures.retain(|name, _| stored.bindings.iter().any(|it| it.name() == name));

    while is_locked() && start.elapsed() < ROUND {
        report_locked(&report::new(Some(&stored), failures.clone()), last_reason)?;
        match answers.recv_timeout(RETRY_PAUSE) {
            Ok((_, Ok(key))) => return unlock(&Memory::acquire()?, &key),
            Ok((name, Err(error))) => drop(failures.insert(name, error.to_string())),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => thread::sleep(RETRY_PAUSE / 4),
        }
    }
    Ok(())
}

/// Publishes and logs why the host is locked, unless the reason is the same as `last_reason`.
fn report_locked(report: &SealReport, last_reason: &mut String) -> Result<()> {
    let awaited = report.awaited();
    if awaited == *last_reason {
        return Ok(());
    }

    let memory = Memory::acquire()?;
    if is_locked() {
        memory.announce(report)?;
        tracing::warn!(target: LOG_TARGET, "this machine is locked, because {awaited}");
        signals::notify(&format!("STATUS=Locked, because {awaited}"));
    }
    *last_reason = awaited;
    Ok(())
}
