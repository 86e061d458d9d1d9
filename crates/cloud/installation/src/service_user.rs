//! Switches a command that root has started to the service's user. That way the service can read
//! the files that the command writes, and no HSM runs as root.

use std::ffi::CString;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::prctl;
use nix::unistd::{self, Gid, Uid, User};

use crate::config;
use crate::config::{Config, DriverKind};
use crate::error::{Context as _, Result};

/// The user of the packaged service.
const PACKAGED: &str = "casemate-cloud";
/// The unit's `StateDirectoryMode`.
const DIRECTORY_MODE: u32 = 0o711;
const CAP_DAC_OVERRIDE: u32 = 1 << 1;
const CAP_DAC_READ_SEARCH: u32 = 1 << 2;
const CAP_SETUID: u32 = 1 << 7;
/// `nogroup`, which owns no file.
const NO_GROUP: u32 = 65_534;
/// The real group of a command that may hold the recovery key of a pool with a pool key. Debian and
/// systemd assign this id to no group, so the service's own processes do not have it. They can
/// therefore neither trace the command's HSMs, nor enter a directory of this group.
const SCRATCH_GROUP: Gid = Gid::from_raw(65_530);

/// The capabilities that this process has kept for [`Access::OperatorsFiles`].
static KEPT: OnceLock<u32> = OnceLock::new();

/// The files that a command can still access after it has become the service's user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Only the files that the service itself can access.
    ServicesFiles,
    /// Also the operator's files, for a command whose arguments name files such as the recovery
    /// key. The command can read everything that root can, and can write inside
    /// [`with_operators_files`]. Programs that it starts do not inherit this access.
    ///
    /// With a pool key, it can also read only inside that function. A thief's symbolic link could
    /// otherwise make the command copy the recovery key or the pool key.
    OperatorsFiles,
}

/// Whether only root can read `file`, which shows that the service runs as root. A symbolic link
/// must belong to root too, because any user can create a link to such a file.
fn is_only_for_root(file: &Path) -> bool {
    file.symlink_metadata().is_ok_and(|it| it.uid() == 0)
        && file.metadata().is_ok_and(|it| it.uid() == 0 && it.mode() & 0o044 == 0)
}

/// Returns the user and group to switch to, which are those of `hsms.directory`. Returns `None` if
/// this process is not root, or if the service itself runs as root.
fn owner(config_file: &Path, config: &Config) -> Result<Option<(Uid, Gid)>> {
    if !Uid::effective().is_root() || config.driver == DriverKind::Netns {
        return Ok(None);
    }

    let directory = &config.hsms.directory;
    let packaged = User::from_name(PACKAGED).ok().flatten();
    let is_packaged = directory
        .metadata()
        .is_ok_and(|it| packaged.as_ref().is_some_and(|user| user.uid.as_raw() == it.uid()));
    if !is_packaged && is_only_for_root(&config.hsms.credentials_file()) {
        return Ok(None);
    }

    // systemd creates the directory only when the service first starts.
    if !directory.exists()
        && config_file == Path::new(config::INSTALLED)
        && let Some(user) = packaged
    {
        DirBuilder::new()
            .recursive(true)
            .create(directory)
            .and_then(|()| fs::set_permissions(directory, Permissions::from_mode(DIRECTORY_MODE)))
            .and_then(|()| chown(directory, Some(user.uid.as_raw()), Some(user.gid.as_raw())))
            .context(directory.display())?;
    }

    let found = directory.metadata().ok().filter(|it| it.uid() != 0);
    Ok(found.map(|it| (it.uid().into(), group_of(&it))))
}

/// Returns the directory's group. If that is root's, as it is after `chown USER`, it returns the
/// owner's primary group instead, or else `nogroup`.
fn group_of(directory: &fs::Metadata) -> Gid {
    let primary = User::from_uid(directory.uid().into()).ok().flatten().map(|it| it.gid.as_raw());
    [directory.gid()]
        .into_iter()
        .chain(primary)
        .find(|it| *it != 0)
        .unwrap_or(NO_GROUP)
        .into()
}

/// Keeps this process's memory out of core dumps, regardless of resource limits. The kernel resets
/// this when the user changes, so it must be called again then.
pub fn forbid_core_dumps() -> nix::Result<()> {
    prctl::set_dumpable(false)
}

