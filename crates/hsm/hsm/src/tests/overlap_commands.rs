//! What `apply` checks of a password overlap.

use std::sync::Arc;

use casemate_protocol::Error;

use super::{ADMIN, ALICE, Bench, author, command, verifier};
use crate::commands::Change;
use crate::commands::users::{NewOverlap, UserChange};
use crate::state::users::verifier::Verifier;

fn run(bench: &mut Bench, change: UserChange) -> Result<(), Error> {
    let entry = bench.seal(&command(Some(author(ADMIN)), Change::User(change)));
    bench.apply(&entry)
}

fn overlap(under_old_salt: Verifier) -> UserChange {
    let overlap = Some(NewOverlap { seconds: 60, under_old_salt });
    UserChange::Password { user: ALICE, verifier: verifier(), from: None, overlap }
}

#[test]
fn overlaps_wait_for_level_5() {
    for (level, expected) in [(4, Err(Error::FeatureLevel)), (5, Ok(()))] {
        let mut bench = Bench::new();
        bench.applier.state.level = level;
        let alice = Arc::clone(bench.applier.state.users.get(ALICE).unwrap());
        assert_eq!(run(&mut bench, overlap(alice.verifier.clone())), expected);
        assert_eq!(run(&mut bench, UserChange::EndOverlap { user: ALICE }), expected);
    }
}

#[test]
fn an_overlap_that_lost_to_another_password_change_is_retried() {
    assert_eq!(run(&mut Bench::new(), overlap(verifier())), Err(Error::Busy(0)));
}
