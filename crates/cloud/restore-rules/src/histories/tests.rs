//! Runs generated sequences of writes, rollbacks, merges and store moves against a model.
//!
//! The model tracks each single write, and checks after every step that a shipped write is in the
//! database, in an open history, or discarded.

use casemate_aws_wire::UnixMillis;

use super::{
    Address, Ancestry, Claim, DatabaseHistory, KnownStore, Line, Move, Retirement, Stores,
    Successor, Tree, Verdict,
};

/// A set of writes, with one bit for each.
type Writes = u128;

const PLACE_COUNT: usize = 3;

const fn directory(url: &'static str) -> Address<'static> {
    Address { url, endpoint: None }
}

const fn bucket(url: &'static str, endpoint: &'static str) -> Address<'static> {
    Address { url, endpoint: Some(endpoint) }
}

const LAYOUTS: [[Address<'static>; PLACE_COUNT]; 4] = [
    [directory("file:a"), directory("file:b"), directory("file:c")],
    [bucket("s3://a", "x"), bucket("s3://a", "y"), bucket("s3://a", "z")],
    [bucket("s3://a", "x"), bucket("s3://b", "x"), bucket("s3://b", "y")],
    [bucket("s3://a", "x"), bucket("s3://b", "x"), bucket("s3://c", "y")],
];

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    Ship,
    Snapshot,
    /// Rolls the database back to the snapshot with this index. Zero is the newest snapshot.
    RollBack(usize),
    RestoreElsewhere,
    Merge,
    Discard,
    Expire,
    /// The site that a restore has left behind takes over again.
    SwitchSite,
    Reopen,
    /// Runs `backup move --to`, and then changes `backup.url`. The number says how many places
    /// further in the layout the new store is.
    Move(usize),
    /// Changes `backup.url` like `Move`, but without `backup move`.
    EditUrl(usize),
    /// Mounts an empty store at the current URL, or brings back the store that an earlier swap hid.
    Swap,
    /// `backup move --give-up`.
    GiveUp,
    /// The store loses the last backup of a history that the database knows to be open.
    LoseEnd,
}

const STEPS: [Step; 12] = [
    Step::Write,
    Step::Ship,
    Step::Snapshot,
    Step::RollBack(0),
    Step::RestoreElsewhere,
    Step::Merge,
    Step::Discard,
    Step::Expire,
    Step::SwitchSite,
    Step::Reopen,
    Step::RollBack(1),
    Step::RollBack(3),
];

const STORE_STEPS: [Step; 7] = [
    Step::Move(1),
    Step::Move(2),
    Step::EditUrl(1),
    Step::EditUrl(2),
    Step::Swap,
    Step::GiveUp,
    Step::LoseEnd,
];

/// A model of the database, together with the `backup.url` of its `cloud.toml`.
#[derive(Clone, Default)]
struct Database {
    incarnation: String,
    revision: u64,
    /// The line to which the database last shipped.
    line: Option<Line>,
    ancestry: Ancestry,
    writes: Writes,
    url: usize,
    stores: Stores,
    /// The ends of the open histories, as of the database's last comparison with the store.
    branches: Vec<(Line, u64)>,
    /// The writes in those open histories.
    reported: Writes,
    epoch: usize,
}

#[derive(Clone, Default)]
struct Store {
    backups: Vec<Database>,
    tree: Tree,
    claims: Vec<Claim>,
    mark: Option<Move>,
    shipped: Writes,
    discarded: Writes,
}

#[derive(Clone, Default)]
struct World {
    /// An index into `LAYOUTS`.
    layout: usize,
    database: Database,
    other_site: Option<Database>,
    snapshots: Vec<Database>,
    /// The store that is visible at each place of the layout.
    mounted: [Store; 3],
    hidden: [Store; 3],
    /// For each place, whether a move mark has ever named it.
    was_named: [bool; 3],
    /// The writes that must stay findable: they were shipped while no former store was unsettled,
    /// and were never given up.
    promised: Writes,
    /// Counts the steps, such as `GiveUp`, after which an older snapshot of the database can no
    /// longer be expected to find every store.
    epoch: usize,
    /// Discarded writes that a merge must not bring back. A write leaves this set when it is
    /// reopened, or when the database has it again.
    banned: Writes,
    steps: Vec<Step>,
}

