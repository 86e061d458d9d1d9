//! After a failed fsync the disk's contents are unknown, so writes are rejected until a restart. Keys remain usable.

use std::time::Duration;

use casemate_tests::{Build, Shim};

use crate::faults::daemon::{Fixture, TIMEOUT};
use crate::faults::keys;
use crate::faults::workload::Workload;

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn failed_fsync_rejects_writes_and_keeps_keys_usable() {
    let fixture = Fixture::new();
    let shim = Shim::build(fixture.cluster.work()).unwrap();
    let mut daemon = fixture.start(Build::Plain, &shim.environment());
    let user = fixture.user(Duration::from_secs(5));
    let pair = keys::generate_pair(&user, "before").unwrap();
    let mut workload = Workload::start("load", fixture.user(Duration::from_secs(5)), 3);
    while workload.acknowledged() < 150 {
        std::thread::sleep(Duration::from_millis(5));
    }
    shim.fail_syncs(true).unwrap();
    let refused = keys::generate(&user, "during").unwrap_err().to_string();
    assert!(refused.contains("disk failed"), "{refused}: {}", daemon.log());
    shim.fail_syncs(false).unwrap();
    // The disk works again, but the earlier writes may have been lost.
    let refused = keys::generate(&user, "after").unwrap_err().to_string();
    assert!(refused.contains("disk failed"), "{refused}");
    for _ in 0..100 {
        keys::sign(&user, pair).unwrap();
    }
    // A new client can still log in and sign.
    keys::sign(&fixture.user(Duration::from_secs(5)), pair).unwrap();
    assert!(daemon.log().contains("the disk failed"), "{}", daemon.log());
    workload.finish();
    assert!(!workload.failed().is_empty(), "no write of the workload failed");
    daemon.kill();

    let mut daemon = fixture.start(Build::Plain, &[]);
    let user = fixture.user(TIMEOUT);
    let checked = workload.check(&user).unwrap();
    assert!(checked.objects > 5, "{checked:?}");
    keys::sign(&user, pair).unwrap();
    keys::generate(&user, "again").unwrap();
    daemon.stop();
}
