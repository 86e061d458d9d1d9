//! Backups: who may make and open one, what of it must be whole, and what a restored cluster is.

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
    NameRecipients { recipients, word: Some(hsm.word(ends, &statement)) }
}

struct Scene {
    hsm: Hsm,
    admin: Connection,
    user: Connection,
    key: hybrid::PrivateKey,
}

impl Scene {
    fn new() -> Self {
        let mut hsm = Hsm::active();
        let admin = hsm.log_in("admin", Role::Admin);
        let user = hsm.log_in("app", Role::CryptoUser);
        let key = hybrid::PrivateKey::generate().unwrap();
        let mut scene = Self { hsm, admin, user, key };
        let naming = naming(&scene.hsm, vec![recipient(&scene.key)]);
        expect_done(scene.admin.ask(&mut scene.hsm, Ask::NameRecipients(naming)));
        scene
    }

    /// With objects that fill more than one chunk.
    fn filled() -> Self {
        let mut scene = Self::new();
        for number in 0..20_u8 {
            let template = flags(&[(AttributeType::Token, true)])
                .with(Attribute::number(AttributeType::Class, ObjectClass::Data.number()))
                .with(Attribute::new(AttributeType::Label, vec![b'a' + number]))
                .with(Attribute::new(AttributeType::Value, vec![number; 60_000]));
            let answer = scene.user.ask(&mut scene.hsm, Ask::CreateObject(template));
            assert!(matches!(answer, Answer::Made(_)), "{}", describe(&answer));
        }
        scene.secret();
        scene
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
    EmptyModule::new(hsm.newcomer_at(9), Box::new(SystemEntropy)).unwrap()
}

fn ask(module: &EmptyModule, ask: Ask) -> (Answer, Option<Box<Restored>>) {
    let request = Request { ask: Some(ask), ..Request::default() }.encode_to_vec();
    let taken = module.answer(request.into());
    (taken.reply.answer.unwrap(), taken.restored)
}

/// Seals the file's key for a module, as the customer's software does.
pub(crate) fn key_for(
    module: &EmptyModule,
    header: &[u8],
    key: &hybrid::PrivateKey,
    drill: bool,
) -> Option<Vec<u8>> {
    let (Answer::JoinRequests(said), None) = ask(module, Ask::Module(Empty {})) else { panic!() };
    let said = &said.requests[0];
    let read = BackupHeader::decode(header).ok()?;
    let context = statements::backup(&read);
    let opened = read.keys.iter().find_map(|sealed| key.open(&context, &sealed.sealed).ok())?;
    let bound = statements::restore(&digest::sha256(&[header]), said, drill);
    Some(hybrid::seal(&said.receiving_key, &bound, opened.expose()).unwrap())
}

/// Hands all records over; returns how it ended.
fn hand_over(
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
        };
        match ask(module, Ask::Restore(part)) {
            (Answer::Error(error), None) => return Err(error.into()),
            (Answer::Restored(report), restored) => return Ok((report, restored)),
            (Answer::Done(_), None) => {}
            (answer, _) => panic!("{}", describe(&answer)),
        }
    }
    panic!("the last record was the last")
}

