//! Clients spread the use of keys over the HSMs.

use casemate_tests::{Build, Cluster, until};

use crate::scenarios::{client_for, generate_key, sign, status};

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_single_thread_signs_on_every_hsm() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    let key = generate_key(&client, "key");
    let observers = [1, 2, 3].map(|number| client_for(&cluster, number));
    let mut rounds = 0;
    until("each HSM has signed", || {
        (0..100).for_each(|_| drop(sign(&client, &key)));
        rounds += 1;
        // Far more than the logins, health checks and status requests.
        let least = 200 + 5 * rounds;
        let has_signed = |hsm| status(hsm).hsms.iter().any(|hsm| hsm.requests > least);
        observers.iter().all(has_signed).then_some(())
    });
}
