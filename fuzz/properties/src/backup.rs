//! Backups: a file that somebody else kept, and records that somebody hands to a module without a cluster.

use std::cell::RefCell;
use std::time::Duration;

use casemate_client::Trust;
use casemate_client::backup::{MAGIC, Records, check};
use casemate_crypto::{Secret, aes, digest, hybrid};
use casemate_hsm::EmptyModule;
use casemate_protocol::messages::{
    Answer, Ask, BackupHeader, Empty, JoinRequest, Request, Restore,
};
use casemate_protocol::statements;
use prost::Message as _;

use crate::fixture::{Fixture, NOW, change};

/// A backup, all that its owner knows of it, and a module that would take it.
struct Scene {
    trust: Trust,
    records: Vec<Vec<u8>>,
    increment: Vec<Vec<u8>>,
    /// The key of the file.
    key: Secret,
    module: EmptyModule,
    said: JoinRequest,
    restorations: u64,
}

fn file(records: &[Vec<u8>]) -> Vec<u8> {
    let length = |record: &Vec<u8>| u32::try_from(record.len()).unwrap().to_be_bytes();
    let records = records.iter().flat_map(|record| [&length(record)[..], record].concat());
    MAGIC.into_iter().chain(records).collect()
}

impl Scene {
    fn new() -> Self {
        let mut hsm = Fixture::with_keys();
        let owner = hybrid::PrivateKey::generate().unwrap();
        let records = hsm.back_up(owner.public_key());
        let header = BackupHeader::decode(records[0].as_slice()).unwrap();
        let key = owner.open(&statements::backup(&header), &header.keys[0].sealed).unwrap();
        let module = hsm.empty_module();
        let mut scene = Self {
            trust: hsm.trust(),
            increment: hsm.increment(&records[0]),
            records,
            key,
            module,
            said: JoinRequest::default(),
            restorations: 0,
        };
        let Answer::JoinRequests(said) = scene.ask(Ask::Module(Empty {})) else {
            panic!("no word")
        };
        scene.said = said.requests.into_iter().next().unwrap();
        scene
    }

    fn ask(&self, ask: Ask) -> Answer {
        let request = Request { ask: Some(ask), ..Request::default() }.encode_to_vec();
        self.module.answer(request.into()).reply.answer.unwrap()
    }

    /// Hands records over, with the right key whatever they are; returns whether they became a cluster.
    fn restores(&mut self, records: &[Vec<u8>], drill: bool) -> bool {
        let Some(header) = records.first() else { return false };
        self.restorations += 1;
        let bound = statements::restore(&digest::sha256(&[header]), &self.said, drill);
        let key = hybrid::seal(&self.said.receiving_key, &bound, self.key.expose()).unwrap();
        for (piece, record) in (0..).zip(records) {
            let part = Restore {
                restoration: self.restorations.to_be_bytes().to_vec(),
                piece,
                record: record.clone(),
                last: piece + 1 == u64::try_from(records.len()).unwrap(),
                key: if piece == 0 { key.clone() } else { Vec::new() },
                drill,
                ..Restore::default()
            };
            match self.ask(Ask::Restore(part)) {
                Answer::Done(_) => {}
                Answer::Restored(_) => return true,
                _ => return false,
            }
        }
        false
    }

    /// Changes what is inside one record, and seals all of them again by the key of the file: who has that and not the cluster's.
    fn forge(&self, link: &[Vec<u8>], which: u8, changes: &[u8]) -> Vec<Vec<u8>> {
        let [header, sealed @ .., end] = link else { panic!("no backup") };
        let which = usize::from(which) % (sealed.len() + 1);
        let edit = |number: usize, bytes: &mut Vec<u8>| match changes.split_first() {
            _ if number != which => {}
            Some((255, other)) => *bytes = other.to_vec(),
            _ => change(bytes, changes),
        };
        let bound = |header: &[u8], number: usize| {
            statements::backup_piece(&digest::sha256(&[header]), u64::try_from(number).unwrap())
        };
        let mut forged = vec![header.clone()];
        edit(0, &mut forged[0]);
        for (number, piece) in (1..).zip(sealed) {
            let opened = aes::open_gcm_once(self.key.expose(), &bound(header, number), piece);
            let (mut inside, mut again) = (opened.unwrap().expose().to_vec(), Vec::new());
            edit(number, &mut inside);
            aes::seal_gcm_once(self.key.expose(), &bound(&forged[0], number), &inside, &mut again)
                .unwrap();
            forged.push(again);
        }
        forged.push(end.clone());
        forged
    }

    fn takes_only_the_original_increment(&mut self, which: u8, changes: &[u8], drill: bool) {
        let forged = self.forge(&self.increment, which, changes);
        // The pieces of a forgery have other IVs, even if nothing else differs.
        assert!(
            !self.restores(&[self.records.clone(), forged].concat(), drill),
            "a forged increment was taken"
        );
        assert!(self.restores(&[self.records.clone(), self.increment.clone()].concat(), drill));
    }
}

/// A backup's file with any bytes in it: whoever holds it and the module that gets its records take the original, and nothing else. The
/// first byte says what is changed: the file, as for [`sealed`](crate::sealed); all of it; all behind its first bytes; or what is inside one
/// of its records, which the second byte chooses (from 128 on, of an increment). A first byte from 128 on makes it a drill.
pub fn backup(input: &[u8]) {
    thread_local! {
        static SCENE: RefCell<Option<Scene>> = const { RefCell::new(None) };
    }
    SCENE.with_borrow_mut(|slot| {
        let scene = slot.get_or_insert_with(Scene::new);
        let drill = input.first().is_some_and(|how| *how >= 128);
        if let [how, which @ 128..=255, changes @ ..] = input
            && how % 4 == 3
        {
            return scene.takes_only_the_original_increment(*which, changes, drill);
        }
        let original = file(&scene.records);
        let mut found = original.clone();
        match input {
            [] => {}
            [how, rest @ ..] => match (how % 4, rest) {
                (0, _) => change(&mut found, rest),
                (1, _) => found = rest.to_vec(),
                (2, _) => found = [&MAGIC[..], rest].concat(),
                (_, [which, changes @ ..]) => {
                    found = file(&scene.forge(&scene.records, *which, changes));
                }
                (_, []) => {}
            },
        }
        let is_checked =
            check(found.as_slice(), &scene.trust, Duration::from_millis(NOW.0)).is_ok();
        let records = Records::open(found.as_slice()).into_iter().flatten();
        let records: Vec<_> = records.map_while(Result::ok).collect();
        let is_restored = scene.restores(&records, drill);
        if found == original {
            assert!(is_checked && is_restored, "the right one was not taken");
        } else if is_checked || is_restored {
            // One signature can be written in several ways.
            let signed = scene.records.len() - 1;
            assert_eq!(records.len(), signed + 1, "a changed backup was taken");
            assert_eq!(records[..signed], scene.records[..signed], "a changed backup was taken");
        }
    });
}
