//! Writes the signed digests. In each round, the front end that holds the lease extends every chain
//! up to the last whole period.
//!
//! A digest is written to the store before the database records it as the chain's head. So a round
//! first adopts any validly signed digests that the store has beyond the recorded head. This also
//! continues a chain after the database was restored to an older state.
//!
//! The end time of a chain's next digest, which determines its name, is reserved in the database
//! before the digest is written, and the store never replaces a file. So even a front end that has
//! stalled past its lease cannot fork a chain.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use casemate_aws_wire::{AccountId, Region, Timestamp, UnixMillis};
use casemate_database::{Database, Record as _};
use casemate_events::gzip;
use tokio::runtime::Handle;

use crate::digest::{Digest, HASH_ALGORITHM, Link, LogFile, SIGNATURE_ALGORITHM, hash};
use crate::layout::{DIGESTS, OPERATOR, SUFFIX, Stream, signature_name};
use crate::records::{Chain, Delivered, PublicKey};
use crate::store::Files;
use crate::{PublicKeys, Result, Signer, parallel};

const LEASE: &str = "trail-digests";
const LEASE_TERM: Duration = Duration::from_secs(20);
/// How long a reservation lasts. It must be longer than any stall of a process or an upload.
const RESERVATION_TERM: Duration = Duration::from_secs(30 * 86_400);
/// The lease is renewed after this many chains.
const CHAINS_PER_LEASE: usize = 24;
/// How many steps one chain may take in a round. This is enough to release a stale reservation,
/// complete the digest that a former lease holder reserved, and write the next digest.
const STEPS_PER_ROUND: usize = 4;
const ACCOUNTS_AT_ONCE: usize = 8;
/// The most log files that one digest lists. Further files wait for the next digest.
const FILES_PER_DIGEST: usize = 20_000;
const ROWS_PER_TRANSACTION: usize = 200;
/// How far the clocks of two front ends may differ.
const SKEW: Duration = Duration::from_mins(5);
/// A digest states its times in whole seconds.
const SECOND: Duration = Duration::from_secs(1);

pub(crate) struct Signing {
    pub(crate) files: Files,
    pub(crate) signer: Box<dyn Signer>,
    pub(crate) database: Database,
    pub(crate) runtime: Handle,
    pub(crate) holder: String,
    pub(crate) period: Duration,
}

/// When each chain's newest digest ends.
type Ends = BTreeMap<Stream, Option<UnixMillis>>;

/// The state that all digests of one round share.
struct Round {
    now: Timestamp,
    fingerprint: String,
    keys: PublicKeys,
    ends: Mutex<Ends>,
}

impl Round {
    fn ends(&self) -> MutexGuard<'_, Ends> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the ends of the other chains that a digest of `own` names. The operator's digests name
/// all chains. A tenant can read its digests, so they name only the same account's chains and the
/// operator's chain.
fn other_chains(ends: &Ends, own: &Stream) -> BTreeMap<String, String> {
    let account = if own.account == OPERATOR { "" } else { own.account.as_str() };
    let visible =
        ends.range(Stream { account: AccountId::new(account), region: Region::default() }..);
    let visible = visible.take_while(|(stream, _)| stream.account.starts_with(account));
    let visible = visible.chain(ends.get_key_value(&Stream::operator()));
    let others = visible.filter(|(stream, _)| *stream != own);
    others
        .filter_map(|(stream, end)| Some((stream.id(), Timestamp((*end)?).iso8601())))
        .collect()
}

/// Returns the name of the lease that reserves a stream's next digest. The lease's holder is not a
/// front end, but the digest's end time in milliseconds.
fn reservation(stream: &Stream) -> String {
    format!("{LEASE}/{}", stream.id())
}

/// Parses the end time that a reservation holds. Returns `None` if the chain has already passed
/// that time. Leases are not authenticated, so it also returns `None` for a time that no front end
/// could have chosen, such as one far beyond `wanted`.
fn reserved_end(
    holder: &str,
    last: Option<UnixMillis>,
    wanted: Timestamp,
    period: Duration,
) -> Option<UnixMillis> {
    let possible = last.map_or(UnixMillis::EPOCH, |last| last + SECOND)..=wanted.0 + period + SKEW;
    holder.parse().ok().filter(|end: &UnixMillis| possible.contains(end) && end.0 % 1000 == 0)
}

/// The result of one attempt to extend a chain.
enum Step {
    /// The chain is up to date.
    Current,
    /// The attempt made progress, but the chain may need another step.
    Advanced,
    /// The chain cannot be extended in this round, for the given reason.
    Obstacle(String),
}

impl Signing {
    /// The end of the last whole period before `time`.
    pub(crate) fn period_end(&self, time: Timestamp) -> Timestamp {
        let Timestamp(UnixMillis(millis)) = time;
        let period_millis = self.period.as_secs().cast_signed() * 1000;
        Timestamp(UnixMillis(millis - millis.rem_euclid(period_millis)))
    }

