//! `casemate cluster unlock-backup`.

use std::path::PathBuf;

use casemate_sdk::admin::backup::RestoreTarget;
use casemate_sdk::admin::custody::SignedAcceptList;
use casemate_sdk::admin::trust_of;
use clap::Args;
use serde_json::json;

use super::verify_hsm::describe;
use crate::context::Context;
use crate::error::Result;
use crate::input::recovery::RecoveryArgs;

#[derive(Debug, Args)]
pub(crate) struct UnlockBackup {
    #[command(flatten)]
    recovery: RecoveryArgs,
    /// Address of the empty HSM
    #[arg(long, value_name = "HOST:PORT")]
    address: String,
    /// Fingerprint from that HSM's StateMessage, which authenticates it
    #[arg(long, value_name = "FINGERPRINT", required_unless_present = "accept_list")]
    module: Option<String>,
    /// Under attested custody: your current signed list, against which that HSM is verified
    #[arg(long, value_name = "FILE", conflicts_with = "module")]
    accept_list: Option<PathBuf>,
}

impl UnlockBackup {
    pub(super) fn run(self, context: &Context) -> Result {
        let (config, address) = (&context.config_file()?.config, self.address);
        let cluster = trust_of(config)?.cluster;
        let list = self.accept_list.as_deref().map(SignedAcceptList::read).transpose()?;
        let key = self.recovery.read(&context.output)?;
        let (taken, (evidence, mut data)) = if let Some(list) = list {
            let (taken, host) = key.unlock_attested(&address, &list, config)?;
            (taken, describe(&host))
        } else {
            let fingerprint = self.module.unwrap_or_default();
            let target = RestoreTarget { address: address.clone(), fingerprint };
            (key.unlock_offered(&target, cluster)?, (String::new(), json!({})))
        };
        let text =
            format!("unlocked the backup of {taken}; the provider now restores it\n{evidence}");
        data["address"] = json!(address);
        data["backup-time"] = json!(taken);
        context.output.result(text.trim_end(), data);
        Ok(())
    }
}