fn restore(
    module: &EmptyModule,
    records: &[Vec<u8>],
    key: &hybrid::PrivateKey,
) -> Result<(Report, Option<Box<Restored>>), Error> {
    let key = key_for(module, &records[0], key, false).ok_or(Error::BackupDamaged)?;
    hand_over(module, records, key, false)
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
fn only_the_customer_says_who_can_open_backups() {
    let mut hsm = Hsm::active();
    let mut admin = hsm.log_in("admin", Role::Admin);
    let first = Ask::BackUp(BackUp::default());
    expect_error(admin.ask(&mut hsm, first.clone()), Error::RecipientsMissing);
    let key = hybrid::PrivateKey::generate().unwrap();
    let right = naming(&hsm, vec![recipient(&key)]);
    let mut user = hsm.log_in("app", Role::CryptoUser);
    expect_error(user.ask(&mut hsm, Ask::NameRecipients(right.clone())), Error::RoleRefused);
    let other = Hsm::active();
    let over = {
        let ends = hsm.now.seconds();
        let statement =
            statements::recipients(hsm.cluster(), hsm.incarnation(), &right.recipients, ends);
        NameRecipients { word: Some(hsm.word(ends, &statement)), ..right.clone() }
    };
    let mine = hybrid::PrivateKey::generate().unwrap();
    let another_key = NameRecipients { recipients: vec![recipient(&mine)], ..right.clone() };
    let nobodys = NameRecipients { word: None, ..right.clone() };
    let foreign = naming(&other, vec![recipient(&key)]);
    for wrong in [over, another_key, nobodys, foreign] {
        expect_error(admin.ask(&mut hsm, Ask::NameRecipients(wrong)), Error::WordRefused);
    }
    let named = |name: &str| Recipient { name: name.to_owned(), ..recipient(&key) };
    let keyless = Recipient { key: vec![1; 9], ..recipient(&key) };
    let crowd = vec![recipient(&key); limits::RECIPIENTS_MAX + 1];
    for senseless in [vec![], vec![keyless], vec![named("")], vec![named("a\n")], crowd] {
        let senseless = Ask::NameRecipients(naming(&hsm, senseless));
        expect_error(admin.ask(&mut hsm, senseless), Error::RecipientInvalid);
    }
    expect_done(admin.ask(&mut hsm, Ask::NameRecipients(right)));
    assert_eq!(status(&mut hsm).backup_recipients, ["the safe"]);
    assert_eq!(status(&mut hsm.restart(true)).backup_recipients, ["the safe"]);
    expect_error(user.ask(&mut hsm, first), Error::RoleRefused);
}

#[test]
fn a_restored_cluster_has_the_same_users_passwords_keys_and_settings() {
    let mut scene = Scene::filled();
    let secret = scene.secret();
    let ec =
        Template::default().with(Attribute::new(AttributeType::EcParams, Curve::P256.ec_params()));
    let private = scene.pair(Mechanism::EcKeyPairGen, ec);
    let tag = sign(&mut scene.hsm, &mut scene.user, &secret, Mechanism::Sha256Hmac);
    let strict = ChangeSettings {
        majority: Some(Majority::Strict as u32),
        isolation_limit_seconds: Some(77),
        ..ChangeSettings::default()
    };
    let answer = scene.admin.ask(&mut scene.hsm, Ask::ChangeSettings(strict));
    assert!(matches!(answer, Answer::Settings(_)), "{}", describe(&answer));
    let settings = settings_of(&mut scene.hsm);
    let before = status(&mut scene.hsm);
    let records = scene.back_up();
    assert!(records.len() > 4, "{} records", records.len());
    // What comes later is not in it.
    scene.secret();
    let module = module(&scene.hsm);
    let (report, restored) = restore(&module, &records, &scene.key).unwrap();
    assert_eq!((report.objects, report.users), (before.objects, before.users));
    let mut again = scene.hsm.restored(*restored.unwrap());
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
    // It goes on from there, and so do those that start on its snapshot or join it.
    again.create_user("later", Role::CryptoUser);
    let mut restarted = again.restart(true);
    assert_eq!(restarted.state_hash(), again.state_hash());
    let mut user = restarted.log_in("later", Role::CryptoUser);
    assert!(matches!(user.ask(&mut restarted, Ask::LogOut(Empty {})), Answer::Done(_)));
}

#[test]
fn what_the_old_incarnation_gave_is_void_in_the_new_one() {
    let mut scene = Scene::new();
    let mut first = scene.hsm.connect();
    let log_in = casemate_protocol::messages::LogIn {
        user: "app".to_owned(),
        password: PASSWORD.to_owned(),
        role: Role::CryptoUser.number(),
        client: vec![7; 16],
    };
    let Answer::LoggedIn(ticket) = first.ask(&mut scene.hsm, Ask::LogIn(log_in)) else { panic!() };
    let records = scene.back_up();
    let lost = scene.secret();
    let module = module(&scene.hsm);
    let (_, restored) = restore(&module, &records, &scene.key).unwrap();
    let mut again = scene.hsm.restored(*restored.unwrap());
    let mut thief = again.connect();
    expect_error(
        thief.use_ticket(&mut again, &ticket.ticket, &ticket.secret),
        Error::ClusterRestored,
    );
    // A program that still knows the number of a lost key is not given another key under it.
    let mut user = again.log_in("app", Role::CryptoUser);
    let first = make_secret(&mut again, &mut user);
    assert!(first.number > lost.number, "{} and {}", first.number, lost.number);
    let delete = |key: &ObjectReference| Ask::DestroyObject(key.clone());
    expect_error(user.ask(&mut again, delete(&lost)), Error::ObjectNotFound);
    expect_done(user.ask(&mut again, delete(&first)));
    let nonsense = UseTicket::default();
    expect_error(thief.ask(&mut again, Ask::UseTicket(nonsense)), Error::TicketInvalid);
    // An HSM of the cluster that was does not come back, and its log does not open.
    let old = scene.hsm.reader.members();
    assert!(again.reader.members().iter().all(|member| !old.contains(member)));
    let entry = scene.hsm.log.last().unwrap().clone();
    again.commit(entry);
    assert_eq!(again.applier.unreadable(), 1);
}

/// Every record flipped at its front, middle and end; each left out; neighbours exchanged; each from another backup of the very same
/// state; the end missing. Nothing stays behind: afterwards the right one is taken.
#[test]
fn a_backup_is_refused_whole_whatever_is_wrong_with_it() {
    let mut scene = Scene::filled();
    let (right, other) = (scene.back_up(), scene.back_up());
    assert_eq!(right.len(), other.len());
    let module = module(&scene.hsm);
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
            cases.push((format!("cut behind record {place}"), right[..=place].to_vec()));
        }
        let mut twice = right.clone();
        twice.insert(place, right[place].clone());
        cases.push((format!("record {place} twice"), twice));
    }
    for (what, records) in cases {
        let ended = restore(&module, &records, &scene.key);
        assert!(ended.is_err(), "{what}");
    }
    assert!(restore(&module, &right, &scene.key).unwrap().1.is_some());
}

