//! `cluster list`: prints every HSM with its cluster, its daemon, its zone and its address.

use std::path::Path;

use casemate_control_plane::Placement;
use casemate_installation::Backend;
use casemate_installation::error::Result;

use crate::commands::table::print_aligned;

const HEADER: [&str; 6] = ["CLUSTER", "HSM", "MEMBER", "DAEMON", "ZONE", "ADDRESS"];

#[derive(clap::Args)]
pub(crate) struct List {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl List {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let all =
            Backend::open_even_if_handed_over(config_file)?.installation.clusters.placements()?;
        if self.json {
            println!("{:#}", serde_json::json!(all));
            return Ok(());
        }

        let row = |Placement { cluster, hsm, member, daemon, zone, address }| {
            let [hsm, member] = [hsm, member].map(|it| it.unwrap_or_else(|| "-".into()));
            [cluster, hsm, member, daemon, zone, address.to_string()]
        };
        print_aligned(HEADER, all.into_iter().map(row));
        Ok(())
    }
}
