//! Tests of delivery, signing and verification. They use a trail in a directory, a software key and
//! a clock that each test sets.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, SystemTime};

use casemate_aws_wire::{AccountId, Region, Timestamp, UnixMillis};
use casemate_crypto::digest::{Hash, sha256};
use casemate_crypto::rsa::PrivateKey;
use casemate_database::Database;
use casemate_events::{Destination as _, gzip};
use proptest::prelude::proptest;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::delivery::{Delivery, Place, place};
use crate::layout::{DIGESTS, LOGS, SUFFIX, Stream};
use crate::records::{Chain, Delivered, PublicKey};
use crate::signing::Signing;
use crate::store::{Files, decompress};
use crate::{ChainReport, Fault, PublicKeys, Result, Selection, Signer, TrailConfig, verify};

const ACCOUNT: &AccountId = &AccountId::from_static("111122223333");
const HOUR: i64 = 3_600_000;
static KEY: LazyLock<PrivateKey> =
    LazyLock::new(|| PrivateKey::generate(2048, &[1, 0, 1]).unwrap());

struct SoftwareSigner(Arc<AtomicI64>);

impl Signer for SoftwareSigner {
    fn public_key(&self) -> Result<Vec<u8>> {
        Ok(KEY.public_key().to_spki()?)
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        Ok(KEY.sign_pkcs1(Hash::Sha256, &sha256(&[message]))?)
    }

    fn time(&self) -> Result<Timestamp> {
        Ok(Timestamp(UnixMillis(self.0.load(Ordering::Relaxed))))
    }
}

type Stall = Box<dyn FnOnce() -> Result<()> + Send>;

/// A signer that runs a callback before its first signature, to simulate what happens while a front
/// end is stalled.
struct StallingSigner(SoftwareSigner, Mutex<Option<Stall>>);

impl Signer for StallingSigner {
    fn public_key(&self) -> Result<Vec<u8>> {
        self.0.public_key()
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        let stall = self.1.lock().unwrap().take();
        stall.map_or(Ok(()), |stall| stall())?;
        self.0.sign(message)
    }

    fn time(&self) -> Result<Timestamp> {
        self.0.time()
    }
}

fn event(account: &AccountId, region: &Region, time: &str, text: &str) -> String {
    let parameters = json!({ "awsRegion": text, "eventTime": text, "recipientAccountId": text });
    format!(
        r#"{{"userIdentity":{},"eventTime":"{time}","awsRegion":"{region}","requestParameters":{parameters},"recipientAccountId":"{account}"}}"#,
        json!({ "arn": text })
    )
}

fn stream() -> Stream {
    Stream { account: ACCOUNT.clone(), region: Region::new("us-east-1") }
}

struct Setup {
    config: TrailConfig,
    delivery: Delivery,
    signing: Signing,
    clock: Arc<AtomicI64>,
    runtime: Runtime,
    directory: tempfile::TempDir,
}

