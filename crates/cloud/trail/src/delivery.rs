//! Turns a segment of the event log into CloudTrail log files, at least one for each account and
//! region. It uploads the files, and records their hashes in the database for the next digest.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader};

use casemate_aws_wire::{AccountId, Region, Timestamp, UnixMillis, validate};
use casemate_database::{Database, Record as _};
use casemate_events::{Destination, gzip};
use flate2::bufread::GzDecoder;
use tokio::runtime::Handle;

use crate::digest::{HASH_ALGORITHM, LogFile, hash};
use crate::layout::{DEFAULT_REGION, OPERATOR, Stream};
use crate::records::{Chain, Delivered};
use crate::store::Files;
use crate::{Result, parallel};

/// The size limit of a log file, before compression. A file can exceed it by one event.
const FILE_BYTES: usize = 8 << 20;
const READ_BYTES: usize = 256 << 10;
const UPLOADS_AT_ONCE: usize = 32;
const FILES_PER_TRANSACTION: usize = 200;

/// The members of an event that decide which log file it goes into.
#[derive(Debug, PartialEq, Eq)]
pub struct Place<'a> {
    /// The event's `recipientAccountId`.
    pub account: &'a str,
    /// The event's `awsRegion`.
    pub region: &'a str,
    /// The event's `eventTime`.
    pub time: &'a str,
}

/// Finds the first occurrence of `member`, and returns its string value and the rest of the JSON.
fn text_after<'a>(json: &'a str, member: &str) -> Option<(&'a str, &'a str)> {
    json.split_once(member)?.1.split_once('"')
}

