//! Generated sequences of operations, against a model that tracks each single write.

use super::{Ancestry, DatabaseHistory, Line, Tree, Verdict};

/// One bit for each write.
type Writes = u128;

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    Ship,
    Snapshot,
    /// To the snapshot with this index, from the newest.
    RollBack(usize),
    RestoreElsewhere,
    Merge,
    Discard,
    Expire,
    /// The site that a restore has left behind takes over again.
    SwitchSite,
    Reopen,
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

#[derive(Clone, Default)]
struct Database {
    incarnation: String,
    revision: u64,
    /// Where it has shipped last.
    line: Option<Line>,
    ancestry: Ancestry,
    writes: Writes,
}

#[derive(Clone, Default)]
struct World {
    database: Database,
    other_site: Option<Database>,
    snapshots: Vec<Database>,
    backups: Vec<Database>,
    tree: Tree,
    generations: u64,
    shipped: Writes,
    discarded: Writes,
    /// The discarded writes that no database has had since, and that nobody has reopened.
    banned: Writes,
    steps: Vec<Step>,
}

impl World {
    fn after(steps: &[Step]) -> Self {
        let mut world = Self::default();
        world.database.ancestry.add_relative("");
        [Step::Ship, Step::Snapshot].iter().chain(steps).for_each(|it| world.take(*it));
        world
    }

    fn backup(&self, line: &Line, until: u64) -> &Database {
        let mut all = self.backups.iter();
        all.rfind(|it| it.line.as_ref() == Some(line) && it.revision <= until).unwrap()
    }

    fn open_writes(&self) -> Writes {
        let judged = self.tree.judge(&self.database.ancestry).into_iter();
        judged.fold(0, |all, (history, verdict)| match verdict {
            Verdict::Open(until) => all | self.backup(&history.line, until).writes,
            _ => all,
        })
    }

    fn own_history(&self) -> Option<&DatabaseHistory> {
        let Database { line, ancestry, .. } = &self.database;
        let own = self.tree.histories.iter().find(|it| Some(&it.line) == line.as_ref());
        own.filter(|it| {
            it.end() == ancestry.revision(&it.line) && it.end() <= self.database.revision
        })
    }

    fn ship(&mut self) {
        let line = self.own_history().map(|it| it.line.clone()).unwrap_or_else(|| {
            self.generations += 1;
            Line { generation: self.generations, incarnation: self.database.incarnation.clone() }
        });
        let database = &mut self.database;
        database.revision += 1;
        database.ancestry.add(&line, database.revision);
        database.line = Some(line.clone());
        self.shipped |= database.writes;
        self.backups.push(database.clone());
        let histories = &mut self.tree.histories;
        histories.retain(|it| it.line != line);
        histories.push(DatabaseHistory {
            line,
            ancestry: database.ancestry.clone(),
            is_legacy: false,
        });
        histories.sort_by_key(|it| it.line.generation);
    }

    fn merge(&mut self) {
        let expected = self.database.writes | self.open_writes();
        while let Some((history, until)) = self.tree.next_to_merge(&self.database.ancestry) {
            let lost = self.backup(&history.line, until).clone();
            self.database
                .line
                .take_if(|it| lost.ancestry.revision(it) > self.database.ancestry.revision(it));
            self.database.ancestry.join(&lost.ancestry);
            self.database.writes |= lost.writes;
        }
        assert_eq!((self.database.writes, self.open_writes()), (expected, 0), "{:?}", self.steps);
        assert_eq!(self.database.writes & self.banned, 0, "revived: {:?}", self.steps);
    }

    fn discard(&mut self) {
        let (current, open) = (self.database.ancestry.clone(), self.open_writes());
        let is_held = |it: &&Database| it.revision <= current.revision(it.line.as_ref().unwrap());
        // A write of the database's own stays only as safe as its remaining backups.
        let safe = self.backups.iter().filter(is_held).fold(0, |all, it| all | it.writes);
        self.discarded |= open & !safe;
        self.banned |= open & !self.database.writes;
        for (history, verdict) in self.tree.clone().judge(&current) {
            if verdict.is_open() {
                self.tree.discard(&history.line, history.end(), &current, 0);
            }
        }
        assert_eq!(self.open_writes(), 0, "{:?}", self.steps);
    }

