//! `casemate cluster unlock-backup`.

use std::path::PathBuf;

use casemate_sdk::admin::backup::{NotBefore, RestoreTarget};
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
    #[arg(long, value_name = "FINGERPRINT", required_unless_present_any = ["accept_list", "dry_run"])]
    module: Option<String>,
    /// Under attested custody: your current signed list, against which that HSM is verified
    #[arg(long, value_name = "FILE", conflicts_with = "module")]
    accept_list: Option<PathBuf>,
    /// Refuse a backup from before this time (2027-01-15T08:00:00Z)
    #[arg(long, value_name = "TIME")]
    not_before: Option<NotBefore>,
    /// Only show which backup the provider offers; its key is not released
    #[arg(long)]
    dry_run: bool,
}

impl UnlockBackup {
    pub(super) fn run(self, context: &Context) -> Result {
        let (config, address) = (&context.config_file()?.config, self.address);
        let list = self.accept_list.as_deref().map(SignedAcceptList::read).transpose()?;
        let key = self.recovery.read(&context.output)?;
        let backup = key.offered_backup(&address, trust_of(config)?.cluster)?;
        let (taken, index) = (backup.time(), backup.index());
        context
            .output
            .notice(&format!("the provider offers the backup of {taken}, at log index {index}"));
        if let Some(earliest) = self.not_before {
            backup.check_not_before(earliest)?;
        }
        let unlocked = format!("unlocked the backup of {taken}; the provider now restores it");
        let (text, mut data) = if self.dry_run {
            ("its key was not released".to_owned(), json!({}))
        } else if let Some(list) = list {
            let (evidence, data) = describe(&backup.unlock_attested(&list, config)?);
            (format!("{unlocked}\n{evidence}"), data)
        } else {
            let fingerprint = self.module.unwrap_or_default();
            backup.unlock(&RestoreTarget { address: address.clone(), fingerprint })?;
            (unlocked, json!({}))
        };
        data["address"] = json!(address);
        data["backup-time"] = json!(taken);
        data["backup-index"] = json!(index);
        data["unlocked"] = json!(!self.dry_run);
        context.output.result(&text, data);
        Ok(())
    }
}
