//! Arguments that several commands share.

use std::path::PathBuf;

#[derive(clap::Args)]
pub(crate) struct ConfigFile {
    /// The installation's configuration
    #[arg(
        long = "config",
        global = true,
        env = "CASEMATE_CLOUD_CONFIG",
        default_value = "cloud.toml"
    )]
    pub(super) path: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct Configured<Action: clap::Subcommand> {
    #[command(flatten)]
    pub(super) config: ConfigFile,
    #[command(subcommand)]
    pub(super) action: Action,
}
