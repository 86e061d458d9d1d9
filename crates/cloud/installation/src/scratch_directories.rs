//! Recognizes the directories of scratch installations, the temporary ones into which a drill or a
//! merge restores a backup. The command holds a lock on its directory while it runs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The configuration file of a scratch installation. It also marks the directory, so that
/// `backup remove-drill` deletes no other directory.
pub const CONFIG: &str = "drill.toml";
/// The file with the pool key of an isolated scratch installation.
pub const POOL_KEY: &str = "pool.key";

/// The path of a merge's scratch installation, without its random suffix. An isolated one is beside
/// `hsms.directory`, because the service's user could replace a directory inside it.
pub fn merge_prefix(directory: &Path, is_isolated: bool) -> PathBuf {
    if is_isolated { directory.with_added_extension("merge") } else { directory.join("merge") }
}

/// The scratch installations that killed merges have left in or beside `hsms.directory`.
pub fn left_by_merges(directory: &Path) -> Vec<PathBuf> {
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    // The service's user can list an isolated directory, but cannot open its files.
    let is_left = |path: &PathBuf| {
        entries(path).any(|it| it.file_name() == CONFIG)
            && File::open(path).is_ok_and(|it| it.try_lock_shared().is_ok())
    };

    let mut left = Vec::new();
    for prefix in [false, true].map(|it| merge_prefix(directory, it)) {
        let start = format!("{}-", prefix.display());
        let paths = entries(&prefix.with_file_name("")).map(|it| it.path());
        left.extend(paths.filter(|it| it.to_string_lossy().starts_with(&start)).filter(is_left));
    }
    left
}
