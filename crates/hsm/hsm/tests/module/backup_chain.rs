//! Incremental backups, and the rotation of the keys that decrypt them.

use std::collections::BTreeMap;

use casemate_crypto::{Secret, hybrid};
use casemate_hsm::{EmptyModule, EmptyModuleReply, SystemEntropy};
use casemate_protocol::messages::provider::{
    Ancestry, BackUp, Bind, Change, ESCROW_SEEDS_CONTEXT, ListDrilled, Operation, RotateEscrowKey,
    RotateRecipient, WRAPPED_SEED_BYTES,
};
use casemate_protocol::messages::{
    Answer, Ask, BackupHeader, ChangeSettings, Empty, GenerateKey, JoinPolicy, ObjectAndTemplate,
    ObjectReference, Pin, Restore,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Role, Template, statements};
use prost::Message as _;

use crate::backup::{naming, recipient};
use crate::keys::{flags, plain};
use crate::one_hsm::{Connection, Hsm, describe, expect_done, expect_error};
use crate::provider::{Ca, ask, health, hosted, policy, write};

type Link = Vec<Vec<u8>>;

/// Returns the link after this header, or a full backup; none if nothing changed.
fn link_after(hsm: &mut Hsm, after: &[u8]) -> Result<Option<Link>, Error> {
    download(hsm, BackUp { after: after.to_vec(), ..BackUp::default() })
}

fn download(hsm: &mut Hsm, mut request: BackUp) -> Result<Option<Link>, Error> {
    let mut records = Vec::new();
    loop {
        let piece = match ask(hsm, Operation::BackUp(request.clone())) {
            Answer::BackupPiece(piece) => piece,
            Answer::Number(_) => return Ok(None),
            Answer::Error(error) => return Err(error.into()),
            answer => panic!("{}", describe(&answer)),
        };
        records.push(piece.record);
        if piece.last {
            return Ok(Some(records));
        }
        request = BackUp { backup: piece.backup, piece: request.piece + 1, ..BackUp::default() };
    }
}

/// A managed cluster that is being followed, and the service cluster with its escrow key.
struct Fixture {
    ca: Ca,
    service: Hsm,
    hsm: Hsm,
    user: Connection,
    chain: Vec<Link>,
}

impl Fixture {
    fn new() -> Self {
        let ca = Ca::new();
        let mut service = hosted(Bind { service: true, ..ca.binding(true) });
        let escrow_key = health(&mut service).escrow_key;
        let mut hsm = hosted(Bind { escrow_key, ..ca.binding(true) });
        hsm.create_user("app", Role::CryptoUser);
        let user = hsm.log_in("app", Role::CryptoUser);
        let chain = vec![link_after(&mut hsm, &[]).unwrap().unwrap()];
        Self { ca, service, hsm, user, chain }
    }

    /// Returns whether there was an increment.
    fn follow(&mut self) -> Result<bool, Error> {
        let link = link_after(&mut self.hsm, &self.chain.last().unwrap()[0])?;
        Ok(link.map(|link| self.chain.push(link)).is_some())
    }

    fn start_chain(&mut self) {
        self.chain = vec![link_after(&mut self.hsm, &[]).unwrap().unwrap()];
    }

    fn generate(&mut self, label: &[u8]) -> ObjectReference {
        let template = flags(&[(AttributeType::Token, true)])
            .with(Attribute::number(AttributeType::ValueLen, 32))
            .with(Attribute::new(AttributeType::Label, label));
        let request =
            GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(template) };
        match self.user.ask(&mut self.hsm, Ask::GenerateKey(request)) {
            Answer::Made(made) => made.object.unwrap(),
            answer => panic!("{}", describe(&answer)),
        }
    }

    fn empty(&self) -> EmptyModule {
        EmptyModule::new(self.hsm.hsm_numbered(9), Box::new(SystemEntropy)).unwrap().hosted()
    }

    fn unlock(&mut self, module: &EmptyModule) -> Vec<u8> {
        match write(&mut self.service, self.ca.rewrap(&self.chain[0][0], module)) {
            Answer::Rewrapped(key) => key,
            answer => panic!("{}", describe(&answer)),
        }
    }

    /// Drills the chain, and returns the labels of its keys.
    fn drill(&mut self) -> BTreeMap<u64, Vec<u8>> {
        let module = self.empty();
        let (key, restoration) = (self.unlock(&module), Secret::random(16).expose().to_vec());
        let start = Restore { restoration, key, drill: true, ..Restore::default() };
        assert!(send(&module, &self.chain.concat(), &start).unwrap().restored.is_none());
        listed(&module, &start.restoration)
    }
}

