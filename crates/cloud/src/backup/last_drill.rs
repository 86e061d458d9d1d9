//! When a drill of the newest backup last passed, by the database's clock in Unix milliseconds.

use casemate_database::Database;

use crate::error::Result;

const NOTE: &str = "backup/last-drill";

pub(crate) async fn record(database: &Database) -> Result<()> {
    Ok(database.set_note(NOTE, Some(&database.now().await?.to_string())).await?)
}

pub(crate) async fn read(database: &Database) -> Result<Option<i64>> {
    Ok(database.note(NOTE).await?.and_then(|text| text.parse().ok()))
}
