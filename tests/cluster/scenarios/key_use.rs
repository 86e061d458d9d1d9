//! Key use reaches the replicated log within a second, so the loss of an HSM loses no older record.

use casemate_client::Client;
use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, AuditEntry, ChangeSettings};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, USER_PASSWORD, until};

use crate::scenarios::{client_for, generate_key, sign, wait_for_convergence};

fn log(admin: &Client) -> Vec<AuditEntry> {
    match admin.call(Ask::ReadKeyUse(0)).unwrap() {
        Answer::AuditLog(page) => page.entries,
        _ => panic!("no log"),
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn key_use_on_a_lost_hsm_stays_in_the_log() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let admin = cluster.client().unwrap();
    admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
    let change = ChangeSettings { audit_key_use: Some(true), ..ChangeSettings::default() };
    admin.call(Ask::ChangeSettings(change)).unwrap();
    let key = generate_key(&cluster.user().unwrap(), "key");
    for number in 1..=3_u8 {
        let client = client_for(&cluster, number);
        client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        (0..number).for_each(|_| drop(sign(&client, &key)));
    }
    until("all uses are logged", || {
        let uses: u64 = log(&admin).iter().map(|entry| entry.uses).sum();
        (uses == 6).then_some(())
    });
    cluster.dev(&["kill", "3"]).unwrap();
    let mut hsms: Vec<Vec<u8>> = log(&admin).into_iter().map(|entry| entry.hsm).collect();
    hsms.sort();
    hsms.dedup();
    assert_eq!(hsms.len(), 3, "every HSM must have logged its own uses");
    cluster.dev(&["start", "3"]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);
}
