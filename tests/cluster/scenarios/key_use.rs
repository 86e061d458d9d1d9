//! What keys are used for is known to all HSMs within a second: one that dies takes nothing older with it.

use casemate_client::Client;
use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, AuditEntry, ChangeSettings};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, USER_PASSWORD, until};

use crate::{expect_equal, make, only, sign};

fn log(admin: &Client) -> Vec<AuditEntry> {
    match admin.call(Ask::ReadKeyUse(0)).unwrap() {
        Answer::AuditLog(page) => page.entries,
        _ => panic!("no log"),
    }
}

#[test]
fn uses_at_an_hsm_that_dies_are_in_the_log_of_the_others() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let admin = cluster.client().unwrap();
    admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
    let change = ChangeSettings { audit_key_use: Some(true), ..ChangeSettings::default() };
    admin.call(Ask::ChangeSettings(change)).unwrap();
    let key = make(&cluster.user().unwrap(), "key");
    for number in 1..=3_u8 {
        let client = only(&cluster, number);
        client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        (0..number).for_each(|_| drop(sign(&client, &key)));
    }
    until("all uses are entered", || {
        let uses: u64 = log(&admin).iter().map(|entry| entry.uses).sum();
        (uses == 6).then_some(())
    });
    cluster.dev(&["kill", "3"]).unwrap();
    let mut at: Vec<Vec<u8>> = log(&admin).into_iter().map(|entry| entry.hsm).collect();
    at.sort();
    at.dedup();
    assert_eq!(at.len(), 3, "each HSM said what it was asked");
    cluster.dev(&["start", "3"]).unwrap();
    expect_equal(&cluster, &[1, 2, 3]);
}
