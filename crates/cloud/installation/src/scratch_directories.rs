//! Recognizes the directories of scratch installations, the temporary ones into which a drill or a
//! merge restores a backup. The command holds a lock on its directory while it runs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The configuration file of a scratch installation. It also marks the directory, so that
/// `backup remove-drill` deletes no other directory.
pub const CONFIG: &str = "drill.toml";

/// The scratch installations that killed merges have left in `hsms.directory`.
pub fn left_by_merges(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let merges = entries.filter(|it| it.file_name().to_string_lossy().starts_with("merge-"));
    let is_left = |path: &PathBuf| {
        path.join(CONFIG).exists() && File::open(path).is_ok_and(|it| it.try_lock_shared().is_ok())
    };
    merges.map(|it| it.path()).filter(is_left).collect()
}
