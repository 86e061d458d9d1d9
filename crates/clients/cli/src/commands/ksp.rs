//! `casemate ksp`.

use casemate_ksp::registration::{self, CLOUDHSM_NAME, NAME};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::context::Context;
use crate::error::{Result, file_error};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Copy casemate_ksp.dll from this program's directory to System32 and register it
    Register(Names),
    /// Remove the registration; keys stay in the cluster
    Unregister(Names),
}

#[derive(Debug, Args)]
pub(crate) struct Names {
    /// Include AWS's name, "CloudHSM Key Storage Provider"
    #[arg(long)]
    cloudhsm: bool,
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result {
        let (Self::Register(Names { cloudhsm }) | Self::Unregister(Names { cloudhsm })) = self;
        let names = if cloudhsm { &[NAME, CLOUDHSM_NAME][..] } else { &[NAME] };
        let action = if matches!(self, Self::Register(_)) {
            let path = std::env::current_exe()?.with_file_name(registration::DLL);
            registration::install(
                &std::fs::read(&path).map_err(|error| file_error(&path, error))?,
            )?;
            names.iter().copied().try_for_each(registration::register)?;
            "registered"
        } else {
            names.iter().copied().try_for_each(registration::unregister)?;
            "unregistered"
        };
        context
            .output
            .result(&format!("{action} {}", names.join(" and ")), json!({ "providers": names }));
        Ok(())
    }
}
