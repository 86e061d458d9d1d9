//! Turns a command that root has started into the service's user, so that the service can read
//! what the command writes, and so that no HSM runs as root.

use std::ffi::CString;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use nix::errno::Errno;
use nix::sys::prctl;
use nix::unistd::{self, Gid, Uid, User};

use crate::config::{self, Config, DriverKind};
use crate::error::{Context as _, Result};

/// The user of the packaged service.
const PACKAGED: &str = "casemate-cloud";
/// The unit's `StateDirectoryMode`.
const DIRECTORY_MODE: u32 = 0o711;

/// The files that a command still reaches as that user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    ServicesFiles,
    /// All that root does, because its arguments name files such as the recovery key. The programs
    /// that it starts do not inherit this.
    OperatorsFiles,
}

/// The service's user and group, or `None` if this process is not root or the service is.
fn owner(config_file: &Path, config: &Config) -> Result<Option<(Uid, Gid)>> {
    if !Uid::effective().is_root() || config.driver == DriverKind::Netns {
        return Ok(None);
    }
    // Only a service that runs as root can have used such credentials.
    let is_roots = |file: fs::Metadata| file.uid() == 0 && file.mode() & 0o044 == 0;
    if config.hsms.credentials_file().metadata().is_ok_and(is_roots) {
        return Ok(None);
    }
    let directory = &config.hsms.directory;
    // systemd creates the directory only when the service first starts.
    if !directory.exists()
        && config_file == Path::new(config::INSTALLED)
        && let Some(user) = User::from_name(PACKAGED)?
    {
        DirBuilder::new()
            .recursive(true)
            .create(directory)
            .and_then(|()| fs::set_permissions(directory, Permissions::from_mode(DIRECTORY_MODE)))
            .and_then(|()| chown(directory, Some(user.uid.as_raw()), Some(user.gid.as_raw())))
            .context(directory.display())?;
    }
    let found = directory.metadata().ok().filter(|it| it.uid() != 0);
    Ok(found.map(|it| (it.uid().into(), it.gid().into())))
}

/// Gives up root for good. Call it before any thread starts.
pub(crate) fn assume(config_file: &Path, config: &Config, access: Access) -> Result<()> {
    let Some((user, group)) = owner(config_file, config)? else { return Ok(()) };
    let change = || -> Result<()> {
        match User::from_uid(user)? {
            Some(account) => unistd::initgroups(&CString::new(account.name)?, group)?,
            None => unistd::setgroups(&[])?,
        }
        unistd::setgid(group)?;
        prctl::set_keepcaps(access == Access::OperatorsFiles)?;
        unistd::setuid(user)?;
        if access == Access::OperatorsFiles {
            keep_only_file_access()?;
        }
        Ok(())
    };
    change().context(format!("cannot become user {user}, who owns `hsms.directory`"))
}

/// Leaves this thread, and those that it starts, only the capability `CAP_DAC_OVERRIDE`.
#[expect(unsafe_code, reason = "nix does not wrap capset")]
fn keep_only_file_access() -> nix::Result<()> {
    const VERSION_3: u32 = 0x2008_0522;
    const DAC_OVERRIDE: u32 = 1 << 1;
    let mut header = [VERSION_3, 0];
    // The effective, permitted and inheritable sets, for capabilities 0 to 31 and for 32 to 63.
    let sets = [DAC_OVERRIDE, DAC_OVERRIDE, 0, 0, 0, 0];
    // SAFETY: both arrays have the layout that capset(2) gives for version 3, and outlive the call.
    let result =
        unsafe { nix::libc::syscall(nix::libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) };
    Errno::result(result).map(drop)
}

/// Makes root act as the service's user, except inside [`as_root`].
pub(crate) fn act_as_owner(config_file: &Path, config: &Config) -> Result<()> {
    Ok(owner(config_file, config)?.map_or(Ok(()), act_as)?)
}

fn act_as((user, group): (Uid, Gid)) -> nix::Result<()> {
    unistd::seteuid(Uid::current())?;
    unistd::setegid(group)?;
    unistd::seteuid(user)
}

pub(crate) fn as_root<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let owner = (Uid::effective(), Gid::effective());
    act_as((Uid::current(), Gid::current()))?;
    let result = work();
    act_as(owner)?;
    result
}
