//! Creates, changes and destroys objects. Each has one write at which it takes effect.

use std::collections::BTreeMap;
use std::time::Duration;

use casemate_crypto::random;

use super::cluster::{Cluster, Removal, Role, Selector};
use super::format::{Entry, Record, index_label};
use super::{Managed, Revision, Snapshot, Store, Uid};
use crate::attributes::filter::Term;
use crate::attributes::{Attribute, AttributeList, rules};
use crate::error::{Detail, Failure, Reason, Result};
use crate::lifecycle;
use crate::limits::ATTEMPTS_MAX;
use crate::ttlv::Date;

/// How many later revisions may be written before a writer has checked whether its own won.
const ANCESTORS_MAX: usize = 64;

/// How often, and at which interval, a writer looks whether an earlier claim to a name is decided.
const CLAIM_POLLS: u32 = 40;
const CLAIM_POLL_INTERVAL: Duration = Duration::from_millis(50);

fn name_taken(reason: Reason) -> Failure {
    Failure::new(reason, "another object already has this Name").detailed(Detail::NonUniqueName)
}

impl Revision {
    pub(super) fn successor(&self) -> Record {
        let mut record = self.record.clone();
        record.sequence += 1;
        record.ancestors.insert(0, self.number);
        record.ancestors.truncate(ANCESTORS_MAX);
        record
    }
}

impl<C: Cluster> Store<C> {
    /// Repeats an attempt that returns `None`, after a random pause.
    pub(super) fn retry<T>(&self, attempt: impl Fn() -> Result<Option<T>>) -> Result<T> {
        for failures in 0..ATTEMPTS_MAX {
            if let Some(output) = attempt()? {
                return Ok(output);
            }
            let mut fraction = [0];
            random::fill(&mut fraction);
            self.cluster
                .pause(Duration::from_micros((u64::from(fraction[0]) * 4) << failures.min(8)));
        }
        let message = "too many requests compete for this object or name: try again";
        Err(Failure::new(Reason::GeneralFailure, message))
    }

    /// Creates an object, or both halves of a pair, and returns the identifier of the first.
    ///
    /// `make` creates pending keys under the identifier that it gets and, for a pair, under its
    /// [public half](Uid::public_half). It is called again if a rival or a sweep aborts the attempt.
    pub(crate) fn create(&self, make: impl Fn(&Uid) -> Result<Vec<Managed>>) -> Result<Uid> {
        self.retry(|| {
            let uid = Uid::random();
            let outcome = make(&uid).and_then(|objects| self.commit(&uid, objects, None));
            Ok(self.conclude(&uid, outcome)?.then_some(uid))
        })
    }

    /// Cleans up after a creation that did not commit, and returns `false` if it may start again.
    pub(super) fn conclude(&self, uid: &Uid, outcome: Result<bool>) -> Result<bool> {
        if outcome != Ok(true) {
            // The attempt's own failure matters more, and a sweep removes what is left.
            drop(self.abort(&uid.public_half()));
        }
        match outcome {
            Err(failure) if failure.reason == Reason::ItemNotFound => Ok(false),
            outcome => outcome,
        }
    }

