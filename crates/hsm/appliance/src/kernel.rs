//! Checks how the kernel was started, loads its modules, and closes what it still leaves open.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use casemate_appliance::RUN_DIRECTORY;
use libc::{MS_BIND, MS_NODEV, MS_NOEXEC, MS_NOSUID, MS_RDONLY, MS_REMOUNT};
use nix::errno::Errno;
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};

use crate::error::{Context as _, Error};
use crate::syscalls::{load_module, mount};

/// The flags of every writable file system but `/dev`.
pub(crate) const NO_CODE: libc::c_ulong = MS_NOEXEC | MS_NOSUID | MS_NODEV;

/// Applied before any module is loaded.
const SETTINGS: [(&str, &str); 13] = [
    ("fs/suid_dumpable", "0"),
    ("kernel/core_pattern", "\n"),
    ("kernel/io_uring_disabled", "2"),
    ("kernel/kexec_load_disabled", "1"),
    ("kernel/kptr_restrict", "2"),
    ("kernel/modprobe", "\n"),
    ("kernel/sysrq", "0"),
    ("kernel/unprivileged_bpf_disabled", "1"),
    ("kernel/yama/ptrace_scope", "3"),
    ("net/ipv4/conf/default/accept_redirects", "0"),
    ("net/ipv6/conf/default/accept_ra", "0"),
    ("user/max_user_namespaces", "0"),
    ("vm/memfd_noexec", "2"),
];

pub(crate) fn prepare() -> Result<(), Error> {
    for (target, kind, flags) in [
        ("/proc", c"proc", NO_CODE),
        ("/sys", c"sysfs", NO_CODE),
        ("/dev", c"devtmpfs", NO_CODE & !MS_NODEV),
        (RUN_DIRECTORY, c"tmpfs", NO_CODE),
        ("/", c"", MS_REMOUNT | MS_BIND | MS_RDONLY | MS_NOSUID),
    ] {
        mount("none", target, kind, flags, c"").context(target)?;
    }
    check_boot()?;
    SETTINGS.iter().try_for_each(|(name, value)| set(name, value))?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0).context("RLIMIT_CORE")?;
    setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY).context("RLIMIT_MEMLOCK")?;
    load_modules()?;
    set("kernel/modules_disabled", "1")?;
    if Path::new("/dev/sev-guest").exists() {
        // Reports are requested there. The CPU keeps devices out of this guest's memory.
        mount("none", "/sys/kernel/config", c"configfs", NO_CODE, c"").context("configfs")
    } else if entries("/sys/class/iommu")?.is_empty() {
        Err(Error::NoIommu)
    } else {
        Ok(())
    }
}

/// Both changes are measured, so they already yield another sealing key. This names the cause.
fn check_boot() -> Result<(), Error> {
    if read("/proc/cmdline")? != read("/etc/command-line")? {
        return Err(Error::CommandLine);
    }
    if Path::new("/.extra").exists() { Err(Error::AddedFiles) } else { Ok(()) }
}

fn set(name: &str, value: &str) -> Result<(), Error> {
    fs::write(Path::new("/proc/sys").join(name), value).context(name)
}

fn load_modules() -> Result<(), Error> {
    for path in entries("/modules")? {
        let name = path.to_string_lossy();
        match load_module(&File::open(&path).context(&name)?) {
            // The module is for another kind of CPU.
            Err(Errno::ENODEV) => {}
            result => result.context(&name)?,
        }
    }
    Ok(())
}

/// Reads a text file, without its last line ending.
pub(crate) fn read(path: impl AsRef<Path>) -> Result<String, Error> {
    let text = fs::read_to_string(&path).context(&path.as_ref().to_string_lossy())?;
    Ok(text.trim_end().to_owned())
}

/// Lists a directory in the order of names.
pub(crate) fn entries(directory: &str) -> Result<Vec<PathBuf>, Error> {
    let paths = fs::read_dir(directory).context(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>().context(directory)?;
    paths.sort();
    Ok(paths)
}

/// Repeats a search for up to 30 seconds, because drivers find their devices in the background.
pub(crate) fn wait_for<T>(mut search: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    for _ in 0..120 {
        if let Ok(found) = search() {
            return Ok(found);
        }
        std::thread::sleep(std::time::Duration::from_millis(250));
    }
    search()
}
