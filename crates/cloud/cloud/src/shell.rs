//! Completes the commands that messages suggest, by adding `sudo`, `--config` and the recovery key
//! where needed, so that the operator can paste them.
//!
//! A message must write a command in backticks, with the program's name and without `--config`. If
//! the word "on" follows, the command is meant for another machine or file, and is left unchanged.

use std::fmt::Display;
use std::io::{IsTerminal as _, stdin};
use std::path::{Path, PathBuf, absolute};

use casemate_control_plane::quoted;
use casemate_installation::config;

const PROGRAM: &str = "casemate-cloud ";
/// The commands that cannot run without the recovery key.
pub(crate) const NEED_RECOVERY_KEY: &[&str] = &[
    "backup drill",
    "backup extract-clusters",
    "backup extract-credentials",
    "cluster recover",
    "restore all",
    "restore copy",
    "restore database",
    "restore key",
    "restore merge",
];
/// Passes the key on standard input. If the line follows `ssh HOST`, the operator's own shell opens
/// the file, so the key is never stored on the host.
const PIPED_KEY: &str = " --recovery-key - <RECOVERY_KEY";

/// How the operator has started this command.
#[derive(Default)]
pub(crate) struct Shell {
    /// The configuration file to pass with `--config`, or `None` if a command would find it anyway.
    pub(crate) config: Option<PathBuf>,
    pub(crate) uses_sudo: bool,
    /// Whether there is no terminal on which a command could ask for the recovery key.
    pub(crate) lacks_terminal: bool,
    /// Whether the front end is the packaged service.
    pub(crate) has_unit: bool,
}

impl Shell {
    pub(crate) fn of(config_file: &Path) -> Self {
        let uses_sudo = std::env::var_os("SUDO_USER").is_some();
        // sudo does not pass the environment variable on, so it cannot be relied on then.
        let named = std::env::var_os(config::VARIABLE).filter(|_| !uses_sudo);
        let default = || (!config::is_ambiguous()).then(|| config::default_file().into());
        let implied = named.or_else(default).and_then(|it| absolute(it).ok());
        let used = absolute(config_file).ok();

        Self {
            has_unit: used.as_deref() == Some(Path::new(config::INSTALLED))
                && Path::new("/run/systemd/system").exists(),
            config: used.filter(|used| Some(used) != implied.as_ref()),
            uses_sudo,
            lacks_terminal: !stdin().is_terminal(),
        }
    }

    /// Completes one command, such as a `casemate-cloud` or `systemctl` command.
    pub(crate) fn command(&self, command: &str) -> String {
        let takes_config = command.strip_prefix(PROGRAM).is_some_and(|it| !it.starts_with("dev "));
        let config = self.config.as_ref().filter(|_| takes_config);
        let config = config.map(|it| format!(" --config {}", quoted(&it.to_string_lossy())));
        let sudo = if self.uses_sudo { "sudo " } else { "" };
        let key = if self.lacks_terminal && lacks_recovery_key(command) { PIPED_KEY } else { "" };

        // What follows `--` belongs to another program.
        let (own, passed_on) = command.split_at(command.find(" -- ").unwrap_or(command.len()));
        format!("{sudo}{own}{}{passed_on}{key}", config.unwrap_or_default())
    }

    /// Completes each command in a message.
    pub(crate) fn complete(&self, message: &impl Display) -> String {
        let message = message.to_string();
        let (mut parts, mut completed) = (message.split('`').peekable(), Vec::new());
        while let Some(part) = parts.next() {
            let is_command = !completed.is_empty()
                && [PROGRAM, "systemctl ", "journalctl "].iter().any(|it| part.starts_with(it))
                && parts.peek().is_some_and(|next| !next.starts_with(" on "));
            completed.push(if is_command { self.command(part) } else { part.to_owned() });
        }
        completed.join("`")
    }
}

fn lacks_recovery_key(command: &str) -> bool {
    let words = Vec::from_iter(command.strip_prefix(PROGRAM).unwrap_or_default().split(' '));
    let name = words.get(..2).unwrap_or_default().join(" ");
    NEED_RECOVERY_KEY.contains(&name.as_str()) && !words.contains(&"--recovery-key")
}

impl casemate_health::Prompt for Shell {
    fn command(&self, command: &str) -> String {
        self.command(command)
    }

    fn complete(&self, message: &str) -> String {
        self.complete(&message)
    }

    fn has_unit(&self) -> bool {
        self.has_unit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_for_this_machine_are_completed() {
        let config = Some("/a b/it's.toml".into());
        let shell = Shell { config, uses_sudo: true, ..Shell::default() };
        assert_eq!(
            shell.complete(&"set `listen`, run `casemate-cloud status` and `systemctl start x`"),
            r#"set `listen`, run `sudo casemate-cloud status --config "/a b/it's.toml"` and `sudo systemctl start x`"#
        );
        assert_eq!(shell.command("casemate-cloud dev up"), "sudo casemate-cloud dev up");
        assert_eq!(
            shell.command("casemate-cloud cluster admin service-1 -- user list"),
            r#"sudo casemate-cloud cluster admin service-1 --config "/a b/it's.toml" -- user list"#
        );
        for kept in ["run `casemate-cloud backup claim` on the other", "`casemate-cloud status"] {
            assert_eq!(shell.complete(&kept), kept);
        }
        let plain = "run `casemate-cloud status`.";
        assert_eq!(Shell::default().complete(&plain), plain);
    }

    #[test]
    fn without_a_terminal_a_command_names_the_recovery_key_once() {
        let shell = Shell { lacks_terminal: true, ..Shell::default() };
        let drill = "casemate-cloud backup drill";
        assert_eq!(Shell::default().command(drill), drill);
        assert_eq!(shell.command(drill), format!("{drill} --recovery-key - <RECOVERY_KEY"));
        for kept in ["casemate-cloud cluster recoveries", &format!("{drill} --recovery-key a")] {
            assert_eq!(shell.command(kept), kept);
        }
    }
}
