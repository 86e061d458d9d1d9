//! Reads a key's grants page by page if their index is too large for the cache. Such a key's grants
//! are read from the database for each call that needs them.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Error, Result};
use casemate_database::{self as database, View as _};

use crate::model::grant::Grant;
use crate::model::grant_index::Grants;
use crate::state::Kms;

const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// Turns the cache's error for an index that is too large into `None`.
pub(crate) fn unless_too_large(
    index: database::Result<Arc<Grants>>,
) -> database::Result<Option<Arc<Grants>>> {
    match index {
        Err(database::Error::TooLarge(_)) => Ok(None),
        index => index.map(Some),
    }
}

impl Kms {
    /// Reads the key's grants with ids after `after`, and calls `visit` with an index of each page.
    ///
    /// Only one scan runs at a time, so that all scans together hold one page in memory and one
    /// database connection.
    pub(crate) async fn scan_grants(
        &self,
        key: &str,
        after: &str,
        mut visit: impl FnMut(&Grants) -> ControlFlow<()> + Send,
    ) -> Result<()> {
        let turn = tokio::time::timeout(LONGEST_WAIT, self.grant_scan.lock()).await;
        let _turn = turn.map_err(|_elapsed| Error::throttled())?;
        let mut after = after.to_owned();

        loop {
            let page = self.database.page::<Grant>(key, &after, Grants::PAGE_ROWS).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after.clone_from(&last.id);

            let mut index = Grants::default();
            page.into_iter().for_each(|grant| index.insert(grant));
            if visit(&index).is_break() {
                return Ok(());
            }
        }
    }

    /// Up to `limit` grants to `name` whose ids sort after `after`.
    pub(crate) async fn grants_to(
        &self,
        key: &str,
        name: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<Grant>> {
        let mut found = Vec::new();
        let mut add = |index: &Grants| {
            let wanted = limit - found.len();
            found.extend(index.to(name, after).take(wanted).cloned());
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };

        match unless_too_large(self.grants.latest(key).await)? {
            Some(index) => add(&index).break_value().unwrap_or_default(),
            None => self.scan_grants(key, after, add).await?,
        }
        Ok(found)
    }
}
