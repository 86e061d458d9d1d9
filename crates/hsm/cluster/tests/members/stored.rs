//! Catching up from entries that the leader has evicted from memory.

use super::*;

/// Three members, of which the third has missed 100 writes that the others hold only on disk. Returns the number of
/// names too.
fn with_lagging_member() -> (Bench, usize) {
    let mut bench = Bench::new(3);
    bench.kill(3);
    let through = bench.leader();
    for number in 0..100 {
        bench.write(through, &format!("name-{number}"));
    }
    // A restart evicts the committed entries.
    for node in [1, 2] {
        bench.kill(node);
        bench.start(node);
    }
    bench.write(1, "after the start");
    (bench, 102)
}

#[test]
fn a_lagging_member_receives_entries_read_from_disk() {
    let (mut bench, count) = with_lagging_member();
    bench.start(3);
    bench.expect_equal(count);
    let snapshots = bench.disks[&3].list().unwrap();
    assert!(!snapshots.iter().any(|name| name.starts_with("snapshot-0")), "{snapshots:?}");
}

#[test]
fn a_leader_that_cannot_read_its_log_is_replaced() {
    let (mut bench, count) = with_lagging_member();
    let broken = bench.leader();
    let disk = bench.disks[&broken].clone();
    for name in disk.list().unwrap().iter().filter(|name| name.starts_with("log-")) {
        disk.edit(name, |bytes| bytes[1_000..5_000].fill(0));
    }
    bench.start(3);
    until("it has all", || bench.names(3).all().len() == count);
    until("the disk failed", || bench.cluster(broken).status().write_health == WriteHealth::Failed);
    assert_eq!(bench.names(broken).all().len(), count, "it still has them in memory");
    let other = 3 - broken;
    bench.write(other, "later");
    until("another leads", || {
        bench.cluster(3).status().leads || bench.cluster(other).status().leads
    });
}
