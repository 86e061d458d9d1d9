//! Keeps a scratch installation from a thief who has the service's user and the credentials.
//!
//! A scratch HSM has a cluster's keys. Its directory belongs to root and to a group that the service
//! lacks, and the HSM runs under that group. It also gets a pool key of its own, so that it gives the
//! keys to no other daemon, and the command gives them to no daemon that poses as it.

use std::fs::{self, DirBuilder, Metadata, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use casemate_installation::error::{Context as _, Exit, Result};
use casemate_installation::files;
use casemate_installation::scratch_directories::POOL_KEY;
use casemate_installation::service_user::{scratch_group, with_operators_files, with_roots_files};
use casemate_sdk::provider::PoolKey;
use nix::unistd::Uid;

/// Lets the service list the directory, so that `status` can report one that was left behind.
const DIRECTORY_MODE: u32 = 0o774;
const STICKY: u32 = 0o1000;

/// Fails if the service's user has started the command, which root's configuration rules out.
pub(crate) fn check_caller(config_file: &Path) -> Result<()> {
    let is_roots = config_file.metadata().context(config_file.display())?.uid() == 0;
    if is_roots && !Uid::current().is_root() && scratch_group().is_none() {
        return Err(Exit::Configuration.because(
            "run this command as root, which keeps its HSMs from the service's processes",
        ));
    }
    Ok(())
}

/// Whether only root can rename a directory of root's that is inside this one.
fn keeps_entries(directory: &Metadata) -> bool {
    directory.uid() == 0 && (directory.mode() & 0o022 == 0 || directory.mode() & STICKY != 0)
}

/// Creates the directory of a scratch installation, with its pool key. Returns its path without
/// symbolic links, which someone could change.
pub(crate) fn create(directory: &Path) -> Result<PathBuf> {
    let parent = directory.with_file_name("");
    let parent = parent.canonicalize().context(parent.display())?;
    let directory = parent.join(directory.file_name().unwrap_or_default());
    let create = || DirBuilder::new().mode(0o700).create(&directory);

    if let Some(group) = scratch_group() {
        let is_safe = |it: &Path| it.symlink_metadata().is_ok_and(|it| keeps_entries(&it));
        if let Some(open) = parent.ancestors().find(|it| !is_safe(it)) {
            return Err(Exit::Configuration.because(format!(
                "the scratch HSMs are not safe under {}, whose entries another user than root can \
                 replace",
                open.display()
            )));
        }

        with_roots_files(|| {
            create()
                .and_then(|()| chown(&directory, None, Some(group.as_raw())))
                .and_then(|()| {
                    fs::set_permissions(&directory, Permissions::from_mode(DIRECTORY_MODE))
                })
                .context(directory.display())
        })?;
    } else {
        create().context(directory.display())?;
    }

    let key = PoolKey::generate()?;
    files::write(&directory.join(POOL_KEY), files::PRIVATE, std::str::from_utf8(key.expose())?)?;
    Ok(directory)
}

/// Removes a scratch installation's directory, whether it is isolated or not.
pub(crate) fn remove(directory: &Path) -> Result<()> {
    let remove = || fs::remove_dir_all(directory).context(directory.display());
    if !directory.symlink_metadata().is_ok_and(|it| it.uid() == 0) {
        return with_operators_files(remove);
    }

    // After a signal, the command no longer has root's access, and leaves the directory empty.
    let is_empty = || fs::read_dir(directory).is_ok_and(|mut it| it.next().is_none());
    with_roots_files(remove).or_else(|error| if is_empty() { Ok(()) } else { Err(error) })
}
