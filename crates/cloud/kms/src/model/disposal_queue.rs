//! An in-memory index of the `Disposal` records by time, so that maintenance reads only the records
//! that are due.

use std::sync::Arc;

use casemate_aws_wire::UnixMillis;
use casemate_database::View;
use immutable_chunkmap::map::MapS;

use super::records::Disposal;

type ByTime = MapS<(UnixMillis, Arc<str>), Arc<Disposal>>;

#[derive(Clone, Default)]
pub(crate) struct DisposalQueue {
    by_id: MapS<Arc<str>, Arc<Disposal>>,
    /// The objects to destroy, by due time.
    destructions: ByTime,
    /// The objects that are being created, by the time at which the creation times out.
    creations: ByTime,
}

fn until(queue: &ByTime, now: UnixMillis) -> impl Iterator<Item = &Disposal> {
    queue.into_iter().take_while(move |((time, _), _)| *time <= now).map(|(_, it)| &**it)
}

impl DisposalQueue {
    /// The destructions that are due at `now`, oldest first.
    pub(crate) fn due(&self, now: UnixMillis) -> impl Iterator<Item = &Disposal> {
        until(&self.destructions, now)
    }

    /// The creations that have timed out by `now`.
    pub(crate) fn expired(&self, now: UnixMillis) -> impl Iterator<Item = &Disposal> {
        until(&self.creations, now)
    }

    /// Returns the queue in which `disposal` belongs, and its time in that queue.
    const fn place(&mut self, disposal: &Disposal) -> (&mut ByTime, UnixMillis) {
        match disposal.expires {
            Some(end) => (&mut self.creations, end),
            None => (&mut self.destructions, disposal.due),
        }
    }
}

impl View for DisposalQueue {
    type Record = Disposal;

    fn insert(&mut self, disposal: Disposal) {
        let id = Arc::<str>::from(&*disposal.id);
        let disposal = Arc::new(disposal);
        self.by_id.insert_cow(Arc::clone(&id), Arc::clone(&disposal));
        let (queue, time) = self.place(&disposal);
        queue.insert_cow((time, id), disposal);
    }

    fn remove(&mut self, id: &str) {
        let id = Arc::<str>::from(id);
        if let Some(disposal) = self.by_id.remove_cow(&id) {
            let (queue, time) = self.place(&disposal);
            queue.remove_cow(&(time, id));
        }
    }
}
