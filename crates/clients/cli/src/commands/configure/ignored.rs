//! Options of AWS's configure tools that have no counterpart. They are accepted so that scripts run,
//! and those whose member in a `.cfg` is known are written there.

use casemate_client::cloudhsm::Edit;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

const ALWAYS: &str = "No effect: Casemate always behaves this way";
const RAW_ECDH: &str = "No effect: ECDH always works without a KDF, though in FIPS mode only for generic secrets and HKDF keys";

/// The name, whether it takes a value, and why it has no effect.
const OPTIONS: [(&str, bool, &str); 17] = [
    (
        "enable-key-availability-check",
        false,
        "No effect: a key is usable once a majority has stored it",
    ),
    ("disable-key-availability-check", false, ALWAYS),
    ("enable-validate-key-at-init", false, "No effect: the HSM validates a key at each use"),
    ("disable-validate-key-at-init", false, "No effect: the HSM validates a key at each use"),
    ("enable-certificate-storage", false, ALWAYS),
    ("disable-certificate-storage", false, "No effect: certificates can always be stored"),
    ("enable-ecdsa-with-weak-hash-function", false, "No effect: the cluster's mode decides this"),
    ("disable-ecdsa-with-weak-hash-function", false, "No effect: the cluster's mode decides this"),
    ("enable-ecdh-without-kdf", false, RAW_ECDH),
    ("disable-ecdh-without-kdf", false, RAW_ECDH),
    ("default-retry-mode", true, "No effect: calls are retried until client.deadline_ms"),
    ("log-level", true, "No effect: see the manual's page on logs"),
    ("log-rotation", true, "No effect: rotate the log with logrotate"),
    ("server-client-cert-file", true, "No effect: use --client-cert-hsm-tls-file"),
    ("server-client-key-file", true, "No effect: use --client-key-hsm-tls-file"),
    ("enable-sdk3-compatibility-mode", false, "No effect: there are no SDK 3 key reference files"),
    ("disable-sdk3-compatibility-mode", false, ALWAYS),
];

#[derive(Debug, Default)]
pub(super) struct Ignored {
    /// For each given option, a warning if it asks for something that Casemate does not do.
    pub(super) warnings: Vec<Option<String>>,
    /// What AWS's tools write for them.
    pub(super) edit: Box<Edit>,
}

impl FromArgMatches for Ignored {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given =
            |name| matches.value_source(name) == Some(clap::parser::ValueSource::CommandLine);
        let given = OPTIONS.into_iter().filter(|(name, ..)| is_given(name));
        let warnings =
            given.map(|(name, _, why)| (why != ALWAYS).then(|| format!("--{name}: {why}")));

        let logging = [("log-level", "log_level"), ("log-rotation", "log_interval")];
        let value = |(name, member)| Some((member, matches.get_one::<String>(name)?.clone()));
        let disables = is_given("disable-key-availability-check");
        let edit = Edit {
            disables_availability_check: (disables || is_given("enable-key-availability-check"))
                .then_some(disables),
            logging: logging.into_iter().filter_map(value).collect(),
            ..Edit::default()
        };
        Ok(Self { warnings: warnings.collect(), edit: Box::new(edit) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Ignored {
    fn augment_args(command: Command) -> Command {
        command.args(OPTIONS.map(|(name, takes_value, why)| {
            let action = if takes_value { ArgAction::Set } else { ArgAction::SetTrue };
            Arg::new(name).long(name).action(action).help(why).hide(true)
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