fn listed(module: &EmptyModule, restoration: &[u8]) -> BTreeMap<u64, Vec<u8>> {
    let mut labels = BTreeMap::new();
    loop {
        let after = labels.keys().last().copied().unwrap_or(0);
        let request = ListDrilled { restoration: restoration.to_vec(), after };
        let answer = module.answer_provider(Operation::ListDrilled(request)).reply.answer;
        let Some(Answer::DrilledKeys(page)) = answer else { panic!() };
        if page.keys.is_empty() {
            return labels;
        }
        assert!(page.keys.iter().all(|key| key.works));
        labels.extend(page.keys.into_iter().map(|key| (key.number, key.label)));
    }
}

fn send(
    module: &EmptyModule,
    records: &[Vec<u8>],
    start: &Restore,
) -> Result<EmptyModuleReply, Error> {
    for (piece, record) in (0..).zip(records) {
        let last = piece + 1 == records.len() as u64;
        let part = Restore { piece, record: record.clone(), last, ..start.clone() };
        let taken = module.answer_provider(Operation::Restore(part));
        match taken.reply.answer {
            Some(Answer::Error(error)) => return Err(error.into()),
            Some(Answer::Restored(_)) => return Ok(taken),
            _ => {}
        }
    }
    panic!("the last record was not answered with a report")
}

#[test]
fn a_chain_restores_the_state_at_its_last_link() {
    let mut fixture = Fixture::new();
    let mut expected = BTreeMap::new();
    let mut seed = 33_u64;
    let mut random = move |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(seed >> 40).unwrap() % bound
    };
    for step in 0..150 {
        let label = format!("key {step}").into_bytes();
        let number = expected.keys().nth(random(expected.len().max(1))).copied();
        let object = number.map(|number| ObjectReference { number, ..ObjectReference::default() });
        match (random(12), object) {
            (0..2, Some(object)) => {
                expected.remove(&object.number);
                expect_done(fixture.user.ask(&mut fixture.hsm, Ask::DestroyObject(object)));
            }
            (2..4, Some(object)) => {
                let template =
                    Template::default().with(Attribute::new(AttributeType::Label, &*label));
                expected.insert(object.number, label);
                let request = ObjectAndTemplate { object: Some(object), template: Some(template) };
                expect_done(fixture.user.ask(&mut fixture.hsm, Ask::SetAttributes(request)));
            }
            (4..7, _) => drop(fixture.follow().unwrap()),
            (7, _) if step % 3 == 0 => {
                fixture.follow().unwrap();
                assert_eq!(fixture.drill(), expected, "step {step}");
                fixture.start_chain();
            }
            _ => drop(expected.insert(fixture.generate(&label).number, label)),
        }
    }
    fixture.hsm.create_user("late", Role::CryptoUser);
    assert!(fixture.follow().unwrap());
    assert_eq!(fixture.drill(), expected);

    let module = fixture.empty();
    let start = Restore { key: fixture.unlock(&module), ..Restore::default() };
    let restored = send(&module, &fixture.chain.concat(), &start).unwrap().restored.unwrap();
    let mut restored = fixture.hsm.restored(*restored);
    restored.log_in("late", Role::CryptoUser);
    // A drill of the restored cluster shows that its keys were resealed.
    let old = std::mem::replace(&mut fixture.hsm, restored);
    assert_eq!(fixture.follow(), Err(Error::BackupChainEnded));
    assert_ne!(old.incarnation(), fixture.hsm.incarnation());
    fixture.start_chain();
    assert_eq!(fixture.drill(), expected);
}

#[test]
fn an_increment_holds_only_the_difference() {
    let mut fixture = Fixture::new();
    let audited = ChangeSettings { audit_key_use: Some(true), ..ChangeSettings::default() };
    fixture
        .hsm
        .log_in("admin", Role::Admin)
        .ask(&mut fixture.hsm, Ask::ChangeSettings(audited));
    // More than one piece.
    for _ in 0..2_500 {
        fixture.generate(b"old");
    }
    assert_eq!((fixture.follow(), fixture.follow()), (Ok(true), Ok(false)));
    assert!(fixture.chain[1].len() > 3);
    assert!(fixture.hsm.reader.has_reported_usage(), "following must not cause writes");
    fixture.generate(b"new");
    assert_eq!((fixture.follow(), fixture.follow()), (Ok(true), Ok(false)));
    let bytes = fixture.chain[2].concat().len();
    assert!(bytes < 2_000, "{bytes} bytes");
    assert_eq!(fixture.drill().len(), 2_501);
}