#[test]
fn only_its_recipient_opens_it_and_only_for_one_module_and_one_purpose() {
    let mut scene = Scene::new();
    let records = scene.back_up();
    let (right, other) = (module(&scene.hsm), module(&scene.hsm));
    assert_ne!(right.fingerprint(), other.fingerprint());
    let stranger = hybrid::PrivateKey::generate().unwrap();
    assert!(key_for(&right, &records[0], &stranger, false).is_none());
    let key = key_for(&right, &records[0], &scene.key, false).unwrap();
    let for_drill = key_for(&right, &records[0], &scene.key, true).unwrap();
    let refused = |module, key: &Vec<u8>, drill| {
        hand_over(module, &records, key.clone(), drill).err() == Some(Error::BackupDamaged)
    };
    assert!(refused(&other, &key, false));
    assert!(refused(&right, &key, true));
    assert!(refused(&right, &for_drill, false));
    assert!(hand_over(&right, &records, key, false).unwrap().1.is_some());
}

/// Whoever knows the recipient's public key can seal what he likes for him. He does not have the cluster's key.
#[test]
fn a_file_that_the_clusters_key_did_not_sign_is_refused() {
    let mut scene = Scene::new();
    let mut records = scene.back_up();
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
    let module = module(&scene.hsm);
    let refused = restore(&module, &records, &scene.key).err();
    assert_eq!(refused, Some(Error::BackupDamaged));
}

#[test]
fn a_drill_tries_each_key_inside_and_keeps_nothing() {
    let mut scene = Scene::new();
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
        scene.pair(mechanism, public);
    }
    scene.secret();
    let aes =
        flags(&[(AttributeType::Token, true)]).with(Attribute::number(AttributeType::ValueLen, 32));
    let aes = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(aes) };
    assert!(matches!(scene.user.ask(&mut scene.hsm, Ask::GenerateKey(aes)), Answer::Made(_)));
    let records = scene.back_up();
    let module = module(&scene.hsm);
    let key = key_for(&module, &records[0], &scene.key, true).unwrap();
    let (report, restored) = hand_over(&module, &records, key, true).unwrap();
    assert!(restored.is_none());
    assert_eq!((report.keys, report.faulty), (16, vec![]));
    // Nobody logs in to a module that drills, and it does nothing for anybody.
    let (answer, _) = ask(&module, Ask::Random(8));
    expect_error(answer, Error::ClusterMissing);
    assert!(restore(&module, &records, &scene.key).unwrap().1.is_some());
}

#[test]
fn an_hsm_with_a_cluster_takes_no_backup() {
    let mut scene = Scene::new();
    let part = Restore { restoration: vec![1; 16], ..Restore::default() };
    for ask in [Ask::Restore(part), Ask::Module(Empty {})] {
        expect_error(scene.admin.ask(&mut scene.hsm, ask.clone()), Error::ClusterPresent);
        let mut nobody = scene.hsm.connect();
        expect_error(nobody.ask(&mut scene.hsm, ask), Error::ClusterPresent);
    }
}

