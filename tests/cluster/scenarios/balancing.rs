//! Clients spread the use of keys over the HSMs.

use casemate_tests::{Build, Cluster, until};

use crate::{generate_key, sign, status};

#[test]
fn a_single_thread_signs_on_every_hsm() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let client = cluster.user().unwrap();
    let key = generate_key(&client, "key");
    let mut rounds = 0;
    until("each HSM has signed", || {
        (0..100).for_each(|_| drop(sign(&client, &key)));
        rounds += 1;
        // Far more than the logins, health checks and status requests.
        let least = 200 + 5 * rounds;
        status(&client).hsms.iter().all(|hsm| hsm.requests > least).then_some(())
    });
}
