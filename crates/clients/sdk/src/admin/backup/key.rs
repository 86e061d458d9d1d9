//! Recovery keys and their files.
//!
//! ```text
//! NAME.pub  the public key (ML-KEM-768 and X25519)
//! NAME.key  the private key or one share of it, optionally encrypted; short enough to print
//! ```

use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use casemate_crypto::{Hash, Secret, Wiped, aes, digest, hybrid, kdf, random};
use casemate_keyfile::{Passphrase, decode_stored_secret, parse_block, read_block, to_pem};
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::messages;

use super::shares;
use crate::admin::error::AdminError;
use crate::admin::files::{self, with_mode};

const PUBLIC: &str = "CASEMATE RECOVERY PUBLIC KEY";
const PRIVATE: &str = "CASEMATE RECOVERY KEY";
const DOMAIN: &str = "casemate/recovery-key/v1";
const CHECK_BYTES: usize = 4;
const PLAIN: u8 = 0;
const PASSPHRASE: u8 = 1;
const ROUNDS: u32 = 600_000;

/// The public half of a recovery key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// A label of 1 to 64 printable ASCII characters.
    pub name: String,
    /// The ML-KEM-768 key followed by the X25519 key.
    pub key: Vec<u8>,
}

impl Recipient {
    /// Reads `NAME.pub` as the recipient `NAME`.
    ///
    /// # Errors
    /// If the file does not contain a recovery public key.
    pub fn read(path: &Path) -> Result<Self, AdminError> {
        Ok(Self::named_after(path, &read_block(path, PUBLIC)?))
    }

    /// Like [`Self::read`], for the content of the file `path`.
    ///
    /// # Errors
    /// If it does not contain a recovery public key.
    pub fn parse(content: &[u8], path: &Path) -> Result<Self, AdminError> {
        Ok(Self::named_after(path, &parse_block(content, path, PUBLIC)?))
    }

    fn named_after(path: &Path, key: &Secret) -> Self {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Self { name, key: key.expose().to_vec() }
    }

    pub(crate) fn encode(&self) -> messages::Recipient {
        messages::Recipient { name: self.name.clone(), key: self.key.clone() }
    }
}

/// A private key that decrypts backups.
pub struct RecoveryKey(pub(crate) hybrid::PrivateKey);