#[test]
fn a_chain_survives_a_restart_unless_a_snapshot_passed_it() {
    let mut fixture = Fixture::new();
    fixture.generate(b"replayed");
    fixture.hsm = fixture.hsm.restart(false);
    assert_eq!(fixture.follow(), Ok(true));
    fixture.hsm = fixture.hsm.restart(true);
    assert_eq!(fixture.follow(), Ok(false));
    fixture.hsm.create_user("one", Role::CryptoUser);
    assert_eq!(fixture.follow(), Ok(true));
    assert_eq!(fixture.drill().len(), 1);
    fixture.hsm.create_user("two", Role::CryptoUser);
    fixture.hsm = fixture.hsm.restart(true);
    assert_eq!(fixture.follow(), Err(Error::BackupChainEnded));
}

#[test]
fn a_missing_changed_reordered_or_foreign_link_restores_nothing() {
    let mut fixture = Fixture::new();
    fixture.generate(b"first");
    let sibling = link_after(&mut fixture.hsm, &fixture.chain[0][0]).unwrap().unwrap();
    for label in [b"second", b"third!"] {
        fixture.generate(label);
        fixture.follow().unwrap();
    }
    let [full, one, two] = &fixture.chain.clone()[..] else { panic!() };
    let chains =
        [vec![full, two], vec![full, two, one], vec![full, one, one], vec![full, &sibling, two]];
    let mut wrong: Vec<Link> =
        chains.into_iter().map(|links| links.into_iter().flatten().cloned().collect()).collect();
    let whole = fixture.chain.concat();
    for at in full.len() - 1..whole.len() {
        let (mut changed, mut shorter) = (whole.clone(), whole.clone());
        changed[at][whole[at].len() / 2] ^= 1;
        shorter.remove(at);
        wrong.extend([changed, shorter]);
    }
    let module = fixture.empty();
    let start = Restore { key: fixture.unlock(&module), ..Restore::default() };
    for (case, records) in wrong.iter().enumerate() {
        assert_eq!(send(&module, records, &start).err(), Some(Error::BackupDamaged), "case {case}");
    }
    assert!(send(&module, &whole, &start).unwrap().restored.is_some());
}

#[test]
fn a_header_that_was_altered_continues_no_chain() {
    let mut fixture = Fixture::new();
    let header = BackupHeader::decode(&*fixture.chain[0][0]).unwrap();
    let foreign = link_after(&mut fixture.service, &[]).unwrap().unwrap().remove(0);
    let moved = BackupHeader { index: header.index - 1, ..header.clone() }.encode_to_vec();
    let bare = BackupHeader { cursor: Vec::new(), ..header }.encode_to_vec();
    for after in [foreign, moved, bare, vec![0xff; 9]] {
        assert_eq!(link_after(&mut fixture.hsm, &after), Err(Error::BackupChainEnded));
    }
}

#[test]
fn new_recipients_and_a_new_masking_key_end_the_chain() {
    let mut fixture = Fixture::new();
    let mut admin = fixture.hsm.log_in("admin", Role::Admin);
    let request = naming(&fixture.hsm, vec![recipient(&hybrid::PrivateKey::generate().unwrap())]);
    expect_done(admin.ask(&mut fixture.hsm, Ask::NameRecipients(request)));
    assert_eq!(fixture.follow(), Err(Error::BackupChainEnded));
    fixture.start_chain();
    expect_done(admin.ask(&mut fixture.hsm, Ask::RotateMaskingKey(Empty {})));
    let renewal = fixture.hsm.reader.new_masking_key(fixture.hsm.now).unwrap().unwrap();
    fixture.hsm.commit_proposal(renewal);
    assert_eq!(fixture.follow(), Err(Error::BackupChainEnded));
}

#[test]
fn a_customers_unlock_outlasts_an_interrupted_upload_and_shows_the_provider_no_key() {
    let mut fixture = Fixture::new();
    let customer = hybrid::PrivateKey::generate().unwrap();
    let mut admin = fixture.hsm.log_in("admin", Role::Admin);
    let request = naming(&fixture.hsm, vec![recipient(&customer)]);
    expect_done(admin.ask(&mut fixture.hsm, Ask::NameRecipients(request)));
    let custody = fixture.hsm.signed_policy(policy(JoinPolicy::Approved));
    admin.ask(&mut fixture.hsm, custody);
    fixture.start_chain();
    fixture.generate(b"private");
    fixture.follow().unwrap();

    let (module, records) = (fixture.empty(), fixture.chain.concat());
    let key = crate::backup::key_for(&module, &records[0], &customer, false).unwrap();
    let drill =
        Restore { restoration: vec![1], key: key.clone(), drill: true, ..Restore::default() };
    send(&module, &records, &drill).unwrap();
    assert_eq!(listed(&module, &[1]), BTreeMap::new());

    let part = |piece: usize| {
        let (record, last) = (records[piece].clone(), piece + 1 == records.len());
        let key = if piece == 0 { key.clone() } else { Vec::new() };
        let part = Restore { piece: piece as u64, record, last, key, ..Restore::default() };
        module.answer_provider(Operation::Restore(part))
    };
    (0..5).for_each(|piece| expect_done(part(piece).reply.answer.unwrap()));
    assert!((1..records.len()).find_map(|piece| part(piece).restored).is_some());
}

