//! The format of `seal.json`, which holds the bindings of the machine key and the secrets that are
//! encrypted under that key.

use std::collections::BTreeMap;
use std::path::Path;

use casemate_crypto::{Secret, aes};
use casemate_installation::error::{Context as _, Result};
use casemate_installation::files;
use casemate_secrets::exposures;
use casemate_secrets::keys::{KEY_BYTES, SEAL_FILE};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::binding::Binding;

const VERSION: u32 = 1;
const FORMER_KEY: &[u8] = b"former key";
const EARLIER_KEYS: &[u8] = b"earlier keys";
const EARLIER_KEYS_MAX: usize = 256;
const EXPOSED: &[u8] = b"exposed";
const EXPOSED_MAX: usize = 1024;

/// The content of `seal.json`. Each secret is encrypted under the machine key and stored in
/// hexadecimal.
#[derive(Serialize, Deserialize)]
pub struct Stored {
    version: u32,
    /// Any one of the bindings is enough to release the machine key.
    pub(crate) bindings: Vec<Binding>,
    /// Whether this disk has held the credentials or a pool host's key in plaintext.
    pub(crate) had_plaintext: bool,
    /// The previous machine key. The plaintext is empty unless the service files may still be under
    /// that key.
    former_key: String,
    /// The replaced machine keys. Absent in a seal that release 0.8 wrote.
    earlier_keys: Option<String>,
    /// The digests of the secrets that have been on this disk in plaintext, one on each line. They
    /// are encrypted, because a password can be guessed from its digest. Absent before release 0.10.
    exposed: Option<String>,
    files: BTreeMap<String, StoredFile>,
}

#[derive(Serialize, Deserialize)]
struct StoredFile {
    group: Option<String>,
    content: String,
    /// Whether [`Stored::exposed`] has the content's digest. The report needs this without the key.
    #[serde(default)]
    is_exposed: bool,
}

/// The plaintext of [`Stored`].
pub(crate) struct Secrets {
    pub(crate) key: Secret,
    /// The previous machine key while a change of the key is unfinished, and otherwise empty.
    pub(crate) former_key: Secret,
    /// The replaced machine keys, concatenated with the newest first. A change of the key rewrites
    /// only the files of the host's own installation, and another installation's files must stay
    /// readable.
    pub(crate) earlier_keys: Secret,
    /// The digests of the secrets that have been on this disk in plaintext, the oldest first.
    exposed: Vec<String>,
    /// The sealed files, by their names in `/etc/casemate`.
    pub(crate) files: BTreeMap<String, SecretFile>,
}

/// One file of a seal, in plaintext.
pub struct SecretFile {
    /// The group that may read the file, besides root.
    pub group: Option<String>,
    /// The file's content.
    pub content: Secret,
}

impl Secrets {
    pub(crate) fn under(key: Secret) -> Self {
        let [former_key, earlier_keys] = [(); 2].map(|()| Secret::from_slice(&[]));
        Self { key, former_key, earlier_keys, exposed: Vec::new(), files: BTreeMap::new() }
    }

    /// Remembers that `content` has been on this disk in plaintext.
    pub(crate) fn note_exposed(&mut self, content: &[u8]) {
        let digest = exposures::digest(content);
        self.exposed.retain(|it| *it != digest);
        self.exposed.push(digest);
        self.exposed.drain(..self.exposed.len().saturating_sub(EXPOSED_MAX));
    }

    pub(crate) fn replace_key(&mut self, key: Secret) {
        self.former_key = std::mem::replace(&mut self.key, key);
        let mut earlier = [self.former_key.expose(), self.earlier_keys.expose()].concat();
        earlier.truncate(EARLIER_KEYS_MAX * KEY_BYTES);
        self.earlier_keys = Secret::from_vec(earlier);
    }
}

/// Returns the associated data that binds a file's ciphertext to its name and group.
fn context(name: &str, group: Option<&String>) -> Vec<u8> {
    format!("file/{name}/{}", group.map_or("", String::as_str)).into_bytes()
}

impl Stored {
    pub(crate) fn new(
        secrets: &Secrets,
        bindings: Vec<Binding>,
        had_plaintext: bool,
    ) -> Result<Self> {
        let key = aes::Key::new(secrets.key.expose())?;
        let encrypt = |context: &[u8], secret: &Secret| {
            key.encrypt_envelope(context, secret.expose()).map(hex::encode)
        };

        let mut files = BTreeMap::new();
        for (name, SecretFile { group, content }) in &secrets.files {
            let is_exposed = secrets.exposed.contains(&exposures::digest(content.expose()));
            let content = encrypt(&context(name, group.as_ref()), content)?;
            files.insert(name.clone(), StoredFile { group: group.clone(), content, is_exposed });
        }

        let former_key = encrypt(FORMER_KEY, &secrets.former_key)?;
        let earlier_keys = Some(encrypt(EARLIER_KEYS, &secrets.earlier_keys)?);
        let exposed = Some(encrypt(EXPOSED, &Secret::from_vec(secrets.exposed.join("\n").into()))?);
        Ok(Self {
            version: VERSION,
            bindings,
            had_plaintext,
            former_key,
            earlier_keys,
            exposed,
            files,
        })
    }

