//! Backups: who may create and decrypt one, its integrity, and the state of a restored cluster.

use casemate_crypto::{Hash, digest, ec, hybrid};
use casemate_hsm::{EmptyModule, Restored, SystemEntropy, limits};
use casemate_protocol::messages::{
    Answer, Ask, BackUp, BackupEnd, BackupHeader, BackupPiece, ChangeSettings, CustomersWord,
    Empty, GenerateKey, GenerateKeyPair, Majority, MechanismUse, NameRecipients, ObjectReference,
    Operation, Recipient, Request, Restore, Restored as Report, Settings, Status, UseTicket,
};
use casemate_protocol::{
    Attribute, AttributeType, Curve, Error, Mechanism, ObjectClass, Role, Template, statements,
};
use prost::Message as _;

use crate::keys::{flags, plain};
use crate::one_hsm::{Connection, Hsm, PASSWORD, describe, expect_done, expect_error};

type Records = Vec<Vec<u8>>;

fn settings_of(hsm: &mut Hsm) -> Settings {
    match hsm.connect().ask(hsm, Ask::Settings(Empty {})) {
        Answer::Settings(settings) => settings,
        answer => panic!("{}", describe(&answer)),
    }
}

pub(crate) fn recipient(key: &hybrid::PrivateKey) -> Recipient {
    Recipient { name: "the safe".to_owned(), key: key.public_key().to_vec() }
}

pub(crate) fn naming(hsm: &Hsm, recipients: Vec<Recipient>) -> NameRecipients {
    let ends = hsm.now.seconds() + 60;
    let statement = statements::recipients(hsm.cluster(), hsm.incarnation(), &recipients, ends);
    NameRecipients { recipients, word: Some(hsm.authorization(ends, &statement)) }
}

struct Fixture {
    hsm: Hsm,
    admin: Connection,
    user: Connection,
    key: hybrid::PrivateKey,
}

impl Fixture {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        let admin = hsm.log_in("admin", Role::Admin);
        let user = hsm.log_in("app", Role::CryptoUser);
        let key = hybrid::PrivateKey::generate().unwrap();
        let mut fixture = Self { hsm, admin, user, key };
        let naming = naming(&fixture.hsm, vec![recipient(&fixture.key)]);
        expect_done(fixture.admin.ask(&mut fixture.hsm, Ask::NameRecipients(naming)));
        fixture
    }

    /// With objects that fill more than one chunk.
    fn filled() -> Self {
        let mut fixture = Self::new();
        for number in 0..20_u8 {
            let template = flags(&[(AttributeType::Token, true)])
                .with(Attribute::number(AttributeType::Class, ObjectClass::Data.number()))
                .with(Attribute::new(AttributeType::Label, vec![b'a' + number]))
                .with(Attribute::new(AttributeType::Value, vec![number; 60_000]));
            let answer = fixture.user.ask(&mut fixture.hsm, Ask::CreateObject(template));
            assert!(matches!(answer, Answer::Made(_)), "{}", describe(&answer));
        }
        fixture.secret();
        fixture
    }

    fn secret(&mut self) -> ObjectReference {
        make_secret(&mut self.hsm, &mut self.user)
    }

    fn pair(&mut self, mechanism: Mechanism, public: Template) -> ObjectReference {
        let token = flags(&[(AttributeType::Token, true)]);
        let ask = GenerateKeyPair {
            mechanism: plain(mechanism),
            public: Some(public.with(Attribute::flag(AttributeType::Token, true))),
            private: Some(token),
        };
        match self.user.ask(&mut self.hsm, Ask::GenerateKeyPair(ask)) {
            Answer::PairMade(pair) => pair.private.unwrap().object.unwrap(),
            answer => panic!("{mechanism:?}: {}", describe(&answer)),
        }
    }

    fn back_up(&mut self) -> Records {
        back_up(&mut self.hsm, &mut self.admin, None)
    }
}

fn make_secret(hsm: &mut Hsm, user: &mut Connection) -> ObjectReference {
    let template = flags(&[(AttributeType::Token, true), (AttributeType::Sign, true)])
        .with(Attribute::number(AttributeType::ValueLen, 32));
    let mechanism = plain(Mechanism::GenericSecretKeyGen);
    let ask = GenerateKey { mechanism, template: Some(template) };
    match user.ask(hsm, Ask::GenerateKey(ask)) {
        Answer::Made(made) => made.object.unwrap(),
        answer => panic!("{}", describe(&answer)),
    }
}

