//! Leases: a holder has applied every propagated write, and no write waits for a member without one.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

impl Bench {
    /// Waits for a member's applied writes to propagate. Returns the unconfirmed members and the duration.
    fn await_propagation(&self, through: u64) -> (Vec<u64>, Duration) {
        let (sender, receiver) = channel();
        let start = Instant::now();
        let index = self.names(through).all().len() as u64;
        let done = move |unconfirmed| {
            let _sent = sender.send(unconfirmed).is_ok();
        };
        self.cluster(through).await_propagation(index, Box::new(done));
        (receive(&receiver), start.elapsed())
    }

    fn has_lease(&self, node: u64) -> bool {
        self.cluster(node).lease().lost_for().is_none()
    }
}

#[test]
fn a_propagated_write_is_on_every_confirmed_member() {
    let bench = Bench::new(3);
    for number in 0..30 {
        let name = format!("name-{number}");
        let through = number % 3 + 1;
        bench.write(through, &name);
        let (unconfirmed, _) = bench.await_propagation(through);
        for node in (1..=3).filter(|node| !unconfirmed.contains(node)) {
            assert!(bench.names(node).has(&name), "{name} is not on {node}");
        }
    }
    until("all members confirm", || bench.await_propagation(2).0.is_empty());
    until("all hold a lease", || (1..=3).all(|node| bench.has_lease(node)));
}

#[test]
fn a_partitioned_member_delays_writes_only_until_its_lease_expires() {
    let bench = Bench::new(3);
    let (leader, partitioned) = (bench.leader(), bench.follower());
    until("it holds a lease", || bench.has_lease(partitioned));
    bench.network.isolate(partitioned, 3);
    bench.write(leader, "revocation");
    let (unconfirmed, first) = bench.await_propagation(leader);
    assert_eq!(unconfirmed, [partitioned]);
    assert!(!bench.has_lease(partitioned), "the partitioned member still holds its lease");
    let later = (0..10).map(|_| bench.await_propagation(leader).1).min().unwrap();
    println!("the first change took {first:?}, a later one {later:?}");
    assert!(later < Duration::from_millis(400), "{later:?}");
    bench.network.heal();
    until("it is back", || bench.await_propagation(leader).0.is_empty());
    until("it holds a lease again", || bench.has_lease(partitioned));
    assert!(bench.names(partitioned).has("revocation"));
}

#[test]
fn a_minority_loses_its_lease_and_a_sole_member_keeps_it() {
    let mut bench = Bench::new(3);
    bench.kill(2);
    bench.kill(3);
    until("the lease has ended", || !bench.has_lease(1));
    let alone = Bench::new(1);
    assert!(alone.has_lease(1));
    assert!(alone.await_propagation(1).0.is_empty());
}

/// Members, including leaders, are partitioned in turn. Each checks continuously that, while it holds a lease, it has
/// every propagated write.
#[test]
fn a_lease_holder_has_every_propagated_write() {
    let bench = Bench::new(3);
    let propagated = Arc::new(AtomicUsize::new(1));
    let (observed, observations) = channel();
    for node in 1..=3 {
        let (lease, names) = (bench.cluster(node).lease(), bench.names(node).clone());
        let (propagated, observed) = (Arc::clone(&propagated), observed.clone());
        bench.cluster(node).spawn(async move {
            loop {
                let (held, has) = (lease.lost_for().is_none(), names.all().len());
                assert!(
                    !held || has >= propagated.load(Ordering::SeqCst),
                    "{node} is behind and holds a lease"
                );
                observed.send((node, held)).unwrap();
                simulation().sleep(Duration::from_millis(1)).await;
            }
        });
    }
    for round in 0..6 {
        let partitioned = if round % 2 == 0 { bench.leader() } else { bench.follower() };
        let through = partitioned % 3 + 1;
        bench.network.isolate(partitioned, 3);
        for number in 0..4 {
            bench.write(through, &format!("name-{round}-{number}"));
            let count = bench.names(through).all().len();
            bench.await_propagation(through);
            propagated.fetch_max(count, Ordering::SeqCst);
        }
        bench.network.heal();
        until("all hold a lease", || (1..=3).all(|node| bench.has_lease(node)));
    }
    let observations: Vec<_> = observations.try_iter().collect();
    assert!((1..=3).all(|node| observations.contains(&(node, true))));
    assert!(observations.iter().any(|(_, held)| !held));
}

/// The commit index is written to disk once the log is idle.
#[test]
fn a_member_restarted_without_a_majority_applies_its_committed_entries() {
    let bench = Bench::new(3);
    bench.write(bench.leader(), "the last one");
    for node in 1..=3 {
        until("it is noted", || {
            open_alone(node, bench.disks[&node].after_power_loss(|_| 0)).has("the last one")
        });
    }
}