    /// The objects may have names that `replaced` still holds.
    pub(super) fn commit(
        &self,
        uid: &Uid,
        objects: Vec<Managed>,
        replaced: Option<&Uid>,
    ) -> Result<bool> {
        let keys: Vec<_> = objects.iter().map(|object| object.key).collect();
        for (uid, mut object) in [uid.clone(), uid.public_half()].iter().zip(objects) {
            object.attributes.0.insert(0, Attribute::new(rules::UNIQUE_IDENTIFIER, uid.as_str()));
            object.attributes.check_limits()?;
            let mut record = Record::first(object, replaced.cloned());
            if !self.index(uid, &mut record)? {
                return Err(name_taken(Reason::InvalidField));
            }
            self.cluster.create(Role::Record, &uid.label(), &record.encode())?;
        }
        for (position, key) in keys.into_iter().enumerate() {
            if !self.cluster.rewrite(key, Some(Role::Key))? && position == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Spares a new object's key when its name is taken. [`create`](Self::create) decides races.
    pub(crate) fn check_names(&self, attributes: &AttributeList) -> Result<()> {
        for term in attributes.terms().iter().filter(|term| term.is_unique()) {
            let label = index_label(&self.cluster.user()?, term);
            for (number, entry) in self.entries(Selector::Label(&label))? {
                if self.current(&entry.uid)?.is_some_and(|head| head.record.has_entry(number)) {
                    return Err(name_taken(Reason::InvalidField));
                }
            }
        }
        Ok(())
    }

    /// Changes an object's attributes atomically. `change` runs again after a concurrent write.
    pub(crate) fn update<T>(
        &self,
        uid: &Uid,
        now: Date,
        change: impl Fn(&mut AttributeList) -> Result<T>,
    ) -> Result<T> {
        self.retry(|| {
            let Some(head) = self.writable(uid)? else { return Ok(None) };
            let mut next = head.successor();
            let attributes = &mut next.object.attributes;
            lifecycle::advance(attributes, now);
            let output = change(attributes)?;
            lifecycle::advance(attributes, now);
            attributes.set(rules::LAST_CHANGE_DATE, now);
            if !self.index(uid, &mut next)? {
                return Err(name_taken(Reason::IllegalOperation));
            }
            Ok(self.append(uid, &head, next)?.then_some(output))
        })
    }

    /// Destroys an object, or completes an interrupted destruction and reports no object.
    pub(crate) fn destroy(&self, uid: &Uid, now: Date) -> Result<()> {
        let outcome = self.update(uid, now, lifecycle::destroy);
        if outcome.as_ref().err().is_none_or(|failure| failure.reason == Reason::ItemNotFound) {
            self.tidy(uid)?;
        }
        outcome
    }

    /// Makes the record's entries those of its attributes. Returns `false` if a name is taken.
    pub(super) fn index(&self, uid: &Uid, record: &mut Record) -> Result<bool> {
        let user = self.cluster.user()?;
        let labelled = |term| (index_label(&user, &term), term);
        let terms: BTreeMap<String, Term> =
            record.object.attributes.terms().into_iter().map(labelled).collect();
        record.entries.retain(|label, _| terms.contains_key(label));
        let entry = Entry { uid: uid.clone(), key: record.object.key, sequence: record.sequence };
        let mut created = Vec::new();
        for (label, term) in terms {
            if record.entries.contains_key(&label) {
                continue;
            }
            let number = self.cluster.create(Role::Entry, &label, &entry.encode())?;
            created.push(number);
            if term.is_unique() && !self.claim(uid, record.replaced.as_ref(), &label, number)? {
                self.destroy_all(created)?;
                return Ok(false);
            }
            record.entries.insert(label, number);
        }
        Ok(true)
    }

    /// Of two entries for a name, the later one's writer sees the earlier, and resolves it.
    fn claim(&self, uid: &Uid, replaced: Option<&Uid>, label: &str, own: u64) -> Result<bool> {
        for (number, entry) in self.entries(Selector::Label(label))? {
            if number < own && !entry.uid.belongs_to(uid) && Some(&entry.uid) != replaced {
                self.wait_for_writer(&entry.uid, entry.sequence)?;
                if self.resolve(number, &entry)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Gives the writer of a revision time to finish. Otherwise racing writers would keep aborting each other.
    pub(super) fn wait_for_writer(&self, uid: &Uid, sequence: i64) -> Result<()> {
        for _ in 0..CLAIM_POLLS {
            let is_undecided = match self.read(uid)? {
                Snapshot { key: Some((_, Role::PendingKey)), .. } => true,
                Snapshot { head, .. } => head.is_some_and(|it| it.record.sequence < sequence),
            };
            if !is_undecided {
                break;
            }
            self.cluster.pause(CLAIM_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns whether an entry is part of an object. Otherwise makes sure that it never will be,
    /// which forces its writer to start again, and destroys it.
    pub(super) fn resolve(&self, number: u64, entry: &Entry) -> Result<bool> {
        let is_held = self.retry(|| match self.read(&entry.uid)? {
            Snapshot { key: Some((_, Role::PendingKey)), .. } => {
                self.abort(&entry.uid).map(|()| None)
            }
            // An operator who has changed the key's label can change it back.
            Snapshot { key: None, .. } => self.cluster.exists(entry.key).map(Some),
            Snapshot { head: None, .. } => Ok(Some(false)),
            Snapshot { head: Some(head), .. } => {
                if head.is_destroyed() || head.record.sequence >= entry.sequence {
                    return Ok(Some(!head.is_destroyed() && head.record.has_entry(number)));
                }
                match self.append(&entry.uid, &head, head.successor()) {
                    Err(failure) if failure.reason != Reason::ItemNotFound => Err(failure),
                    _ => Ok(None),
                }
            }
        })?;
        if !is_held {
            self.cluster.destroy(number)?;
        }
        Ok(is_held)
    }

    /// Writes the revision after `parent`, and returns whether it won against concurrent writes.
    pub(super) fn append(&self, uid: &Uid, parent: &Revision, record: Record) -> Result<bool> {
        let number = self.cluster.create(Role::Record, &uid.label(), &record.encode())?;
        let own = Revision { number, record };
        let Snapshot { key: Some((key, _)), head: Some(head), obsolete } = self.read(uid)? else {
            self.tidy(uid)?;
            return if own.is_destroyed() { Ok(true) } else { Err(Failure::no_object()) };
        };
        let has_won = head.number == number || head.record.ancestors.contains(&number);
        let distance = head.record.sequence - own.record.sequence;
        if !has_won && usize::try_from(distance).is_ok_and(|distance| distance > ANCESTORS_MAX) {
            let message = "other requests overtook this one: read the object to learn the outcome";
            return Err(Failure::new(Reason::GeneralFailure, message));
        }
        let (kept, dropped) = if has_won { (&own, parent) } else { (parent, &own) };
        let unused = dropped.record.entries.values().filter(|it| !kept.record.has_entry(**it));
        // Creating the revision did not wait for all HSMs, so another write must.
        if !self.destroy_all(obsolete.into_iter().chain(unused.copied()))? && has_won {
            self.cluster.rewrite(key, None)?;
        }
        Ok(has_won)
    }

    /// Returns whether this call destroyed any of the objects.
    pub(super) fn destroy_all(&self, numbers: impl IntoIterator<Item = u64>) -> Result<bool> {
        let mut any = false;
        for number in numbers {
            any |= self.cluster.destroy(number)? == Removal::Destroyed;
        }
        Ok(any)
    }
}
