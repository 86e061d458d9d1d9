//! `account`. Results are JSON.

use casemate_aws_wire::{Timestamp, ids};
use casemate_iam::{Credentials, Iam};
use serde_json::{Value, json};

use super::arguments::Configured;
use crate::backend::{Backend, START_TIMEOUT};
use crate::error::Result;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Create an account and print its root credentials
    Create {
        /// A label for `account list`
        #[arg(long, default_value = "")]
        name: String,
        /// Twelve digits [default: random]
        #[arg(long)]
        account_id: Option<String>,
    },
    /// List the accounts
    List,
    /// Revoke an account's root credentials and print new ones
    ResetRoot {
        /// The account
        #[arg(long)]
        account_id: String,
    },
    /// Treat calls signed with an access key as made through an integrated service
    RegisterService {
        /// The access key that the service uses
        #[arg(long)]
        access_key_id: String,
        /// For example s3; omit it to remove the registration
        #[arg(long)]
        service: Option<String>,
    },
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let backend = Backend::open(&self.config.path)?;
        if matches!(self.action, Action::Create { .. }) {
            backend.installation.wait_until_ready(START_TIMEOUT)?;
        }
        println!("{:#}", backend.runtime.block_on(self.action.perform(&backend.iam))?);
        Ok(())
    }
}

impl Action {
    async fn perform(self, iam: &Iam) -> Result<Value> {
        match self {
            Self::Create { name, account_id } => {
                let id = account_id.unwrap_or_else(ids::account);
                let credentials = Credentials::generate();
                iam.create_account(&id, &name, &credentials).await?;
                Ok(root_credentials(&id, &credentials))
            }
            Self::List => {
                let accounts = iam.accounts().await?.into_iter().map(|account| {
                    let created = Timestamp(account.created).iso8601();
                    json!({ "Account": account.id, "Name": account.name, "Created": created })
                });
                Ok(accounts.collect())
            }
            Self::ResetRoot { account_id } => {
                let credentials = Credentials::generate();
                iam.set_root_credentials(&account_id, &credentials).await?;
                Ok(root_credentials(&account_id, &credentials))
            }
            Self::RegisterService { access_key_id, service } => {
                iam.register_service(&access_key_id, service.as_deref()).await?;
                Ok(json!({ "AccessKeyId": access_key_id, "Service": service }))
            }
        }
    }
}

fn root_credentials(account: &str, credentials: &Credentials) -> Value {
    json!({
        "Account": account,
        "AccessKeyId": credentials.access_key_id,
        "SecretAccessKey": credentials.expose_secret(),
    })
}