impl RecoveryKey {
    /// Generates a key.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn generate() -> Result<Self, AdminError> {
        Ok(Self(hybrid::PrivateKey::generate()?))
    }

    /// Reads the output of [`Self::to_bytes`].
    ///
    /// # Errors
    /// If the bytes are not a key.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, AdminError> {
        Ok(Self(hybrid::PrivateKey::from_bytes(bytes)?))
    }

    /// Exports the key unencrypted.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn to_bytes(&self) -> Result<Secret, AdminError> {
        Ok(self.0.to_bytes()?)
    }

    /// Returns the public half.
    #[must_use]
    pub fn recipient(&self, name: &str) -> Recipient {
        Recipient { name: name.to_owned(), key: self.0.public_key().to_vec() }
    }

    pub(super) fn fingerprint(&self) -> [u8; 32] {
        digest::sha256(&[self.0.public_key()])
    }

    /// Writes `NAME.pub`, and `NAME.key` or the shares `NAME-1.key` and so on. Returns the private files.
    ///
    /// Pass no passphrase, one for all shares, or one for each.
    ///
    /// # Errors
    /// If a file exists, or `threshold` is not between 1 and `shares`.
    pub fn write(
        &self,
        name: &Path,
        threshold: u8,
        shares: u8,
        passphrases: &[Passphrase],
    ) -> Result<Vec<PathBuf>, AdminError> {
        if !(1..=shares).contains(&threshold) {
            return Err(AdminError::Invalid(format!(
                "the threshold must be between 1 and {shares}"
            )));
        }
        let suffix =
            |number| if shares == 1 { ".key".to_owned() } else { format!("-{number}.key") };
        let paths: Vec<PathBuf> =
            (1..=shares).map(|number| with_suffix(name, &suffix(number))).collect();
        let public = with_suffix(name, ".pub");
        if let Some(taken) = [&public].into_iter().chain(&paths).find(|path| path.exists()) {
            return Err(AdminError::Io {
                path: taken.clone(),
                cause: ErrorKind::AlreadyExists.into(),
            });
        }
        let secrets = shares::split(&self.to_bytes()?, threshold, shares);
        for ((number, secret), path) in (1..=shares).zip(secrets).zip(&paths) {
            let passphrase =
                passphrases.get(usize::from(number) - 1).or_else(|| passphrases.first());
            let header = Header { key: self.fingerprint(), threshold, number };
            create(path, &header.encode(&secret, passphrase)?, 0o600)?;
        }
        // Last, so that there is never a public key without its private key.
        create(&public, &to_pem(PUBLIC, self.0.public_key()), 0o644)?;
        Ok(paths)
    }

    /// Returns what [`Self::write`] puts into `NAME.key` for a key that is not split.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn to_pem(&self, passphrase: Option<&Passphrase>) -> Result<Secret, AdminError> {
        let header = Header { key: self.fingerprint(), threshold: 1, number: 1 };
        header.encode(&self.to_bytes()?, passphrase)
    }

    /// Reassembles a key from its shares.
    ///
    /// # Errors
    /// If there are too few, or they belong to different keys.
    pub fn combine(given: Vec<KeyShare>) -> Result<Self, AdminError> {
        let Header { key, threshold, .. } =
            given.first().map(|share| share.header).unwrap_or_default();
        let mut shares: Vec<(u8, Secret)> = Vec::new();
        for KeyShare { path, header, secret, .. } in given {
            if (header.key, header.threshold) != (key, threshold) {
                return Err(AdminError::invalid_file(&path, "this is a share of another key"));
            }
            if shares.iter().all(|(number, _)| *number != header.number) {
                shares.push((header.number, secret));
            }
        }
        if shares.len() < usize::from(threshold) {
            return Err(AdminError::Invalid(format!(
                "{threshold} different shares are needed, but only {} given",
                shares.len()
            )));
        }
        let combined = Self::from_bytes(shares::combine(&shares).expose()).ok();
        combined.filter(|combined| combined.fingerprint() == key).ok_or_else(|| {
            AdminError::Invalid("the shares do not combine to the recovery key".to_owned())
        })
    }
}

/// A `NAME.key` file, as far as it can be read without its passphrase.
pub struct StoredShare {
    path: PathBuf,
    header: Header,
    kdf: Option<Pbkdf2>,
    content: Secret,
}

impl StoredShare {
    /// Reads the file.
    ///
    /// # Errors
    /// If it is corrupt.
    pub fn read(path: &Path) -> Result<Self, AdminError> {
        Self::decode(&read_block(path, PRIVATE)?, path)
    }

    /// Like [`Self::read`], for a file's content. `name` is what errors call the file.
    ///
    /// # Errors
    /// If it is corrupt.
    pub fn parse(content: &[u8], name: &Path) -> Result<Self, AdminError> {
        Self::decode(&parse_block(content, name, PRIVATE)?, name)
    }

    fn decode(block: &Secret, path: &Path) -> Result<Self, AdminError> {
        let (header, kdf, content) = Header::decode(block.expose())
            .map_err(|_error| AdminError::invalid_file(path, "the key is corrupt or mistyped"))?;
        Ok(Self { path: path.to_owned(), header, kdf, content })
    }

    /// SHA-256 of the public half of the key to which it belongs.
    #[must_use]
    pub const fn key_fingerprint(&self) -> [u8; 32] {
        self.header.key
    }

    /// How many different shares make up that key.
    #[must_use]
    pub const fn threshold(&self) -> u8 {
        self.header.threshold
    }

    /// Its number among that key's shares, from 1.
    #[must_use]
    pub const fn number(&self) -> u8 {
        self.header.number
    }

