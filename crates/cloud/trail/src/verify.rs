//! Verifies a trail, using only its store and the public keys.
//!
//! For each stream, it follows the chain of digests, checks the log files that they list, and then
//! examines the files that no digest lists. Finally it looks for chains that are missing or
//! truncated according to the other chains.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Timestamp, UnixMillis};
use tokio::runtime::Handle;

use crate::digest::{Digest, hash};
use crate::layout::{DIGESTS, ROOT, SUFFIX, Stream, name_of};
use crate::store::{Files, decompress};
use crate::{PublicKeys, Result, TrailConfig, parallel};

/// How far the store's clock may be ahead of this machine's clock.
const SKEW: Duration = Duration::from_mins(5);
/// Without an outage, the events of a log file that still waits for its digest are at most this
/// much older than the end of the last digest.
const DELIVERY: Duration = Duration::from_hours(1);
const READS_AT_ONCE: usize = 16;

/// What is wrong with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A digest names the file, but the store does not have it.
    Missing,
    /// The file's hash differs from the hash that a digest records.
    Changed,
    /// No digest lists the file, although a digest should have listed it by now.
    Inserted,
    /// No digest lists the file yet, and its events are old. An outage may have delayed it.
    Late,
    /// The digest has no valid signature.
    Unsigned,
    /// The digest names a signing key that is not among the given keys.
    UnknownKey,
    /// The digest ends after its signing key was replaced.
    ReplacedKey,
    /// The digest was written under a different name.
    Moved,
    /// The digest does not name the digest before it: it starts a new chain, or skips a digest.
    Gap,
    /// The digest is the last of its chain, but ends before the time that the chain must reach.
    Stale,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Missing => "missing",
            Self::Changed => "changed: its hash differs from the signed one",
            Self::Inserted => "inserted: no valid digest lists it",
            Self::Late => {
                "inserted: no valid digest lists it; if an outage delayed it, the next one will"
            }
            Self::Unsigned => "changed or inserted: it has no valid signature",
            Self::UnknownKey => "signed by an unknown key",
            Self::ReplacedKey => "inserted: its key had been replaced by then",
            Self::Moved => "inserted: it is a copy of another digest",
            Self::Gap => "gap: it does not continue the digest before it",
            Self::Stale => "truncated: no later digest follows it",
        })
    }
}

/// Which part of a trail to check.
#[derive(Default)]
pub struct Selection {
    /// Restricts the check to this account.
    pub account: Option<AccountId>,
    /// Restricts the check to the digests that end at or after this time, and their log files.
    pub since: Option<Timestamp>,
    /// Every chain must reach this time.
    pub until: Option<Timestamp>,
    /// The names of digests that must exist, by `ACCOUNT/REGION`.
    pub expected: BTreeMap<String, String>,
}

/// The result for one account and region.
#[derive(Debug, Default)]
pub struct ChainReport {
    /// `ACCOUNT/REGION`, or `ACCOUNT` for the files that are in no region's folder.
    pub stream: String,
    /// The start of the first valid digest, and the end of the last.
    pub period: Option<(String, String)>,
    /// The number of valid digests.
    pub digests: usize,
    /// The number of valid log files.
    pub log_files: usize,
    /// The faults that were found, by file name.
    pub faults: BTreeMap<String, Fault>,
    /// Log files that are too recent for a digest to list them, and so cannot be verified yet.
    pub unsigned: Vec<String>,
}

/// When the newest digest of each chain ends, by `ACCOUNT/REGION`.
type Ends = BTreeMap<String, String>;

/// The verification of one stream.
struct Check<'a> {
    files: &'a Files,
    keys: &'a PublicKeys,
    selection: &'a Selection,
    stream: Stream,
    report: ChainReport,
    /// The log files that valid digests list.
    listed: BTreeSet<String>,
    /// The start, the end and the name of the last valid digest.
    last: Option<(UnixMillis, UnixMillis, String)>,
    /// The latest end that any valid digest has recorded for each other chain. All streams' checks
    /// add to it.
    named: &'a mut Ends,
}

