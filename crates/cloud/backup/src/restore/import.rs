//! Loads the downloaded backup of the database, one JSON entry per line, into an empty database.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::path::Path;

use casemate_database::Import;
use tokio::runtime::Handle;

use crate::Result;

const BATCH_BYTES: u64 = 4 << 20;

/// Imports `file` in batches, and calls `progress` with the bytes done and the total.
///
/// Each batch stores its end offset as the import's checkpoint, so that an interrupted import
/// continues from there.
pub fn import_metadata(
    import: &mut Import,
    file: &Path,
    runtime: &Handle,
    progress: &dyn Fn(u64, u64),
) -> Result<()> {
    let mut reader = BufReader::new(File::open(file)?);
    let total = reader.get_ref().metadata()?.len();
    let mut done = import.checkpoint().and_then(|offset| offset.parse().ok()).unwrap_or(0);
    reader.seek(SeekFrom::Start(done))?;

    let mut line = Vec::new();
    while done < total {
        let mut entries = Vec::new();
        let end = total.min(done + BATCH_BYTES);
        while done < end {
            line.clear();
            done += reader.read_until(b'\n', &mut line)? as u64;
            entries.push(serde_json::from_slice(&line)?);
        }

        runtime.block_on(import.apply(&entries, &done.to_string()))?;
        progress(done, total);
    }
    Ok(())
}
