//! `account`: creates, suspends and closes tenants' accounts, and manages their credentials. The
//! results are printed as JSON.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Timestamp, UnixMillis, ids};
use casemate_iam::{Account, AccountState, Credentials, EndedByAccount};
use casemate_installation::error::Result;
use casemate_installation::{Backend, START_TIMEOUT};
use casemate_kms::PolicyRepair;
use casemate_monitor::socket;
use serde_json::{Value, json};

use super::account_names;
use super::account_quotas::Quotas;
use super::account_usage::Usage;
use super::arguments::Configured;
use super::exec::Exec;

const DAY: Duration = Duration::from_hours(24);
/// How long a command waits after a change, so that every front end has noticed it. This is needed
/// even for an access key that was never used, because front ends cache those too.
pub(super) const PROPAGATION: Duration = Duration::from_secs(1);

#[derive(clap::Subcommand)]
pub(crate) enum Group {
    #[command(flatten)]
    Manage(Action),
    /// Show an account's quotas, or change them while the service runs
    Quotas(Quotas),
    /// Report each account's present keys, HSMs and backups, and its requests in a month
    Usage(Usage),
    /// Run a command in one of an account's subnets, as an instance would
    Exec(Exec),
}

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Create an account and print its root credentials
    Create {
        /// A label for `account list`
        #[arg(long, default_value = "")]
        name: String,
        /// Twelve digits [default: random]
        #[arg(long)]
        account_id: Option<AccountId>,
    },
    /// List the accounts
    List,
    /// Revoke an account's root credentials and print new ones
    ResetRoot {
        /// The account
        #[arg(long)]
        account_id: AccountId,
    },
    /// Refuse all calls of an account and all use of its resources, and end its sessions
    Suspend {
        /// The account
        #[arg(long)]
        account_id: AccountId,
    },
    /// Undo `suspend`, or `close` within its waiting period
    Resume {
        /// The account
        #[arg(long)]
        account_id: AccountId,
    },
    /// Suspend an account, and delete its keys, clusters and backups after a waiting period
    Close {
        /// The account
        #[arg(long)]
        account_id: AccountId,
        /// From 7 to 90
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(7..=90))]
        waiting_days: u32,
    },
    /// Deactivate one access key, and end the sessions that were obtained with it
    DisableKey {
        /// A long-term key or a session
        #[arg(long)]
        access_key_id: String,
    },
    /// Delete every access key, root keys included, and end every session
    RevokeCredentials {
        /// The account
        #[arg(long, required_unless_present = "all")]
        account_id: Option<AccountId>,
        /// Every account
        #[arg(long, conflicts_with = "account_id")]
        all: bool,
    },
    /// Give a KMS key whose policy nobody can change the default statement for its account
    RestoreKeyAccess {
        /// A key that `check policies` lists
        #[arg(long)]
        key_arn: String,
        /// Also drop all other statements, for a policy whose Deny overrides the default one
        #[arg(long)]
        replace: bool,
        /// Accept a key that is not listed, such as one with a condition that nobody can meet
        #[arg(long)]
        force: bool,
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

impl Configured<Group> {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self.action {
            Group::Manage(action) => action.run(&self.config.path).map(|()| ExitCode::SUCCESS),
            Group::Quotas(quotas) => quotas.run(&self.config.path).map(|()| ExitCode::SUCCESS),
            Group::Usage(usage) => usage.run(&self.config.path).map(|()| ExitCode::SUCCESS),
            Group::Exec(exec) => exec.run(&self.config.path),
        }
    }
}

/// Waits until the service cluster is ready. A missing front end causes only a warning, because one
/// may be starting or may run on another machine.
fn wait_for_service_cluster(backend: &Backend) -> Result<()> {
    if matches!(socket::ask(&backend.config), Ok(None)) {
        let daemons = backend.driver.list().unwrap_or_default();
        if !daemons.iter().any(|name| backend.driver.find(name).is_ok_and(|it| it.running)) {
            tracing::warn!(
                "waiting for the HSMs, which a front end starts; if none runs, start it with \
                 `systemctl start casemate-cloud` or `casemate-cloud serve`"
            );
        }
    }
    Ok(backend.installation.service_access.wait_until_ready(START_TIMEOUT)?)
}

impl Action {
    /// The existing account that `--account-id` names.
    const fn existing_account(&self) -> Option<&AccountId> {
        match self {
            Self::ResetRoot { account_id }
            | Self::Suspend { account_id }
            | Self::Resume { account_id }
            | Self::Close { account_id, .. }
            | Self::RevokeCredentials { account_id: Some(account_id), .. } => Some(account_id),
            _ => None,
        }
    }