    pub(crate) fn open(&self, key: &Secret) -> Result<Secrets> {
        let cipher = aes::Key::new(key.expose())?;
        let decrypt = |context: &[u8], text: &str| {
            let opened = hex::decode(text).ok().map(|it| cipher.decrypt_envelope(context, &it));
            opened.and_then(std::result::Result::ok).ok_or("this key does not open the seal")
        };

        let mut secrets = Secrets::under(Secret::from_slice(key.expose()));
        secrets.former_key = decrypt(FORMER_KEY, &self.former_key)?;
        if let Some(earlier_keys) = &self.earlier_keys {
            secrets.earlier_keys = decrypt(EARLIER_KEYS, earlier_keys)?;
        }
        if let Some(exposed) = &self.exposed {
            let lines = decrypt(EXPOSED, exposed)?;
            secrets.exposed =
                String::from_utf8_lossy(lines.expose()).lines().map(Into::into).collect();
        }

        for (name, StoredFile { group, content, .. }) in &self.files {
            let content = decrypt(&context(name, group.as_ref()), content)?;
            secrets.files.insert(name.clone(), SecretFile { group: group.clone(), content });
        }
        Ok(secrets)
    }

    /// The names of the sealed files whose content has been on this disk in plaintext.
    pub(crate) fn exposed_files(&self) -> impl Iterator<Item = &str> {
        self.files.iter().filter(|(_, file)| file.is_exposed).map(|(name, _)| name.as_str())
    }

    /// Whether this host has a seal.
    pub fn exists() -> bool {
        Path::new(SEAL_FILE).exists()
    }

    /// Reads the host's seal. Fails if the file has the format of a newer release.
    pub(crate) fn read() -> Result<Self> {
        let content = Zeroizing::new(std::fs::read(SEAL_FILE).context(SEAL_FILE)?);
        let stored: Self = serde_json::from_slice(&content).context(SEAL_FILE)?;
        if stored.version > VERSION {
            return Err(format!("a newer release has written {SEAL_FILE}").into());
        }
        Ok(stored)
    }

    pub(crate) fn write(&self) -> Result<()> {
        files::write(Path::new(SEAL_FILE), files::PRIVATE, &serde_json::to_vec_pretty(self)?)
    }
}

#[cfg(test)]
mod tests {
    use casemate_keyfile::Passphrase;

    use super::*;

    #[test]
    fn a_file_opens_only_with_its_key_name_and_group() {
        let mut secrets = Secrets::under(Secret::random(32));
        let file = SecretFile { group: Some("etcd".into()), content: Secret::from_slice(b"key") };
        secrets.files.insert("etcd.pem".into(), file);
        let text = serde_json::to_string(&Stored::new(&secrets, vec![], false).unwrap()).unwrap();
        let open = |text: &str, key| serde_json::from_str::<Stored>(text).unwrap().open(key);
        assert_eq!(open(&text, &secrets.key).unwrap().files["etcd.pem"].content.expose(), b"key");
        assert!(open(&text.replace("etcd.pem", "api.pem"), &secrets.key).is_err());
        assert!(open(&text.replace("\"etcd\"", "\"users\""), &secrets.key).is_err());
        assert!(open(&text, &Secret::random(32)).is_err());
    }

    #[test]
    fn a_file_is_exposed_whenever_it_has_a_content_that_was_on_the_disk() {
        let mut secrets = Secrets::under(Secret::random(32));
        secrets.note_exposed(b"user = a\r\npassword = b");

        for (content, is_exposed) in
            [("user = a\npassword = b\n", true), ("c", false), ("user=a password=b", true)]
        {
            let file = SecretFile { group: None, content: Secret::from_slice(content.as_bytes()) };
            secrets.files.insert("login".into(), file);
            let stored = Stored::new(&secrets, vec![], false).unwrap();
            assert_eq!(stored.exposed_files().eq(["login"]), is_exposed, "{content}");
            secrets = stored.open(&secrets.key).unwrap();
        }
    }

    #[test]
    fn the_newest_of_the_replaced_keys_are_kept() {
        let key = |number: usize| Secret::from_slice(&number.to_be_bytes().repeat(4));
        let mut secrets = Secrets::under(key(0));
        (1..=EARLIER_KEYS_MAX + 1).for_each(|it| secrets.replace_key(key(it)));

        let opened = Stored::new(&secrets, vec![], false).unwrap().open(&secrets.key).unwrap();
        let kept = (1..=EARLIER_KEYS_MAX).rev().flat_map(|it| key(it).expose().to_vec());
        assert_eq!(opened.earlier_keys.expose(), Vec::from_iter(kept));
    }

    #[test]
    fn the_first_format_opens_with_its_passphrase() {
        let stored: Stored = serde_json::from_str(include_str!("seal-1.json")).unwrap();
        let release = |text: &[u8]| stored.bindings[0].release(Some(&Passphrase::new(text)));
        let secrets = stored.open(&release(b"passphrase").unwrap()).unwrap();
        assert_eq!(secrets.files["example"].content.expose(), b"secret\n");
        assert!(release(b"another").is_err());
    }
}
