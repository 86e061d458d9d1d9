//! `casemate key list`.

use std::collections::BTreeSet;

use clap::Args;
use serde_json::{Value, json};

use crate::error::Result;
use crate::input::key_filter;
use crate::keys::Keys;
use crate::keys::describe::Details;
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct List {
    /// attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 0..)]
    filter: Vec<String>,
    /// Include all attributes in JSON output
    #[arg(long, short)]
    verbose: bool,
    /// Maximum number of keys to list; 0 lists all
    #[arg(long, default_value_t = 10)]
    max_items: usize,
    /// Continue from the `next_token` of the previous page
    #[arg(long)]
    starting_token: Option<u64>,
}

impl List {
    pub(super) fn run(self, keys: &Keys<'_>, output: &Output) -> Result {
        let filter = key_filter::parse(&self.filter)?;
        // Only JSON has the total, which takes a search through all keys.
        let all = output.is_json().then(|| keys.find(&filter)).transpose()?;
        let all = all.map(|all| BTreeSet::from_iter(all.iter().map(|key| key.reference)));
        let wanted = |reference| all.as_ref().is_none_or(|all| all.contains(&reference));
        let max = if self.max_items == 0 { usize::MAX } else { self.max_items };
        let after = self.starting_token.unwrap_or(0);
        let mut page = keys.page(&filter, after, max.saturating_add(1), wanted)?;
        let has_more = page.len() > max;
        page.truncate(max);

        let verbose = self.verbose && (keys.reads_attributes() || !output.is_cloudhsm());
        let matched: Value =
            page.iter().map(|key| key.json(verbose, output.is_cloudhsm())).collect();
        let mut lines: Vec<String> = page.iter().map(Details::line).collect();
        let mut data = json!({
            "matched_keys": matched,
            "total_key_count": all.map(|all| all.len()),
            "returned_key_count": page.len(),
        });
        match page.last() {
            None => lines.push("no keys".to_owned()),
            Some(last) if has_more => {
                data["next_token"] = last.reference.to_string().into();
                lines.push(format!("next page: --starting-token {}", last.reference));
            }
            Some(_) => {}
        }
        output.result(&lines.join("\n"), data);
        Ok(())
    }
}
