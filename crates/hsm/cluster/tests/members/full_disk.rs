//! A leader with a full disk, and a survivor's unapplied entries.

use super::*;

/// Its stalled entry has an index that the next leader has committed in the meantime.
#[test]
fn a_leader_whose_disk_is_freed_is_deposed_and_not_taken_for_faulty() {
    let bench = Bench::new(3);
    bench.write(1, "before");
    let (old, other) = (bench.leader(), bench.follower());
    bench.disks[&old].set_room(Some(0));
    assert_eq!(bench.propose(old, "stalled").err(), Some(ProposeError::DiskFull));
    bench.write(other, "by the others");
    let refusals = bench.network.refusals_of(old);
    bench.disks[&old].set_room(None);
    bench.write(old, "afterwards");
    assert!(bench.names(old).has("by the others"));
    assert_eq!(bench.network.refusals_of(old), refusals);
}

#[test]
fn a_survivor_finds_an_acknowledged_write_whose_commit_it_never_learned() {
    let mut bench = Bench::new(3);
    let (leader, survivor) = (bench.leader(), bench.follower());
    bench.write(survivor, "before");
    let third = 6 - leader - survivor;
    bench.kill(third);
    bench.write(leader, "acknowledged");
    bench.kill(leader);
    bench.kill(survivor);
    bench.start(survivor);
    assert!(!bench.names(survivor).has("acknowledged"));
    let (index, commands) = bench.cluster(survivor).unapplied();
    assert_eq!(usize::try_from(index).unwrap(), bench.names(survivor).all().len());
    assert_eq!(commands.last().map(AsRef::as_ref), Some(&b"acknowledged"[..]));
}
