//! Chooses the configuration file.
//!
//! The file decides where passwords are sent, and the working directory may belong to another user.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

pub(super) const FILE: &str = "casemate.toml";

/// Whether the process has privileges that its caller lacks, as a setuid or setgid program does.
#[cfg(unix)]
fn is_privileged() -> bool {
    use nix::unistd::{getegid, geteuid, getgid, getuid};
    getuid() != geteuid() || getgid() != getegid() || started_privileged()
}

/// Unlike a comparison of the ids, this stays true after the program has made them equal.
#[cfg(unix)]
fn started_privileged() -> bool {
    use std::os::unix::fs::MetadataExt;
    const AT_SECURE: usize = 23;
    const SETUID_OR_SETGID: u32 = 0o6000;

    // Only root can read this file of a process that cannot be dumped, such as a setuid program.
    let Ok(auxv) = std::fs::read("/proc/self/auxv") else {
        let program = std::fs::metadata("/proc/self/exe");
        return program.is_ok_and(|program| program.mode() & SETUID_OR_SETGID != 0);
    };
    let words: Vec<usize> = auxv.as_chunks().0.iter().copied().map(usize::from_ne_bytes).collect();
    words.as_chunks().0.contains(&[AT_SECURE, 1])
}

#[cfg(not(unix))]
const fn is_privileged() -> bool {
    false
}

/// Reads an environment variable, except in a privileged process.
pub(super) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|_| !is_privileged())
}

/// The file to use.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) path: PathBuf,
    pub(super) warning: Option<String>,
}

/// Returns the file to use, or the places that were searched.
pub(super) fn find() -> Result<Choice, Vec<String>> {
    if let Some(path) = variable("CASEMATE_CONFIG") {
        return Ok(Choice { path: path.into(), warning: None });
    }
    let under = |name, directory| variable(name).map(|base| Path::new(&base).join(directory));
    let (user, system) = if cfg!(windows) {
        (under("APPDATA", "Casemate"), under("ProgramData", "Casemate"))
    } else {
        (under("HOME", ".config/casemate"), Some(PathBuf::from("/etc/casemate")))
    };
    let directories = user.into_iter().chain(system);
    let installed: Vec<PathBuf> = directories.map(|directory| directory.join(FILE)).collect();
    choose((!is_privileged()).then_some(Path::new(FILE)), &installed)
}

fn choose(local: Option<&Path>, installed: &[PathBuf]) -> Result<Choice, Vec<String>> {
    let only = |path: &Path| Ok(Choice { path: path.to_owned(), warning: None });
    match (local.filter(|path| path.exists()), installed.iter().find(|path| path.exists())) {
        (None, None) => {
            let places = local.into_iter().chain(installed.iter().map(PathBuf::as_path));
            Err(places.map(|place| place.display().to_string()).collect())
        }
        (Some(local), None) => only(local),
        (Some(local), Some(other)) if local.canonicalize().ok() != other.canonicalize().ok() => {
            let setting = "`search_working_directory = false`";
            let (path, warning) = match installed.iter().find(|path| forbids_local(path)) {
                Some(by) => (
                    other.as_path(),
                    format!("./{FILE} is ignored: {} sets {setting}", by.display()),
                ),
                None => (
                    local,
                    format!(
                        "./{FILE} shadows {}; set {setting} at the top of that file to prevent this",
                        other.display()
                    ),
                ),
            };
            Ok(Choice { path: path.to_owned(), warning: Some(warning) })
        }
        (_, Some(other)) => only(other),
    }
}

/// Looks at this one key, so that an invalid setting elsewhere in the file does not lift the ban.
fn forbids_local(path: &Path) -> bool {
    let setting = || {
        let table: toml::Table = casemate_keyfile::read_text(path).ok()?.parse().ok()?;
        Some(table.get("search_working_directory")?.as_bool() != Some(true))
    };
    setting().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_working_directory_wins_with_a_warning_unless_it_is_forbidden() {
        let directory = tempfile::tempdir().unwrap();
        let [local, user, system] =
            ["local", "user", "system"].map(|name| directory.path().join(name));
        let installed = [user.clone(), system.clone()];
        assert_eq!(choose(Some(&local), &installed).unwrap_err().len(), 3);
        let chosen = || choose(Some(&local), &installed).unwrap();

        std::fs::write(&local, "").unwrap();
        assert_eq!(chosen(), Choice { path: local.clone(), warning: None });

        std::fs::write(&user, "").unwrap();
        assert_eq!(chosen().path, local);
        assert!(chosen().warning.unwrap().contains("shadows"));
        assert_eq!(choose(Some(&user), &installed).unwrap().warning, None);

        std::fs::write(&system, "search_working_directory = false\nunknown = 1").unwrap();
        assert_eq!(chosen().path, user);
        assert!(chosen().warning.unwrap().contains("is ignored"));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_setuid_program_stays_privileged_after_it_makes_its_ids_equal() {
        use nix::unistd::{geteuid, setresuid};
        use std::fs::{Permissions, set_permissions};
        use std::os::unix::fs::{PermissionsExt, chown};
        use std::os::unix::process::CommandExt;
        const CHILD: &str = "REPORT_PRIVILEGE";
        let (user, owner, caller) = (geteuid(), 65533, 65534);
        if std::env::var_os(CHILD).is_some() {
            setresuid(user, user, user).unwrap();
            nix::sys::prctl::set_dumpable(false).unwrap();
            return println!("user {user} is privileged: {}", is_privileged());
        }
        if !user.is_root() {
            return println!("not run: only root can give a program to another user");
        }

        let directory = tempfile::tempdir_in("/var/tmp").unwrap();
        let program = directory.path().join("program");
        // A descriptor that this process held for writing could reach another test's child, and make the program busy.
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.arg(std::env::current_exe().unwrap()).arg(&program).status().unwrap().success()
        );
        chown(&program, Some(owner), None).unwrap();
        set_permissions(directory.path(), Permissions::from_mode(0o755)).unwrap();

        for (mode, runs_as, privileged) in [(0o755, caller, false), (0o4755, owner, true)] {
            set_permissions(&program, Permissions::from_mode(mode)).unwrap();
            let mut child = std::process::Command::new(&program);
            child.args(["--nocapture", "a_setuid_program_stays_privileged"]);
            let output = child.env(CHILD, "1").uid(caller).gid(caller).output().unwrap();
            let report = String::from_utf8(output.stdout).unwrap();
            let expected = format!("user {runs_as} is privileged: {privileged}");
            assert!(report.contains(&expected), "{report}");
        }
    }
}
