//! Reports the HSMs that have not confirmed a revocation, or waits for them.

use std::time::Duration;

use casemate_sdk::HsmId;
use casemate_sdk::admin::Admin;
use clap::Args;
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::Result;

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Wait {
    /// Wait until every HSM has confirmed, including those that are unreachable now
    #[arg(long)]
    wait: bool,
}

impl Wait {
    /// Prints the result of a command that revoked `what`.
    pub(crate) fn report(
        self,
        context: &Context,
        mut unconfirmed: Vec<HsmId>,
        what: &str,
        (mut text, mut data): (String, Value),
    ) -> Result {
        // A new connection, because the command may have revoked its own login.
        let cluster = Admin::connect(context.config_file()?.config.clone());
        context.output.waiting("waiting for all HSMs to confirm", || -> Result {
            while self.wait && !unconfirmed.is_empty() {
                std::thread::sleep(Duration::from_millis(250));
                unconfirmed = cluster.poll_unconfirmed()?;
            }
            Ok(())
        })?;
        if !unconfirmed.is_empty() {
            let mut members = cluster.status()?.members;
            members.retain(|member| unconfirmed.contains(&member.id));
            text.extend(members.iter().map(|hsm| format!("\nnot yet confirmed by the HSM in zone {} ({}): it may accept {what} until it reconnects", hsm.zone, hsm.id)));
            data["unconfirmed"] = members
                .iter()
                .map(|hsm| json!({ "hsm-id": hsm.id.to_string(), "zone": hsm.zone }))
                .collect();
        }
        context.output.result(&text, data);
        Ok(())
    }
}