fn piece(hsm: &mut Hsm, asker: &mut Connection, request: BackUp) -> BackupPiece {
    match asker.ask(hsm, Ask::BackUp(request)) {
        Answer::BackupPiece(piece) => piece,
        answer => panic!("{}", describe(&answer)),
    }
}

fn back_up(hsm: &mut Hsm, asker: &mut Connection, word: Option<CustomersWord>) -> Records {
    let first = BackUp { word: word.clone(), ..BackUp::default() };
    let mut last = piece(hsm, asker, first);
    let backup = last.backup.clone();
    let mut records = vec![last.record];
    while !last.last {
        let number = u64::try_from(records.len()).unwrap();
        let next = BackUp {
            backup: backup.clone(),
            piece: number,
            word: word.clone(),
            ..BackUp::default()
        };
        last = piece(hsm, asker, next);
        records.push(last.record.clone());
    }
    records
}

fn module(hsm: &Hsm) -> EmptyModule {
    EmptyModule::new(hsm.hsm_numbered(9), Box::new(SystemEntropy)).unwrap()
}

fn ask(module: &EmptyModule, ask: Ask) -> (Answer, Option<Box<Restored>>) {
    let request = Request { ask: Some(ask), ..Request::default() }.encode_to_vec();
    let taken = module.answer(request.into());
    (taken.reply.answer.unwrap(), taken.restored)
}

/// Re-encrypts the file key for an empty HSM, as the customer's software does.
pub(crate) fn key_for(
    module: &EmptyModule,
    header: &[u8],
    key: &hybrid::PrivateKey,
    drill: bool,
) -> Option<Vec<u8>> {
    let (Answer::JoinRequests(identities), None) = ask(module, Ask::Module(Empty {})) else {
        panic!()
    };
    let identity = &identities.requests[0];
    let read = BackupHeader::decode(header).ok()?;
    let context = statements::backup(&read);
    let opened = read.keys.iter().find_map(|sealed| key.open(&context, &sealed.sealed).ok())?;
    let bound = statements::restore(&digest::sha256(&[header]), identity, drill);
    Some(hybrid::seal(&identity.receiving_key, &bound, opened.expose()).unwrap())
}

/// Uploads all records, and returns the result.
fn upload(
    module: &EmptyModule,
    records: &[Vec<u8>],
    key: Vec<u8>,
    drill: bool,
) -> Result<(Report, Option<Box<Restored>>), Error> {
    let restoration = casemate_crypto::Secret::random(16).expose().to_vec();
    for (number, record) in records.iter().enumerate() {
        let part = Restore {
            restoration: restoration.clone(),
            piece: u64::try_from(number).unwrap(),
            record: record.clone(),
            last: number + 1 == records.len(),
            key: if number == 0 { key.clone() } else { Vec::new() },
            drill,
            ..Restore::default()
        };
        match ask(module, Ask::Restore(part)) {
            (Answer::Error(error), None) => return Err(error.into()),
            (Answer::Restored(report), restored) => return Ok((report, restored)),
            (Answer::Done(_), None) => {}
            (answer, _) => panic!("{}", describe(&answer)),
        }
    }
    panic!("the last record was not answered with a report")
}

fn restore(
    module: &EmptyModule,
    records: &[Vec<u8>],
    key: &hybrid::PrivateKey,
) -> Result<(Report, Option<Box<Restored>>), Error> {
    let key = key_for(module, &records[0], key, false).ok_or(Error::BackupDamaged)?;
    upload(module, records, key, false)
}

fn status(hsm: &mut Hsm) -> Status {
    let mut nobody = hsm.connect();
    match nobody.ask(hsm, Ask::Status(Empty {})) {
        Answer::Status(status) => *status,
        answer => panic!("{}", describe(&answer)),
    }
}

fn sign(hsm: &mut Hsm, user: &mut Connection, key: &ObjectReference, by: Mechanism) -> Vec<u8> {
    let mechanism = Some(MechanismUse { mechanism: by.number(), parameter: None });
    let data = vec![7; 32].into();
    let operation = Operation { key: Some(key.clone()), mechanism, data, ..Operation::default() };
    match user.ask(hsm, Ask::Sign(operation)) {
        Answer::Data(data) => data.data.to_vec(),
        answer => panic!("{}", describe(&answer)),
    }
}

