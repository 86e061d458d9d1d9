//! `casemate cluster zeroize`.

use casemate_sdk::ClusterId;
use casemate_sdk::admin::Member;
use clap::Args;
use serde_json::{Value, json};

use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::{Result, failed};

#[derive(Debug, Args)]
pub(crate) struct Zeroize {
    /// The id of the cluster to erase, as `cluster status` shows it
    #[arg(long, value_name = "CLUSTER_ID")]
    confirm: ClusterId,
    #[command(flatten)]
    approval: Approval,
}

impl Zeroize {
    pub(super) fn run(self, context: &Context) -> Result {
        let admin = context.admin()?;
        let id = admin.status()?.id;
        if id != self.confirm {
            return Err(failed(format!(
                "the configuration is for {id}, not for {}: nothing was erased",
                self.confirm
            )));
        }
        let remaining = self.approval.run(admin.quorum(), || Ok(admin.zeroize(id)?))?;
        let mut text = format!("zeroized {id}; backups are not affected");
        for Member { id, zone, witness, .. } in &remaining {
            let state = if *witness {
                "is the witness"
            } else {
                "did not confirm and may still hold every key"
            };
            text.push_str(&format!("\n{id} in zone {zone} {state}: erase its data directory"));
        }
        let describe = |it: &Member| json!({ "hsm-id": it.id.to_string(), "zone": it.zone, "witness": it.witness });
        let remaining: Value = remaining.iter().map(describe).collect();
        context
            .output
            .result(&text, json!({ "cluster-id": id.to_string(), "unconfirmed": remaining }));
        Ok(())
    }
}
