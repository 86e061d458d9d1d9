//! Encrypts the credentials, and the other secrets that the service writes, under the machine's key.
//!
//! A process that has the key seals every copy that it writes, also a drill's temporary one.
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use casemate_crypto::{Secret, aes, hybrid};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::files;

/// It exists on a host that `installation seal` has sealed.
pub const SEAL_FILE: &str = "/etc/casemate/seal.json";
/// The machine's key, and then its former one while that is being replaced. It is read at each use,
/// so a running front end follows a change.
pub const KEYS_FILE: &str = "/run/casemate-secrets/.keys";
/// The length of a machine's key.
pub const KEY_BYTES: usize = 32;

/// Under the key that `installation seal-credentials` has bound to the TPM.
const TPM_HEADER: &[u8] = b"casemate sealed credentials 1\n";
/// Under the machine's key, after the length and the bytes of that key encrypted for the recovery key.
const HOST_HEADER: &[u8] = b"casemate sealed credentials 2\n";
const BYTES_MAX: u64 = 16 << 20;
static TPM_KEY: OnceLock<aes::Key> = OnceLock::new();
static USES_HOST_SEAL: AtomicBool = AtomicBool::new(false);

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

/// The systemd credential that holds the key of `installation seal-credentials`.
#[must_use]
pub fn key_file(credentials: &Path) -> PathBuf {
    credentials.with_added_extension("tpm")
}

/// Gives this process the key in [`key_file`].
pub fn use_key(key: &Secret) -> io::Result<()> {
    let key = aes::Key::new(key.expose()).map_err(io::Error::other)?;
    TPM_KEY.set(key).map_err(|_key| io::Error::other("the sealing key is already set"))
}

/// Makes this process write under the machine's key whenever the host has a seal.
pub fn use_host_seal() {
    USES_HOST_SEAL.store(true, Ordering::Relaxed);
}

/// Whether this process writes under the machine's key.
#[must_use]
pub fn has_host_seal() -> bool {
    USES_HOST_SEAL.load(Ordering::Relaxed) && Path::new(SEAL_FILE).exists()
}

/// Whether a machine's key opens the file.
#[must_use]
pub fn is_under_host_seal(path: &Path) -> bool {
    read_up_to(path, HOST_HEADER.len() as u64).is_ok_and(|it| *it == HOST_HEADER)
}

/// Needs no key.
pub fn sealing(path: &Path) -> io::Result<Sealing> {
    Ok(match read_up_to(path, TPM_HEADER.len() as u64)?.as_slice() {
        TPM_HEADER | HOST_HEADER => Sealing::Sealed,
        _ if has_host_seal() || key_file(path).exists() => Sealing::Bypassed,
        _ => Sealing::Off,
    })
}

/// The plaintext, whether the file is sealed or not.
pub fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let content = read_up_to(path, BYTES_MAX)?;
    let opened = if let Some(envelope) = content.strip_prefix(TPM_HEADER) {
        let key = TPM_KEY.get().ok_or_else(|| no_key(path))?;
        key.decrypt_envelope(TPM_HEADER, envelope).ok()
    } else if content.starts_with(HOST_HEADER) {
        let keys = Path::new(SEAL_FILE).exists().then(machine_keys).transpose()?;
        keys.and_then(|keys| keys.chunks(KEY_BYTES).find_map(|key| open(key, &content)))
    } else {
        return Ok(content);
    };
    opened.map(|it| it.expose().to_vec().into()).ok_or_else(|| foreign(path))
}

/// Replaces the credentials. It never writes plaintext beside a key.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    if has_host_seal() {
        return write_under_host_seal(path, content, Some(&recovery_key_in(content)?));
    }
    match TPM_KEY.get() {
        Some(key) => {
            let envelope = key.encrypt_envelope(TPM_HEADER, content).map_err(io::Error::other)?;
            files::write(path, files::PRIVATE, [TPM_HEADER, &envelope].concat())
        }
        None if key_file(path).exists() => Err(no_key(path)),
        None => files::write(path, files::PRIVATE, content),
    }
}

/// Replaces a secret other than the credentials.
pub fn write_secret(path: &Path, content: &[u8]) -> io::Result<()> {
    if has_host_seal() {
        return write_under_host_seal(path, content, None);
    }
    files::write(path, files::PRIVATE, content)
}

