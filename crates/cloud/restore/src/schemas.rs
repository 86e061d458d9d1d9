//! Lists the database schemas of all crates, so that a backup or a restore covers every table.

use casemate_database::{Database, Schema};

use casemate_installation::error::Result;

const LOG_TARGET: &str = "casemate_cloud::schemas";

/// Every component's schema.
pub fn all() -> Vec<&'static Schema> {
    let lists: [&[&Schema]; 6] = [
        casemate_database::SCHEMAS,
        casemate_iam::SCHEMAS,
        casemate_control_plane::SCHEMAS,
        casemate_kms::SCHEMAS,
        casemate_events::SCHEMAS,
        &[&casemate_trail::SCHEMA, &casemate_console::SCHEMA],
    ];
    lists.concat()
}

/// Creates or upgrades every table. This must run before the backup starts, so that the backup
/// knows all tables.
///
/// If earlier releases could not see some tables, their backups lack those, so this also requests a
/// full backup. Each front end does so when it is upgraded, and the last one thereby replaces the
/// chain to which the earlier releases have added.
pub async fn prepare_for_backup(database: &Database) -> Result<()> {
    database.migrate_all(&all()).await?;
    let hidden = database.tables_hidden_from_earlier_releases().await?;
    if !hidden.is_empty() {
        tracing::warn!(target: LOG_TARGET,
            tables = hidden.join(", "),
            "these tables lack their index by scope, or are not in the first schema of the search \
             path; backups by releases before 0.8.0 leave them out, so a full backup follows"
        );
        database.request_full_export().await?;
    }
    Ok(())
}
