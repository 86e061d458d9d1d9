//! `account exec`: runs a program with an address in a customer's subnet, as an EC2 instance there
//! would have. Only the netns driver has real subnets.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus};

use casemate_control_plane::network::{SecurityGroup, Subnet};
use casemate_database::{Database, Record as _};
use casemate_iam::Activity;
use casemate_installation::Backend;
use casemate_installation::error::{Context as _, Result};
use serde_json::json;

#[derive(clap::Args)]
pub(crate) struct Exec {
    /// The subnet in which the command gets an address
    #[arg(long, value_name = "ID")]
    subnet: String,
    /// A security group to join; may be repeated [default: the VPC's default group]
    #[arg(long = "security-group", value_name = "ID")]
    groups: Vec<String>,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Returns the exit code that a shell would report for a program.
pub(super) fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

impl Exec {
    pub(super) fn run(self, config_file: &Path) -> Result<ExitCode> {
        let backend = Backend::open(config_file)?;
        let (subnet, groups) = backend.runtime.block_on(self.placement(&backend.database))?;
        let (program, arguments) = self.command.split_first().ok_or("no command was given")?;

        let (account, region) = (&subnet.account, &subnet.region);
        Activity::operator("RunInSubnet")
            .account(account)
            .region(region)
            .resource(&format!("arn:aws:ec2:{region}:{account}:subnet/{}", subnet.id))
            .details(json!({ "securityGroups": groups, "program": program.to_string_lossy() }))
            .record();

        let status = if let Some(fabric) = &backend.fabric {
            let endpoint =
                fabric.attach_endpoint(&subnet, groups, "casemate-cloud account exec")?;
            endpoint.command(program).args(arguments).status()
        } else {
            tracing::warn!("only the netns driver has subnets; running in this machine's network");
            Command::new(program).args(arguments).status()
        };

        status.map(exit_code).context(program.display())
    }

    /// Returns the subnet, and the ids of the security groups to join.
    async fn placement(&self, database: &Database) -> Result<(Subnet, Vec<String>)> {
        let subnet = database.get::<Subnet>(&self.subnet).await?;
        let subnet = subnet.ok_or_else(|| format!("there is no subnet {}", self.subnet))?;

        let mut known = database.list::<SecurityGroup>(&subnet.scope()).await?;
        known.retain(|group| group.vpc_id == subnet.vpc_id);
        if let Some(id) = self.groups.iter().find(|id| !known.iter().any(|group| group.id == **id))
        {
            return Err(format!("{} has no security group {id}", subnet.vpc_id).into());
        }

        known.retain(|group| match self.groups.as_slice() {
            [] => group.name == SecurityGroup::DEFAULT,
            named => named.contains(&group.id),
        });
        Ok((subnet, known.into_iter().map(|group| group.id).collect()))
    }
}
