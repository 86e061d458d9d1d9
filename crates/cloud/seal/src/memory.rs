//! Keeps the decrypted secrets in a ramfs, which is never swapped out.
//!
//! Programs see the ramfs through a read-only mount, because a write through one of the links would
//! be lost at the next boot.

use std::fs::{self, DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::fs::{fchown, symlink};
use std::path::{Path, PathBuf};

use casemate_control_plane::seal_report::{HOSTS_REPORT_FILE, REPORT_FILE, SealReport};
use casemate_crypto::Secret;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::files;
use casemate_keyfile::PendingFile;
use casemate_local::program;
use casemate_secrets::disks::is_in_ramfs;
use casemate_secrets::keys::{KEY_BYTES, KEYS_FILE, SEAL_FILE, SERVICE_GROUP};
use nix::unistd::Group;
use zeroize::Zeroizing;

use crate::stored::Secrets;

const READABLE: &str = "/run/casemate-secrets";
const PRIVATE: &str = "/run/casemate-seal";
const WRITABLE: &str = "/run/casemate-seal/secrets";
const KEYS: &str = ".keys";
const EARLIER_KEYS: &str = ".earlier-keys";

/// Whether this host has a seal whose machine key has not been released yet.
pub fn is_locked() -> bool {
    Path::new(SEAL_FILE).exists() && !Path::new(KEYS_FILE).exists()
}

/// Returns the path in `/etc/casemate` at which programs look for the secret `name`.
pub(crate) fn link_of(name: &str) -> PathBuf {
    Path::new(SEAL_FILE).with_file_name(name)
}

pub(crate) fn is_linked(name: &str) -> bool {
    fs::read_link(link_of(name)).is_ok_and(|it| it == Path::new(READABLE).join(name))
}

/// Atomically replaces whatever is at the secret's path with a link into the ramfs.
pub(crate) fn link(name: &str) -> Result<()> {
    let path = link_of(name);
    let temporary = link_of(".link");
    let replace = || {
        if temporary.is_symlink() {
            fs::remove_file(&temporary)?;
        }
        symlink(Path::new(READABLE).join(name), &temporary)?;
        fs::rename(&temporary, &path)?;
        File::open(link_of("."))?.sync_all()
    };
    replace().context(path.display())
}

pub(crate) fn group_id(name: &str) -> Result<u32> {
    Ok(Group::from_name(name)?.ok_or_else(|| format!("there is no group {name}"))?.gid.as_raw())
}

/// Replaces a file with one that root owns and that only root and `group` can read.
pub(crate) fn write_for(path: &Path, group: Option<&str>, content: &[u8]) -> Result<()> {
    let (id, mode) = group.map_or(Ok((0, 0o600)), |it| group_id(it).map(|id| (id, 0o640)))?;
    // Leave an unchanged file alone, because the Ansible playbook restarts a service whose files
    // are newer than its process.
    if path.symlink_metadata().is_ok_and(|it| it.is_file() && it.gid() == id)
        && fs::read(path).map(Zeroizing::new).is_ok_and(|it| *it == content)
    {
        return Ok(());
    }

    let write = || {
        let file = PendingFile::create(path, files::PRIVATE)?;
        fchown(file.file(), Some(0), Some(id))?;
        file.file().set_permissions(Permissions::from_mode(mode))?;
        file.commit(content)
    };
    write().context(path.display())
}

/// An exclusive lock on the seal and on the decrypted secrets in memory.
pub(crate) struct Memory {
    _lock: File,
}

impl Memory {
    /// Waits for the lock, and mounts the ramfs if needed. This needs root.
    pub(crate) fn acquire() -> Result<Self> {
        for directory in [WRITABLE, READABLE] {
            DirBuilder::new().recursive(true).mode(0o700).create(directory).context(directory)?;
        }

        let lock = File::open(PRIVATE).context(PRIVATE)?;
        lock.lock().context(PRIVATE)?;

        let mounts: [(_, &[_]); 2] = [
            (WRITABLE, &["-t", "ramfs", "-o", "mode=0755,nosuid,nodev,noexec", "casemate"]),
            (READABLE, &["--bind", "-o", "ro,nosuid,nodev,noexec", WRITABLE]),
        ];
        for (directory, options) in mounts {
            if !is_in_ramfs(Path::new(directory)) {
                program::run(30, &[&["mount"], options, &[directory]].concat(), &[])?;
            }
        }
        Ok(Self { _lock: lock })
    }

    #[expect(clippy::unused_self, reason = "it needs the lock")]
    fn path(&self, name: &str) -> PathBuf {
        Path::new(WRITABLE).join(name)
    }

    /// Returns the published keys: the machine key, and the former key while one is being replaced.
    pub(crate) fn keys(&self) -> Result<Vec<Secret>> {
        let keys = Zeroizing::new(fs::read(self.path(KEYS)).context(KEYS_FILE)?);
        Ok(keys.chunks(KEY_BYTES).map(Secret::from_slice).collect())
    }

    pub(crate) fn put_keys(&self, first: &Secret, second: &Secret) -> Result<()> {
        let keys = Zeroizing::new([first.expose(), second.expose()].concat());
        write_for(&self.path(KEYS), Some(SERVICE_GROUP), &keys)
    }

    /// Writes the decrypted secrets into the ramfs, and removes any others. The keys are written
    /// last, because their file marks the host as unlocked.
    pub(crate) fn publish(&self, secrets: &Secrets) -> Result<()> {
        for (name, file) in &secrets.files {
            write_for(&self.path(name), file.group.as_deref(), file.content.expose())?;
        }
        self.remove(|name| !name.starts_with('.') && !secrets.files.contains_key(name))?;
        write_for(&self.path(EARLIER_KEYS), Some(SERVICE_GROUP), secrets.earlier_keys.expose())?;
        self.put_keys(&secrets.key, &secrets.former_key)
    }

    /// Deletes the files in the ramfs for whose names `is_unwanted` is true.
    pub(crate) fn remove(&self, is_unwanted: impl Fn(&str) -> bool) -> Result<()> {
        for entry in fs::read_dir(self.path(""))? {
            let entry = entry?;
            if is_unwanted(&entry.file_name().to_string_lossy()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Writes the report to both report files.
    pub(crate) fn announce(&self, report: &SealReport) -> Result<()> {
        let writable = |file: &str| self.path(&file[READABLE.len() + 1..]);
        let mut content = serde_json::to_vec(report)?;
        let public = files::PUBLIC;
        let file = PendingFile::create(&writable(REPORT_FILE), public)?;
        file.file().set_permissions(Permissions::from_mode(public))?;
        file.commit(&content)?;

        // Pool hosts keep this file open, so it is overwritten in place. The padding lets a single
        // write cover all of the old content.
        let mut options = File::options();
        let file = options.write(true).create(true).open(writable(HOSTS_REPORT_FILE))?;
        file.set_permissions(Permissions::from_mode(public))?;
        content.resize(content.len().max(file.metadata()?.len().try_into()?), b' ');
        Ok(file.write_all_at(&content, 0)?)
    }
}
