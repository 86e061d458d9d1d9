//! Names the keys that their dates will stop, in a cluster that enforces them. An admin cannot read them.

use casemate_sdk::admin::Admin;
use casemate_sdk::{AttributeType, Attributes, Client, Search};

use super::finding::{Check, Finding};
use super::pairs::{KEYS_MAX, NAMED_MAX};
use crate::error::Result;
use crate::input::key_filter::reference;
use crate::keys::{KEY_CLASSES, dates};

pub(super) fn examine(cluster: &Admin, client: &Client) -> Vec<Finding> {
    findings(cluster, client).unwrap_or_else(|error| {
        let fix = "fix any problem above, then try `casemate key list`";
        vec![Check::Keys.warning(format!("the keys' dates cannot be checked: {error}"), fix)]
    })
}

fn findings(cluster: &Admin, client: &Client) -> Result<Vec<Finding>> {
    if !cluster.settings()?.enforce_key_dates {
        return Ok(Vec::new());
    }
    let wanted = [AttributeType::Label, AttributeType::StartDate, AttributeType::EndDate];
    let (mut restricted, mut is_complete) = (Vec::new(), true);
    for class in KEY_CLASSES {
        let mut search = Search::new(Attributes::new().class(class)).with_attributes(&wanted);
        let mut count = 0;
        while !search.is_done() && count <= KEYS_MAX {
            let page = search.next_page(client, KEYS_MAX)?;
            count += page.len();
            restricted.extend(page.iter().filter_map(|key| {
                let restriction = dates::restriction(&key.attributes)?;
                let label = key.attributes.bytes(AttributeType::Label).unwrap_or_default();
                let (label, reference) = (String::from_utf8_lossy(label), reference(&key.object));
                let end = dates::read(&key.attributes, AttributeType::EndDate);
                Some((
                    end,
                    format!("the key {label:?} ({reference}) of {} {restriction}", key.owner),
                ))
            }));
        }
        is_complete &= search.is_done();
    }
    restricted.sort();
    let (check, more) = (Check::Keys, restricted.len().saturating_sub(NAMED_MAX));
    let named = restricted.into_iter().take(NAMED_MAX);
    let mut findings: Vec<_> = named.map(|(_, text)| check.warning(text, dates::REMEDY)).collect();
    if more > 0 {
        findings.push(check.warning(format!("{more} more keys have such dates"), dates::REMEDY));
    }
    if !is_complete {
        findings.push(
            check.skipped(&format!("the dates of keys after the first {KEYS_MAX} of a class")),
        );
    } else if findings.is_empty() {
        findings.push(check.ok("the cluster enforces key dates, and they stop none of these keys"));
    }
    Ok(findings)
}