    /// Decrypts it. `passphrase` is called only if the file is encrypted.
    ///
    /// # Errors
    /// If the passphrase is wrong.
    pub fn unlock<E: From<AdminError>>(
        self,
        passphrase: impl FnOnce() -> Result<Passphrase, E>,
    ) -> Result<KeyShare, E> {
        let Self { path, header, kdf, content } = self;
        let share = |secret, lossy| KeyShare { path: path.clone(), header, secret, lossy };
        let Some(kdf) = kdf else { return Ok(share(content, false)) };
        let decrypt = |passphrase: &[u8]| {
            aes::open_gcm_once(
                kdf.derive(passphrase).ok()?.expose(),
                &header.writer().finish(),
                content.expose(),
            )
            .ok()
        };
        let passphrase = passphrase()?;
        let exact = decrypt(passphrase.expose()).map(|secret| share(secret, false));
        let found = exact.or_else(|| Some(share(decrypt(passphrase.lossy()?.expose())?, true)));
        Ok(found.ok_or_else(|| AdminError::invalid_file(&path, "the passphrase is wrong"))?)
    }
}

/// The decrypted content of a `NAME.key` file. A key that is not split has a single share.
pub struct KeyShare {
    path: PathBuf,
    header: Header,
    secret: Secret,
    lossy: bool,
}

impl KeyShare {
    /// Reads a share. `passphrase` is called only if the file is encrypted.
    ///
    /// # Errors
    /// If the file is corrupt or the passphrase is wrong.
    pub fn read<E: From<AdminError>>(
        path: &Path,
        passphrase: impl FnOnce() -> Result<Passphrase, E>,
    ) -> Result<Self, E> {
        StoredShare::read(path)?.unlock(passphrase)
    }

    /// Whether the file is encrypted under a [lossy form](Passphrase::lossy) of its passphrase, and should be [rewritten](Self::rewrite).
    #[must_use]
    pub const fn has_lossy_passphrase(&self) -> bool {
        self.lossy
    }

    /// Atomically replaces the file with one that is encrypted under `passphrase`. It keeps the text
    /// around the key, where a cloud names the signer of its backups.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn rewrite(&self, passphrase: &Passphrase) -> Result<(), AdminError> {
        let old = Secret::from_vec(std::fs::read(&self.path).map_err(AdminError::io(&self.path))?);
        let (old, new) = (
            decode_stored_secret(old.expose()),
            self.header.encode(&self.secret, Some(passphrase))?,
        );
        let (before, after) = around_key(old.expose()).unwrap_or_default();
        files::replace(&self.path, &[before, new.expose(), after].concat())
    }
}

/// The text before and after a file's private key.
fn around_key(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let [begin, end] = ["BEGIN", "END"].map(|it| format!("-----{it} {PRIVATE}"));
    let first = text.windows(begin.len()).position(|it| it == begin.as_bytes())?;
    let last = text.windows(end.len()).rposition(|it| it == end.as_bytes())?;
    let rest = &text[last + end.len()..];
    Some((&text[..first], rest.strip_prefix(b"-----").unwrap_or(rest).trim_ascii_start()))
}

/// The public part of a share, which is also the associated data of its encryption.
#[derive(Clone, Copy, Default)]
struct Header {
    /// SHA-256 of the public key.
    key: [u8; 32],
    threshold: u8,
    number: u8,
}

struct Pbkdf2 {
    salt: [u8; 32],
    rounds: u32,
}

impl Pbkdf2 {
    fn derive(&self, passphrase: &[u8]) -> Result<Secret, AdminError> {
        let mut key = Wiped::from(vec![0; 32]);
        kdf::pbkdf2(Hash::Sha512, passphrase, &self.salt, self.rounds, &mut key)?;
        Ok(Secret::from_slice(&key))
    }
}

impl Header {
    fn writer(&self) -> Writer {
        let mut writer = Writer::new(DOMAIN);
        writer.fixed(&self.key).u8(self.threshold).u8(self.number);
        writer
    }

    fn encode(
        &self,
        secret: &Secret,
        passphrase: Option<&Passphrase>,
    ) -> Result<Secret, AdminError> {
        let mut writer = self.writer();
        if let Some(passphrase) = passphrase {
            let mut kdf = Pbkdf2 { salt: [0; 32], rounds: ROUNDS };
            random::fill(&mut kdf.salt);
            let key = kdf.derive(passphrase.expose())?;
            let mut sealed = Vec::new();
            aes::seal_gcm_once(
                key.expose(),
                &self.writer().finish(),
                secret.expose(),
                &mut sealed,
            )?;
            writer.u8(PASSPHRASE).fixed(&kdf.salt).u32(kdf.rounds).bytes(&sealed);
        } else {
            writer.u8(PLAIN).bytes(secret.expose());
        }
        // The checksum shows which share was mistyped from paper.
        let content = Secret::from_vec(writer.finish());
        let check = digest::sha256(&[content.expose()]);
        let whole = Secret::from_vec([content.expose(), &check[..CHECK_BYTES]].concat());
        Ok(to_pem(PRIVATE, whole.expose()))
    }

