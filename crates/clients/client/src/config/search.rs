//! Chooses the configuration file.
//!
//! The file decides where passwords are sent, and the working directory may belong to another user.
//! A library runs wherever its program was started, so it never looks there. A command takes a file
//! from there only if the caller owns that file.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::error::ConfigError;

pub(super) const FILE: &str = "casemate.toml";
pub(super) const VARIABLE: &str = "CASEMATE_CONFIG";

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

/// Whether the effective user owns `path` and, if that is a symbolic link, its target.
#[cfg(unix)]
fn is_own(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let user = nix::unistd::geteuid().as_raw();
    [path.symlink_metadata(), path.metadata()]
        .into_iter()
        .all(|it| it.is_ok_and(|it| it.uid() == user))
}

#[cfg(not(unix))]
const fn is_own(_path: &Path) -> bool {
    false
}

/// Refuses another user's directory if a command would use it only because it has the `default`
/// name in the working directory. `option` is the command's option that gave `directory`.
///
/// # Errors
/// [`ConfigError::Foreign`].
#[doc(hidden)]
pub fn check_default_directory(
    directory: &Path,
    default: &str,
    option: &str,
) -> Result<(), ConfigError> {
    if directory != Path::new(default) || !directory.exists() || is_own(directory) {
        return Ok(());
    }
    Err(ConfigError::Foreign {
        path: format!("./{default}"),
        remedy: format!("pass `{option} ./{default}`"),
    })
}

/// Who looks for the configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Library,
    Command,
}

/// The file to use.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) path: PathBuf,
    pub(super) warning: Option<String>,
}

pub(super) fn find(caller: Caller) -> Result<Choice, ConfigError> {
    if let Some(path) = variable(VARIABLE) {
        if path.is_empty() {
            let cause = "it is empty: set it to a file, or unset it".to_owned();
            return Err(ConfigError::Wrong { path: VARIABLE.to_owned(), cause });
        }
        return Ok(Choice { path: path.into(), warning: None });
    }

    let under = |name, directory| variable(name).map(|base| Path::new(&base).join(directory));
    let (user, system) = if cfg!(windows) {
        (under("APPDATA", "Casemate"), under("ProgramData", "Casemate"))
    } else {
        (under("HOME", ".config/casemate"), Some(PathBuf::from("/etc/casemate")))
    };
    // An empty or relative variable would lead back into the working directory.
    let directories = user.into_iter().chain(system).filter(|it| it.is_absolute());
    let installed: Vec<PathBuf> = directories.map(|directory| directory.join(FILE)).collect();

    // On Windows, a file's owner is not available without unsafe code.
    let is_searched = caller == Caller::Command && cfg!(unix) && !is_privileged();
    choose(is_searched.then_some(Path::new(FILE)), &installed, is_own)
}

fn choose(
    local: Option<&Path>,
    installed: &[PathBuf],
    is_own: impl Fn(&Path) -> bool,
) -> Result<Choice, ConfigError> {
    let found = installed.iter().find(|path| path.exists());
    let is_found =
        |path: &Path| found.is_some_and(|it| it.canonicalize().ok() == path.canonicalize().ok());
    let rival = local.filter(|path| path.exists() && !is_found(path));
    let (own, foreign) = (rival.filter(|it| is_own(it)), rival.filter(|it| !is_own(it)));

    match (own, found) {
        (Some(_), Some(installed)) => Err(ConfigError::Ambiguous {
            local: format!("./{FILE}"),
            installed: installed.display().to_string(),
        }),
        (Some(own), None) => {
            // The files of further clusters decide where passwords are sent too.
            let further = own.with_extension("d");
            if further.exists() && !is_own(&further) {
                let remedy = format!("run `export CASEMATE_CONFIG=\"$PWD/{FILE}\"`");
                return Err(ConfigError::Foreign { path: further.display().to_string(), remedy });
            }
            Ok(Choice { path: own.to_owned(), warning: None })
        }
        (None, Some(installed)) => Ok(Choice {
            path: installed.clone(),
            warning: foreign.map(|_| format!("./{FILE} is ignored: it belongs to another user")),
        }),
        (None, None) => {
            let note =
                if foreign.is_some() { " (ignored: it belongs to another user)" } else { "" };
            let local = local.map(|it| format!("{}{note}", it.display()));
            let others = installed.iter().map(|it| it.display().to_string());
            Err(ConfigError::NotFound { searched: local.into_iter().chain(others).collect() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_working_directory_counts_only_with_the_callers_own_file_and_no_installed_one() {
        let directory = tempfile::tempdir().unwrap();
        let [local, user, system] =
            ["local", "user", "system"].map(|name| directory.path().join(name));
        let installed = [user.clone(), system.clone()];
        let chosen = |is_own| choose(Some(&local), &installed, |_| is_own).map(|it| it.path);
        let refusal = |is_own| chosen(is_own).unwrap_err().to_string();
        assert!(refusal(true).starts_with("no configuration"));

        std::fs::write(&local, "").unwrap();
        assert_eq!(chosen(true).unwrap(), local);
        assert!(refusal(false).contains("it belongs to another user"));

        for file in [&system, &user] {
            std::fs::write(file, "search_working_directory = false").unwrap();
            assert!(refusal(true).contains(&format!("./{FILE} and {}", file.display())));
            assert_eq!(chosen(false).unwrap(), *file);
        }

        let at_home = choose(Some(&user), &installed, |_| true).unwrap();
        assert_eq!(at_home, Choice { path: user, warning: None });
    }

    #[test]
    fn another_user_cannot_add_clusters_to_the_callers_file() {
        let directory = tempfile::tempdir().unwrap();
        let local = directory.path().join(FILE);
        std::fs::write(&local, "").unwrap();
        std::fs::create_dir(directory.path().join("casemate.d")).unwrap();

        choose(Some(&local), &[], |_| true).unwrap();
        let refusal = choose(Some(&local), &[], |it| it == local).unwrap_err().to_string();
        assert!(refusal.contains("casemate.d belongs to another user"), "{refusal}");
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
