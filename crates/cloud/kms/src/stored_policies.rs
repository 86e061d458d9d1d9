//! Reads every key's policy.

use casemate_database::{Database, Record as _, Result};

use crate::model::key::Key;

/// Visits each key's ARN and policy document.
pub async fn visit_policies(database: &Database, mut visit: impl FnMut(&str, &str)) -> Result<()> {
    let mut after = String::new();
    loop {
        let page = database.scan::<Key>(&after, 200).await?;
        let Some(last) = page.last() else { return Ok(()) };
        for key in &page {
            visit(&key.arn(), &key.policy);
        }
        after = last.id();
    }
}