impl Check<'_> {
    fn check_digests(&mut self) -> Result<()> {
        let folder = self.stream.folder(DIGESTS);
        let first = self.selection.since.map(|since| self.stream.digest_name(since));
        let is_selected = |name: &str| first.as_ref().is_none_or(|first| name >= first.as_str());

        // Each digest seen so far, with its hash if it is valid.
        let mut seen = BTreeMap::<String, Option<String>>::new();
        for (name, _) in self.files.list(&folder, None)? {
            if name.ends_with(".signature") || !is_selected(&name) {
                continue;
            }

            let read = match name.ends_with(SUFFIX) {
                true => Digest::read(self.files, self.keys, &name)?,
                false => Err(Fault::Inserted),
            };
            let (digest, link) = match read {
                Ok(valid) => valid,
                Err(fault) => {
                    self.report.faults.insert(name.clone(), fault);
                    seen.insert(name, None);
                    continue;
                }
            };

            // Check the link to the previous digest. An invalid predecessor is already reported.
            let fault = match digest.previous_key.as_deref().map(name_of) {
                None => self.last.is_some().then_some((&*name, Fault::Gap)),
                Some(previous) => match seen.get(previous) {
                    None => is_selected(previous).then_some((previous, Fault::Missing)),
                    Some(None) => None,
                    Some(hash) if *hash != digest.previous_hash => Some((previous, Fault::Changed)),
                    Some(_) => (self.last.as_ref().is_some_and(|last| last.2 != previous))
                        .then_some((&*name, Fault::Gap)),
                },
            };
            self.report.faults.extend(fault.map(|(name, fault)| (name.to_owned(), fault)));

            self.check_log_files(&digest)?;

            let start = Timestamp::parse(&digest.start).map_or(UnixMillis::EPOCH, |start| start.0);
            self.last = Some((start, link.end, name.clone()));
            let since = self.report.period.take().map_or(digest.start, |(since, _)| since);
            self.report.period = Some((since, digest.end));
            self.report.digests += 1;
            seen.insert(name, Some(link.hash));
            for (id, end) in digest.other_chains {
                keep_greatest(self.named, id, end);
            }
        }
        Ok(())
    }

    fn check_log_files(&mut self, digest: &Digest) -> Result<()> {
        let named = digest.log_files.iter().map(|it| (name_of(&it.s3_object), &it.hash_value));
        let new = Vec::from_iter(named.filter(|(name, _)| self.listed.insert((*name).into())));
        let checked = parallel::map(&new, READS_AT_ONCE, |&(name, signed)| {
            let fault = match self.files.read(name)?.map(|gzip| decompress(&gzip)) {
                Some(Ok(json)) if hash(&json) == *signed => return Ok(None),
                Some(_) => Fault::Changed,
                None => Fault::Missing,
            };
            Ok(Some((name.to_owned(), fault)))
        })?;

        self.report.log_files += checked.iter().filter(|fault| fault.is_none()).count();
        self.report.faults.extend(checked.into_iter().flatten());
        Ok(())
    }

    /// Returns the fault of a log file that no digest lists, or `None` if the next digest may still
    /// list the file.
    fn judge_unlisted(&self, name: &str, modified: UnixMillis) -> Result<Option<Fault>> {
        let (start, end) = self.last.as_ref().map(|last| (last.0, last.1)).unwrap_or_default();
        // A file that was stored during the last digest's period may belong to the next one.
        if !(start..UnixMillis::now() + SKEW).contains(&modified) {
            return Ok(Some(Fault::Inserted));
        }

        // A genuine log file's name ends with the start of its content's hash.
        let json = self.files.read(name)?.and_then(|gzip| decompress(&gzip).ok());
        if !json.is_some_and(|json| name.ends_with(&format!("Z_{:.16}{SUFFIX}", hash(&json)))) {
            return Ok(Some(Fault::Inserted));
        }

        let oldest = self.stream.log_name(Timestamp((end - DELIVERY).max(UnixMillis::EPOCH)), "");
        Ok((*name < *oldest).then_some(Fault::Late))
    }

    /// Checks the stream. `stored` is the list of its log files, which must have been taken before
    /// this call, so that the digests that are read here are at least as recent as the list.
    fn run(mut self, stored: Vec<(String, UnixMillis)>) -> Result<ChainReport> {
        self.check_digests()?;

        let first = self.selection.since.map(|since| self.stream.log_name(since, "~"));
        for (name, modified) in stored {
            if self.listed.contains(&name) || first.as_ref().is_some_and(|first| name < *first) {
                continue;
            }
            match self.judge_unlisted(&name, modified)? {
                Some(fault) => drop(self.report.faults.insert(name, fault)),
                None => self.report.unsigned.push(name),
            }
        }

        match (self.selection.until, self.last) {
            (Some(until), Some((_, end, name))) if end < until.0 => {
                self.report.faults.entry(name).or_insert(Fault::Stale);
            }
            (Some(_), None) => {
                self.report.faults.insert(self.stream.folder(DIGESTS), Fault::Missing);
            }
            _ => {}
        }
        Ok(self.report)
    }
}

