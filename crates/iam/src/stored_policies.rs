//! Reads every policy that IAM has stored.

use casemate_database::{Database, Record as _, Result};

use crate::policy::PolicyKind;
use crate::records::Entity;

/// Visits each policy's owner with the policy's name or version, its document and its kind.
pub async fn visit_policies(
    database: &Database,
    mut visit: impl FnMut(&str, &str, PolicyKind),
) -> Result<()> {
    let mut after = String::new();
    loop {
        let page = database.scan::<Entity>(&after, 200).await?;
        let Some(last) = page.last() else { return Ok(()) };
        for entity in &page {
            let (arn, versions) = (entity.arn(), entity.versions.by_id.iter());
            for (name, document) in
                versions.map(|(id, it)| (id, &it.document)).chain(&entity.inline)
            {
                visit(&format!("{arn} {name}"), document, PolicyKind::Identity);
            }
            if let Some(document) = &entity.trust_policy {
                visit(&format!("{arn} (trust)"), document, PolicyKind::Trust);
            }
        }
        after = last.id();
    }
}
