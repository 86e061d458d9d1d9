//! `casemate quorum`.

mod approval;
mod offline;
pub(crate) mod user_keys;
mod warnings;

use std::path::PathBuf;

use casemate_sdk::quorum::{PendingToken, Quorum as Connection, Service, TokenRequest};
use casemate_usage::{Spelled, spelled};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};

pub(crate) use self::approval::Approval;
use crate::context::Context;
use crate::error::{Result, usage};
use crate::input::key_filter;

#[derive(Debug, Args)]
pub(crate) struct Quorum {
    #[command(subcommand)]
    strategy: Strategy,
}

#[derive(Debug, Subcommand)]
enum Strategy {
    /// Approve commands by signing tokens
    #[command(subcommand)]
    TokenSign(Command),
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write a token file for approvers to sign
    Generate(Generate),
    /// Show what signing a token file would allow; needs no connection
    Show(offline::Show),
    /// Sign a token file with a private key; needs no connection
    Sign(offline::Sign),
    /// List the unused tokens of all users
    List,
    /// Delete tokens
    Delete {
        /// Whose tokens
        #[arg(long, value_parser = spelled::<Scope>())]
        scope: Scope,
        #[command(flatten)]
        approval: Approval,
    },
    /// Show how many approvals each service needs
    ListQuorumValues,
    /// Set how many approvals a service needs (admin)
    SetQuorumValue {
        /// The service
        #[arg(long, value_parser = service_parser(&Service::ADMIN))]
        service: Service,
        /// Number of approvals, at most 8; 1 turns the quorum off
        #[arg(long)]
        value: u64,
        #[command(flatten)]
        approval: Approval,
    },
    /// Show how long tokens are valid
    ListTimeouts,
    /// Set how long new tokens are valid (admin)
    SetTimeout {
        /// Seconds from a token's generation until it expires
        #[arg(long, alias = "approved", value_name = "SECONDS")]
        generated: u64,
        #[command(flatten)]
        approval: Approval,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scope {
    /// Your own
    User,
    /// Those of all users (admin)
    All,
}

#[derive(Debug, Args)]
struct Generate {
    /// What the token is for
    #[arg(long, value_parser = service_parser(&TOKEN_SERVICES))]
    service: Service,
    /// File to write
    #[arg(long, value_name = "FILE")]
    token: PathBuf,
    /// The key, for key-usage and key-management: attr.NAME=VALUE or key-reference=0x…
    #[arg(long, num_args = 1..)]
    filter: Vec<String>,
}

const TOKEN_SERVICES: [Service; 6] = [
    Service::User,
    Service::Quorum,
    Service::Cluster,
    Service::Registration,
    Service::KeyUsage,
    Service::KeyManagement,
];

fn service_parser(services: &'static [Service]) -> impl TypedValueParser<Value = Service> {
    Spelled(PossibleValuesParser::new(services.iter().map(|service| service.name()))).try_map(
        |name| {
            services.iter().copied().find(|service| service.name() == name).ok_or("unknown service")
        },
    )
}

impl Quorum {
    pub(super) fn run(self, context: &Context) -> Result {
        let Strategy::TokenSign(command) = self.strategy;
        let done = |message: &str| (message.to_owned(), json!(message));
        let (text, data) = match command {
            Command::Generate(command) => return command.run(context),
            Command::Show(command) => return command.run(context),
            Command::Sign(command) => return command.run(context),
            Command::List => list(&context.admin()?.quorum().tokens()?),
            Command::Delete { scope, approval } => {
                let admin = context.admin()?;
                approval.run(admin.quorum(), || match scope {
                    Scope::User => Ok(admin.quorum().delete_own_tokens()?),
                    Scope::All => Ok(admin.quorum().delete_all_tokens()?),
                })?;
                done("Deletion of quorum token(s) successful")
            }
            Command::ListQuorumValues => {
                let it = context.anonymous()?.quorum().settings()?;
                (
                    format!("user: {}\nquorum: {}\ncluster: {}", it.user, it.quorum, it.cluster),
                    json!({ "user": it.user, "quorum": it.quorum, "cluster": it.cluster }),
                )
            }
            Command::SetQuorumValue { service, value, approval } => {
                let admin = context.admin()?;
                let warnings = warnings::of_value(value, &admin.users()?);
                approval.run(admin.quorum(), || Ok(admin.quorum().set_value(service, value)?))?;
                warnings.iter().for_each(|warning| context.output.warning(warning));
                done("Set Quorum Value successful")
            }
            Command::ListTimeouts => {
                let seconds = context.anonymous()?.quorum().settings()?.lifetime_seconds;
                // Approval and execution are one step, so the CloudHSM CLI's two timers are one.
                let data = json!({ "generated": seconds, "approved": seconds });
                (format!("tokens expire after {seconds} seconds"), data)
            }
            Command::SetTimeout { generated, approval } => {
                let admin = context.admin()?;
                approval.run(admin.quorum(), || Ok(admin.quorum().set_lifetime(generated)?))?;
                done("Set token timeout successful")
            }
        };
        context.output.result(&text, data);
        Ok(())
    }
}

impl Generate {
    fn run(self, context: &Context) -> Result {
        let request = TokenRequest::new(self.service);
        match (self.service.is_per_key(), self.filter.is_empty()) {
            (false, true) => self.write(context, context.admin()?.quorum(), &request),
            (true, false) => {
                let filter = key_filter::parse(&self.filter)?;
                context.with_client(|client| {
                    let request = request.for_key(&key_filter::select(client, filter)?);
                    self.write(context, client.quorum(), &request)
                })
            }
            (true, true) => Err(usage("pass --filter: a token of this service is for one key")),
            (false, false) => Err(usage("--filter is only for key-usage and key-management")),
        }
    }

    fn write(&self, context: &Context, quorum: Connection<'_>, request: &TokenRequest) -> Result {
        quorum.generate_token(request)?.write(&self.token)?;
        let path = self.token.display().to_string();
        context.output.result(&format!("wrote {path}"), json!({ "path": path }));
        Ok(())
    }
}

fn list(tokens: &[PendingToken]) -> (String, Value) {
    let (mut lines, mut data) = (Vec::new(), Vec::new());
    for token in tokens {
        let (user, service) = (&token.user, token.service.name());
        let key = token.key.map(|key| format!("0x{key:016x}"));
        let of_key = key.as_ref().map(|key| format!(" of {key}")).unwrap_or_default();
        lines.push(format!("{user}: {service}{of_key}, expires in {} s", token.seconds_left));
        let mut entry = json!({
            "username": user,
            "service": service,
            "approvals-required": token.required,
            // Signatures reach the cluster only with the command.
            "number-of-approvals": 0,
            "token-timeout-seconds": token.seconds_left,
            "cluster-coverage": "full",
        });
        if let Some(key) = key {
            let alike = |it: &&PendingToken| {
                (&it.user, it.service, it.key) == (user, token.service, token.key)
            };
            entry["key-reference"] = key.into();
            entry["minimum-token-count"] = tokens.iter().filter(alike).count().into();
        }
        data.push(entry);
    }
    let text = if lines.is_empty() { "no tokens".to_owned() } else { lines.join("\n") };
    (text, json!({ "tokens": data }))
}
