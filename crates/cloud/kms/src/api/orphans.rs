//! `ListOrphanedKeys`, with which the console names the keys that nobody could manage after the
//! deletion of a user or role. It covers all regions, because users and roles are global.
//!
//! The policy of such a key often gives the caller no access at all. So the list needs only
//! `ListKeys`, and shows aliases with `ListAliases`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use casemate_aws_wire::{Output, Region, Result};
use casemate_iam::principals;
use serde_json::{Value, json};

use crate::lockout::locks_out;
use crate::model::key::Key;
use crate::model::path;
use crate::model::records::KeyCount;
use crate::request::Request;
use crate::wire::{Text, input};

const LISTED_MAX: usize = 50;
const PAGE: usize = 200;
/// The search ends early after this time, because a principal can be named by very many keys.
const SEARCH_TIME: Duration = Duration::from_secs(5);

input! {
    struct List { principal_id: Text<1, 128> }
}

struct Search {
    /// The unique id of the user or role, as the only word of a database search.
    words: [String; 1],
    /// The unique ids of the account's other users and roles.
    remaining: BTreeSet<String>,
    deadline: Instant,
    keys: Vec<Value>,
}

impl Search {
    /// Adds the keys in the region of `request`. Returns whether all of them were examined.
    async fn add_region(&mut self, request: &Request<'_>) -> Result<bool> {
        let database = &request.kms.database;
        let scope = request.scope();
        let shows_aliases = request.permits_operation("kms:ListAliases");

        let mut after = String::new();
        while Instant::now() < self.deadline {
            // A key's record holds the unique ids of all users and roles that its policy names.
            let ids = database.search::<Key>(&scope, &after, &self.words, PAGE).await?;
            for key in database.get_many::<Key>(&ids).await? {
                if !locks_out(&key, &key.policy, &self.remaining) {
                    continue;
                }
                if self.keys.len() == LISTED_MAX {
                    return Ok(false);
                }
                let alias = key.aliases.first().filter(|_| shows_aliases);
                self.keys.push(json!({ "KeyId": key.id, "Region": key.region, "Alias": alias }));
            }

            let Some(last) = ids.get(PAGE - 1) else { return Ok(true) };
            after.clone_from(last);
        }
        Ok(false)
    }
}

/// Returns the regions in which the caller's account has keys.
async fn regions(request: &Request<'_>) -> Result<Vec<Region>> {
    let prefix = path(request.account(), "");
    let mut regions = Vec::new();
    let mut after = prefix.clone();
    loop {
        let counts = request.kms.database.scan::<KeyCount>(&after, PAGE).await?;
        for count in &counts {
            let Some(region) = count.owner.strip_prefix(&prefix) else { return Ok(regions) };
            regions.extend((count.keys > 0).then(|| Region::new(region)));
        }

        let Some(last) = counts.get(PAGE - 1) else { return Ok(regions) };
        after.clone_from(&last.owner);
    }
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    request.authorize_operation()?;
    request.kms.search_rate.admit(request.call.caller)?;

    let id = input.principal_id.0;
    let mut remaining = principals::unique_ids(&request.kms.database, request.account()).await?;
    remaining.remove(&id);
    let deadline = Instant::now() + SEARCH_TIME;
    let mut search = Search { words: [id], remaining, deadline, keys: Vec::new() };

    let mut is_complete = true;
    for region in &regions(request).await? {
        let there = Request { call: &request.call.in_region(region), ..*request };
        is_complete &= there.permits_operation("kms:ListKeys") && search.add_region(&there).await?;
    }
    request.reply(json!({ "Keys": search.keys, "IsComplete": is_complete }))
}
