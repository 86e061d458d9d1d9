//! Newer accept lists, and the members that they drop.

use casemate_protocol::messages::{AuditOperation, RemoveHsm};

use super::*;
use crate::one_hsm::expect_error;

#[test]
fn only_an_admin_with_the_customers_newer_list_changes_it() {
    let mut fixture = Fixture::new();
    let first = Arc::clone(&fixture.first);
    let numbered = |number| list(number, &[&first]);
    let renamed = testing::list_text(9, &[&first.0]).replacen("\"test\"", "\"staging\"", 1);
    let renamed = AcceptList::from_toml(&renamed, &mut |name| Err(name.to_owned())).unwrap();
    for (list, error) in [
        (signed(&fixture.hsm, numbered(4)), Error::AcceptListStale),
        (signed(&fixture.hsm, numbered(5)), Error::AcceptListStale),
        (signed(&fixture.hsm, renamed), Error::AcceptListStale),
        (signed(&Hsm::new(), numbered(6)), Error::AcceptListInvalid),
        (b"no list".to_vec(), Error::AcceptListInvalid),
    ] {
        expect_error(fixture.set_list(list), error);
    }
    let newer = signed(&fixture.hsm, numbered(6));
    let hsm = &mut fixture.hsm;
    expect_error(hsm.connect().ask(hsm, Ask::SetAcceptList(newer.clone())), Error::LogInRequired);
    hsm.create_user("appliance", Role::ApplianceUser);
    let mut appliance = hsm.log_in("appliance", Role::ApplianceUser);
    expect_error(appliance.ask(hsm, Ask::SetAcceptList(newer.clone())), Error::RoleRefused);

    expect_done(fixture.set_list(newer.clone()));
    let Fixture { mut hsm, mut admin, .. } = fixture;
    for snapshot in [false, true] {
        let health = provider::health(&mut hsm.restart(snapshot));
        assert_eq!(health.custody.unwrap().accept_list, newer);
    }
    let Answer::AuditLog(log) = admin.ask(&mut hsm, Ask::ReadAuditLog(0)) else { panic!() };
    let entry = log.entries.last().unwrap();
    assert_eq!(entry.operation, AuditOperation::SetAcceptList.number());
    assert!(entry.target.starts_with("test, number 6, SHA-256 "), "{}", entry.target);
}

#[test]
fn an_existing_cluster_never_gets_a_list() {
    let mut hsm = Hsm::active();
    let list = Ask::SetAcceptList(signed(&hsm, list(1, &[&Host::running(1)])));
    expect_error(hsm.log_in("admin", Role::Admin).ask(&mut hsm, list), Error::NotAttested);
    assert_eq!(status(&mut hsm).accept_list_number, 0);
}

#[test]
fn a_dropped_member_serves_and_admits_its_successor() {
    let mut fixture = Fixture::new();
    let (old, new) = (Arc::clone(&fixture.first), Host::running(3));
    expect_done(fixture.set_list(signed(&fixture.hsm, list(6, &[&new]))));
    let before = status(&mut fixture.hsm);
    assert!(before.hsms[0].unlisted && before.warnings.iter().any(|it| it.contains("accept list")));
    let joiner = fixture.joiner(3);
    assert_eq!(refusal(&fixture.ask_to_join(&joiner, &old)), Error::HostNotAccepted);

    let mut successor = fixture.join(2, &new);
    let removal = Change::RemoveHsm(RemoveHsm { hsm: before.hsms[0].hsm.clone() });
    expect_done(provider::write(&mut successor, removal));
    assert!(successor.applier.wants_masking_key());
    let after = status(&mut successor);
    assert_eq!((after.hsms.len(), &after.hsms[0].measurement[..]), (1, &[3; 48][..]));
    assert!(!after.hsms[0].unlisted && !after.warnings.iter().any(|it| it.contains("accept list")));
}
