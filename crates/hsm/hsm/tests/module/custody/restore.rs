//! A restore neither enters nor leaves attested custody, and revives no older list.

use casemate_crypto::{Secret, hybrid};
use casemate_hsm::{EmptyModule, Restored};
use casemate_protocol::messages::{BackupHeader, Restore, provider::BackUp};
use casemate_protocol::statements;
use prost::Message as _;

use super::*;
use crate::backup::{naming, recipient};
use crate::one_hsm::expect_error;

struct Backup {
    records: Vec<Vec<u8>>,
    recovery: hybrid::PrivateKey,
}

impl Backup {
    fn of(hsm: &mut Hsm, admin: &mut Connection) -> Self {
        let recovery = hybrid::PrivateKey::generate().unwrap();
        let naming = naming(hsm, vec![recipient(&recovery)]);
        expect_done(admin.ask(hsm, Ask::NameRecipients(naming)));
        Self { records: provider::back_up(hsm), recovery }
    }

    fn header(&self) -> BackupHeader {
        BackupHeader::decode(self.records[0].as_slice()).unwrap()
    }

    fn key(&self, header: &BackupHeader) -> Option<Secret> {
        self.recovery.open(&statements::backup(header), &header.keys[0].sealed).ok()
    }

    /// Restores with a key that the customer sealed together with one list, which arrives with another.
    fn restore(
        &self,
        module: &EmptyModule,
        (sealed_with, sent): (&[u8], &[u8]),
    ) -> Result<Restored, Error> {
        let health = module.answer_provider(Operation::Health(Empty {})).reply.answer;
        let Some(Answer::Health(health)) = health else { panic!() };
        let (target, header) = (health.identity.unwrap(), sha256(&self.records[0]));
        let context = match sealed_with {
            [] => statements::restore(&header, &target, false),
            list => statements::attested_restore(&header, &target, list),
        };
        let key = self.key(&self.header()).unwrap();
        let key = hybrid::seal(&target.receiving_key, &context, key.expose()).unwrap();
        for (piece, record) in self.records.iter().enumerate() {
            let taken = module.answer_provider(Operation::Restore(Restore {
                piece: piece as u64,
                record: record.clone(),
                last: piece + 1 == self.records.len(),
                key: key.clone(),
                accept_list: sent.to_vec(),
                ..Restore::default()
            }));
            match (taken.reply.answer, taken.restored) {
                (Some(Answer::Error(error)), _) => return Err(error.into()),
                (_, Some(restored)) => return Ok(*restored),
                _ => {}
            }
        }
        panic!("nothing was restored")
    }
}

fn empty(hsm: &Hsm, host: &Arc<Host>) -> EmptyModule {
    let module = EmptyModule::new(hsm.hsm_numbered(9), Box::new(SystemEntropy)).unwrap();
    module.hosted().with_attester(Some(Arc::<Host>::clone(host)))
}

#[test]
fn a_restored_cluster_has_the_current_list_and_stays_attested() {
    let mut fixture = Fixture::new();
    let backup = Backup::of(&mut fixture.hsm, &mut fixture.admin);
    assert_eq!(backup.header().keys.len(), 1, "the provider is no recipient");
    let new = Host::running(3);
    let current = signed(&fixture.hsm, list(6, &[&new]));
    let restored = backup.restore(&empty(&fixture.hsm, &new), (&current, &current)).unwrap();
    fixture.hsm = fixture.hsm.restored(restored);
    let status = status(&mut fixture.hsm);
    assert_eq!((status.accept_list_number, &status.hsms[0].measurement[..]), (6, &[3; 48][..]));

    // Only the backup's own list has this image.
    let (joiner, dropped) = (fixture.joiner(2), Arc::clone(&fixture.spare));
    assert_eq!(refusal(&fixture.ask_to_join(&joiner, &dropped)), Error::HostNotAccepted);
    assert_eq!(fixture.join(2, &new).state_hash(), fixture.hsm.state_hash());
}

#[test]
fn the_provider_cannot_remove_swap_or_age_the_list() {
    let Fixture { mut hsm, mut admin, first, .. } = Fixture::new();
    let backup = Backup::of(&mut hsm, &mut admin);
    let [older, current, newer] = [4, 6, 7].map(|number| signed(&hsm, list(number, &[&first])));
    let refusal = |host: &Arc<Host>, lists| backup.restore(&empty(&hsm, host), lists).err();
    assert_eq!(refusal(&first, (&newer, &current)), Some(Error::BackupDamaged));
    assert_eq!(refusal(&first, (&current, &[])), Some(Error::BackupDamaged));
    assert_eq!(refusal(&first, (&[], &[])), Some(Error::AttestedCustody));
    assert_eq!(refusal(&first, (&older, &older)), Some(Error::AcceptListStale));
    assert_eq!(refusal(&Host::running(9), (&current, &current)), Some(Error::HostNotAccepted));
    assert_eq!(refusal(&first, (&current, &current)), None);

    // A header that hides the custody, or asks for less, no longer yields the key.
    for accept_list_number in [0, 4] {
        assert!(backup.key(&BackupHeader { accept_list_number, ..backup.header() }).is_none());
    }
}

#[test]
fn the_backup_of_another_custody_never_becomes_attested() {
    let mut hsm = provider::hosted(Ca::new().binding(false));
    let mut admin = hsm.log_in("admin", Role::Admin);
    let (backup, host) = (Backup::of(&mut hsm, &mut admin), Host::running(1));
    let list = signed(&hsm, list(1, &[&host]));
    let restored = backup.restore(&empty(&hsm, &host), (&list, &list));
    assert_eq!(restored.err(), Some(Error::NotAttested));
    assert!(backup.key(&BackupHeader { accept_list_number: 1, ..backup.header() }).is_none());
}

#[test]
fn a_newer_list_starts_a_new_backup_chain() {
    let mut fixture = Fixture::new();
    let after = Backup::of(&mut fixture.hsm, &mut fixture.admin).records.swap_remove(0);
    let next = || Operation::BackUp(BackUp { after: after.clone(), ..BackUp::default() });
    assert!(!matches!(provider::ask(&mut fixture.hsm, next()), Answer::Error(_)));
    expect_done(fixture.set_list(signed(&fixture.hsm, list(6, &[&fixture.first]))));
    expect_error(provider::ask(&mut fixture.hsm, next()), Error::BackupChainEnded);
}
