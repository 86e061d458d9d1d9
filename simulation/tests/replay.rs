//! A seed that runs twice produces identical logs.

use std::sync::Arc;

use casemate_simulation::customer::Customer;
use casemate_simulation::seed::play;

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_seed_replays_to_the_byte() {
    for seed in 1..=3 {
        // A new customer has other keys, as in another process.
        let first = play(seed, &Arc::new(Customer::new().unwrap()));
        println!("{first}");
        let again = play(seed, &Arc::new(Customer::new().unwrap()));
        for (number, (one, other)) in first.log.lines().zip(again.log.lines()).enumerate() {
            assert_eq!(one, other, "seed {seed}, line {number}");
        }
        assert_eq!(first.log, again.log);
        assert!(first.counts());
        assert_eq!(first.violation, None);
    }
}