/// Extracts an event's account, region and time without parsing its JSON. Returns `None` for a line
/// that a crash has left incomplete.
///
/// A caller cannot forge these members: the time and the region come before any member whose name
/// the caller chooses, and the account is the event's last member.
#[must_use]
pub fn place(event: &str) -> Option<Place<'_>> {
    let (before, account) = event.strip_suffix("\"}")?.rsplit_once('"')?;
    let (time, rest) =
        text_after(before.strip_suffix(r#""recipientAccountId":"#)?, r#""eventTime":""#)?;
    let (region, _) = text_after(rest, r#""awsRegion":""#)?;
    let is_whole = event.starts_with('{') && !event.as_bytes().contains(&0);
    is_whole.then_some(Place { account, region, time })
}

/// A log file that is being filled.
#[derive(Default)]
struct Records {
    json: Vec<u8>,
    oldest: String,
    newest: String,
}

impl Records {
    fn add(&mut self, event: &str, time: &str) {
        if self.json.is_empty() || time < &*self.oldest {
            time.clone_into(&mut self.oldest);
        }
        if self.json.is_empty() || time > &*self.newest {
            time.clone_into(&mut self.newest);
        }
        let separator = if self.json.is_empty() { r#"{"Records":["# } else { "," };
        self.json.extend_from_slice(separator.as_bytes());
        self.json.extend_from_slice(event.as_bytes());
    }
}

/// A log file that is ready for the store.
struct Upload {
    name: String,
    gzip: Vec<u8>,
    record: Delivered,
}

pub(crate) struct Delivery {
    pub(crate) files: Files,
    pub(crate) database: Database,
    pub(crate) runtime: Handle,
    /// The configured regions. The events of any other region go to the default region's stream, so
    /// that callers cannot create any number of streams by inventing regions.
    pub(crate) regions: Vec<Region>,
}

impl Delivery {
    /// Turns `records` into a log file and empties it. The file's name is derived from its content,
    /// so a repeated delivery writes the same name.
    fn pack(&self, stream: Stream, records: &mut Records) -> io::Result<Upload> {
        records.json.extend_from_slice(b"]}");
        let hash_value = hash(&records.json);
        let time = Timestamp::parse(&records.newest).unwrap_or(Timestamp(UnixMillis::EPOCH));
        let name = stream.log_name(time, &hash_value);
        let gzip = gzip::compress(&records.json)?;
        records.json.clear();

        let file = LogFile {
            s3_bucket: self.files.bucket.clone(),
            s3_object: self.files.key(&name),
            hash_value,
            hash_algorithm: HASH_ALGORITHM.into(),
            newest_event_time: records.newest.clone(),
            oldest_event_time: records.oldest.clone(),
        };
        Ok(Upload { name, gzip, record: Delivered { stream, file } })
    }

    /// Uploads the log files, and then records them in the database.
    fn store(&self, mut uploads: Vec<Upload>) -> Result<()> {
        // Duplicated events can produce two identical files, and one SQL statement cannot write the
        // same record twice.
        uploads.sort_by(|one, other| one.name.cmp(&other.name));
        uploads.dedup_by(|one, other| one.name == other.name);

        let upload = |it: &Upload| self.files.create(&it.name, it.gzip.clone(), &[]);
        parallel::map(&uploads, UPLOADS_AT_ONCE, upload)?;

        let delivered = Vec::from_iter(uploads.into_iter().map(|it| it.record));
        let register = |part| self.runtime.block_on(self.register(part));
        delivered.chunks(FILES_PER_TRANSACTION).try_for_each(register)
    }

    /// Records uploaded files for the next digest, and creates a chain for each stream that has
    /// none.
    async fn register(&self, delivered: &[Delivered]) -> Result<()> {
        let mut new = BTreeMap::from_iter(delivered.iter().map(|it| (it.stream.id(), &it.stream)));
        let ids = Vec::from_iter(new.keys().cloned());

        let mut transaction = self.database.begin_named(Chain::TABLE).await?;
        for known in transaction.get_many::<Chain>(&ids).await? {
            new.remove(&known.id());
        }

        let chains =
            Vec::from_iter(new.into_values().map(|it| Chain { stream: it.clone(), head: None }));
        transaction.put_many(&chains).await?;
        transaction.put_many(delivered).await?;
        Ok(transaction.commit().await?)
    }
}

impl Destination for Delivery {
    fn deliver(&self, name: &str, gzip: &[u8]) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(READ_BYTES, GzDecoder::new(gzip));
        let damaged = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        // Release 0.3 appended events to incomplete lines, which only a JSON parser can detect. Its
        // files arrive as imported segments.
        let must_parse = name.contains("-import");
        let is_json = |line: &str| serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok();

        let stream = |account: &str, region: &str| Stream {
            account: AccountId::new(account),
            region: Region::new(region),
        };

        let mut open = BTreeMap::<String, BTreeMap<&str, Records>>::new();
        let (mut line, mut uploads) = (Vec::new(), Vec::new());
        loop {
            line.clear();
            if reader.read_until(b'\n', &mut line).map_err(damaged)? == 0 {
                break;
            }

            let event = str::from_utf8(&line).unwrap_or_default().trim_end();
            let Some(place) = place(event).filter(|_| !must_parse || is_json(event)) else {
                tracing::warn!(segment = name, "a torn line of the event log is not delivered");
                continue;
            };

            let account =
                if validate::is_account(place.account) { place.account } else { OPERATOR };
            let region = self.regions.iter().find(|it| *it == place.region && account != OPERATOR);
            let region = region.unwrap_or(DEFAULT_REGION);

            let by_region = match open.get_mut(account) {
                Some(known) => known,
                None => open.entry(account.into()).or_default(),
            };
            let records = by_region.entry(region).or_default();
            records.add(event, place.time);
            if records.json.len() >= FILE_BYTES {
                uploads.push(self.pack(stream(account, region), records)?);
            }
        }

        for (account, by_region) in open {
            for (region, mut records) in by_region.into_iter().filter(|it| !it.1.json.is_empty()) {
                uploads.push(self.pack(stream(&account, region), &mut records)?);
            }
        }

        self.store(uploads).map_err(io::Error::other)
    }
}