/// The machine's key from its credentials, with the recovery key that those name.
pub fn recover_key(path: &Path, keys: &[hybrid::PrivateKey]) -> io::Result<Secret> {
    let content = read_up_to(path, BYTES_MAX)?;
    recover(&content, keys).ok_or_else(|| {
        let cause = match content.starts_with(HOST_HEADER) {
            true => "is sealed for another recovery key, or damaged",
            false => "is not sealed with a machine's key",
        };
        io::Error::other(format!("{} {cause}", path.display()))
    })
}

fn write_under_host_seal(path: &Path, content: &[u8], recovery: Option<&[u8]>) -> io::Result<()> {
    let keys = machine_keys()?;
    let key = keys.get(..KEY_BYTES).ok_or_else(|| io::Error::other("the machine has no key"))?;
    files::write(path, files::PRIVATE, seal(key, content, recovery).map_err(io::Error::other)?)
}

fn seal(
    key: &[u8],
    content: &[u8],
    recovery_key: Option<&[u8]>,
) -> Result<Vec<u8>, casemate_crypto::Error> {
    let wrapped = recovery_key.map(|it| hybrid::seal(it, HOST_HEADER, key)).transpose()?;
    let wrapped = wrapped.unwrap_or_default();
    let length =
        u16::try_from(wrapped.len()).map_err(|_error| casemate_crypto::Error::Parameter)?;
    let head = [HOST_HEADER, &length.to_be_bytes(), &wrapped].concat();
    let envelope = aes::Key::new(key)?.encrypt_envelope(&head, content)?;
    Ok([head, envelope].concat())
}

/// The wrapped key, and the envelope.
fn parts(sealed: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = sealed.strip_prefix(HOST_HEADER)?.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

fn open(key: &[u8], sealed: &[u8]) -> Option<Secret> {
    let (_, envelope) = parts(sealed)?;
    aes::Key::new(key).ok()?.decrypt_envelope(sealed.strip_suffix(envelope)?, envelope).ok()
}

fn recover(sealed: &[u8], keys: &[hybrid::PrivateKey]) -> Option<Secret> {
    let (wrapped, _) = parts(sealed)?;
    let key = keys.iter().find_map(|it| it.open(HOST_HEADER, wrapped).ok())?;
    open(key.expose(), sealed).map(|_| key)
}

fn recovery_key_in(credentials: &[u8]) -> io::Result<Vec<u8>> {
    #[derive(Deserialize)]
    struct Members {
        recovery_key: String,
    }
    let members = serde_json::from_slice(casemate_keyfile::decode_text(credentials).expose());
    let key = members.ok().and_then(|it: Members| hex::decode(it.recovery_key).ok());
    key.ok_or_else(|| io::Error::other("the credentials name no recovery key"))
}

fn machine_keys() -> io::Result<Zeroizing<Vec<u8>>> {
    read_up_to(Path::new(KEYS_FILE), 2 * KEY_BYTES as u64).map_err(|error| {
        // `NotFound` would say that the credentials are missing.
        io::Error::other(match error.kind() {
            io::ErrorKind::NotFound => "this machine is locked".into(),
            _ => format!("cannot read this machine's key: {error}"),
        })
    })
}

/// The error of a process that lacks the key in [`key_file`].
#[must_use]
pub fn no_key(path: &Path) -> io::Error {
    if !key_file(path).exists() {
        return foreign(path);
    }
    io::Error::other(format!("{} is sealed by the TPM: run this command as root", path.display()))
}

fn foreign(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} is damaged, or sealed by another host: see docs/operate/sealed-credentials.md",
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_machines_key_and_the_recovery_key_open_an_intact_file() {
        let [other, own] = [(); 2].map(|()| hybrid::PrivateKey::generate().unwrap());
        let key = [7; KEY_BYTES];
        let sealed = seal(&key, b"secret", Some(own.public_key())).unwrap();
        let keys = [other, own];
        assert_eq!(open(&key, &sealed).unwrap().expose(), b"secret");
        assert_eq!(recover(&sealed, &keys).unwrap().expose(), key);
        assert!(open(&[8; KEY_BYTES], &sealed).is_none() && recover(&sealed, &keys[..1]).is_none());
        for index in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[index] ^= 1;
            assert!(open(&key, &altered).is_none() && open(&key, &sealed[..index]).is_none());
        }
        assert!(recover(&seal(&key, b"secret", None).unwrap(), &keys).is_none());
    }
}