    /// Returns the end time of the digest that follows the digest ending at `last`, or `None` if no
    /// digest is due.
    ///
    /// If a wrong clock has taken the chain into the future, the chain continues in steps of one
    /// second until the real time catches up.
    fn next_end(&self, last: Option<UnixMillis>, now: Timestamp) -> Option<Timestamp> {
        let end = self.period_end(now);
        match last {
            Some(last) if last > now.0 + SKEW => Some(Timestamp(last + SECOND)),
            Some(last) if last >= end.0 => None,
            _ => Some(end),
        }
    }

    pub(crate) fn has_chains(&self) -> Result<bool> {
        let operators =
            self.runtime.block_on(self.database.get::<Chain>(&Stream::operator().id()))?;
        Ok(operators.is_some() || !self.runtime.block_on(self.database.all::<Chain>())?.is_empty())
    }

    /// Extends every chain up to the last whole period, and returns that period's end. Returns
    /// `None` if there is no chain, or if another front end holds the lease.
    pub(crate) fn sign_all(&self) -> Result<Option<Timestamp>> {
        let chains = self.runtime.block_on(self.database.all::<Chain>())?;
        if chains.is_empty() {
            return Ok(None);
        }

        let now = self.signer.time()?;
        let end = self.period_end(now);
        let ends = chains.into_iter().map(|it| (it.stream, it.head.map(|head| head.end)));
        let mut ends: Ends = ends.collect();
        // The operator's chain always exists. It is signed last, so that its digest can name the
        // other digests of this round.
        ends.entry(Stream::operator()).or_default();

        let due = ends.iter().filter(|(_, last)| self.next_end(**last, now).is_some());
        let due = Vec::from_iter(due.map(|(stream, _)| stream.clone()));
        if due.is_empty() {
            return Ok(Some(end));
        }

        let renew_lease =
            || self.runtime.block_on(self.database.acquire_lease(LEASE, &self.holder, LEASE_TERM));
        if !renew_lease()? {
            return Ok(None);
        }

        let (round, mut result) = (self.begin_round(now, ends)?, Ok(Some(end)));
        let (tenants, operator) = due.split_at(due.partition_point(|it| it.account != OPERATOR));
        for (index, part) in tenants.chunks(CHAINS_PER_LEASE).chain(operator.chunks(1)).enumerate()
        {
            if index > 0 && !renew_lease()? {
                return Ok(None);
            }

            // An account's digests name each other, so they are written in order.
            let accounts = Vec::from_iter(part.chunk_by(|one, other| one.account == other.account));
            let obstacles = parallel::map(&accounts, ACCOUNTS_AT_ONCE, |streams| {
                streams.iter().map(|it| self.extend(it, &round)).collect::<Result<Vec<_>>>()
            })?;
            // A blocked chain is reported at the end, and must not hold up the other chains.
            if let Some(obstacle) = obstacles.into_iter().flatten().flatten().next() {
                result = Err(obstacle.into());
            }
        }
        result
    }

