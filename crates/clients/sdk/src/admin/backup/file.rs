//! Backup files, which are verified completely before any part is used.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use casemate_client::Trust;
use casemate_crypto::digest;
use casemate_protocol::identity::ClusterId;

use crate::admin::error::AdminError;
use crate::admin::timestamp::{now, parse_rfc3339, rfc3339};
use crate::backup_chain::{ChainError, Link, Verifier};

const SUFFIX: &str = ".backup";

/// How much of a chain to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// Every link.
    End,
    /// The links up to this position; 0 is the full backup.
    Link(u64),
    /// The links taken up to this time, in milliseconds since 1970.
    Time(u64),
}

impl FromStr for Until {
    type Err = AdminError;

    fn from_str(text: &str) -> Result<Self, AdminError> {
        let until =
            text.parse().ok().map(Self::Link).or_else(|| parse_rfc3339(text).map(Self::Time));
        until.ok_or_else(|| {
            let expected = "expected a link's number, or a time such as 2027-01-15T08:00:00Z";
            AdminError::Invalid(expected.to_owned())
        })
    }
}

/// A full backup and its increments, whose signatures have been verified.
pub struct Backup {
    pub(super) path: PathBuf,
    pub(super) first: Link,
    pub(super) last: Link,
}

impl Backup {
    /// Reads and verifies a backup.
    ///
    /// # Errors
    /// If it is corrupt, truncated, or not signed by the cluster of `trust`.
    pub fn open(path: &Path, trust: &Trust) -> Result<Self, AdminError> {
        Self::open_until(path, trust, Until::End)
    }

    /// Reads and verifies the start of a backup.
    ///
    /// # Errors
    /// As [`Self::open`], or if the backup has no such link or was taken later.
    pub fn open_until(path: &Path, trust: &Trust, until: Until) -> Result<Self, AdminError> {
        let mut verifier = Verifier::trusting(trust);
        let file = File::open(path).map_err(AdminError::io(path))?;
        let verified = verifier.verify_while(file, |link| match until {
            Until::End => true,
            Until::Link(sequence) => link.sequence() <= sequence,
            Until::Time(time) => link.time_ms() <= time,
        });
        let Some((first, last)) = verifier.first().zip(verifier.last()) else {
            return Err(match verified {
                Ok(()) => AdminError::invalid_file(path, "the backup was taken after that time"),
                Err(ChainError { fault, .. }) => AdminError::invalid_file(path, fault),
            });
        };
        let point = format!("link {} of {}", last.sequence(), rfc3339(last.time_ms()));
        let cause = match (verified, until) {
            (_, Until::Link(wanted)) if wanted == last.sequence() => None,
            (Err(error), _) => Some(format!("{error}; the last consistent point is {point}")),
            (Ok(()), Until::Link(_)) => Some(format!("the backup ends with {point}")),
            (Ok(()), _) => None,
        };
        match cause {
            Some(cause) => Err(AdminError::invalid_file(path, cause)),
            None => Ok(Self { path: path.to_owned(), first: first.clone(), last: last.clone() }),
        }
    }

    /// The time since its last link was taken.
    #[must_use]
    pub fn age(&self) -> Duration {
        now().saturating_sub(Duration::from_millis(self.last.time_ms()))
    }

    /// When its last link was taken, in RFC 3339.
    #[must_use]
    pub fn time(&self) -> String {
        rfc3339(self.last.time_ms())
    }

    /// The last Raft index that it contains.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.last.index()
    }

    /// How many increments follow the full backup.
    #[must_use]
    pub const fn increments(&self) -> u64 {
        self.last.sequence()
    }

    /// Whether the cluster key with this digest signed it.
    #[must_use]
    pub fn is_signed_by(&self, key_sha256: &[u8]) -> bool {
        x509_parser::parse_x509_certificate(self.first.certificate()).is_ok_and(
            |(_, certificate)| digest::sha256(&[certificate.public_key().raw]) == key_sha256,
        )
    }
}

/// Names sort chronologically.
pub(super) fn name(cluster: ClusterId, seconds: u64) -> String {
    let moment = i64::try_from(seconds).ok();
    let moment = moment.and_then(|seconds| time::OffsetDateTime::from_unix_timestamp(seconds).ok());
    let moment = moment.unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
    let (date, hour, minute, second) =
        (moment.date(), moment.hour(), moment.minute(), moment.second());
    format!("{cluster}-{date}T{hour:02}{minute:02}{second:02}Z{SUFFIX}")
}

/// Lists a cluster's backups in a directory, oldest first.
///
/// # Errors
/// If the directory cannot be read.
pub fn list(directory: &Path, cluster: ClusterId) -> Result<Vec<PathBuf>, AdminError> {
    let entries = std::fs::read_dir(directory).map_err(AdminError::io(directory))?;
    let ours = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name.starts_with(&format!("{cluster}-")) && name.ends_with(SUFFIX)
    };
    let mut backups: Vec<PathBuf> =
        entries.filter_map(Result::ok).map(|entry| entry.path()).filter(ours).collect();
    backups.sort();
    order_by_index(&mut backups);
    Ok(backups)
}

/// Reorders the backups of each incarnation among themselves, in case a wrong clock named them.
fn order_by_index(backups: &mut [PathBuf]) {
    let mut incarnations = BTreeMap::<_, (Vec<usize>, Vec<(u64, u64, PathBuf)>)>::new();
    for (place, path) in backups.iter().enumerate() {
        if let Some(link) = File::open(path).ok().and_then(|file| Link::read(file).ok()) {
            let (places, files) = incarnations.entry(link.incarnation()).or_default();
            places.push(place);
            files.push((link.index(), link.unconfirmed(), path.clone()));
        }
    }
    for (places, mut files) in incarnations.into_values() {
        files.sort();
        for (place, (.., path)) in places.into_iter().zip(files) {
            backups[place] = path;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_by_time_and_others_are_left_alone() {
        let (one, other) = (ClusterId::from_bytes([1; 10]), ClusterId::from_bytes([2; 10]));
        let directory = tempfile::tempdir().unwrap();
        let times = [1_800_000_000, 1_799_999_999, 1_900_000_000];
        for name in times.map(|time| name(one, time)).iter().chain([&name(other, 5)]) {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        std::fs::write(directory.path().join("letter.backup"), "").unwrap();
        let listed = list(directory.path(), one).unwrap();
        let wanted =
            [times[1], times[0], times[2]].map(|time| directory.path().join(name(one, time)));
        assert_eq!(listed, wanted);
        assert!(name(one, 1_800_000_000).ends_with("-2027-01-15T080000Z.backup"));
    }
}
