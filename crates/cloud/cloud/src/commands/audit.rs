//! Records each operator's command in the installation's event log, once before it runs and once
//! when it ends. Only `status` and `dev probe` are exempt.
//!
//! The events are derived from the parsed command line, so a new command needs no code here.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use casemate_events::EventLog;
use casemate_iam::Activity;
use casemate_installation::config::Config;
use casemate_installation::error::{Context as _, Result};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _};
use serde_json::{Map, Value, json};

use super::Command;
use super::operator::Operator;

const SECRET_WORDS: [&str; 4] = ["secret", "password", "passphrase", "token"];
const HIDDEN: &str = "HIDDEN_DUE_TO_SECURITY_REASONS";
/// The options with which `installation seal` reads or replaces secrets instead of sealing them.
/// They are part of the event's name, so that an auditor can alert on the name alone.
const SEAL_MODES: [&str; 4] = ["digest", "export", "import", "undo"];
/// The options of `casemate` that no secret follows. The value of any other option is hidden, so
/// that a mistyped `--password` reveals nothing either.
const PUBLIC_OPTIONS: &str = "--address --admin --after --approval --cluster-id --hsm --json --level \
                              --output --role --service --username --value";
/// The only command that does not run without its event, because it lends the operator a login.
const LENDS_LOGIN: &str = "ClusterAdmin";

/// A command line, as its events describe it.
#[derive(Default)]
pub(super) struct Invocation {
    /// The event's name: `account reset-root` becomes `AccountResetRoot`.
    name: String,
    arguments: Map<String, Value>,
    pub(super) config_file: Option<PathBuf>,
    /// Whether that file is a default, which neither an option nor the environment has named.
    pub(super) is_config_unnamed: bool,
}

/// Removes the user information and the query from a URL, because they may contain a password.
/// Other values are returned unchanged.
fn without_credentials(value: &str) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value.into() };
    let location = rest.rsplit('@').next().unwrap_or_default();
    format!("{scheme}://{}", location.split('?').next().unwrap_or_default())
}

/// Hides the values of options in a command line of `casemate`, except those of [`PUBLIC_OPTIONS`].
fn without_secrets(words: &[String]) -> Vec<String> {
    let is_private = |option: &str| {
        option.starts_with('-') && PUBLIC_OPTIONS.split(' ').all(|public| public != option)
    };
    let shown = |(previous, word): (&str, &String)| {
        // Most options without a value are followed by another option, which must stay readable.
        let is_value =
            !word.starts_with("--") || SECRET_WORDS.iter().any(|it| previous.contains(it));
        match word.split_once('=') {
            _ if is_value && is_private(previous) && !previous.contains('=') => HIDDEN.into(),
            Some((option, _)) if is_private(option) => format!("{option}={HIDDEN}"),
            _ => word.clone(),
        }
    };
    [""].into_iter().chain(words.iter().map(String::as_str)).zip(words).map(shown).collect()
}

