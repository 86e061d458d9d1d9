//! The shipper's part in a move between stores. It reports other stores that may hold the
//! database's writes, and writes a move mark into each store that the database has left.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_restore_rules::histories::{Claim, KnownStore, Successor};

use super::Settings;
use super::term::{TICK, Term, WATCH_INTERVAL};
use crate::catalog::Claims;
use crate::stores::mark::Marked;
use crate::stores::{self, FormerStore, OtherStores};
use crate::{Error, Result};

/// The pause between two attempts to mark a former store doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// The state of the thread that marks former stores.
#[derive(Default)]
pub(super) struct Marking {
    is_running: AtomicBool,
    /// Why the last attempt to mark a store failed, by the name of the store.
    obstacles: Mutex<BTreeMap<String, String>>,
}

fn name(store: &KnownStore) -> String {
    Successor::from(store.address()).to_string()
}

impl Term {
    /// Records the current store in the database, and reports the other stores that may hold the
    /// database's writes. Starts the thread that marks former stores, if there are any to mark.
    pub(super) fn account_for_stores(self: &Arc<Self>, own: &Claim, claims: &Claims) -> Result<()> {
        let Settings { database, runtime, host, .. } = &*self.settings;
        let catalog = &self.writer.catalog;

        // A database without a service cluster may be the target of a restore, and must stay empty.
        if host.clusters()?.iter().any(|it| it.is_service) {
            stores::remember(catalog, database, own)?;
        }

        let known = runtime.block_on(stores::read(database))?;
        let address = catalog.store.address();
        let mut others = OtherStores::default();
        match catalog.mark(claims)? {
            Marked::No => {}
            Marked::Unverified(fault) => others.unverified_move = Some(fault),
            Marked::Moved(mark) if known.must_heed(&mark, address) => {
                others.moved_to = Some(mark.to.to_string());
            }
            // The mark no longer applies. It is withdrawn only once this store has a backup of the
            // database, and so has the writes to which the mark points.
            Marked::Moved(_) if self.board.is_restorable() => {
                stores::withdraw_mark(&self.writer, database, claims)?;
            }
            Marked::Moved(_) => {}
        }

        let obstacles = self.marking.obstacles.lock().unwrap_or_else(PoisonError::into_inner);
        for former in known.unsettled() {
            let is_replaced = known.is_at(former, address);
            let has_same_url = former.url == address.url && !is_replaced;
            others.former.push(FormerStore {
                url: former.url.clone(),
                server: has_same_url.then(|| former.address().server().into()),
                is_replaced,
                obstacle: obstacles.get(&name(former)).cloned(),
            });
        }
        drop(obstacles);

        let has_work = others.former.iter().any(|it| !it.is_replaced);
        self.board.set_other_stores(others);
        if has_work && !self.marking.is_running.swap(true, Ordering::AcqRel) {
            self.spawn("backup-move", |term| term.keep_marking())?;
        }
        Ok(())
    }

    /// Tries to mark the former stores until the term ends. This runs in a thread of its own,
    /// because a former store may not answer.
    fn keep_marking(&self) {
        let mut due = Instant::now();
        let mut pause = WATCH_INTERVAL;
        let Settings { database, runtime, .. } = &*self.settings;
        while !self.has_ended() {
            std::thread::sleep(TICK);
            if Instant::now() < due || !self.board.is_restorable() {
                continue;
            }

            let known = runtime.block_on(stores::read(database)).unwrap_or_default();
            let address = self.writer.catalog.store.address();
            for former in known.unsettled().filter(|it| !known.is_at(it, address)) {
                if let Err(error) = self.mark_former(former) {
                    let obstacles = self.marking.obstacles.lock();
                    let mut obstacles = obstacles.unwrap_or_else(PoisonError::into_inner);
                    obstacles.insert(name(former), error.to_string());
                }
            }
            (due, pause) = (Instant::now() + pause, RETRY_MAX.min(pause * 2));
        }
    }

    fn mark_former(&self, former: &KnownStore) -> Result<()> {
        let Settings { database, runtime, .. } = &*self.settings;
        if stores::recognize_former(&self.writer, database, former)? {
            tracing::info!("the former `backup.endpoint` is another name of the same server");
            return Ok(());
        }

        // An installation that was restored as a rehearsal must not mark the store of the original,
        // which still runs.
        if former.incarnation != runtime.block_on(database.incarnation())? {
            return Err(Error::other(
                "this installation was restored from it or from a copy of it",
            ));
        }

        stores::leave_former(&self.writer, database, former)?;
        tracing::info!(url = former.url, "the former backup store names this one now");
        Ok(())
    }
}