    /// Prepares a round. The signer's public key is recorded as the newest key before it signs
    /// anything.
    fn begin_round(&self, now: Timestamp, ends: Ends) -> Result<Round> {
        let key = PublicKey::from_spki(&self.signer.public_key()?, now)?;
        let keys = self.runtime.block_on(async {
            if !PublicKeys::load(&self.database).await?.is_newest(&key.fingerprint) {
                self.database.put_named(PublicKey::TABLE, &key).await?;
            }
            PublicKeys::load(&self.database).await
        })?;
        Ok(Round { now, fingerprint: key.fingerprint, keys, ends: ends.into() })
    }

    /// Brings one chain up to date. Returns `None` on success, or else the reason why the chain is
    /// blocked.
    fn extend(&self, stream: &Stream, round: &Round) -> Result<Option<String>> {
        for _ in 0..STEPS_PER_ROUND {
            match self.step(stream, round)? {
                Step::Current => return Ok(None),
                Step::Advanced => {}
                Step::Obstacle(obstacle) => return Ok(Some(obstacle)),
            }
        }
        Ok(Some(format!("another front end keeps changing the chain of {}", stream.id())))
    }

    /// Reserves `wanted` as the end time of the digest after `last`, or returns the end time that
    /// another front end has already reserved. Returns `None` if the caller must try again, because
    /// the chain has moved meanwhile or the reservation was stale.
    async fn reserve(
        &self,
        stream: &Stream,
        last: Option<UnixMillis>,
        wanted: Timestamp,
    ) -> Result<Option<Timestamp>> {
        let (database, name) = (&self.database, reservation(stream));
        let is_ours =
            database.acquire_lease(&name, &wanted.0.to_string(), RESERVATION_TERM).await?;
        let holder = if is_ours { None } else { database.lease_holder(&name).await? };

        // The head is read after the reservation. A front end moves the head before it makes the
        // next reservation, so a reservation for a later digest is never mistaken for this one.
        let head = database.get::<Chain>(&stream.id()).await?.and_then(|chain| chain.head);
        let is_current = head.map(|head| head.end) == last;
        let Some(holder) = holder.filter(|_| is_current) else {
            return Ok((is_ours && is_current).then_some(wanted));
        };

        let end = reserved_end(&holder, last, wanted, self.period);
        if end.is_none() {
            database.release_lease(&name, &holder).await?;
        }
        Ok(end.map(Timestamp))
    }

    /// Makes one attempt to write the next digest of a chain.
    fn step(&self, stream: &Stream, round: &Round) -> Result<Step> {
        let head = self.adopt(stream, round)?;
        let last = head.as_ref().map(|head| head.end);
        round.ends().insert(stream.clone(), last);
        let Some(wanted) = self.next_end(last, round.now) else { return Ok(Step::Current) };

        let scope = stream.id();
        let waiting = self.database.page::<Delivered>(&scope, "", FILES_PER_DIGEST);
        let waiting = Vec::from_iter(self.runtime.block_on(waiting)?.into_iter().map(|it| it.file));
        // A chain that is ahead of the clock gets a digest only if it has files to list.
        if wanted > round.now && waiting.is_empty() {
            return Ok(Step::Current);
        }

        let Some(end) = self.runtime.block_on(self.reserve(stream, last, wanted))? else {
            return Ok(Step::Advanced);
        };

        let name = stream.digest_name(end);
        let digest = self.compose(stream, round, end, head.as_ref(), waiting);
        let json = serde_json::to_vec(&digest)?;
        let hash = hash(&json);
        let signature = hex::encode(self.signer.sign(digest.message(&hash).as_bytes())?);
        let link = digest.check(&round.keys, hash, signature.as_bytes()).ok();
        let link = link.ok_or("the signing key was replaced during this round")?;

        self.files.create(&signature_name(&name, &link.hash), signature.clone().into(), &[])?;
        let metadata = [("signature", &*signature), ("signature-algorithm", SIGNATURE_ALGORITHM)];
        let is_signed = if self.files.create(&name, gzip::compress(&json)?, &metadata)? {
            self.advance(stream, link, &digest.log_files)?;
            true
        } else {
            self.adopt(stream, round)?.is_some_and(|head| head.end >= end.0)
        };

        // A file of this name now exists, whoever wrote it, so the reservation is no longer needed.
        let holder = end.0.to_string();
        self.runtime.block_on(self.database.release_lease(&reservation(stream), &holder))?;
        if !is_signed {
            let obstacle = format!("{name} exists, and this installation did not sign it");
            return Ok(Step::Obstacle(obstacle));
        }

        round.ends().insert(stream.clone(), Some(end.0));
        Ok(if end < wanted { Step::Advanced } else { Step::Current })
    }