impl Invocation {
    /// The command line must be valid.
    pub(super) fn of(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Self {
        let definition = Command::command();
        Self::read(&definition, &definition.clone().get_matches_from(line))
    }

    /// Loads the command's configuration. Returns `None` if the command has none, or if it is
    /// invalid, which the command itself reports.
    pub(super) fn config(&self) -> Option<Config> {
        self.config_file.as_deref().and_then(|file| Config::load(file).ok())
    }

    fn read(mut definition: &clap::Command, mut matches: &ArgMatches) -> Self {
        let (mut invocation, mut path) = (Self::default(), Vec::new());
        while let Some((name, inner)) = matches.subcommand()
            && let Some(subcommand) = definition.find_subcommand(name)
        {
            path.push(name);
            (definition, matches) = (subcommand, inner);
            definition.get_arguments().for_each(|argument| invocation.add(argument, matches));
        }

        if path == ["installation", "seal"] {
            path.extend(SEAL_MODES.into_iter().filter(|it| invocation.arguments.contains_key(*it)));
        }
        let words = path.into_iter().flat_map(|it| it.split('-'));
        invocation.name = words.map(|word| word[..1].to_uppercase() + &word[1..]).collect();
        invocation
    }

    fn add(&mut self, argument: &clap::Arg, matches: &ArgMatches) {
        let id = argument.get_id().as_str();
        let name = argument.get_long().unwrap_or(id);
        let Ok(Some(values)) = matches.try_get_raw(id) else { return };
        let mut values: Vec<_> = values.collect();

        let is_default = matches.value_source(id) == Some(ValueSource::DefaultValue);
        if ["config", "dir"].contains(&name) {
            self.is_config_unnamed = is_default;
        }
        match (name, values.first().map(Path::new)) {
            ("config", Some(file)) => self.config_file = Some(file.into()),
            ("dir", Some(directory)) => {
                self.config_file = Some(directory.join("cloud.toml"));
            }
            _ if is_default => return,
            _ => {}
        }

        if name == "casemate" {
            let words = Vec::from_iter(values.iter().map(|it| it.display().to_string()));
            self.arguments.insert(name.into(), json!(without_secrets(&words)));
            return;
        }

        // For `account exec`, only the program's name is recorded, because its arguments could
        // contain secrets.
        if argument.is_last_set() {
            values.truncate(1);
        }

        let is_secret = SECRET_WORDS.iter().any(|word| name.contains(word));
        let shown = values.iter().map(|value| match is_secret {
            true => HIDDEN.into(),
            false => without_credentials(&value.to_string_lossy()),
        });
        let shown: Vec<String> = shown.collect();
        let shown = if let [single] = &shown[..] { json!(single) } else { json!(shown) };
        self.arguments.insert(name.into(), shown);
    }

    fn directory_exists(&self) -> bool {
        self.config().is_some_and(|config| config.hsms.directory.is_dir())
    }

    /// Opens the event log. Returns false if that fails or there is no installation. The latter is
    /// not reported here, because a command that needs an installation says so itself.
    fn open_log(&self) -> bool {
        let Some(config) = self.config().filter(|config| config.hsms.directory.is_dir()) else {
            return false;
        };

        let directory = config.events_directory();
        let opened = EventLog::open(&directory).map(Activity::record_to);
        // Recovery must work even when the event log does not.
        if let Err(error) = &opened {
            tracing::warn!(%error, directory = %directory.display(), "this command leaves no event");
        }
        opened.is_ok()
    }

    fn details(&self, operator: &Operator, phase: &str) -> Value {
        let uid = nix::unistd::getuid();
        json!({
            "phase": phase,
            "arguments": self.arguments,
            "host": nix::unistd::gethostname().unwrap_or_default().to_string_lossy(),
            "uid": uid.as_raw(),
            "sudoUser": operator.sudo_user,
            "loginUser": operator.login_user,
            "sshClient": operator.ssh_client,
        })
    }
}

/// Calls `run`, and records an event before and after it. Every event of an operator's act in this
/// process names `operator`.
pub(super) fn record(
    invocation: &Invocation,
    operator: &Operator,
    run: impl FnOnce() -> Result<ExitCode>,
) -> Result<ExitCode> {
    Activity::name_operator(operator.name(), operator.ssh_client.map(|it| it.ip()));

    // Monitoring polls these commands, and each recorded run would add a file to the backup store
    // and to the trail.
    if ["Status", "DevProbe"].contains(&invocation.name.as_str()) {
        return run();
    }

    let activity = Activity::operator(&invocation.name);
    let started = activity.clone().details(invocation.details(operator, "started"));
    let is_open = invocation.open_log();
    if invocation.name == LENDS_LOGIN && invocation.directory_exists() {
        started.try_record().context("nothing was run, because the event log cannot record it")?;
    } else if is_open {
        started.record();
    }

    let result = run();

    // The log is opened again, because the command may have created or deleted the installation.
    if invocation.open_log() {
        let activity = activity.details(invocation.details(operator, "ended"));
        match &result {
            Ok(code) if *code == ExitCode::SUCCESS => activity,
            Ok(_) => activity.failed(&"the exit status is not zero"),
            Err(error) => activity.failed(error),
        }
        .record();
    }
    result
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{HIDDEN, Invocation, LENDS_LOGIN, without_credentials};

    fn read(line: &str) -> Invocation {
        Invocation::of(line.split(' '))
    }

    #[test]
    fn an_event_is_named_after_what_its_command_does() {
        for (line, name) in [
            ("installation init", "InstallationInit"),
            ("installation seal --tpm", "InstallationSeal"),
            ("installation seal --export", "InstallationSealExport"),
            ("installation seal --digest", "InstallationSealDigest"),
            ("cluster admin service-1 -- user list", LENDS_LOGIN),
            ("installation seal --import", "InstallationSealImport"),
            ("installation seal --undo", "InstallationSealUndo"),
            ("cluster recoveries acknowledge", "ClusterRecoveriesAcknowledge"),
            ("restore all", "RestoreAll"),
            ("restore database", "RestoreDatabase"),
            ("restore copy", "RestoreCopy"),
            ("restore merge", "RestoreMerge"),
            ("restore accept-loss", "RestoreAcceptLoss"),
            ("deletions resume", "DeletionsResume"),
            ("backup extract-credentials d", "BackupExtractCredentials"),
        ] {
            assert_eq!(read(&format!("casemate-cloud {line}")).name, name);
        }
    }

    #[test]
    fn an_admins_command_is_recorded_without_its_secrets() {
        for (line, recorded) in [
            ("user create --username eve --role=admin", "user create --username eve --role=admin"),
            ("--json user delete", "--json user delete"),
            ("user create --password a --username eve", "user create --password * --username eve"),
            ("user create --password=a b --pasword c", "user create --password=* b --pasword *"),
            ("user create --force --password --a=b", "user create --force --password *"),
            ("user create --password a=b -p c", "user create --password * -p *"),
        ] {
            let admin = read(&format!("casemate-cloud cluster admin service-1 -- {line}"));
            let recorded = recorded.replace('*', HIDDEN);
            assert_eq!(admin.arguments["casemate"], json!(Vec::from_iter(recorded.split(' '))));
        }
    }

    #[test]
    fn secrets_on_the_command_line_are_not_recorded() {
        let up = read("casemate-cloud dev up --dir d --access-key-id ID --secret-access-key KEY");
        assert_eq!((&*up.name, up.config_file), ("DevUp", Some("d/cloud.toml".into())));
        assert_eq!(up.arguments["access-key-id"], "ID");
        assert_eq!(up.arguments["secret-access-key"], HIDDEN);
        let exec = read("casemate-cloud account exec --subnet s --config c -- login hunter2");
        assert_eq!(
            json!(exec.arguments),
            json!({ "command": "login", "config": "c", "subnet": "s" })
        );
        assert_eq!(without_credentials("postgres://me:p@ss@db/x?password=p"), "postgres://db/x");
    }
}