#[test]
fn a_survivors_backup_includes_the_writes_in_its_log_that_it_has_not_applied() {
    let mut fixture = Fixture::new();
    fixture.generate(b"applied");
    let mut survivor = fixture.hsm.restart(true);
    let applied = survivor.applier.index();
    fixture.generate(b"acknowledged");
    // The log may start before the replica's index, and end with an entry that does not unseal.
    let log = fixture.hsm.log[fixture.hsm.log.len() - 2..].iter().map(Vec::as_slice);
    let log: Vec<_> = log.chain([&b"unreadable"[..]]).map(Into::into).collect();
    survivor.reader.ask_unapplied(move || (applied - 1, log.clone()));
    let request = BackUp { local: true, ..BackUp::default() };
    fixture.chain = vec![download(&mut survivor, request).unwrap().unwrap()];
    let header = BackupHeader::decode(&*fixture.chain[0][0]).unwrap();
    assert_eq!((header.index, header.unconfirmed), (applied + 1, 1));
    assert_eq!(
        fixture.drill().into_values().collect::<Vec<_>>(),
        [&b"applied"[..], b"acknowledged"]
    );
    assert_eq!(survivor.reader.index().0, applied);
    assert_eq!(fixture.follow(), Ok(false), "the chain continues where the write was committed");
}

fn escrow_rotation(hsm: &Hsm, ca: &Ca, generation: u32) -> Change {
    let statement = statements::escrow_rotation(hsm.cluster(), hsm.incarnation(), generation);
    let signature = ca.sign(&statement);
    Change::RotateEscrowKey(RotateEscrowKey { generation, signature, seed: vec![0; 32] })
}

fn recipient_rotation(hsm: &mut Hsm, ca: &Ca, key: &[u8]) -> Change {
    let current = health(hsm).recipient_key;
    let statement = statements::recipient_rotation(hsm.cluster(), hsm.incarnation(), &current, key);
    Change::RotateRecipient(RotateRecipient { key: key.to_vec(), signature: ca.sign(&statement) })
}

#[test]
fn an_old_copy_of_the_service_cluster_cannot_derive_a_rotated_escrow_key() {
    let mut fixture = Fixture::new();
    fixture.generate(b"kept");
    fixture.follow().unwrap();
    let (mut copy, first) =
        (fixture.service.restart(true), health(&mut fixture.service).escrow_key);
    let Fixture { ca, service, hsm, .. } = &mut fixture;
    let foreign = escrow_rotation(service, &Ca::new(), 1);
    expect_error(write(service, foreign), Error::ProviderSignatureInvalid);
    expect_error(write(service, escrow_rotation(service, ca, 2)), Error::SettingInvalid);
    expect_error(write(hsm, escrow_rotation(hsm, ca, 1)), Error::SettingInvalid);
    let rotation = escrow_rotation(service, ca, 1);
    expect_done(write(service, rotation.clone()));
    let second = health(service).escrow_key;
    expect_done(write(service, rotation.clone()));
    expect_done(write(&mut copy, rotation));
    *service = service.restart(true);
    assert_eq!((health(service).escrow_generation, &health(service).escrow_key), (1, &second));
    assert!(second != first && second != health(&mut copy).escrow_key);

    let foreign = recipient_rotation(hsm, &Ca::new(), &second);
    expect_error(write(hsm, foreign), Error::ProviderSignatureInvalid);
    let invalid = recipient_rotation(hsm, ca, &[1; 9]);
    expect_error(write(hsm, invalid), Error::RecipientInvalid);
    let (replay, rotation) =
        (recipient_rotation(hsm, ca, &first), recipient_rotation(hsm, ca, &second));
    expect_done(write(hsm, rotation));
    expect_error(write(hsm, replay), Error::ProviderSignatureInvalid);

    assert_eq!(fixture.follow(), Err(Error::BackupChainEnded));
    assert_eq!(fixture.drill().len(), 1, "the earlier key still opens the earlier chain");
    fixture.start_chain();
    assert_eq!(fixture.drill().len(), 1);
    let request = fixture.ca.rewrap(&fixture.chain[0][0], &fixture.empty());
    expect_error(write(&mut copy, request), Error::BackupNotEscrowed);
}

