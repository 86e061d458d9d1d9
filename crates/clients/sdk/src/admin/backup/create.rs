//! Takes a backup.

use std::path::{Path, PathBuf};

use casemate_client::Config;
use casemate_client::survey::survey;
use casemate_protocol::identity::ClusterId;
use casemate_protocol::messages::{Answer, Ask, BackUp, CustomersWord, NameRecipients};
use casemate_protocol::{Error, statements};

use super::file;
use super::key::Recipient;
use crate::Credentials;
use crate::admin::connection::Admin;
use crate::admin::customer::{CustomerKey, VALIDITY};
use crate::admin::error::AdminError;
use crate::admin::files;
use crate::admin::status::cluster_id;
use crate::admin::timestamp::now_of;
use crate::backup_chain::Download;

/// Who authorizes a backup.
#[non_exhaustive]
pub enum Authorization {
    /// An admin or appliance user.
    User(Credentials),
    /// The customer. This works without a majority, when nobody can log in.
    Customer(CustomerKey),
}

/// Where to write a backup.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Destination<'a> {
    /// This file.
    File(&'a Path),
    /// A file that is named after the cluster and the time.
    Directory {
        /// The directory.
        path: &'a Path,
        /// How many of this cluster's backups to keep there; all if `None`.
        keep: Option<u32>,
    },
}

/// A backup that is complete and durable.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Created {
    /// The file.
    pub path: PathBuf,
    /// Its size.
    pub bytes: usize,
    /// The names of the keys that can decrypt it.
    pub recipients: Vec<String>,
    /// Older backups that were deleted.
    pub removed: Vec<PathBuf>,
}

/// Writes a backup, trying one HSM after another.
///
/// # Errors
/// If no HSM delivers one, or the file cannot be written.
pub fn create(
    config: &Config,
    authorization: &Authorization,
    destination: Destination<'_>,
) -> Result<Created, AdminError> {
    let found = survey(config)?;
    let cluster = cluster_id(&found.cluster.cluster)?;
    let path = match destination {
        Destination::File(path) => path.to_owned(),
        Destination::Directory { path, .. } => {
            path.join(file::name(cluster, now_of(&found.cluster).as_secs()))
        }
    };
    let download = |config| match authorization {
        Authorization::User(user) => Admin::log_in(config, user.clone())?.save(None, &path),
        Authorization::Customer(key) => {
            let signed = key.authorize(&found.cluster, VALIDITY, statements::rescue)?;
            Admin::connect(config).save(Some(signed), &path)
        }
    };
    // Spare the leader, except in a rescue, which needs the most recent state.
    let routine = matches!(authorization, Authorization::User(_));
    let mut hsms: Vec<_> = found.hsms.iter().filter(|hsm| hsm.lag.is_some()).collect();
    hsms.sort_by_key(|hsm| (routine && hsm.said.leader, hsm.lag));
    let mut written = Err(AdminError::Conflict("no HSM is reachable".to_owned()));
    for hsm in hsms {
        written = download(config.only(hsm.said.address.clone()));
        // Any other refusal would be repeated by the next HSM.
        if !matches!(
            written.as_ref().map_err(AdminError::refusal),
            Err(None | Some(Error::BackupUnknown))
        ) {
            break;
        }
    }
    let bytes = written?;
    let removed = match destination {
        Destination::Directory { path: directory, keep: Some(keep) } => {
            remove_older(directory, cluster, keep, &path)?
        }
        _ => Vec::new(),
    };
    Ok(Created { path, bytes, recipients: found.cluster.backup_recipients, removed })
}

/// Never removes `written`, even if a wrong clock dated other backups later.
pub(super) fn remove_older(
    directory: &Path,
    cluster: ClusterId,
    keep: u32,
    written: &Path,
) -> Result<Vec<PathBuf>, AdminError> {
    let mut backups: Vec<PathBuf> = file::list(directory, cluster)?;
    backups.retain(|path| path != written);
    let others = usize::try_from(keep).unwrap_or(usize::MAX).saturating_sub(1);
    backups.truncate(backups.len().saturating_sub(others));
    for old in &backups {
        std::fs::remove_file(old).map_err(AdminError::io(old))?;
    }
    Ok(backups)
}

impl Admin {
    /// Replaces the set of keys that can decrypt future backups.
    ///
    /// # Errors
    /// If the caller is not an admin, or the customer's signature is rejected.
    pub fn set_backup_recipients(
        &self,
        recipients: &[Recipient],
        customer: &CustomerKey,
    ) -> Result<(), AdminError> {
        let recipients: Vec<_> = recipients.iter().map(Recipient::encode).collect();
        let statement = |cluster, incarnation, expiry| {
            statements::recipients(cluster, incarnation, &recipients, expiry)
        };
        let word = Some(customer.authorize(&self.raw_status()?, VALIDITY, statement)?);
        self.call(Ask::NameRecipients(NameRecipients { recipients, word }))?;
        Ok(())
    }

    fn save(&self, word: Option<CustomersWord>, path: &Path) -> Result<usize, AdminError> {
        let bytes = files::save(path, || {
            let first =
                self.call(Ask::BackUp(BackUp { word: word.clone(), ..BackUp::default() }))?;
            self.download(first, word)
        })?;
        Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Continues from the answer to a request for a backup's first piece.
    pub(super) fn download(
        &self,
        first: Answer,
        word: Option<CustomersWord>,
    ) -> Result<Download<'_>, AdminError> {
        let Answer::BackupPiece(first) = first else { return Err(AdminError::UNEXPECTED) };
        let fetch = move |backup, piece| {
            let request = BackUp { backup, piece, word: word.clone(), ..BackUp::default() };
            self.call(Ask::BackUp(request)).map_err(std::io::Error::other)
        };
        Download::new(first, fetch).map_err(|cause| AdminError::Invalid(cause.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_backups_go_and_the_newest_stay() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = ClusterId::from_bytes([7; 10]);
        let place = |day: u64| directory.path().join(file::name(cluster, day * 86_400));
        let other = directory.path().join(file::name(ClusterId::from_bytes([8; 10]), 0));
        for path in [place(3), place(1), place(4), place(2), other.clone()] {
            std::fs::write(path, "").unwrap();
        }
        let keep = |keep, written: PathBuf| {
            remove_older(directory.path(), cluster, keep, &written).unwrap()
        };
        assert_eq!(keep(2, place(4)).len(), 2);
        assert_eq!(file::list(directory.path(), cluster).unwrap(), [place(3), place(4)]);
        assert!(keep(5, place(4)).is_empty() && other.exists());
        // The others were written by a clock that was ahead.
        std::fs::write(place(1), "").unwrap();
        assert_eq!(keep(1, place(1)).len(), 2);
        assert_eq!(file::list(directory.path(), cluster).unwrap(), [place(1)]);
    }
}