    fn decode(whole: &[u8]) -> Result<(Self, Option<Pbkdf2>, Secret), CanonicalError> {
        let (content, check) =
            whole.split_last_chunk::<CHECK_BYTES>().ok_or(CanonicalError::Value)?;
        if !digest::sha256(&[content]).starts_with(check) {
            return Err(CanonicalError::Value);
        }
        let mut reader = Reader::new(content, DOMAIN)?;
        let header = Self { key: reader.fixed()?, threshold: reader.u8()?, number: reader.u8()? };
        let kdf = match reader.u8()? {
            PLAIN => None,
            PASSPHRASE => Some(Pbkdf2 { salt: reader.fixed()?, rounds: reader.u32()? }),
            _ => return Err(CanonicalError::Value),
        };
        let secret = Secret::from_slice(reader.bytes()?);
        reader.finish()?;
        Ok((header, kdf, secret))
    }
}

/// Never overwrites: the backups of an overwritten key would be lost.
fn create(path: &Path, text: &Secret, mode: u32) -> Result<(), AdminError> {
    let mut file = with_mode(mode).create_new(true).open(path).map_err(AdminError::io(path))?;
    let written = file.write_all(text.expose()).and_then(|()| file.sync_all());
    // What a full disk has left would block the next attempt, and could pass for the key.
    written.inspect_err(|_| drop(std::fs::remove_file(path))).map_err(AdminError::io(path))
}

fn with_suffix(name: &Path, suffix: &str) -> PathBuf {
    let mut path = name.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(files: &[(&PathBuf, &str)]) -> Result<[u8; 32], String> {
        let shares = files
            .iter()
            .map(|(path, phrase)| KeyShare::read(path, || Ok(Passphrase::new(phrase.as_bytes()))));
        let key = shares.collect::<Result<_, AdminError>>().and_then(RecoveryKey::combine);
        key.map(|key| key.fingerprint()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_key_and_its_shares_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let place = |name: &str| directory.path().join(name);
        let key = RecoveryKey::generate().unwrap();
        let alone = key.write(&place("alone"), 1, 1, &[]).unwrap();
        assert_eq!(alone, [place("alone.key")]);
        assert_eq!(Recipient::read(&place("alone.pub")).unwrap(), key.recipient("alone"));
        assert_eq!(open(&[(&alone[0], "")]), Ok(key.fingerprint()));
        assert!(key.write(&place("alone"), 1, 1, &[]).is_err(), "a key is not overwritten");

        let key = RecoveryKey::generate().unwrap();
        let phrases = ["first", "second", "third"];
        let paths = key
            .write(&place("split"), 2, 3, &phrases.map(|it| Passphrase::new(it.as_bytes())))
            .unwrap();
        let [a, b, c] = [0, 1, 2].map(|at| (&paths[at], phrases[at]));
        assert_eq!(open(&[c, a]), Ok(key.fingerprint()));
        assert!(open(&[a]).unwrap_err().contains("2 different shares are needed"));
        assert!(open(&[b, b]).unwrap_err().contains("only 1 given"));
        assert!(open(&[a, (b.0, c.1)]).unwrap_err().contains("the passphrase is wrong"));
        assert!(open(&[(&alone[0], ""), a]).unwrap_err().contains("of another key"));
    }

    #[test]
    fn a_mistyped_key_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let key = RecoveryKey::generate().unwrap();
        let path = key.write(&directory.path().join("k"), 1, 1, &[]).unwrap().remove(0);
        let text = std::fs::read_to_string(&path).unwrap();
        let line = text.lines().nth(2).unwrap();
        let other = if line.starts_with('A') { "B" } else { "A" };
        std::fs::write(&path, text.replace(line, &format!("{other}{}", &line[1..]))).unwrap();
        assert!(
            open(&[(&path, "")]).unwrap_err().contains("k.key: the key is corrupt or mistyped")
        );
    }
}
