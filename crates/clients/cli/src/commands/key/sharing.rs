//! `casemate key share` and `unshare`, and the same options for a new key.

use casemate_sdk::Attributes;
use casemate_usage::spelled;
use clap::{Args, ValueEnum};
use serde_json::json;

use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::Result;
use crate::input::key_filter::parse;
use crate::keys::Keys;
use crate::revocation::Wait;

/// Who may use a new key, and how many of them must agree.
#[derive(Debug, Args)]
pub(super) struct Access {
    /// Crypto users who may also use the key
    #[arg(long, num_args = 0.., value_name = "USER")]
    share_crypto_users: Vec<String>,
    /// How many of the key's users must approve wrapping, sharing or changing it
    #[arg(long, alias = "manage-private-key-quorum-value", value_name = "M", default_value_t = 0)]
    manage_key_quorum_value: u64,
    /// How many of the key's users must approve each use
    #[arg(long, alias = "use-private-key-quorum-value", value_name = "M", default_value_t = 0)]
    use_key_quorum_value: u64,
}

impl Access {
    /// For a public key, which has no quorum.
    pub(super) fn shared(&self, template: Attributes) -> Attributes {
        template.shared_with(&self.share_crypto_users)
    }

    /// For a private or secret key.
    pub(super) fn guarded(&self, template: Attributes) -> Attributes {
        let template = self.shared(template).manage_quorum(self.manage_key_quorum_value);
        template.use_quorum(self.use_key_quorum_value)
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KeyUser {
    CryptoUser,
}

#[derive(Debug, Args)]
pub(crate) struct Share {
    /// attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    filter: Vec<String>,
    /// Name of the other user
    #[arg(long)]
    username: String,
    /// That user's role
    #[arg(long = "role", value_name = "ROLE", value_enum, default_value_t = KeyUser::CryptoUser, value_parser = spelled::<KeyUser>())]
    _role: KeyUser,
    #[command(flatten)]
    approval: Approval,
}

impl Share {
    pub(super) fn run(self, keys: &Keys<'_>, context: &Context) -> Result {
        let key = keys.select(parse(&self.filter)?)?;
        self.approval
            .run(keys.client.quorum(), || Ok(keys.client.share(&key, &self.username)?))?;
        let text = format!("shared key {key} with {}", self.username);
        context.output.result(&text, json!({ "message": "Key shared successfully" }));
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Unshare {
    #[command(flatten)]
    share: Share,
    #[command(flatten)]
    wait: Wait,
}

impl Unshare {
    pub(super) fn run(self, keys: &Keys<'_>, context: &Context) -> Result {
        let Share { filter, username, approval, .. } = self.share;
        let key = keys.select(parse(&filter)?)?;
        approval.run(keys.client.quorum(), || Ok(keys.client.unshare(&key, &username)?))?;
        let text = format!("key {key} is no longer shared with {username}");
        let result = (text, json!({ "message": "Key unshared successfully" }));
        self.wait.report(
            context,
            keys.client.take_unconfirmed(),
            "that user's use of the key",
            result,
        )
    }
}