fn keep_greatest<K: Ord>(greatest: &mut BTreeMap<K, String>, key: K, value: String) {
    let known = greatest.entry(key).or_default();
    if *known < value {
        *known = value;
    }
}

/// Returns the name of the newest digest that each selected chain must have, according to the other
/// chains (`named`) and the selection. Chains that have `reached` that digest are left out.
fn expected_digests(
    selection: &Selection,
    named: &Ends,
    reached: &Ends,
) -> BTreeMap<Stream, String> {
    let name = |id: &str, end: &str| Some(Stream::parse(id)?.digest_name(Timestamp::parse(end)?));
    let named = named.iter().filter_map(|(id, end)| name(id, end));
    let mut expected = BTreeMap::new();
    for name in named.chain(selection.expected.values().cloned()) {
        if let Some(stream) = Stream::of(&name) {
            keep_greatest(&mut expected, stream, name);
        }
    }

    expected.retain(|stream, digest| {
        let id = stream.id();
        selection.account.as_ref().is_none_or(|account| *account == stream.account)
            && selection.since.is_none_or(|since| *digest >= stream.digest_name(since))
            && reached.get(&id).and_then(|end| name(&id, end)).is_none_or(|last| last < *digest)
    });
    expected
}

/// Verifies each chain of a trail, and passes its report to `each`. A chain whose newest digest is
/// missing gets an additional report at the end. This function blocks.
pub fn verify(
    config: &TrailConfig,
    keys: &PublicKeys,
    selection: &Selection,
    runtime: Handle,
    mut each: impl FnMut(ChainReport),
) -> Result<()> {
    let files = &Files::open(config, runtime)?;
    let accounts = match &selection.account {
        Some(account) => vec![account.to_string()],
        None => files.folders(ROOT)?,
    };

    let (mut named, mut reached) = (Ends::new(), Ends::new());
    for account in accounts {
        let mut logs = BTreeMap::<_, Vec<_>>::new();
        let (folder, mut strays) = (format!("{ROOT}/{account}"), BTreeMap::new());
        for (name, modified) in files.list(&folder, None)? {
            let Some(stream) = Stream::of(&name) else {
                strays.insert(name, Fault::Inserted);
                continue;
            };
            let is_log = !name.starts_with(&stream.folder(DIGESTS));
            logs.entry(stream).or_default().extend(is_log.then_some((name, modified)));
        }
        if !strays.is_empty() {
            each(ChainReport { stream: account, faults: strays, ..ChainReport::default() });
        }

        for (stream, stored) in logs {
            let report = ChainReport { stream: stream.id(), ..ChainReport::default() };
            let (listed, named) = (BTreeSet::new(), &mut named);
            let check = Check { files, keys, selection, stream, report, listed, last: None, named };
            let report = check.run(stored)?;
            reached.extend(report.period.clone().map(|(_, end)| (report.stream.clone(), end)));
            each(report);
        }
    }

    for (stream, name) in expected_digests(selection, &named, &reached) {
        // The digest may have been written after its chain was checked, so look for it again.
        if files.read(&name)?.is_none() {
            let faults = [(name, Fault::Missing)].into();
            each(ChainReport { stream: stream.id(), faults, ..ChainReport::default() });
        }
    }
    Ok(())
}