impl Store {
    fn backup(&self, line: &Line, until: u64) -> &Database {
        let mut all = self.backups.iter();
        all.rfind(|it| it.line.as_ref() == Some(line) && it.revision <= until).unwrap()
    }

    fn open_writes(&self, current: &Ancestry) -> Writes {
        self.tree.judge(current).into_iter().fold(0, |all, (history, verdict)| match verdict {
            Verdict::Open(until) => all | self.backup(&history.line, until).writes,
            _ => all,
        })
    }

    fn end_line_with(&mut self, Database { line, ancestry, .. }: &Database) {
        let line = line.clone().unwrap();
        let ancestry = ancestry.clone();
        let histories = &mut self.tree.histories;
        histories.retain(|it| it.line != line);
        histories.push(DatabaseHistory { line, ancestry, is_legacy: false });
        histories.sort_by_key(|it| it.line.generation);
    }
}

impl World {
    fn after(steps: &[Step]) -> Self {
        Self::start(0, steps)
    }

    fn start(layout: usize, steps: &[Step]) -> Self {
        let mut world = Self { layout, ..Self::default() };
        world.database.ancestry.add_relative("");
        [Step::Ship, Step::Snapshot].iter().chain(steps).for_each(|it| world.take(*it));
        world
    }

    const fn address(&self, place: usize) -> Address<'static> {
        LAYOUTS[self.layout][place]
    }

    const fn store(&self) -> &Store {
        &self.mounted[self.database.url]
    }

    const fn store_mut(&mut self) -> &mut Store {
        &mut self.mounted[self.database.url]
    }

    fn now(&self) -> i64 {
        self.steps.len().try_into().unwrap()
    }

    fn open_writes(&self) -> Writes {
        self.store().open_writes(&self.database.ancestry)
    }

    fn is_same_store(&self) -> bool {
        self.database.stores.current().is_none_or(|it| {
            self.database.stores.is_at(it, self.address(self.database.url))
                && it.claims.last().is_some_and(|it| self.store().claims.contains(it))
        })
    }

    fn own_history(&self) -> Option<&DatabaseHistory> {
        let Database { line, ancestry, .. } = &self.database;
        let own = self.store().tree.histories.iter().find(|it| Some(&it.line) == line.as_ref());
        own.filter(|it| {
            self.is_same_store()
                && it.end() == ancestry.revision(&it.line)
                && it.end() <= self.database.revision
        })
    }

    fn claim(&mut self) -> Line {
        let newest = self.store().claims.iter().map(|it| it.generation).max().unwrap_or(0);
        let distant = |random| self.database.stores.distant_generation(0, newest, random);
        let generation = match self.is_same_store() {
            true => newest + 1,
            // Chooses the "random" number so that no two stores use the same generation.
            false => distant(1000 * self.now().unsigned_abs() - distant(0)),
        };

        let claim = Claim { generation, digest: self.now().to_string() };
        let Address { url, endpoint } = self.address(self.database.url);
        let Self { database, mounted, .. } = self;
        let url = url.into();
        let endpoint = endpoint.map(String::from);
        let claims = vec![claim.clone()];
        let present = &mut mounted[database.url].claims;
        database
            .stores
            .enter(KnownStore { url, endpoint, claims, ..KnownStore::default() }, present);
        present.push(claim);

        Line { generation, incarnation: database.incarnation.clone() }
    }

    fn lost_branches(&self) -> Vec<(Line, u64)> {
        let Database { branches, ancestry, .. } = &self.database;
        let tree = &self.store().tree;
        branches
            .iter()
            .filter(|(line, end)| tree.has_lost(line, *end, ancestry))
            .cloned()
            .collect()
    }

    /// Compares the database with the store. Checks that a write that was once reported as lost
    /// stays reported, even if the store loses it.
    fn compare(&mut self) {
        let mut branches = self.lost_branches();
        let open = self.open_writes();
        let discarded =
            self.mounted.iter().chain(&self.hidden).fold(0, |all, it| all | it.discarded);
        let tree = &self.mounted[self.database.url].tree;
        let database = &mut self.database;

        if branches.is_empty() {
            let dropped = database.reported & !(database.writes | open | discarded);
            assert_eq!(dropped, 0, "no longer reported: {:?}", self.steps);
            database.reported = 0;
        }
        database.reported |= open;

        let judged = tree.judge(&database.ancestry).into_iter().filter(|it| it.1.is_open());
        branches.extend(judged.map(|(history, _)| (history.line.clone(), history.end())));
        database.branches = branches;
    }

    fn heeded_mark(&self, url: usize) -> Option<&Move> {
        self.mounted[url]
            .mark
            .as_ref()
            .filter(|it| self.database.stores.must_heed(it, self.address(url)))
    }

    /// Tries to mark the store at `url` as moved to `to`, and returns whether that succeeded.
    fn leave(&mut self, url: usize, to: Successor) -> bool {
        for place in 0..PLACE_COUNT {
            self.was_named[place] |= to.may_be(self.address(place));
        }

        let address = self.address(url);
        let now = UnixMillis(self.now());
        let store = &mut self.mounted[url];
        let Database { stores, ancestry, .. } = &mut self.database;
        let Some(known) = stores.find(address, &store.claims).cloned() else { return false };
        let Ok(mark) = stores.mark_for(address, to, store.mark.as_ref(), now) else { return false };
        if store.tree.judge(ancestry).iter().any(|it| it.1.is_open()) {
            return false;
        }

        stores.settle(&known, &Retirement::moved(mark.to.clone(), now));
        store.mark = Some(mark);
        true
    }

    /// `backup move --to`, which takes only a URL, and refuses the store's own.
    fn announce_move(&mut self, to: usize) -> bool {
        let own = self.database.url;
        let next = self.address(to).url;
        next == self.address(own).url || self.leave(own, Successor::at(next))
    }

    /// Models a front end: it compares the database with the store, ships a backup, and marks
    /// former stores.
    fn ship(&mut self) {
        self.compare();
        let line = self.own_history().map(|it| it.line.clone()).unwrap_or_else(|| self.claim());

        let Self { database, mounted, .. } = self;
        database.revision += 1;
        database.ancestry.add(&line, database.revision);
        database.line = Some(line);

        let own = database.url;
        let store = &mut mounted[database.url];
        store.shipped |= database.writes;
        store.backups.push(database.clone());
        store.end_line_with(database);

        for url in (0..PLACE_COUNT).filter(|it| *it != own) {
            let stores = &self.database.stores;
            if stores.unsettled().any(|it| stores.is_at(it, self.address(url))) {
                self.leave(url, self.address(own).into());
            }
        }
        if self.heeded_mark(own).is_none() && self.store_mut().mark.take().is_some() {
            self.database.stores.cancel_move();
        }

        let Database { stores, writes, epoch, .. } = &self.database;
        if stores.unsettled().next().is_none()
            && self.store().mark.is_none()
            && *epoch == self.epoch
        {
            let silent = self.promised & !(writes | self.open_writes());
            assert_eq!(silent, 0, "in another store: {:?}", self.steps);
            self.promised |= writes;
        }
    }

    fn merge(&mut self) {
        let expected = self.database.writes | self.open_writes();
        let store = &self.mounted[self.database.url];
        let database = &mut self.database;
        while let Some((history, until)) = store.tree.next_to_merge(&database.ancestry) {
            let lost = store.backup(&history.line, until);
            database.line.take_if(|it| lost.ancestry.revision(it) > database.ancestry.revision(it));
            database.ancestry.join(&lost.ancestry);
            database.writes |= lost.writes;
        }

        assert_eq!((self.database.writes, self.open_writes()), (expected, 0), "{:?}", self.steps);
        assert_eq!(self.database.writes & self.banned, 0, "revived: {:?}", self.steps);
    }

    fn discard(&mut self) {
        let current = self.database.ancestry.clone();
        let open = self.open_writes();
        self.banned |= open & !self.database.writes;
        self.promised &= !open;
        self.database.reported &= !open;

        let store = self.store_mut();
        let is_held = |it: &&Database| it.revision <= current.revision(it.line.as_ref().unwrap());
        // Writes that are also in a backup from which the database descends are not discarded.
        let safe = store.backups.iter().filter(is_held).fold(0, |all, it| all | it.writes);
        store.discarded |= open & !safe;

        for (history, verdict) in store.tree.clone().judge(&current) {
            if verdict.is_open() {
                store.tree.discard(&history.line, history.end(), &current, UnixMillis(0));
            }
        }
        assert_eq!(self.open_writes(), 0, "{:?}", self.steps);
    }

    fn expire(&mut self) {
        let Some(own) = self.own_history().cloned() else { return };
        let Store { tree, backups, .. } = self.store_mut();
        let spared = tree.spared(&own.ancestry, UnixMillis(1));
        let stays = |Line { generation, .. }: &Line| {
            *generation >= own.line.generation
                || (&spared.whole | &spared.bases).contains(generation)
        };

        tree.histories.retain(|it| stays(&it.line));
        backups.retain(|it| it.line.iter().all(stays));
        tree.learn(&[]);
    }

    fn restore_elsewhere(&mut self) {
        let Some(newest) = self.store().tree.histories.last() else { return };
        let newest = self.store().backup(&newest.line, u64::MAX);
        let incarnation = self.now().to_string();
        let restored = Database { incarnation, line: None, ..newest.clone() };
        self.other_site = Some(std::mem::replace(&mut self.database, restored));
    }

    fn lose_end(&mut self) {
        let Some((line, _)) = self.database.branches.first().cloned() else { return };
        let store = self.store_mut();
        let in_line = |it: &Database| it.line.as_ref() == Some(&line);
        if store.backups.iter().filter(|it| in_line(it)).count() > 1 {
            store.backups.remove(store.backups.iter().rposition(in_line).unwrap());
            store.end_line_with(&store.backup(&line, u64::MAX).clone());
            // A database adds to a generation only while the store's claim of that generation has
            // the digest that the database has noted. Clearing it forces a new generation.
            store
                .claims
                .iter_mut()
                .filter(|it| it.generation == line.generation)
                .for_each(|it| it.digest.clear());
            store.shipped &= store.backups.iter().fold(0, |all, it| all | it.writes);
            self.begin_epoch();
        }
    }

    const fn begin_epoch(&mut self) {
        self.epoch += 1;
        (self.database.epoch, self.promised) = (self.epoch, 0);
    }

    fn take(&mut self, step: Step) {
        self.steps.push(step);
        let url = self.database.url;
        let now = self.now();
        match step {
            Step::Write => self.database.writes |= 1 << self.steps.len(),
            Step::Ship => self.ship(),
            Step::Snapshot => self.snapshots.insert(0, self.database.clone()),
            Step::RollBack(age) => {
                self.database = self.snapshots[age % self.snapshots.len()].clone();
            }
            Step::RestoreElsewhere => self.restore_elsewhere(),
            Step::Merge => self.merge(),
            Step::Discard => self.discard(),
            Step::Expire => self.expire(),
            Step::SwitchSite => {
                self.other_site.iter_mut().for_each(|it| std::mem::swap(it, &mut self.database));
            }
            Step::Reopen => {
                let store = self.store_mut();
                store.tree.histories.clone().iter().for_each(|it| store.tree.reopen(&it.line));
                store.discarded &= !store.backups.iter().fold(0, |all, it| all | it.writes);
                self.banned = 0;
            }
            Step::Move(ahead) if !self.announce_move((url + ahead) % PLACE_COUNT) => {}
            Step::Move(ahead) | Step::EditUrl(ahead) => {
                self.database.url = (url + ahead) % PLACE_COUNT;
            }
            Step::Swap => {
                std::mem::swap(&mut self.mounted[url], &mut self.hidden[url]);
                self.banned = 0;
                // A mark names a URL, and cannot tell what is mounted there.
                if self.was_named[url] {
                    self.begin_epoch();
                }
            }
            Step::GiveUp => {
                self.store_mut().mark = None;
                self.database.stores.cancel_move();
                self.database.stores.give_up(UnixMillis(now));
                self.begin_epoch();
            }
            Step::LoseEnd => self.lose_end(),
        }

        // A discard applies only in the store in which it was made.
        self.banned &= if self.database.url == url { !self.database.writes } else { 0 };
        let accounted = self.database.writes | self.open_writes() | self.store().discarded;
        assert_eq!(self.store().shipped & !accounted, 0, "lost: {:?}", self.steps);
    }

    fn explore(&self, steps: &[Step], depth: usize) {
        for step in steps.iter().filter(|_| depth > 0) {
            let mut next = self.clone();
            next.take(*step);
            next.explore(steps, depth - 1);
        }
    }

    fn verdicts(&self) -> Vec<Verdict> {
        self.store().tree.judge(&self.database.ancestry).into_iter().map(|it| it.1).collect()
    }
}