impl Fixture {
    fn run_on(&mut self, hsm: Hsm) {
        self.hsm = hsm;
        self.user = self.hsm.log_in("app", Role::CryptoUser);
    }

    fn ancestry_of_the_links(&mut self) -> Vec<u64> {
        let compare =
            |link: &Link| match ask(&mut self.hsm, Operation::CompareBackup(link[0].clone())) {
                Answer::Number(number) => number,
                answer => panic!("{}", describe(&answer)),
            };
        self.chain.iter().map(compare).collect()
    }
}

#[test]
fn a_rollback_is_told_from_progress_at_any_index_and_after_a_snapshot() {
    let mut fixture = Fixture::new();
    let earlier = fixture.hsm.restart(false);
    for label in [b"a", b"b", b"c"] {
        fixture.generate(label);
    }
    assert!(fixture.follow().unwrap());
    assert_eq!(fixture.ancestry_of_the_links(), [Ancestry::Ancestor as u64; 2]);
    fixture.run_on(earlier);
    let expected = [Ancestry::Ancestor as u64, Ancestry::Diverged as u64];
    for _ in 0..5 {
        assert_eq!(fixture.ancestry_of_the_links(), expected);
        fixture.generate(b"other");
    }
    fixture.run_on(fixture.hsm.restart(true));
    assert_eq!(fixture.ancestry_of_the_links(), expected);
}

#[test]
fn a_pin_reaches_only_its_own_object_after_a_rollback() {
    let mut fixture = Fixture::new();
    let earlier = fixture.hsm.restart(false);
    let generate = |it: &mut Fixture| {
        it.generate(b"key");
        let Answer::Found(found) = it.user.ask(&mut it.hsm, Ask::FindObjects(<_>::default()))
        else {
            panic!()
        };
        ObjectReference::token(found.numbers[0], Some(Pin::Fingerprint(found.fingerprints[0])))
    };
    let old = generate(&mut fixture);
    fixture.run_on(earlier);
    let new = generate(&mut fixture);
    assert_eq!(old.number, new.number);
    let mut destroy = |it| fixture.user.ask(&mut fixture.hsm, Ask::DestroyObject(it));
    expect_error(
        destroy(ObjectReference::token(new.number, Some(Pin::Id(0)))),
        Error::ObjectNotFound,
    );
    expect_error(destroy(old), Error::ObjectNotFound);
    expect_done(destroy(new));
}

#[test]
fn an_escrow_key_reaches_a_clone_only_through_the_recovery_key_and_the_authority() {
    let (ca, recovery) = (Ca::new(), hybrid::PrivateKey::generate().unwrap());
    let escrow_key = recovery.public_key().to_vec();
    let mut service = hosted(Bind { service: true, escrow_key, ..ca.binding(true) });
    let (mut earlier, rotation) = (service.restart(true), escrow_rotation(&service, &ca, 1));
    expect_done(write(&mut service, rotation));
    let mut export = |destination: &[u8]| {
        let answer = ask(&mut service, Operation::ExportEscrowSeeds(destination.to_vec()));
        let Answer::Rewrapped(sealed) = answer else { panic!("{}", describe(&answer)) };
        recovery.open(ESCROW_SEEDS_CONTEXT, &sealed).unwrap().expose().to_vec()
    };
    let (own, foreign) = (export(earlier.incarnation().as_bytes()), export(&[0; 16]));
    assert_eq!(own.len(), WRAPPED_SEED_BYTES);
    let mut import = |ca: &Ca, seed: &[u8]| {
        let Change::RotateEscrowKey(request) = escrow_rotation(&earlier, ca, 1) else { panic!() };
        ask(
            &mut earlier,
            Operation::ImportEscrowSeed(RotateEscrowKey { seed: seed.to_vec(), ..request }),
        )
    };
    expect_error(import(&ca, &foreign), Error::ReplicaInvalid);
    expect_error(import(&Ca::new(), &own), Error::ProviderSignatureInvalid);
    expect_done(import(&ca, &own));
    assert!(matches!(import(&ca, &own), Answer::Number(_)));
    assert_eq!(health(&mut earlier).escrow_key, health(&mut service).escrow_key);
}