#[test]
fn setting_backup_recipients_needs_the_customers_signature() {
    let mut hsm = Hsm::active();
    let mut admin = hsm.log_in("admin", Role::Admin);
    let first = Ask::BackUp(BackUp::default());
    expect_error(admin.ask(&mut hsm, first.clone()), Error::RecipientsMissing);
    let key = hybrid::PrivateKey::generate().unwrap();
    let right = naming(&hsm, vec![recipient(&key)]);
    let mut user = hsm.log_in("app", Role::CryptoUser);
    expect_error(user.ask(&mut hsm, Ask::NameRecipients(right.clone())), Error::RoleRefused);
    let other = Hsm::active();
    let expired = {
        let ends = hsm.now.seconds();
        let statement =
            statements::recipients(hsm.cluster(), hsm.incarnation(), &right.recipients, ends);
        NameRecipients { word: Some(hsm.authorization(ends, &statement)), ..right.clone() }
    };
    let mine = hybrid::PrivateKey::generate().unwrap();
    let another_key = NameRecipients { recipients: vec![recipient(&mine)], ..right.clone() };
    let unsigned = NameRecipients { word: None, ..right.clone() };
    let foreign = naming(&other, vec![recipient(&key)]);
    for wrong in [expired, another_key, unsigned, foreign] {
        expect_error(admin.ask(&mut hsm, Ask::NameRecipients(wrong)), Error::WordRefused);
    }
    let named = |name: &str| Recipient { name: name.to_owned(), ..recipient(&key) };
    let keyless = Recipient { key: vec![1; 9], ..recipient(&key) };
    let crowd = vec![recipient(&key); limits::RECIPIENTS_MAX + 1];
    for invalid in [vec![], vec![keyless], vec![named("")], vec![named("a\n")], crowd] {
        let invalid = Ask::NameRecipients(naming(&hsm, invalid));
        expect_error(admin.ask(&mut hsm, invalid), Error::RecipientInvalid);
    }
    expect_done(admin.ask(&mut hsm, Ask::NameRecipients(right)));
    assert_eq!(status(&mut hsm).backup_recipients, ["the safe"]);
    assert_eq!(status(&mut hsm.restart(true)).backup_recipients, ["the safe"]);
    expect_error(user.ask(&mut hsm, first), Error::RoleRefused);
}

#[test]
fn a_restored_cluster_has_the_same_users_passwords_keys_and_settings() {
    let mut fixture = Fixture::filled();
    let secret = fixture.secret();
    let ec =
        Template::default().with(Attribute::new(AttributeType::EcParams, Curve::P256.ec_params()));
    let private = fixture.pair(Mechanism::EcKeyPairGen, ec);
    let tag = sign(&mut fixture.hsm, &mut fixture.user, &secret, Mechanism::Sha256Hmac);
    let strict = ChangeSettings {
        majority: Some(Majority::Strict as u32),
        isolation_limit_seconds: Some(77),
        ..ChangeSettings::default()
    };
    let answer = fixture.admin.ask(&mut fixture.hsm, Ask::ChangeSettings(strict));
    assert!(matches!(answer, Answer::Settings(_)), "{}", describe(&answer));
    let settings = settings_of(&mut fixture.hsm);
    let before = status(&mut fixture.hsm);
    let records = fixture.back_up();
    assert!(records.len() > 4, "{} records", records.len());
    // A later key is not in the backup.
    fixture.secret();
    let module = module(&fixture.hsm);
    let (report, restored) = restore(&module, &records, &fixture.key).unwrap();
    assert_eq!((report.objects, report.users), (before.objects, before.users));
    let mut again = fixture.hsm.restored(*restored.unwrap());
    let after = status(&mut again);
    assert_eq!((after.objects, after.users), (before.objects, before.users));
    assert_eq!(
        (after.cluster, after.cluster_key_sha256, after.backup_recipients),
        (before.cluster, before.cluster_key_sha256, before.backup_recipients)
    );
    assert_eq!(settings_of(&mut again), settings);
    assert_ne!(after.incarnation, before.incarnation);
    assert_eq!((after.hsms.len(), after.hsms[0].node), (1, 2));
    let mut user = again.log_in("app", Role::CryptoUser);
    assert_eq!(sign(&mut again, &mut user, &secret, Mechanism::Sha256Hmac), tag);
    sign(&mut again, &mut user, &private, Mechanism::Ecdsa);
    // The restored cluster accepts writes, and restarts from its snapshot.
    again.create_user("later", Role::CryptoUser);
    let mut restarted = again.restart(true);
    assert_eq!(restarted.state_hash(), again.state_hash());
    let mut user = restarted.log_in("later", Role::CryptoUser);
    assert!(matches!(user.ask(&mut restarted, Ask::LogOut(Empty {})), Answer::Done(_)));
}