#[test]
fn every_shipped_write_is_current_open_or_discarded_after_any_six_steps() {
    World::after(&[]).explore(&STEPS[..8], 6);
}

fn take_random_steps(steps: &[Step], sequences: usize) {
    let mut state = 1_u64;
    for number in 0..sequences {
        let mut world = World::start(number % LAYOUTS.len(), &[]);
        for _ in 0..60 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            world.take(steps[usize::try_from(state >> 40).unwrap() % steps.len()]);
        }
    }
}

#[test]
fn the_same_holds_after_long_random_sequences() {
    take_random_steps(&[&STEPS[..], &STEPS[..2]].concat(), 1000);
}

#[test]
fn no_write_is_lost_in_silence_when_stores_are_moved_swapped_or_empty() {
    let often = [Step::Write, Step::Ship, Step::Ship, Step::Ship].repeat(3);
    // Giving up ends every promise, so most sequences go without it.
    take_random_steps(&[&STEPS[..], &often, &STORE_STEPS[..4]].concat(), 800);
    take_random_steps(&[&STEPS[..], &often, &STORE_STEPS[..5]].concat(), 800);
    take_random_steps(&[&STEPS[..], &often, &STORE_STEPS].concat(), 800);
}

const LOSS: [Step; 4] = [Step::Write, Step::Ship, Step::RollBack(0), Step::Ship];

