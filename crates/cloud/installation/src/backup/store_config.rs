//! Reads `[backup]` alone, for commands that run where there is no installation.

use std::path::Path;

use crate::config;
use crate::error::Result;
use casemate_backup::StoreConfig;

#[derive(serde::Deserialize)]
struct Document {
    backup: Option<StoreConfig>,
}

/// The default file need not exist.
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