#[test]
fn tickets_and_entries_of_the_old_incarnation_are_invalid_after_a_restore() {
    let mut fixture = Fixture::new();
    let mut first = fixture.hsm.connect();
    let log_in = casemate_protocol::messages::LogIn {
        user: "app".to_owned(),
        password: PASSWORD.to_owned(),
        role: Role::CryptoUser.number(),
        client: vec![7; 16],
    };
    let Answer::LoggedIn(ticket) = first.ask(&mut fixture.hsm, Ask::LogIn(log_in)) else {
        panic!()
    };
    let records = fixture.back_up();
    let lost = fixture.secret();
    let module = module(&fixture.hsm);
    let (_, restored) = restore(&module, &records, &fixture.key).unwrap();
    let mut again = fixture.hsm.restored(*restored.unwrap());
    let mut thief = again.connect();
    expect_error(
        thief.use_ticket(&mut again, &ticket.ticket, &ticket.secret),
        Error::ClusterRestored,
    );
    // The number of a key that was lost in the restore is not reassigned.
    let mut user = again.log_in("app", Role::CryptoUser);
    let first = make_secret(&mut again, &mut user);
    assert!(first.number > lost.number, "{} and {}", first.number, lost.number);
    let delete = |key: &ObjectReference| Ask::DestroyObject(key.clone());
    expect_error(user.ask(&mut again, delete(&lost)), Error::ObjectNotFound);
    expect_done(user.ask(&mut again, delete(&first)));
    let malformed = UseTicket::default();
    expect_error(thief.ask(&mut again, Ask::UseTicket(malformed)), Error::TicketInvalid);
    // The old cluster's HSMs are not members, and its log does not unseal.
    let old = fixture.hsm.reader.members();
    assert!(again.reader.members().iter().all(|member| !old.contains(member)));
    let entry = fixture.hsm.log.last().unwrap().clone();
    again.commit(entry);
    assert_eq!(again.applier.unreadable(), 1);
}

/// Each record in turn is bit-flipped at its start, middle and end, dropped, duplicated, swapped with the next, and
/// replaced from another backup of the same state; the file is also truncated. A failure leaves nothing behind, so the
/// intact backup restores afterwards.
#[test]
fn any_corruption_rejects_the_whole_backup() {
    let mut fixture = Fixture::filled();
    let (right, other) = (fixture.back_up(), fixture.back_up());
    assert_eq!(right.len(), other.len());
    let module = module(&fixture.hsm);
    let mut cases: Vec<(String, Records)> = Vec::new();
    for place in 0..right.len() {
        let length = right[place].len();
        for at in [0, length / 2, length - 1] {
            let mut flipped = right.clone();
            flipped[place][at] ^= 1;
            cases.push((format!("record {place} flipped at {at}"), flipped));
        }
        let mut less = right.clone();
        less.remove(place);
        cases.push((format!("record {place} left out"), less));
        let mut mixed = right.clone();
        mixed[place].clone_from(&other[place]);
        cases.push((format!("record {place} of another backup"), mixed));
        if place + 1 < right.len() {
            let mut moved = right.clone();
            moved.swap(place, place + 1);
            cases.push((format!("records {place} and {} exchanged", place + 1), moved));
            cases.push((format!("truncated after record {place}"), right[..=place].to_vec()));
        }
        let mut twice = right.clone();
        twice.insert(place, right[place].clone());
        cases.push((format!("record {place} twice"), twice));
    }
    for (what, records) in cases {
        let ended = restore(&module, &records, &fixture.key);
        assert!(ended.is_err(), "{what}");
    }
    assert!(restore(&module, &right, &fixture.key).unwrap().1.is_some());
}

