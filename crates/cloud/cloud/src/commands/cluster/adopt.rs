//! `cluster adopt`: lists the HSM daemons that the database does not know, for example after a
//! rollback, and records them as a cluster again. With `--accept`, it records a deliberate change
//! to a service cluster instead.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use casemate_aws_wire::{AccountId, ids};
use casemate_control_plane::{Adoption, UnknownDaemon};
use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_installation::report::SUSPENDED;
use casemate_keyfile::{certificates_to_pem, read_certificates};

use crate::commands::table;
use crate::shell::Shell;

#[derive(clap::Args)]
pub(crate) struct Adopt {
    /// A cluster id, a service cluster's name, or `new`; without it, the daemons are only listed
    cluster: Option<String>,
    /// A daemon to adopt [default: those that were started for the cluster]
    #[arg(long = "daemon", value_name = "NAME", requires = "cluster")]
    daemons: Vec<String>,
    /// The owner of a cluster that the database does not know [default: its former owner]
    #[arg(long, value_name = "ID", requires = "cluster")]
    account: Option<AccountId>,
    /// That cluster's VPC [default: the account's default VPC]
    #[arg(long, value_name = "ID", requires = "cluster")]
    vpc: Option<String>,
    /// The tenant's CA certificate, which a custom key store needs
    #[arg(long, value_name = "FILE", requires = "cluster")]
    trust_anchor: Option<PathBuf>,
    /// End the finding of `status` about this change to a service cluster; may be repeated
    #[arg(long = "accept", value_name = "NAME", conflicts_with = "cluster")]
    accepted: Vec<String>,
}

impl Adopt {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let backend = Backend::open(config_file)?;
        if !self.accepted.is_empty() {
            for difference in backend.installation.watch.accept(&self.accepted)? {
                println!("Accepted {}.", difference.name);
            }
            return Ok(());
        }

        let unknown = backend.installation.census.unrecorded_daemons()?;
        let cluster = match self.cluster.as_deref() {
            None => {
                list(&unknown);
                return Ok(());
            }
            Some("new") => ids::base32("cluster-", 11),
            Some(id) => id.to_owned(),
        };

        let accounts = backend.runtime.block_on(backend.iam.accounts())?;
        let accounts: BTreeSet<_> = accounts.into_iter().map(|account| account.id).collect();
        if let Some(account) = self.account.as_ref().filter(|it| !accounts.contains(*it)) {
            return Err(format!("there is no account {account}").into());
        }

        let former = unknown.iter().find(|it| it.addresses.cluster.as_ref() == Some(&cluster));
        let former = former.and_then(|it| it.addresses.account.as_ref());
        let anchor = self.trust_anchor.as_deref().map(read_certificates).transpose()?;
        let adopted = backend.installation.census.adopt(&Adoption {
            cluster: &cluster,
            daemons: &self.daemons,
            account: self.account.as_ref().or_else(|| former.filter(|it| accounts.contains(*it))),
            vpc: self.vpc.as_deref(),
            trust_anchor: anchor.as_deref().map(certificates_to_pem),
        })?;

        println!("{cluster} has adopted {}.", adopted.join(", "));
        println!("{}", Shell::of(config_file).complete(&SUSPENDED));
        Ok(())
    }
}

fn list(daemons: &[UnknownDaemon]) {
    if daemons.is_empty() {
        println!("The database knows every daemon.");
    } else {
        table::print_header("STATE DAEMON ADDRESS CLUSTER ACCOUNT");
    }

    for UnknownDaemon { name, addresses, set_aside } in daemons {
        let state = if *set_aside { "set-aside" } else { "unknown" };
        let cluster = addresses.cluster.as_deref().unwrap_or("-");
        let account = addresses.account.as_deref().unwrap_or("-");
        println!("{state} {name} {} {cluster} {account}", addresses.provider_ip);
    }
}