#[test]
fn a_move_is_reported_after_a_rollback_and_not_after_a_return() {
    let moved = [Step::Move(1), Step::Write, Step::Ship];
    let rolled_back = World::after(&[&moved[..], &[Step::RollBack(0), Step::Ship]].concat());
    assert_eq!(rolled_back.heeded_mark(0).unwrap().to, rolled_back.address(1).into());
    for back in [Step::Move(2), Step::EditUrl(2)] {
        let returned = World::after(&[&moved[..], &[back, Step::Ship]].concat());
        assert!(returned.store().mark.is_none() && returned.open_writes() == 0);
        assert_eq!(returned.database.stores.unsettled().count(), 0);
    }
}

#[test]
fn after_a_rollback_another_server_with_the_successors_url_is_not_taken_for_it() {
    let moved = [Step::Move(1), Step::Write, Step::Ship];
    for wrong_server in [Step::Move(2), Step::EditUrl(2)] {
        let steps = [&moved[..], &[Step::RollBack(0), wrong_server, Step::Ship]].concat();
        assert_eq!(World::start(2, &steps).database.stores.unsettled().count(), 1);
    }
}

#[test]
fn a_branch_stays_open_if_the_store_loses_its_end() {
    let world = World::after(&[&LOSS[..], &[Step::LoseEnd, Step::Ship]].concat());
    assert_eq!((world.open_writes(), world.database.branches.len()), (0, 1));
}