#[test]
fn file_key_is_bound_to_one_recipient_hsm_and_purpose() {
    let mut fixture = Fixture::new();
    let records = fixture.back_up();
    let (right, other) = (module(&fixture.hsm), module(&fixture.hsm));
    assert_ne!(right.fingerprint(), other.fingerprint());
    let stranger = hybrid::PrivateKey::generate().unwrap();
    assert!(key_for(&right, &records[0], &stranger, false).is_none());
    let key = key_for(&right, &records[0], &fixture.key, false).unwrap();
    let for_drill = key_for(&right, &records[0], &fixture.key, true).unwrap();
    let refused = |module, key: &Vec<u8>, drill| {
        upload(module, &records, key.clone(), drill).err() == Some(Error::BackupDamaged)
    };
    assert!(refused(&other, &key, false));
    assert!(refused(&right, &key, true));
    assert!(refused(&right, &for_drill, false));
    assert!(upload(&right, &records, key, false).unwrap().1.is_some());
}

/// Anyone with the recipient's public key can encrypt a file for them, but cannot sign it with the cluster key.
#[test]
fn a_file_that_the_clusters_key_did_not_sign_is_refused() {
    let mut fixture = Fixture::new();
    let mut records = fixture.back_up();
    let (header, rest) = records.split_first().unwrap();
    let (_, pieces) = rest.split_last().unwrap();
    let chain = pieces
        .iter()
        .fold(digest::sha256(&[header]), |chain, piece| digest::sha256(&[&chain, piece]));
    let pieces = u64::try_from(pieces.len()).unwrap();
    let forger = ec::PrivateKey::generate(ec::Curve::P256).unwrap();
    let signature = forger.sign_der(Hash::Sha256, &statements::backup_end(pieces, &chain)).unwrap();
    let forged = BackupEnd { pieces, signature }.encode_to_vec();
    *records.last_mut().unwrap() = forged;
    let module = module(&fixture.hsm);
    let refused = restore(&module, &records, &fixture.key).err();
    assert_eq!(refused, Some(Error::BackupDamaged));
}

#[test]
fn drill_tests_every_key_and_keeps_nothing() {
    let mut fixture = Fixture::new();
    let curve = |curve: Curve| {
        Template::default().with(Attribute::new(AttributeType::EcParams, curve.ec_params()))
    };
    let set =
        |set: u64| Template::default().with(Attribute::number(AttributeType::ParameterSet, set));
    let rsa = Template::default().with(Attribute::number(AttributeType::ModulusBits, 2_048));
    for (mechanism, public) in [
        (Mechanism::EcKeyPairGen, curve(Curve::P256)),
        (Mechanism::EcKeyPairGen, curve(Curve::P521)),
        (Mechanism::EcEdwardsKeyPairGen, curve(Curve::Ed25519)),
        (Mechanism::EcMontgomeryKeyPairGen, curve(Curve::X25519)),
        (Mechanism::RsaPkcsKeyPairGen, rsa),
        (Mechanism::MlDsaKeyPairGen, set(1)),
        (Mechanism::MlKemKeyPairGen, set(2)),
    ] {
        fixture.pair(mechanism, public);
    }
    fixture.secret();
    let aes =
        flags(&[(AttributeType::Token, true)]).with(Attribute::number(AttributeType::ValueLen, 32));
    let aes = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(aes) };
    assert!(matches!(fixture.user.ask(&mut fixture.hsm, Ask::GenerateKey(aes)), Answer::Made(_)));
    let records = fixture.back_up();
    let module = module(&fixture.hsm);
    let key = key_for(&module, &records[0], &fixture.key, true).unwrap();
    let (report, restored) = upload(&module, &records, key, true).unwrap();
    assert!(restored.is_none());
    assert_eq!((report.keys, report.faulty), (16, vec![]));
    // An HSM that has run a drill is still empty, and serves nothing.
    let (answer, _) = ask(&module, Ask::Random(8));
    expect_error(answer, Error::ClusterMissing);
    assert!(restore(&module, &records, &fixture.key).unwrap().1.is_some());
}

#[test]
fn hsm_with_a_cluster_refuses_a_restore() {
    let mut fixture = Fixture::new();
    let part = Restore { restoration: vec![1; 16], ..Restore::default() };
    for ask in [Ask::Restore(part), Ask::Module(Empty {})] {
        expect_error(fixture.admin.ask(&mut fixture.hsm, ask.clone()), Error::ClusterPresent);
        let mut nobody = fixture.hsm.connect();
        expect_error(nobody.ask(&mut fixture.hsm, ask), Error::ClusterPresent);
    }
}