impl Setup {
    fn new() -> Self {
        let (directory, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
        let url = format!("sqlite:{}/db?mode=rwc", directory.path().display());
        let database = runtime.block_on(Database::open(&url)).unwrap();
        runtime.block_on(database.migrate(&crate::SCHEMA)).unwrap();
        let config = TrailConfig::at(format!("file://{}", directory.path().display()), None);

        let (handle, clock) = (runtime.handle(), Arc::new(AtomicI64::new(0)));
        let files = Files::open(&config, handle.clone()).unwrap();
        let delivery = Delivery {
            files: files.clone(),
            database: database.clone(),
            runtime: handle.clone(),
            regions: vec![Region::new("eu-west-1")],
        };

        let signer = Box::new(SoftwareSigner(Arc::clone(&clock)));
        let holder = "one".into();
        let period = Duration::from_hours(1);
        let signing = Signing { files, signer, database, runtime: handle.clone(), holder, period };
        Self { config, delivery, signing, clock, runtime, directory }
    }

    /// Creates a trail of four hours, each with one log file and one digest.
    fn with_history() -> Self {
        let setup = Self::new();
        for hour in 1..=4 {
            setup.deliver_in(hour);
            setup.sign_after(hour).unwrap();
        }
        setup
    }

    fn deliver(&self, lines: &[String]) {
        let gzip = gzip::compress(lines.join("\n").as_bytes()).unwrap();
        self.delivery.deliver("segment", &gzip).unwrap();
    }

    fn deliver_in(&self, hour: i64) {
        self.deliver(&[event(
            ACCOUNT,
            &Region::new("us-east-1"),
            &Timestamp(UnixMillis(hour * HOUR - 1)).iso8601(),
            "",
        )]);
    }

    fn sign_after(&self, hour: i64) -> Result<Option<Timestamp>> {
        self.clock.store(hour * HOUR + 1, Ordering::Relaxed);
        self.signing.sign_all()
    }

    /// Returns another front end whose clock is just past `hour`. It uses the same holder name, so
    /// it always gets the lease, as if the previous holder's lease had expired.
    fn front_end(&self, hour: i64, stall: Option<Stall>) -> Signing {
        let clock = SoftwareSigner(Arc::new(AtomicI64::new(hour * HOUR + 1)));
        Signing {
            files: self.signing.files.clone(),
            signer: Box::new(StallingSigner(clock, stall.into())),
            database: self.signing.database.clone(),
            runtime: self.runtime.handle().clone(),
            holder: self.signing.holder.clone(),
            period: Duration::from_hours(1),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn logs(&self, stream: &Stream) -> Vec<String> {
        let listed = self.signing.files.list(&stream.folder(LOGS), None).unwrap();
        listed.into_iter().map(|(name, _)| name).collect()
    }

    fn reports(&self, selection: &Selection) -> Vec<ChainReport> {
        let keys = self.runtime.block_on(PublicKeys::load(&self.signing.database)).unwrap();
        let (handle, mut reports) = (self.runtime.handle().clone(), Vec::new());
        verify(&self.config, &keys, selection, handle, |it| reports.push(it)).unwrap();
        reports
    }

    /// Verifies the trail, and returns the first report for `ACCOUNT`.
    fn report(&self, selection: Selection) -> ChainReport {
        self.reports(&selection)
            .into_iter()
            .find(|it| it.stream.starts_with(ACCOUNT.as_str()))
            .unwrap()
    }

    fn all_faults(&self, selection: &Selection) -> Vec<(String, Fault)> {
        self.reports(selection).into_iter().flat_map(|it| it.faults).collect()
    }

    fn faults(&self) -> Vec<(String, Fault)> {
        self.report(Selection::default()).faults.into_iter().collect()
    }

    /// Returns the fault that is expected for the hour's log file when no valid digest lists it.
    fn unlisted(&self, hour: usize) -> (String, Fault) {
        (self.logs(&stream()).remove(hour - 1), Fault::Late)
    }
}

fn digest(hour: i64) -> String {
    stream().digest_name(Timestamp(UnixMillis(hour * HOUR)))
}

proptest! {
    #[test]
    fn a_callers_text_cannot_misplace_an_event(text in r#"("|\\|,|:|\}|"awsRegion":"x"|"eventTime":"x"){0,8}"#, cut in 1..200_usize) {
        let event = event(ACCOUNT, &Region::new("r"), "t", &text);
        assert_eq!(place(&event), Some(Place { account: ACCOUNT, region: "r", time: "t" }));
        assert_eq!(place(&event[..event.len().saturating_sub(cut)]).filter(|it| it.account == ACCOUNT), None);
    }
}

#[test]
fn each_account_and_listed_region_has_its_own_files() {
    let (setup, time) = (Setup::new(), "2030-01-31T12:34:56Z");
    let places = [
        (ACCOUNT, "eu-west-1"),
        (ACCOUNT, "made-up-1"),
        (&AccountId::new(""), "eu-west-1"),
        (&AccountId::new("../x"), ""),
    ];
    let mut lines =
        Vec::from(places.map(|(account, region)| event(account, &Region::new(region), time, "")));
    lines.push(r#"{"torn"#.into());

    setup.deliver(&lines);
    setup.deliver(&lines);

    for (account, region, events) in [
        (ACCOUNT, "eu-west-1", &lines[..1]),
        (ACCOUNT, "us-east-1", &lines[1..2]),
        (&AccountId::new("operator"), "us-east-1", &lines[2..4]),
    ] {
        let [name] =
            &setup.logs(&Stream { account: account.clone(), region: Region::new(region) })[..]
        else {
            panic!()
        };
        let start = format!(
            "AWSLogs/{account}/CloudTrail/{region}/2030/01/31/{account}_CloudTrail_{region}_20300131T1234Z_"
        );
        assert!(name.starts_with(&start), "{name}");
        let json = decompress(&fs::read(setup.path(name)).unwrap()).unwrap();
        assert_eq!(
            String::from_utf8(json).unwrap(),
            format!(r#"{{"Records":[{}]}}"#, events.join(","))
        );
    }
}

#[test]
fn changed_missing_and_inserted_log_files_are_named() {
    let setup = Setup::with_history();
    let report = setup.report(Selection::default());
    assert_eq!((report.digests, report.log_files, report.faults.len()), (4, 4, 0));

    let logs = setup.logs(&stream());
    let inserted = logs[3].replace(SUFFIX, "x.json.gz");
    fs::copy(setup.path(&logs[3]), setup.path(&inserted)).unwrap();
    fs::write(setup.path(&logs[0]), gzip::compress(br#"{"Records":[]}"#).unwrap()).unwrap();
    fs::remove_file(setup.path(&logs[1])).unwrap();
    fs::write(setup.path(&logs[2]), fs::read(setup.path(&logs[2])).unwrap().repeat(2)).unwrap();

    let names = logs[..3].iter().cloned().chain([inserted]);
    let faults = [Fault::Changed, Fault::Missing, Fault::Changed, Fault::Inserted];
    assert_eq!(setup.faults(), Vec::from_iter(names.zip(faults)));
}

#[test]
fn only_a_recent_file_with_recent_events_may_wait_for_its_digest() {
    let setup = Setup::with_history();
    setup.deliver_in(5);
    setup.deliver(&[event(
        ACCOUNT,
        &Region::new("us-east-1"),
        &Timestamp(UnixMillis::EPOCH).iso8601(),
        "",
    )]);
    let (logs, report) = (setup.logs(&stream()), setup.report(Selection::default()));
    assert_eq!(report.unsigned, logs[5..]);
    assert_eq!(setup.faults(), [(logs[0].clone(), Fault::Late)]);

    File::open(setup.path(&logs[5])).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(setup.faults()[1], (logs[5].clone(), Fault::Inserted));

    setup.sign_after(5).unwrap();
    assert_eq!(setup.faults(), []);
}

#[test]
fn a_stray_file_and_a_deleted_account_show() {
    let (setup, stray) = (Setup::with_history(), format!("AWSLogs/{ACCOUNT}/CloudTrail/x.json.gz"));
    fs::write(setup.path(&stray), "").unwrap();
    assert_eq!(setup.faults(), [(stray, Fault::Inserted)]);

    fs::remove_dir_all(setup.path(&format!("AWSLogs/{ACCOUNT}"))).unwrap();
    fs::remove_dir_all(setup.path("AWSLogs/operator")).unwrap();
    let expected = setup.runtime.block_on(crate::newest_digests(&setup.signing.database)).unwrap();
    let faults = setup.report(Selection { expected, ..Selection::default() }).faults;
    assert_eq!(Vec::from_iter(faults), [(digest(4), Fault::Missing)]);
}

#[test]
fn the_other_chains_name_a_removed_chain_or_its_removed_end() {
    let setup = Setup::with_history();
    let [europe, other] = [(ACCOUNT, "eu-west-1"), (&AccountId::new("444455556666"), "us-east-1")]
        .map(|(account, region)| Stream { account: account.clone(), region: Region::new(region) });
    let time = Timestamp(UnixMillis(5 * HOUR - 1)).iso8601();
    setup.deliver(&[&europe, &other].map(|it| event(&it.account, &it.region, &time, "")));
    setup.sign_after(5).unwrap();
    setup.sign_after(6).unwrap();

    let faults_without = |names: &[&str], account: Option<&AccountId>| {
        let aside = |index: usize| setup.path(&index.to_string());
        for (index, name) in names.iter().enumerate() {
            fs::rename(setup.path(name), aside(index)).unwrap();
        }
        let selection = Selection { account: account.cloned(), ..Selection::default() };
        let faults = setup.all_faults(&selection);
        for (index, name) in names.iter().enumerate() {
            fs::rename(aside(index), setup.path(name)).unwrap();
        }
        faults
    };

    let missing =
        |of: &Stream, hour| [(of.digest_name(Timestamp(UnixMillis(hour * HOUR))), Fault::Missing)];
    let (operator, account) = ("AWSLogs/operator", "AWSLogs/444455556666");
    let (logs, digests) = (europe.folder(LOGS), europe.folder(DIGESTS));

    assert_eq!(faults_without(&[account], None), missing(&other, 6));
    assert_eq!(faults_without(&[&logs, &digests], None), missing(&europe, 6));
    assert_eq!(faults_without(&[&digest(6)], None), missing(&stream(), 6));
    assert_eq!(faults_without(&[operator, account], None), missing(&Stream::operator(), 5));
    // A tenant can verify with only its own folder, and its digests reveal no other tenant.
    assert_eq!(faults_without(&[operator, account], Some(ACCOUNT)), []);
    assert_eq!(faults_without(&[operator, &logs, &digests], Some(ACCOUNT)), missing(&europe, 6));
    let json = decompress(&fs::read(setup.path(&digest(6))).unwrap()).unwrap();
    assert!(!String::from_utf8(json).unwrap().contains(other.account.as_str()));
}

#[test]
fn a_digest_from_the_future_holds_up_no_event() {
    let setup = Setup::with_history();
    setup.sign_after(100).unwrap();
    setup.sign_after(5).unwrap();
    setup.deliver_in(6);
    setup.sign_after(6).unwrap();
    let report = setup.report(Selection::default());
    assert_eq!((report.digests, report.log_files), (6, 5));
    setup.sign_after(101).unwrap();
    assert_eq!(setup.all_faults(&Selection::default()), []);
}

#[test]
fn changed_missing_and_moved_digests_are_named() {
    let setup = Setup::with_history();
    let json = decompress(&fs::read(setup.path(&digest(1))).unwrap()).unwrap();
    fs::write(setup.path(&digest(1)), gzip::compress(&[&json[..], b" "].concat()).unwrap())
        .unwrap();
    fs::rename(setup.path(&digest(3)), setup.path(&digest(9))).unwrap();

    let faults = [
        (digest(1), Fault::Unsigned),
        (digest(3), Fault::Missing),
        (digest(9), Fault::Moved),
        setup.unlisted(1),
        setup.unlisted(3),
    ];
    assert_eq!(setup.faults(), faults);

    let since = Some(Timestamp(UnixMillis(4 * HOUR)));
    let faults = setup.report(Selection { since, ..Selection::default() }).faults;
    assert_eq!(Vec::from_iter(faults), [(digest(9), Fault::Moved)]);
}

#[test]
fn deleting_the_end_of_a_chain_shows() {
    let setup = Setup::with_history();
    fs::remove_file(setup.path(&digest(4))).unwrap();
    let until = Some(Timestamp(UnixMillis(4 * HOUR)));
    assert_eq!(
        setup.report(Selection { until, ..Selection::default() }).faults[&digest(3)],
        Fault::Stale
    );
    setup.sign_after(5).unwrap();
    assert_eq!(setup.faults(), [(digest(4), Fault::Missing), setup.unlisted(4)]);
}

#[test]
fn an_older_database_continues_the_chain_in_the_store() {
    let setup = Setup::with_history();
    let database = &setup.signing.database;
    setup.deliver_in(5);
    let chains = setup.runtime.block_on(database.all::<Chain>()).unwrap();
    let files = setup.runtime.block_on(database.all::<Delivered>()).unwrap();
    setup.sign_after(5).unwrap();
    setup.sign_after(6).unwrap();

    setup.runtime.block_on(database.put(&chains[0])).unwrap();
    setup.runtime.block_on(database.put(&files[0])).unwrap();
    setup.sign_after(8).unwrap();

    let report = setup.report(Selection::default());
    assert_eq!((report.digests, report.log_files, report.faults.len()), (7, 5, 0));
    let last =
        String::from_utf8(decompress(&fs::read(setup.path(&digest(8))).unwrap()).unwrap()).unwrap();
    assert!(last.contains(&digest(6)) && last.contains(r#""logFiles":[]"#), "{last}");
}

#[test]
fn a_holder_that_stalls_past_its_lease_does_not_fork_a_chain() {
    for (stalled, successor, digests) in [(5, 5, 5), (5, 6, 6), (5, 9, 6), (6, 5, 5)] {
        let setup = Setup::with_history();
        setup.deliver_in(5);
        let successor = setup.front_end(successor, None);
        let stall: Stall = Box::new(move || successor.sign_all().map(drop));
        setup.front_end(stalled, Some(stall)).sign_all().unwrap();

        assert_eq!(setup.all_faults(&Selection::default()), []);
        let report = setup.report(Selection::default());
        assert_eq!((report.digests, report.log_files), (digests, 5));
        let reserved = setup.signing.database.leases("trail-digests/");
        assert_eq!(setup.runtime.block_on(reserved).unwrap(), []);
    }
}

#[test]
fn a_reservation_that_no_front_end_can_have_made_is_dropped() {
    for holder in [3 * HOUR, 4 * HOUR, 4 * HOUR + 1500, 900 * HOUR].map(|it| it.to_string()) {
        let (setup, name) = (Setup::with_history(), format!("trail-digests/{}", stream().id()));
        let reserve = setup.signing.database.acquire_lease(&name, &holder, Duration::MAX);
        assert!(setup.runtime.block_on(reserve).unwrap());

        setup.sign_after(5).unwrap();
        assert!(setup.path(&digest(5)).exists());
        assert_eq!((setup.report(Selection::default()).digests, setup.faults()), (5, vec![]));
    }
}

#[test]
fn later_digests_are_listed_across_days_months_and_years() {
    let (setup, folder) = (Setup::new(), stream().folder(DIGESTS));
    let (files, names) = (&setup.signing.files, [1, 2, 30, 800, 900, 8761, 9600].map(digest));
    for name in &names {
        files.create(name, vec![0], &[]).unwrap();
    }
    for after in names.iter().chain(&[digest(100)]) {
        let listed = files.list_later(&folder, Some(after)).unwrap();
        assert!(listed.iter().map(|it| &it.0).eq(names.iter().filter(|it| *it > after)), "{after}");
    }
}

#[test]
fn a_planted_digest_is_reported_and_not_continued() {
    let setup = Setup::with_history();
    setup.deliver_in(5);
    fs::copy(setup.path(&digest(4)), setup.path(&digest(5))).unwrap();
    assert!(setup.sign_after(5).unwrap_err().to_string().contains(&digest(5)));
    setup.sign_after(6).unwrap();
    assert_eq!(setup.faults(), [(digest(5), Fault::Moved)]);
    assert_eq!(setup.report(Selection::default()).log_files, 5);
}

#[test]
fn a_replaced_key_vouches_only_for_earlier_digests() {
    let setup = Setup::with_history();
    let database = &setup.signing.database;
    let key = setup.runtime.block_on(database.all::<PublicKey>()).unwrap().remove(0);
    let next = PublicKey { fingerprint: "next".into(), created: UnixMillis(3 * HOUR + 1), ..key };

    setup.runtime.block_on(database.put(&next)).unwrap();
    assert_eq!(setup.faults(), [(digest(4), Fault::ReplacedKey)]);
    // If a recovery brings the key back into use, its digests are valid again.
    setup.sign_after(5).unwrap();
    assert_eq!(setup.faults(), []);
}

#[test]
fn a_digest_that_the_chain_passes_over_shows() {
    let setup = Setup::with_history();
    let database = &setup.signing.database;
    let chains = setup.runtime.block_on(database.all::<Chain>()).unwrap();
    setup.sign_after(5).unwrap();

    fs::rename(setup.path(&digest(5)), setup.path("aside")).unwrap();
    setup.runtime.block_on(database.put(&chains[0])).unwrap();
    setup.sign_after(6).unwrap();
    fs::rename(setup.path("aside"), setup.path(&digest(5))).unwrap();

    assert_eq!(setup.faults(), [(digest(6), Fault::Gap)]);
}

#[test]
fn both_versions_of_the_aws_cli_can_list_the_keys() {
    let key =
        PublicKey::from_spki(&KEY.public_key().to_spki().unwrap(), Timestamp(UnixMillis::EPOCH))
            .unwrap();
    let entry =
        |name, time| json!({ "Fingerprint": name, "Value": key.pkcs1, "ValidityStartTime": time });
    let listing = |time| {
        json!({ "PublicKeyList": [entry("a", time), entry("b", json!(3600.5))] }).to_string()
    };

    for (time, is_newest) in
        [(json!(7200), true), (json!("1970-01-01T02:00:00.250000+02:00"), false)]
    {
        assert_eq!(PublicKeys::parse(&listing(time)).unwrap().is_newest("a"), is_newest);
    }
    assert!(PublicKeys::parse(&listing(json!("yesterday"))).is_err());
}

#[test]
fn the_table_is_checked() {
    let backup = casemate_backup::StoreConfig::new("s3://b/site");
    let fault = |text: &str| {
        let config = toml::from_str::<TrailConfig>(text).map_err(|error| error.to_string());
        config.and_then(|it| it.check(Some(&backup)).map_err(|it| it.to_string())).err()
    };

    assert_eq!(fault("url = 's3://b/site-trail'\ndigest_seconds = 60"), None);
    for (text, expected) in [
        ("url = 's3://b'", "apart from"),
        ("url = 's3://b/site/trail'", "apart from"),
        ("url = 'b'", "a trail URL"),
        ("url = 's3://t'\nendpoint = 'http://s3'", "`trail.allow_http`"),
        ("url = 's3://t'\ndigest_seconds = 0", "1 to 3600"),
        ("url = 's3://t'\ndigest_seconds = 3601", "1 to 3600"),
        ("url = 's3://t'\nretention_days = 1", "expire its files"),
        ("url = 's3://t'\nbucket = 't'", "unknown field `bucket`"),
    ] {
        assert!(fault(text).is_some_and(|it| it.contains(expected)), "{text}: {:?}", fault(text));
    }
}