/// A reply may be lost on either way: the same piece is asked for, or handed over, again.
#[test]
fn a_piece_that_was_lost_is_sent_again() {
    let mut scene = Scene::new();
    let mut records = Vec::new();
    let mut request = BackUp::default();
    loop {
        let first = piece(&mut scene.hsm, &mut scene.admin, request.clone());
        request.backup.clone_from(&first.backup);
        let again = piece(&mut scene.hsm, &mut scene.admin, request.clone());
        assert_eq!(first, again);
        records.push(first.record);
        if first.last {
            break;
        }
        request.piece += 1;
    }
    let beyond = BackUp { piece: request.piece + 1, ..request.clone() };
    expect_error(scene.admin.ask(&mut scene.hsm, Ask::BackUp(beyond)), Error::BackupUnknown);
    let module = module(&scene.hsm);
    let key = key_for(&module, &records[0], &scene.key, false).unwrap();
    let mut whole = None;
    for (number, record) in records.iter().enumerate() {
        let part = Restore {
            restoration: vec![5; 16],
            piece: u64::try_from(number).unwrap(),
            record: record.clone(),
            last: number + 1 == records.len(),
            key: if number == 0 { key.clone() } else { Vec::new() },
            drill: false,
        };
        let (first, restored) = ask(&module, Ask::Restore(part.clone()));
        let (again, none) = ask(&module, Ask::Restore(part));
        assert!(first == again && none.is_none(), "record {number}");
        whole = whole.or(restored);
    }
    assert!(whole.is_some());
}

#[test]
fn backups_under_way_are_bounded_and_forgotten() {
    let mut scene = Scene::new();
    let first = BackUp::default();
    let begun = piece(&mut scene.hsm, &mut scene.admin, first.clone());
    for _ in 1..limits::BACKUPS_MAX {
        piece(&mut scene.hsm, &mut scene.admin, first.clone());
    }
    let answer = scene.admin.ask(&mut scene.hsm, Ask::BackUp(first.clone()));
    expect_error(answer, Error::Busy(1_000));
    scene.hsm.now = scene.hsm.now.after_ms(limits::BACKUP_IDLE_MS + 1);
    piece(&mut scene.hsm, &mut scene.admin, first);
    let next = BackUp { backup: begun.backup, piece: 1, ..BackUp::default() };
    expect_error(scene.admin.ask(&mut scene.hsm, Ask::BackUp(next)), Error::BackupUnknown);
}

/// Where no majority is left nobody can log in: then the customer's signature does it.
#[test]
fn what_is_left_is_backed_up_by_the_customers_word() {
    let mut scene = Scene::new();
    let ends = scene.hsm.now.seconds() + 60;
    let statement = |hsm: &Hsm| statements::rescue(hsm.cluster(), hsm.incarnation(), ends);
    let mut nobody = scene.hsm.connect();
    let other = Hsm::active();
    for wrong in [
        other.word(ends, &statement(&scene.hsm)),
        scene.hsm.word(ends, &statement(&other)),
        scene.hsm.word(ends + 1, &statement(&scene.hsm)),
    ] {
        let ask = Ask::BackUp(BackUp { word: Some(wrong), ..BackUp::default() });
        expect_error(nobody.ask(&mut scene.hsm, ask), Error::WordRefused);
    }
    let right = scene.hsm.word(ends, &statement(&scene.hsm));
    let records = back_up(&mut scene.hsm, &mut nobody, Some(right));
    let module = module(&scene.hsm);
    assert!(restore(&module, &records, &scene.key).unwrap().1.is_some());
}

/// A log-in for a schedule: it backs up, and does nothing else.
#[test]
fn an_appliance_user_backs_up_and_does_nothing_else() {
    let mut scene = Scene::new();
    scene.hsm.create_user("nightly", Role::ApplianceUser);
    let mut nightly = scene.hsm.log_in("nightly", Role::ApplianceUser);
    assert!(back_up(&mut scene.hsm, &mut nightly, None).len() > 3);
    let naming = naming(&scene.hsm, vec![recipient(&scene.key)]);
    let template = flags(&[(AttributeType::Token, true)]);
    let generate = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(template) };
    for ask in [Ask::NameRecipients(naming), Ask::GenerateKey(generate)] {
        expect_error(nightly.ask(&mut scene.hsm, ask), Error::RoleRefused);
    }
}