    fn compose(
        &self,
        stream: &Stream,
        round: &Round,
        end: Timestamp,
        previous: Option<&Link>,
        log_files: Vec<LogFile>,
    ) -> Digest {
        let oldest_event = log_files.iter().map(|file| &file.oldest_event_time).min().cloned();
        let first_start = Timestamp(end.0 - self.period);
        let first_start = (oldest_event.as_deref().and_then(Timestamp::parse))
            .map_or(first_start, |oldest| oldest.min(first_start));
        Digest {
            account: stream.account.clone(),
            start: previous.map_or(first_start, |link| Timestamp(link.end)).iso8601(),
            end: end.iso8601(),
            bucket: self.files.bucket.clone(),
            key: self.files.key(&stream.digest_name(end)),
            fingerprint: round.fingerprint.clone(),
            algorithm: SIGNATURE_ALGORITHM.into(),
            newest_event: log_files.iter().map(|file| &file.newest_event_time).max().cloned(),
            oldest_event,
            previous_bucket: previous.map(|link| link.bucket.clone()),
            previous_key: previous.map(|link| link.key.clone()),
            previous_hash: previous.map(|link| link.hash.clone()),
            previous_hash_algorithm: previous.map(|_| HASH_ALGORITHM.into()),
            previous_signature: previous.map(|link| link.signature.clone()),
            log_files,
            other_chains: other_chains(&round.ends(), stream),
        }
    }

    /// Records in the database the validly signed digests that the store has beyond the chain's
    /// head. Returns the new head.
    fn adopt(&self, stream: &Stream, round: &Round) -> Result<Option<Link>> {
        let chain = self.runtime.block_on(self.database.get::<Chain>(&stream.id()))?;
        let (mut head, folder) = (chain.and_then(|chain| chain.head), stream.folder(DIGESTS));
        let after = head.as_ref().map(|head| stream.digest_name(Timestamp(head.end)));

        for (name, _) in self.files.list_later(&folder, after.as_deref())? {
            if name.ends_with(SUFFIX)
                && let Ok((digest, link)) = Digest::read(&self.files, &round.keys, &name)?
                && head.as_ref().is_none_or(|head| head.end < link.end)
            {
                self.advance(stream, link.clone(), &digest.log_files)?;
                head = Some(link);
            }
        }
        Ok(head)
    }

    /// Deletes the records of the log files that a stored digest lists, and then makes the digest
    /// the chain's head. The head never moves backwards.
    fn advance(&self, stream: &Stream, link: Link, listed: &[LogFile]) -> Result<()> {
        self.runtime.block_on(async {
            let mut transaction = self.database.begin_named(Chain::TABLE).await?;
            for files in listed.chunks(ROWS_PER_TRANSACTION) {
                let ids = Vec::from_iter(files.iter().map(|file| file.s3_object.clone()));
                transaction.delete_many::<Delivered>(&ids).await?;
                if files.len() == ROWS_PER_TRANSACTION {
                    transaction.commit().await?;
                    transaction = self.database.begin_named(Chain::TABLE).await?;
                }
            }

            let head = transaction.get::<Chain>(&stream.id()).await?.and_then(|chain| chain.head);
            if head.is_none_or(|head| head.end < link.end) {
                transaction.put(&Chain { stream: stream.clone(), head: Some(link) }).await?;
            }
            Ok(transaction.commit().await?)
        })
    }
}
