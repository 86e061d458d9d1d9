//! Progress with the default timers at 5 Mbit/s, at a round trip of 300 ms, and at both.

use super::network::Shape;
use super::*;

const NARROW: Shape =
    Shape { round_trip: Duration::from_millis(2), per_byte: Duration::from_nanos(1_600) };
const DISTANT: Shape = Shape { round_trip: Duration::from_millis(300), per_byte: Duration::ZERO };
const SHAPES: [Shape; 3] = [NARROW, DISTANT, Shape { per_byte: NARROW.per_byte, ..DISTANT }];
const OBJECT_BYTES: usize = 60_000;

fn object(number: usize) -> String {
    format!("{number:OBJECT_BYTES$}")
}

#[test]
fn concurrent_large_writes_commit_without_resending_or_an_election() {
    for shape in SHAPES {
        for through_leader in [true, false] {
            let bench = Bench::new(3);
            let (leader, follower) = (bench.leader(), bench.follower());
            let term = bench.cluster(leader).status().term;
            bench.network.shape(shape);
            let (through, copies) = if through_leader { (leader, 2) } else { (follower, 4) };
            let (sender, results) = channel();
            for number in 0..16 {
                let sender = sender.clone();
                let done = move |result: Result<_, _>| sender.send(result.map(drop)).unwrap();
                bench.cluster(through).propose(object(number).into_bytes(), Box::new(done));
            }
            assert_eq!(
                (bench.confirm(leader), bench.confirm(follower)),
                (Ok(()), Ok(())),
                "{shape:?}"
            );
            (0..16).for_each(|_| assert_eq!(receive(&results), Ok(()), "{shape:?}"));
            bench.expect_equal(17);
            assert_eq!(bench.cluster(leader).status().term, term, "{shape:?}");
            let sent = bench.network.bytes_sent();
            assert!(sent < copies * 16 * OBJECT_BYTES * 5 / 4, "{shape:?}: {sent} bytes");
        }
    }
}

#[test]
fn a_lagging_follower_catches_up_from_the_log_or_a_snapshot() {
    for shape in SHAPES {
        for snapshot_every in [20_000, 25] {
            let mut bench = Bench::with(3, snapshot_every);
            let (leader, lagging) = (bench.leader(), bench.follower());
            bench.kill(lagging);
            (0..25).for_each(|number| bench.write(leader, &object(number)));
            sleep(Duration::from_secs(1));
            bench.network.shape(shape);
            let before = bench.network.bytes_sent();
            bench.start(lagging);
            bench.propose(leader, "meanwhile").unwrap();
            bench.expect_equal(27);
            let sent = bench.network.bytes_sent() - before;
            assert!(sent < 25 * OBJECT_BYTES * 3 / 2, "{shape:?}: {sent} bytes");
        }
    }
}

#[test]
fn distant_members_elect_a_new_leader() {
    let mut bench = Bench::new(3);
    bench.network.shape(DISTANT);
    for round in 0..10 {
        let (old, start) = (bench.leader(), Instant::now());
        bench.kill(old);
        // Report the members periodically, as the daemon does.
        let monitor = Process::start();
        for (cluster, _) in bench.running.values() {
            let cluster = Arc::clone(cluster);
            monitor.spawn(async move {
                loop {
                    cluster.set_members(&[1, 2, 3]);
                    simulation().sleep(Duration::from_millis(100)).await;
                }
            });
        }
        bench.write(old % 3 + 1, &format!("round {round}"));
        assert!(start.elapsed() < Duration::from_secs(6), "{:?}", start.elapsed());
        bench.start(old);
        bench.expect_equal(round + 2);
    }
}
