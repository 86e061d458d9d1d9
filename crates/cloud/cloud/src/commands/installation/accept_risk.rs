//! `installation accept-risk`: lists or accepts the risks that operators have taken on this host.

use std::path::Path;

use casemate_installation::error::Result;
use casemate_installation::risks::Risks;
use casemate_installation::service_user::check_root;

#[derive(clap::Args)]
pub(crate) struct AcceptRisk {
    /// The risks to accept; without a name, this host's risks are only listed
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

impl AcceptRisk {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let risks = Risks::of(config_file);
        if self.names.is_empty() {
            risks.list()?.iter().for_each(|(name, act)| println!("{name} {act}"));
            return Ok(());
        }

        check_root()?;
        for name in &self.names {
            risks.accept(name)?;
            println!("Accepted {name}.");
        }
        Ok(())
    }
}