    fn run(self, config_file: &Path) -> Result<()> {
        let backend = Backend::open(config_file)?;
        if matches!(self, Self::Create { .. }) {
            wait_for_service_cluster(&backend)?;
        }

        // If this machine's clock is slow, its lag is added, so that the waiting period of `close`
        // is not shortened.
        let closes = matches!(self, Self::Close { .. });
        let lag = if closes { backend.installation.clock.lag()? } else { Duration::ZERO };

        let changes_keys = matches!(
            self,
            Self::ResetRoot { .. }
                | Self::DisableKey { .. }
                | Self::RevokeCredentials { .. }
                | Self::RegisterService { .. }
                | Self::RestoreKeyAccess { .. }
        );

        let account = self.existing_account().cloned();
        let result = backend.runtime.block_on(self.perform(&backend, lag));
        let result = result.map_err(|it| account_names::explain(it, &backend, account.as_ref()))?;

        println!("{result:#}");
        if changes_keys {
            std::thread::sleep(PROPAGATION);
        }
        Ok(())
    }

    async fn perform(self, backend: &Backend, clock_lag: Duration) -> Result<Value> {
        let Backend { iam, database, .. } = backend;
        match self {
            Self::Create { name, account_id } => {
                let id = account_id.unwrap_or_else(ids::account);
                let credentials = Credentials::generate();
                let earlier = iam.accounts().await?;
                iam.create_account(&id, &name, &credentials).await?;
                account_names::warn_if_taken(&earlier, &name);
                Ok(root_credentials(&id, &credentials))
            }
            Self::List => Ok(iam.accounts().await?.iter().map(describe).collect()),
            Self::ResetRoot { account_id } => {
                let credentials = Credentials::generate();
                iam.set_root_credentials(&account_id, &credentials).await?;
                Ok(root_credentials(&account_id, &credentials))
            }
            Self::Suspend { account_id } => Ok(describe(&iam.suspend_account(&account_id).await?)),
            Self::Resume { account_id } => Ok(describe(&iam.resume_account(&account_id).await?)),
            Self::Close { account_id, waiting_days } => {
                let delete_at = UnixMillis::now() + clock_lag + DAY * waiting_days;
                Ok(describe(&iam.close_account(&account_id, Timestamp(delete_at)).await?))
            }
            Self::DisableKey { access_key_id } => {
                Ok(describe_ended(&iam.disable_access_key(&access_key_id).await?))
            }
            Self::RevokeCredentials { account_id, .. } => {
                Ok(describe_ended(&iam.revoke_credentials(account_id.as_ref()).await?))
            }
            Self::RestoreKeyAccess { key_arn, replace, force } => {
                let repair = if replace { PolicyRepair::Replace } else { PolicyRepair::Append };
                let [previous, policy] =
                    casemate_kms::restore_key_access(database, &key_arn, repair, force).await?;
                Ok(json!({ "KeyArn": key_arn, "PreviousPolicy": previous, "Policy": policy }))
            }
            Self::RegisterService { access_key_id, service } => {
                iam.register_service(&access_key_id, service.as_deref()).await?;
                Ok(json!({ "AccessKeyId": access_key_id, "Service": service }))
            }
        }
    }
}

fn root_credentials(account: &AccountId, credentials: &Credentials) -> Value {
    json!({
        "Account": account,
        "AccessKeyId": credentials.access_key_id,
        "SecretAccessKey": credentials.expose_secret(),
    })
}

fn describe(account: &Account) -> Value {
    let created = Timestamp(account.created).iso8601();
    let mut described = json!({ "Account": account.id, "Name": account.name, "Created": created });
    described["State"] = json!(match account.state {
        AccountState::Active => "ACTIVE",
        AccountState::Suspended => "SUSPENDED",
        AccountState::Closed { .. } => "CLOSED",
        AccountState::Deleting => "DELETING",
        AccountState::Deleted => "DELETED",
    });
    if let AccountState::Closed { delete_at } = account.state {
        described["DeletionDate"] = Timestamp(delete_at).iso8601().into();
    }
    described
}

fn describe_ended(ended: &EndedByAccount) -> Value {
    let entries = ended.iter().map(|(id, ended)| {
        json!({ "Account": id, "AccessKeys": ended.access_keys, "Sessions": ended.sessions })
    });
    entries.collect()
}
