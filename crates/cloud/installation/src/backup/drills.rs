//! Records the result of the last drill (a trial restore), and whether the current recovery key has
//! ever decrypted a backup. `status` reports both.
//!
//! The results are stored as notes of the database. Backups omit those, so a restored database
//! starts without any result.

use crate::Backend;
use crate::config::Config;
use crate::error::Result;
use casemate_control_plane::CredentialsFile;
use casemate_crypto::digest::sha256;
use casemate_database::Database;
use casemate_health::observation::Checks;
use casemate_sdk::admin::backup::RecoveryKey;
use tokio::runtime::Runtime;

const LOG_TARGET: &str = "casemate_cloud::health::drills";
/// The note with the time of the last successful drill, in Unix milliseconds by the database's
/// clock.
const PASSED: &str = "backup/last-drill";
/// Like [`PASSED`], for the restore that has created this database.
const RESTORED: &str = "backup/restored";
const FAILURE: &str = "backup/drill-failure";
const TESTED_KEY: &str = "backup/tested-key";

fn fingerprint(public_key: &[u8]) -> String {
    hex::encode(&sha256(&[public_key])[..16])
}

/// Returns a short fingerprint of each key's public half.
pub fn fingerprints(keys: &[RecoveryKey]) -> Vec<String> {
    keys.iter().map(|key| fingerprint(&key.recipient("").key)).collect()
}

/// Returns the current recovery key's fingerprint if it is among `fingerprints`.
///
/// Only the current key counts. A retired key may still decrypt the newest backup, but that proves
/// nothing about the next backup.
pub fn current_among(config: &Config, fingerprints: &[String]) -> Result<Option<String>> {
    let current =
        fingerprint(&CredentialsFile::read(&config.hsms)?.backup_keys()?.recovery_public_key);
    Ok(fingerprints.contains(&current).then_some(current))
}

async fn record_keys(database: &Database, config: &Config, fingerprints: &[String]) -> Result<()> {
    if let Some(current) = current_among(config, fingerprints)? {
        database.set_note(TESTED_KEY, Some(&current)).await?;
    }
    Ok(())
}

/// Records the outcome of a drill of the installation's newest backup. On success, `outcome` has
/// the [`fingerprints`] of the recovery keys that the drill used.
pub fn record_drill(config: &Config, outcome: &Result<Vec<String>>) -> Result<()> {
    let url = config.prepare_database_url()?;
    Runtime::new()?.block_on(async {
        let database = Database::open(&url).await?;
        if let Ok(fingerprints) = outcome {
            record_keys(&database, config, fingerprints).await?;
            database.set_note(PASSED, Some(&database.now().await?.to_string())).await?;
        }

        let failure =
            outcome.as_ref().err().map(|it| format!("{:.500}", it.to_string().replace('\n', " ")));
        Ok(database.set_note(FAILURE, failure.as_deref()).await?)
    })
}

/// Records that a restore has tested the recovery key, as a drill would. An error is only logged,
/// because it must not fail the restore.
pub fn record_restore(backend: &Backend, keys: Result<Vec<RecoveryKey>>) {
    let Backend { config, database, runtime, .. } = backend;
    let record = |keys: Vec<_>| {
        runtime.block_on(async {
            record_keys(database, config, &fingerprints(&keys)).await?;
            Ok(database.set_note(RESTORED, Some(&database.now().await?.to_string())).await?)
        })
    };
    if let Err(error) = keys.and_then(record) {
        tracing::warn!(target: LOG_TARGET, %error, "cannot record that the recovery key works");
    }
}

/// Returns [`Checks`] with only the fields about drills set. `public_key` is the public half of the
/// current recovery key.
pub async fn read(database: &Database, public_key: &[u8]) -> Result<Checks> {
    Ok(Checks {
        last_drill: database.note(PASSED).await?.and_then(|text| text.parse().ok()),
        last_restore: database.note(RESTORED).await?.and_then(|text| text.parse().ok()),
        drill_failure: database.note(FAILURE).await?,
        is_key_untested: database.note(TESTED_KEY).await? != Some(fingerprint(public_key)),
        ..Checks::default()
    })
}