/// Permanently switches from root to the service's user. Call it before any thread starts.
pub fn assume(config_file: &Path, config: &Config, access: Access) -> Result<()> {
    let Some((user, group)) = owner(config_file, config)? else { return Ok(()) };
    let is_isolated = access == Access::OperatorsFiles && config.hsms.pool_key_sha256.is_some();
    let change = || -> Result<()> {
        let mut groups = match User::from_uid(user)? {
            Some(account) => unistd::getgrouplist(&CString::new(account.name)?, group)?,
            None => Vec::new(),
        };
        groups.retain(|it| it.as_raw() != 0);
        if is_isolated && (group == SCRATCH_GROUP || groups.contains(&SCRATCH_GROUP)) {
            return Err(format!("it must not be in the group {SCRATCH_GROUP}").into());
        }
        groups.extend(is_isolated.then_some([group, SCRATCH_GROUP]).into_iter().flatten());
        unistd::setgroups(&groups)?;

        unistd::setresgid(if is_isolated { SCRATCH_GROUP } else { group }, group, group)?;
        prctl::set_keepcaps(access == Access::OperatorsFiles)?;
        unistd::setuid(user)?;
        forbid_core_dumps()?;
        if access == Access::OperatorsFiles {
            keep_only_file_access(!is_isolated)?;
        }
        Ok(())
    };

    change().context(format!("cannot become user {user}, who owns `hsms.directory`"))
}

/// Drops all capabilities except those needed for the operator's files. With `always_reads`, the one
/// for reading stays effective outside [`with_operators_files`].
fn keep_only_file_access(always_reads: bool) -> nix::Result<()> {
    let keep = |kept| set_capabilities(kept & CAP_DAC_READ_SEARCH, kept).map(|()| kept);
    let needed = CAP_DAC_OVERRIDE | CAP_SETUID;
    // In a container, root usually lacks `CAP_DAC_READ_SEARCH`.
    let reading = if always_reads { CAP_DAC_READ_SEARCH } else { 0 };
    let kept = keep(needed | reading).or_else(|_| keep(needed))?;
    KEPT.get_or_init(|| kept);
    Ok(())
}

/// Lets this thread bypass file permissions during `work`. Calls must not be nested.
///
/// The service's user can create symbolic links in its own directories. So `work` may use only
/// paths that the operator has chosen, and must not write through a link in a path's last
/// component.
pub fn with_operators_files<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let Some(&kept) = KEPT.get() else { return work() };
    set_capabilities(kept, kept)?;
    let result = work();
    set_capabilities(kept & CAP_DAC_READ_SEARCH, kept)?;
    result
}

/// Whether a file exists at a path that the operator has chosen.
pub fn operators_file_exists(path: &Path) -> bool {
    with_operators_files(|| Ok(path.exists())).unwrap_or_default()
}

/// Returns the group that sets this command apart from the service's processes, if it has one.
pub fn scratch_group() -> Option<Gid> {
    Some(SCRATCH_GROUP).filter(|it| *it == Gid::current())
}

/// Like [`with_operators_files`], but new files belong to root from the start, so the service can
/// never open them.
pub fn with_roots_files<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    if KEPT.get().is_none() {
        return work();
    }

    with_operators_files(|| {
        let service = unistd::setfsuid(unistd::ROOT);
        // setfsuid(2) reports no error, so a second call reads the result of the first.
        if !unistd::setfsuid(unistd::ROOT).is_root() {
            return Err("cannot create files as root".into());
        }

        let result = forbid_core_dumps().map_err(Into::into).and_then(|()| work());
        unistd::setfsuid(service);
        forbid_core_dumps()?;
        result
    })
}

/// Sets the capabilities of this thread. Threads that it starts later inherit them.
#[expect(unsafe_code, reason = "nix does not wrap capset")]
fn set_capabilities(effective: u32, permitted: u32) -> nix::Result<()> {
    const VERSION_3: u32 = 0x2008_0522;
    let mut header = [VERSION_3, 0];
    // The effective, permitted and inheritable sets, for capabilities 0 to 31 and for 32 to 63.
    let sets = [effective, permitted, 0, 0, 0, 0];
    // SAFETY: both arrays have the layout that capset(2) gives for version 3, and outlive the call.
    let result =
        unsafe { nix::libc::syscall(nix::libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) };
    Errno::result(result).map(drop)
}

/// Fails unless root has started this process.
pub fn check_root() -> Result<()> {
    if Uid::current().is_root() { Ok(()) } else { Err("run this command as root".into()) }
}

/// Sets the effective user to the service's user. Unlike [`assume`], this is reversible:
/// [`as_root`] returns to root.
pub fn act_as_owner(config_file: &Path, config: &Config) -> Result<()> {
    Ok(owner(config_file, config)?.map_or(Ok(()), act_as)?)
}

fn act_as((user, group): (Uid, Gid)) -> nix::Result<()> {
    unistd::seteuid(Uid::current())?;
    unistd::setegid(group)?;
    unistd::seteuid(user)?;
    forbid_core_dumps()
}

/// Suspends [`act_as_owner`] during `work`.
pub fn as_root<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let owner = (Uid::effective(), Gid::effective());
    act_as((Uid::current(), Gid::current()))?;
    let result = work();
    act_as(owner)?;
    result
}
