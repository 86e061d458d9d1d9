//! Below feature level 4 no user is restricted, or the replicas of release 0.4 would diverge.

use std::collections::BTreeMap;
use std::sync::Arc;

use casemate_evidence::{SignedList, testing};
use casemate_protocol::identity::{Incarnation, UserId, UserName};
use casemate_protocol::messages::{Answer, Creation};
use casemate_protocol::{Error, Role};
use rcgen::SigningKey as _;

use super::one_hsm::Hsm;
use super::{ADMIN, ALICE, Bench, author, command, key_of, user};
use crate::commands::Change;
use crate::commands::objects::ObjectCommand;
use crate::commands::replica::ReplicaChange;
use crate::commands::users::UserChange;
use crate::state::custody::Custody;
use crate::state::replica::{Replica, UserReplica};
use crate::state::users::User;

const KMS: UserId = UserId::from_bytes([6; 16]);

fn run(bench: &mut Bench, by: UserId, change: Change) -> Result<(), Error> {
    let entry = bench.seal(&command(Some(author(by)), change));
    bench.apply(&entry)
}

fn import_key(bench: &mut Bench, owner: UserId) -> Result<(), Error> {
    let key = bench.sealed(key_of(owner));
    run(bench, owner, Change::Objects(ObjectCommand::Create(key)))
}

#[test]
fn restrictions_wait_for_level_4() {
    let customer = Hsm::new();
    let list = testing::list(1, &[&testing::SimulatedGuest::new([1; 48])]);
    let signature = customer.ca_key.sign(&list.encode()).unwrap();
    let signed_list = SignedList::new(list, signature, &[customer.ca.der().to_vec()]).unwrap();
    let custody = Custody { creation: Creation::default(), signed_list, hosts: BTreeMap::new() };
    for (level, restricting, importing) in
        [(3, Err(Error::FeatureLevel), Ok(())), (4, Ok(()), Err(Error::RoleRefused))]
    {
        let mut bench = Bench::new();
        let state = &mut bench.applier.state;
        (state.level, state.custody) = (level, Some(Arc::new(custody.clone())));
        state.users.put(user(KMS, "kmsuser", Role::CryptoUser));
        let restrict = Change::User(UserChange::Restrict { user: ALICE });
        assert_eq!(run(&mut bench, ADMIN, restrict), restricting);
        assert_eq!([ALICE, KMS].map(|owner| import_key(&mut bench, owner)), [importing; 2]);
    }
}

#[test]
fn a_users_replica_keeps_the_restriction_or_is_refused() {
    let mut source = Hsm::active();
    let app = source.applier.state.users.named(&UserName::new("app").unwrap(), Role::CryptoUser);
    let app = app.unwrap().id;
    source.applier.state.users.restrict(app);
    let (state, keyring) = (&mut source.applier.state, source.reader.keyring());
    let destination = Incarnation::from_bytes([9; 16]);
    let export = ReplicaChange::ExportUser { user: app, destination };
    let exported = export.apply(state, &keyring, Some(&author(ADMIN)));
    let (user, keys) = (User::clone(state.users.get(app).unwrap()), state.quorum.keys(app));
    let replica = Replica::User(UserReplica { user, keys, restricted: true });
    assert!(exported == replica.seal(state, &keyring, destination).map(Answer::Replica));

    let sealed = replica.seal(state, &keyring, keyring.incarnation).unwrap();
    let open = || match Replica::open(state, &keyring, &sealed, state.time) {
        Ok(Replica::User(replica)) => Box::new(replica),
        _ => panic!("not a user"),
    };
    for (level, expected) in [(3, Err(Error::FeatureLevel)), (4, Ok(()))] {
        let mut bench = Bench::new();
        bench.applier.state.level = level;
        let import = Change::Replica(ReplicaChange::ImportUser(open()));
        assert_eq!(run(&mut bench, ADMIN, import), expected);
        assert_eq!(bench.applier.state.restricts(app), level == 4);
    }
}