    fn expire(&mut self) {
        let Some(own) = self.own_history().cloned() else { return };
        let spared = self.tree.spared(&own.ancestry, 1);
        let stays = |Line { generation, .. }: &Line| {
            *generation >= own.line.generation
                || (&spared.whole | &spared.bases).contains(generation)
        };
        self.tree.histories.retain(|it| stays(&it.line));
        self.backups.retain(|it| it.line.iter().all(stays));
        self.tree.learn(&[]);
    }

    fn take(&mut self, step: Step) {
        self.steps.push(step);
        match step {
            Step::Write => self.database.writes |= 1 << self.steps.len(),
            Step::Ship => self.ship(),
            Step::Snapshot => self.snapshots.insert(0, self.database.clone()),
            Step::RollBack(age) => {
                self.database = self.snapshots[age % self.snapshots.len()].clone();
            }
            Step::RestoreElsewhere => {
                let newest = self.backup(&self.tree.histories.last().unwrap().line, u64::MAX);
                let incarnation = self.steps.len().to_string();
                let restored = Database { incarnation, line: None, ..newest.clone() };
                self.other_site = Some(std::mem::replace(&mut self.database, restored));
            }
            Step::Merge => self.merge(),
            Step::Discard => self.discard(),
            Step::Expire => self.expire(),
            Step::SwitchSite => {
                self.other_site.iter_mut().for_each(|it| std::mem::swap(it, &mut self.database));
            }
            Step::Reopen => {
                self.tree.histories.clone().iter().for_each(|it| self.tree.reopen(&it.line));
                self.discarded &= !self.backups.iter().fold(0, |all, it| all | it.writes);
                self.banned = 0;
            }
        }
        self.banned &= !self.database.writes;
        let accounted = self.database.writes | self.open_writes() | self.discarded;
        assert_eq!(self.shipped & !accounted, 0, "lost: {:?}", self.steps);
    }

    fn explore(&self, depth: usize) {
        for step in STEPS[..8].iter().filter(|_| depth > 0) {
            let mut next = self.clone();
            next.take(*step);
            next.explore(depth - 1);
        }
    }

    fn verdicts(&self) -> Vec<Verdict> {
        self.tree.judge(&self.database.ancestry).into_iter().map(|it| it.1).collect()
    }
}

#[test]
fn every_shipped_write_is_current_open_or_discarded_after_any_six_steps() {
    World::after(&[]).explore(6);
}

#[test]
fn the_same_holds_after_long_random_sequences() {
    let mut state = 1_u64;
    for _ in 0..1000 {
        let mut world = World::after(&[]);
        for _ in 0..60 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            // The remainder makes writing and shipping twice as likely as the other steps.
            world.take(STEPS[usize::try_from(state >> 40).unwrap() % 14 % STEPS.len()]);
        }
    }
}

const LOSS: [Step; 4] = [Step::Write, Step::Ship, Step::RollBack(0), Step::Ship];

#[test]
fn a_discarded_history_is_spared_for_a_full_period_from_its_discard() {
    let World { tree, database, .. } = World::after(&[&LOSS[..], &[Step::Discard]].concat());
    assert_eq!(tree.spared(&database.ancestry, 0).whole, [1].into());
    assert_eq!(tree.spared(&database.ancestry, 1).whole, [].into());
}

#[test]
fn a_history_of_an_earlier_release_is_kept_and_merges_only_once_it_is_opened() {
    let mut world = World::after(&LOSS);
    world.tree.histories[0].is_legacy = true;
    world.expire();
    assert_eq!(world.verdicts(), [Verdict::Unexplained, Verdict::Contained]);
    world.take(Step::Reopen);
    assert!(world.verdicts()[0].is_open());
}

#[test]
fn an_unrelated_history_is_neither_hidden_nor_merged() {
    let mut world = World::after(&LOSS);
    assert!(world.tree.hidden_by(&world.database.ancestry).is_none());
    world.database = Database { incarnation: "empty".into(), ..Database::default() };
    world.take(Step::Ship);
    assert_eq!(world.tree.hidden_by(&world.database.ancestry).unwrap().line.generation, 2);
    assert!(world.tree.next_to_merge(&world.database.ancestry).is_none());
}
