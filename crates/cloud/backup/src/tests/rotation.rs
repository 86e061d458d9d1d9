//! Tests that old backups stay usable after a rotation, and that a retired signer cannot add to
//! them.

use casemate_crypto::Secret;

use super::*;
use crate::layout;
use crate::ship::generation;

impl Fixture {
    fn write_as(&mut self, secret: &[u8], retired: &[&[u8]], may_endorse: bool) {
        let retired = Vec::from_iter(retired.iter().map(|it| Secret::from_slice(it)));
        let identity =
            Identity::new(secret, self.key.recipient("").key).replacing(&retired, may_endorse);
        let Catalog { store, runtime, .. } = self.writer.catalog.clone();
        let time = Arc::clone(&self.clock);
        self.writer = Arc::new(Writer {
            name: String::new(),
            catalog: Catalog::new(store, runtime, identity.signer()),
            identity: Arc::new(identity),
            clock: Box::new(move || Ok(UnixMillis(time.fetch_add(1, Ordering::Relaxed) + 1))),
            permit: Permit::until(Instant::now() + Duration::from_secs(3600)),
            claim: Mutex::default(),
        });
        generation::endorse_predecessor(&self.writer).unwrap();
    }

    pub(super) fn claim(&self, number: u64) {
        let name = layout::claim(number);
        self.writer.put(&name, generation::build_claim(&self.writer, &name).unwrap().0).unwrap();
    }

    pub(super) fn rotate(&mut self, secret: &[u8], retired: &[&[u8]]) {
        self.write_as(secret, retired, true);
        self.claim(self.generation + 1);
        self.start_generation();
    }

    /// Writes `a` and `b`, rotates the credentials, and writes `c`. Also returns the times of `a`
    /// and `b`.
    fn rotated() -> (Self, [i64; 2]) {
        let mut fixture = Self::new();
        fixture.claim(1);
        let times = ["a", "b"].map(|text| fixture.write(METADATA, text));
        fixture.rotate(b"second", &[b"secret"]);
        fixture.write(METADATA, "c");
        (fixture, times)
    }

    /// Appends to the first generation's metadata with the retired key, dated `time`.
    fn forge(&mut self, time: i64) {
        self.write_as(b"secret", &[], false);
        self.clock.store(time, Ordering::Relaxed);
        self.generation = 1;
        self.followers.clear();
        self.restart(METADATA);
        self.write(METADATA, "forged");
        self.write_as(b"second", &[b"secret"], false);
    }
}

fn assert_refused(result: std::result::Result<[String; 2], RestoreError>) {
    let Err(RestoreError::Damaged { damage, .. }) = result else { panic!("{result:?}") };
    assert!(damage[0].to_string().contains("retired credentials"), "{}", damage[0]);
}

#[test]
fn backups_from_before_several_rotations_restore() {
    let (mut fixture, [first, second]) = Fixture::rotated();
    let third = fixture.now();
    fixture.rotate(b"third", &[b"second", b"secret"]);
    let texts =
        [first, second, third, fixture.now()].map(|time| fixture.at(time).unwrap()[0].clone());
    assert_eq!(texts, ["a", "ab", "abc", "abc"]);
}

#[test]
fn a_backdated_object_at_the_end_of_an_old_chain_is_refused() {
    let (mut fixture, [_, last]) = Fixture::rotated();
    fixture.forge(last);
    assert_refused(fixture.at(last + 1));
    assert_eq!([&fixture.at(last).unwrap()[0], &fixture.latest()[0]], ["ab", "abc"]);

    // The next rotation does not adopt it either.
    fixture.generation = 2;
    fixture.clock.store(1_000, Ordering::Relaxed);
    fixture.rotate(b"third", &[b"second", b"secret"]);
    assert_refused(fixture.at(last + 1));
}

#[test]
fn an_old_chain_that_was_cut_and_continued_is_refused() {
    let (mut fixture, [first, last]) = Fixture::rotated();
    fixture.generation = 1;
    fs::remove_file(fixture.root().join(fixture.object(METADATA, 1, 2))).unwrap();
    fixture.forge(first);
    assert_refused(fixture.at(last));
}

#[test]
fn a_generation_of_the_retired_signer_is_ignored() {
    let (mut fixture, _) = Fixture::rotated();
    fixture.write_as(b"secret", &[], false);
    fixture.claim(3);
    fixture.start_generation();
    fixture.write(METADATA, "forged");
    fixture.write_as(b"second", &[b"secret"], false);

    assert_eq!(fixture.latest()[0], "abc");
    assert_eq!(fixture.archive().disowned_generations().unwrap(), [3]);
    let copies = fixture.archive().copies(CLUSTER, Selection::default()).unwrap();
    assert!(copies.damage.is_empty() && copies.copies[0].generation == 2);
    assert_refused(fixture.restore(Selection { generation: Some(3), ..Selection::default() }));
}

#[test]
fn a_deleted_claim_does_not_make_a_finished_rotation_vouch_again() {
    let (mut fixture, [_, last]) = Fixture::rotated();
    fs::remove_file(fixture.root().join(layout::claim(2))).unwrap();
    fixture.forge(last);
    fixture.claim(3);
    assert!(matches!(fixture.at(last + 1), Err(RestoreError::Foreign(_))));
}

#[test]
fn a_front_end_reads_customers_chains_under_retired_reader_keys() {
    let (fixture, _) = Fixture::rotated();
    let Catalog { store, runtime, signer, .. } = fixture.writer.catalog.clone();
    let mut archive = Archive::new(store, runtime, signer, &[]).unwrap();

    let mut locked = |identity: &Identity| {
        archive.read_as(identity);
        let copies = archive.copies(CLUSTER, Selection::default()).unwrap().copies;
        Vec::from_iter(copies.iter().map(|it| it.is_locked))
    };
    assert_eq!(locked(&fixture.writer.identity), [false, false]);
    assert_eq!(locked(&Identity::new(b"secret", Vec::new())), [true, false]);
}
