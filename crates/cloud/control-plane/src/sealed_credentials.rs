//! Encrypts the credentials on disk under a key that the host's TPM releases.
//!
//! A process that has the key seals every copy that it writes, also a drill's temporary one.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use casemate_crypto::{Secret, aes};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::files;

const HEADER: &[u8] = b"casemate sealed credentials 1\n";
const BYTES_MAX: u64 = 16 << 20;
static KEY: OnceLock<aes::Key> = OnceLock::new();

/// What a thief of the disk finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sealing {
    /// Plaintext.
    Off,
    /// Plaintext, although the host has a key.
    Bypassed,
    /// Ciphertext.
    Sealed,
}

/// The systemd credential that holds the key of this credentials file.
#[must_use]
pub fn key_file(credentials: &Path) -> PathBuf {
    credentials.with_added_extension("tpm")
}

/// Gives this process the host's key.
pub fn use_key(key: &Secret) -> io::Result<()> {
    let key = aes::Key::new(key.expose()).map_err(io::Error::other)?;
    KEY.set(key).map_err(|_key| io::Error::other("the sealing key is already set"))
}

/// Needs no key.
pub fn sealing(path: &Path) -> io::Result<Sealing> {
    Ok(match read_up_to(path, HEADER.len() as u64)?.as_slice() {
        HEADER => Sealing::Sealed,
        _ if key_file(path).exists() => Sealing::Bypassed,
        _ => Sealing::Off,
    })
}

/// The plaintext, whether the file is sealed or not.
pub fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let content = read_up_to(path, BYTES_MAX)?;
    let Some(envelope) = content.strip_prefix(HEADER) else { return Ok(content) };
    let key = KEY.get().ok_or_else(|| no_key(path))?;
    let opened = key.decrypt_envelope(HEADER, envelope);
    opened.map(|it| it.expose().to_vec().into()).map_err(|_error| foreign(path))
}

/// Replaces the file. It never writes plaintext beside a key.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    match KEY.get() {
        Some(key) => {
            let envelope = key.encrypt_envelope(HEADER, content).map_err(io::Error::other)?;
            files::write(path, files::PRIVATE, [HEADER, &envelope].concat())
        }
        None if key_file(path).exists() => Err(no_key(path)),
        None => files::write(path, files::PRIVATE, content),
    }
}

/// The error of a process that lacks the key.
#[must_use]
pub fn no_key(path: &Path) -> io::Error {
    if !key_file(path).exists() {
        return foreign(path);
    }
    io::Error::other(format!("{} is sealed by the TPM: run this command as root", path.display()))
}

fn foreign(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} is damaged, or sealed by another host: `casemate-cloud installation seal-credentials --export` on a \
         working host prints a copy",
        path.display()
    ))
}

fn read_up_to(path: &Path, limit: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let read = || {
        let file = File::open(path)?;
        // A buffer that grew would leave copies behind.
        let size = usize::try_from(file.metadata()?.len().min(limit)).unwrap_or_default();
        let mut content = Zeroizing::new(Vec::with_capacity(size + 1));
        file.take(limit).read_to_end(&mut content).map(|_| content)
    };
    read().map_err(files::at(path))
}
