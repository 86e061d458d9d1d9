//! The file in which exposures are recorded, with one JSON object on each line.

use std::fs::{File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::Path;
use std::sync::OnceLock;

use nix::unistd::{Group, Uid};

use super::entry::Entry;
use crate::keys::SERVICE_GROUP;

/// The path of the record. Root and the service's group can append to it, and everyone can read it.
pub const FILE: &str = "/etc/casemate/seal.json.exposures";
const BYTES_MAX: u64 = 256 << 10;

/// The record's file. It stays open, so that a command can still append after giving up root.
static OPENED: OnceLock<File> = OnceLock::new();

fn named(error: io::Error) -> io::Error {
    io::Error::other(format!("{FILE}: {error}"))
}

/// Opens the record for appending. Root creates the file if needed. A machine without the record's
/// directory has no installed cloud, and keeps no record.
pub fn open() -> io::Result<()> {
    if OPENED.get().is_none() && Path::new(FILE).parent().is_some_and(Path::exists) {
        let file = File::options().append(true).create(true).open(FILE).map_err(named)?;
        if Uid::effective().is_root() {
            share_with_service(&file).map_err(named)?;
        }
        OPENED.get_or_init(|| file);
    }
    Ok(())
}

/// Whether this process can append to the record.
pub(super) fn is_open() -> bool {
    OPENED.get().is_some()
}

fn share_with_service(file: &File) -> io::Result<()> {
    fchown(file, None, Group::from_name(SERVICE_GROUP)?.map(|it| it.gid.as_raw()))?;
    file.set_permissions(Permissions::from_mode(0o664))
}

/// Appends the entry durably, unless the record already has it.
pub(super) fn append(entry: &Entry) -> io::Result<()> {
    if read()?.contains(entry) {
        return Ok(());
    }

    open()?;
    let Some(mut file) = OPENED.get() else { return Ok(()) };

    // The entry can be dropped, because `parse` reports a full record as a permanent exposure.
    if file.metadata()?.len() >= BYTES_MAX {
        return Ok(());
    }

    let line = serde_json::to_string(entry)? + "\n";
    file.write_all(line.as_bytes()).and_then(|()| file.sync_all()).map_err(named)?;
    File::open(Path::new(FILE).with_file_name("."))?.sync_all()
}

pub(super) fn read() -> io::Result<Vec<Entry>> {
    let mut content = Vec::new();
    match File::open(FILE).and_then(|it| it.take(BYTES_MAX).read_to_end(&mut content)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(named(error)),
        _ => Ok(parse(&content)),
    }
}

/// Parses the record. A damaged line or a full file counts as a permanent exposure of an unknown
/// secret.
fn parse(content: &[u8]) -> Vec<Entry> {
    let unknown =
        || Entry::permanent(format!("an unknown secret, because {FILE} is damaged or full"));
    let lines = content.split_inclusive(|it| *it == b'\n').filter(|it| !it.trim_ascii().is_empty());
    let entries = lines.map(|it| serde_json::from_slice(it).unwrap_or_else(|_| unknown()));
    entries.chain((content.len() as u64 >= BYTES_MAX).then(unknown)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_a_crash_has_truncated_still_counts() {
        let line =
            br#"{"what":"a","recovery_key":"b","share":{"number":1,"threshold":2},"later":0}"#;
        assert_eq!(parse(&[line, &b"\r\n\n"[..]].concat())[0].recovery_key.as_deref(), Some("b"));
        for length in 1..line.len() {
            let [entry] = &parse(&line[..length])[..] else { panic!("{length}") };
            assert_eq!(*entry, Entry::permanent(entry.what.clone()));
        }
    }
}
