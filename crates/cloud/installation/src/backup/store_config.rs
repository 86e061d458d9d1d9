//! Reads only the `[backup]` table of `cloud.toml`, for commands that run on a machine without an
//! installation.

use std::path::Path;

use crate::config;
use crate::error::Result;
use casemate_backup::StoreConfig;

#[derive(serde::Deserialize)]
struct Document {
    backup: Option<StoreConfig>,
}

/// Returns `None` if the file has no `[backup]` table, or if `path` is a default path and the file
/// is unavailable.
pub fn load(path: &Path) -> Result<Option<StoreConfig>> {
    if config::is_unavailable_default(path) {
        return Ok(None);
    }

    let Document { mut backup } = config::parse(path)?;
    if let Some(backup) = &mut backup {
        backup.resolve_paths(&std::path::absolute(path)?.with_file_name(""));
    }
    Ok(backup)
}