/// A reply can be lost during both download and upload, so the same piece can be requested or sent again.
#[test]
fn a_piece_that_was_lost_is_sent_again() {
    let mut fixture = Fixture::new();
    let mut records = Vec::new();
    let mut request = BackUp::default();
    loop {
        let first = piece(&mut fixture.hsm, &mut fixture.admin, request.clone());
        request.backup.clone_from(&first.backup);
        let again = piece(&mut fixture.hsm, &mut fixture.admin, request.clone());
        assert_eq!(first, again);
        records.push(first.record);
        if first.last {
            break;
        }
        request.piece += 1;
    }
    let beyond = BackUp { piece: request.piece + 1, ..request.clone() };
    expect_error(fixture.admin.ask(&mut fixture.hsm, Ask::BackUp(beyond)), Error::BackupUnknown);
    let module = module(&fixture.hsm);
    let key = key_for(&module, &records[0], &fixture.key, false).unwrap();
    let mut whole = None;
    for (number, record) in records.iter().enumerate() {
        let part = Restore {
            restoration: vec![5; 16],
            piece: u64::try_from(number).unwrap(),
            record: record.clone(),
            last: number + 1 == records.len(),
            key: if number == 0 { key.clone() } else { Vec::new() },
            ..Restore::default()
        };
        let (first, restored) = ask(&module, Ask::Restore(part.clone()));
        let (again, none) = ask(&module, Ask::Restore(part));
        assert!(first == again && none.is_none(), "record {number}");
        whole = whole.or(restored);
    }
    assert!(whole.is_some());
}

#[test]
fn concurrent_backups_are_bounded_and_expire() {
    let mut fixture = Fixture::new();
    let first = BackUp::default();
    let begun = piece(&mut fixture.hsm, &mut fixture.admin, first.clone());
    for _ in 1..limits::BACKUPS_MAX {
        piece(&mut fixture.hsm, &mut fixture.admin, first.clone());
    }
    let answer = fixture.admin.ask(&mut fixture.hsm, Ask::BackUp(first.clone()));
    expect_error(answer, Error::Busy(1_000));
    fixture.hsm.now = fixture.hsm.now.after_ms(limits::BACKUP_IDLE_MS + 1);
    piece(&mut fixture.hsm, &mut fixture.admin, first);
    let next = BackUp { backup: begun.backup, piece: 1, ..BackUp::default() };
    expect_error(fixture.admin.ask(&mut fixture.hsm, Ask::BackUp(next)), Error::BackupUnknown);
}

/// Without a majority nobody can log in, so the customer's signature authorizes the backup.
#[test]
fn customers_signature_authorizes_a_backup_without_a_login() {
    let mut fixture = Fixture::new();
    let ends = fixture.hsm.now.seconds() + 60;
    let statement = |hsm: &Hsm| statements::rescue(hsm.cluster(), hsm.incarnation(), ends);
    let mut nobody = fixture.hsm.connect();
    let other = Hsm::active();
    for wrong in [
        other.authorization(ends, &statement(&fixture.hsm)),
        fixture.hsm.authorization(ends, &statement(&other)),
        fixture.hsm.authorization(ends + 1, &statement(&fixture.hsm)),
    ] {
        let ask = Ask::BackUp(BackUp { word: Some(wrong), ..BackUp::default() });
        expect_error(nobody.ask(&mut fixture.hsm, ask), Error::WordRefused);
    }
    let right = fixture.hsm.authorization(ends, &statement(&fixture.hsm));
    let records = back_up(&mut fixture.hsm, &mut nobody, Some(right));
    let module = module(&fixture.hsm);
    assert!(restore(&module, &records, &fixture.key).unwrap().1.is_some());
}

/// The role for scheduled backups.
#[test]
fn an_appliance_user_backs_up_and_does_nothing_else() {
    let mut fixture = Fixture::new();
    fixture.hsm.create_user("nightly", Role::ApplianceUser);
    let mut nightly = fixture.hsm.log_in("nightly", Role::ApplianceUser);
    assert!(back_up(&mut fixture.hsm, &mut nightly, None).len() > 3);
    let naming = naming(&fixture.hsm, vec![recipient(&fixture.key)]);
    let template = flags(&[(AttributeType::Token, true)]);
    let generate = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(template) };
    for ask in [Ask::NameRecipients(naming), Ask::GenerateKey(generate)] {
        expect_error(nightly.ask(&mut fixture.hsm, ask), Error::RoleRefused);
    }
}