#[test]
fn a_discarded_history_is_spared_for_a_full_period_from_its_discard() {
    let world = World::after(&[&LOSS[..], &[Step::Discard]].concat());
    let spared = |cutoff| world.store().tree.spared(&world.database.ancestry, cutoff).whole;
    assert_eq!([spared(UnixMillis(0)), spared(UnixMillis(1))], [[1].into(), [].into()]);
}

#[test]
fn a_history_of_an_earlier_release_is_kept_and_merges_only_once_it_is_opened() {
    let mut world = World::after(&LOSS);
    world.store_mut().tree.histories[0].is_legacy = true;
    world.expire();
    assert_eq!(world.verdicts(), [Verdict::Unexplained, Verdict::Contained]);
    world.take(Step::Reopen);
    assert!(world.verdicts()[0].is_open());
}

#[test]
fn an_unrelated_history_is_neither_hidden_nor_merged() {
    let mut world = World::after(&LOSS);
    assert!(world.store().tree.hidden_by(&world.database.ancestry).is_none());
    world.database = Database { incarnation: "empty".into(), ..Database::default() };
    world.take(Step::Ship);
    let tree = &world.store().tree;
    let current = &world.database.ancestry;
    assert_eq!(tree.hidden_by(current).unwrap().line.generation, 2);
    assert!(tree.next_to_merge(current).is_none());
}
