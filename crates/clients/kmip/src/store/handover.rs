//! Re-key, which moves an object's names to its replacement in one write.
//!
//! The old object first gets a revision with a [`Handover`]. While that stands, it has its names
//! unless the replacement's key is committed. A writer of either object settles the handover first.

use super::cluster::{Cluster, Role};
use super::format::{Handover, Record};
use super::{Managed, Revision, Store, Uid};
use crate::attributes::rules;
use crate::enumerations::LinkType;
use crate::error::{Failure, Reason, Result};
use crate::lifecycle;
use crate::ttlv::Date;

impl Record {
    fn hand_over(&mut self, Handover { replacement, date }: &Handover) {
        let attributes = &mut self.object.attributes;
        attributes.0.retain(|it| it.name != rules::NAME);
        attributes.link(LinkType::Replacement, replacement.as_str());
        attributes.set(rules::LAST_CHANGE_DATE, *date);
    }
}

impl<C: Cluster> Store<C> {
    /// The current revision as clients see it, if the object exists.
    pub(super) fn current(&self, uid: &Uid) -> Result<Option<Revision>> {
        self.retry(|| {
            let Some(mut head) = self.head(uid)? else { return Ok(Some(None)) };
            let Some(handover) = head.record.handover.take() else { return Ok(Some(Some(head))) };
            if self.is_committed(&handover.replacement)? {
                head.record.hand_over(&handover);
                return Ok(Some(Some(head)));
            }
            // The replacement may have come and gone, but only after this revision was replaced.
            let is_unchanged = self.head(uid)?.is_some_and(|again| again.number == head.number);
            Ok(is_unchanged.then_some(Some(head)))
        })
    }

    fn is_committed(&self, uid: &Uid) -> Result<bool> {
        Ok(matches!(self.read(uid)?.key, Some((_, Role::Key))))
    }

    /// The revision that a writer builds on, or `None` if it must read again.
    pub(super) fn writable(&self, uid: &Uid) -> Result<Option<Revision>> {
        let mut head = self.head(uid)?.ok_or_else(Failure::no_object)?;
        if let Some(replaced) = head.record.replaced.take() {
            self.settle(&replaced, uid)?;
        }
        let Some(Handover { replacement, .. }) = &head.record.handover else {
            return Ok(Some(head));
        };
        self.wait_for_writer(replacement, 0)?;
        self.settle(uid, replacement).map(|()| None)
    }

    /// Replaces a handover to `replacement` by its outcome. An undecided Re-key must start again.
    pub(super) fn settle(&self, uid: &Uid, replacement: &Uid) -> Result<()> {
        self.retry(|| {
            let Some(head) = self.head(uid)? else { return Ok(Some(())) };
            let mut next = head.successor();
            let Some(handover) = next.handover.take().filter(|it| it.replacement == *replacement)
            else {
                return Ok(Some(()));
            };
            self.abort(replacement)?;
            if self.is_committed(replacement)? {
                next.hand_over(&handover);
                // This only drops the entries of the names.
                self.index(uid, &mut next)?;
            }
            match self.append(uid, &head, next) {
                Err(failure) if failure.reason == Reason::ItemNotFound => Ok(Some(())),
                has_won => Ok(has_won?.then_some(())),
            }
        })
    }

    /// Creates an object that takes over the names of `old`, and returns its identifier.
    ///
    /// `make` gets the old object, and is otherwise called as by [`create`](Self::create).
    pub(crate) fn replace(
        &self,
        old: &Uid,
        now: Date,
        make: impl Fn(&Uid, &Managed) -> Result<Managed>,
    ) -> Result<Uid> {
        self.retry(|| {
            let Some(head) = self.writable(old)? else { return Ok(None) };
            let (uid, mut next) = (Uid::random(), head.successor());
            lifecycle::advance(&mut next.object.attributes, now);
            next.handover = Some(Handover { replacement: uid.clone(), date: now });
            let outcome = make(&uid, &next.object).and_then(|object| {
                Ok(self.append(old, &head, next)? && self.commit(&uid, vec![object], Some(old))?)
            });
            let created = self.conclude(&uid, outcome);
            // Readers do not depend on this, and the next writer or sweep repeats it.
            drop(self.settle(old, &uid));
            Ok(created?.then_some(uid))
        })
    }
}
