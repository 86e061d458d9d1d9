//! `check policies`.

use std::path::Path;

use casemate_control_plane::model::Backup;
use casemate_database::Database;
use casemate_iam::policy::{Policy, PolicyKind};
use tokio::runtime::Runtime;

use crate::backend::Backend;
use crate::config::Config;
use crate::error::{Context as _, Exit, Result};

#[derive(clap::Args)]
pub(crate) struct CheckPolicies {
    /// Check only trust policies, and do not migrate the database, so that an earlier release can keep using it
    #[arg(long)]
    before_upgrade: bool,
}

impl CheckPolicies {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        if self.before_upgrade {
            let config = Backend::load_config(config_file)?;
            let url = config.prepare_database_url().exit(Exit::Configuration)?;
            let check = async { check_trust(&config, &Database::open_unmigrated(&url)?).await };
            return Runtime::new()?.block_on(check);
        }
        let backend = Backend::open_even_if_handed_over(config_file)?;
        let trust = backend.runtime.block_on(check_trust(&backend.config, &backend.database));
        match (trust, check_arns(&backend)) {
            (Err(trust), Err(arns)) => Err(format!("{trust}; {arns}").into()),
            (trust, arns) => trust.and(arns),
        }
    }
}

async fn check_trust(config: &Config, database: &Database) -> Result<()> {
    let mut count = 0;
    let list = |role, open| {
        println!("{role} (trust): {open}");
        count += 1;
    };
    casemate_iam::visit_open_trusts(database, &config.customer_rules()?, list).await?;
    if count > 0 {
        return Err(format!(
            "{count} trust statements admit nobody: tell the accounts' owners, or set `allow_customer_patterns` for the issuer"
        ).into());
    }
    println!("Every trust policy for a shared issuer names its customer.");
    Ok(())
}

fn check_arns(Backend { database, runtime, .. }: &Backend) -> Result<()> {
    let (mut examined, mut dead) = (0, 0);
    let mut check = |owner: &str, document: &str, kind| {
        examined += 1;
        for arn in Policy::parse(document, kind).iter().flat_map(Policy::dead_arns) {
            println!("{owner}: {arn}");
            dead += 1;
        }
    };
    runtime.block_on(casemate_iam::visit_policies(database, &mut check))?;
    runtime.block_on(casemate_kms::visit_policies(database, |arn, it| {
        check(arn, it, PolicyKind::Resource);
    }))?;
    for Backup { id, account, region, policy, .. } in runtime.block_on(database.all::<Backup>())? {
        if let Some(document) = policy {
            check(
                &format!("arn:aws:cloudhsm:{region}:{account}:backup/{id}"),
                &document,
                PolicyKind::Resource,
            );
        }
    }
    if dead > 0 {
        return Err(format!(
            "{dead} ARNs in {examined} policies can never match: tell the accounts' owners"
        )
        .into());
    }
    println!("Checked {examined} policies, and found no ARN that can never match.");
    Ok(())
}
