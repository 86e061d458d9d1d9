//! Durable file writes, and errors that name the file.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use casemate_keyfile::PendingFile;

pub(crate) const PRIVATE: u32 = 0o600;
pub(crate) const PUBLIC: u32 = 0o644;

/// Returns a function that adds `path` to an I/O error's message.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Replaces a file atomically, creating its directory if needed.
pub(crate) fn write(path: &Path, mode: u32, content: impl AsRef<[u8]>) -> io::Result<()> {
    match mode {
        PUBLIC => write_from(path, mode, content.as_ref()),
        // With a fixed temporary name, the next writer removes the secrets that a crash has left.
        _ => replace(path, "unfinished", mode, content.as_ref()),
    }
}

/// Like [`write`], for content that need not fit in memory. The temporary file gets a random name,
/// because a command and the front ends may write the same file at once.
pub(crate) fn write_from(path: &Path, mode: u32, content: impl Read) -> io::Result<()> {
    replace(path, &casemate_aws_wire::ids::hex("unfinished-", 8), mode, content)
}

fn replace(path: &Path, extension: &str, mode: u32, mut content: impl Read) -> io::Result<()> {
    let mut write = || {
        let path = std::path::absolute(path)?;
        let directory = path.parent().ok_or(io::ErrorKind::IsADirectory)?;
        fs::create_dir_all(directory)?;
        let mut file = PendingFile::create_as(path.with_added_extension(extension), &path, mode)?;
        io::copy(&mut content, &mut file)?;
        file.commit(&[])
    };
    write().map_err(at(path))
}

/// Creates an unnamed temporary file in `directory`, and creates the directory if needed.
pub(crate) fn temporary(directory: &Path) -> io::Result<File> {
    let path = directory.join(casemate_aws_wire::ids::hex(".temporary-", 16));
    let create = || {
        fs::create_dir_all(directory)?;
        let file =
            File::options().read(true).write(true).create_new(true).mode(PRIVATE).open(&path)?;
        fs::remove_file(&path).map(|()| file)
    };
    create().map_err(at(directory))
}

/// Returns the sorted names in a directory. A directory that does not exist counts as empty.
pub(crate) fn list(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(at(directory))?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that yields no bytes, but writes the file at this path when it is read. It
    /// simulates a second writer in the middle of a write.
    struct Interruption<'a>(&'a Path);

    impl Read for Interruption<'_> {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            write_from(self.0, PRIVATE, &b"second"[..]).map(|()| 0)
        }
    }

    #[test]
    fn two_writers_of_one_backup_both_succeed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        write_from(&path, PRIVATE, b"fir".chain(Interruption(&path)).chain(&b"st"[..])).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(list(directory.path()).unwrap(), ["backup"]);
    }
}
