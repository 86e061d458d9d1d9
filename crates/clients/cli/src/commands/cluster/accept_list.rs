//! `casemate cluster accept-list`.

use std::path::PathBuf;

use casemate_sdk::admin::custody::SignedAcceptList;
use clap::Subcommand;
use serde_json::{Value, json};

use super::measure::Measure;
use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::Result;
use crate::input::customer::{CustomerArgs, required};
use crate::input::files::write;
use crate::revocation::Wait;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List what a machine's TCG event log measured, and write a list's firmware and image tables; needs no cluster
    Measure(Measure),
    /// Sign a list with the customer key; needs no cluster
    #[command(mut_arg("customer_key", required))]
    Sign {
        /// The list, in TOML
        file: PathBuf,
        /// Write the signed list to this file
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
        #[command(flatten)]
        customer: CustomerArgs,
    },
    /// Show a signed list
    Show {
        /// The signed list; if omitted, the cluster's current one
        file: Option<PathBuf>,
    },
    /// Replace the cluster's list with a newer one (admin)
    Set {
        /// The signed list
        file: PathBuf,
        #[command(flatten)]
        approval: Approval,
    },
}

fn data(list: &SignedAcceptList) -> Value {
    json!({ "name": list.name(), "number": list.number(), "sha256": hex::encode(list.digest()) })
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result {
        let list = match self {
            Self::Measure(command) => return command.run(context),
            Self::Sign { file, output, customer } => {
                let (list, warnings) =
                    SignedAcceptList::sign_with_warnings(&file, &customer.read()?)?;
                warnings.iter().for_each(|warning| context.output.warning(warning));
                write(&output, list.to_pem())?;
                list
            }
            Self::Show { file: Some(file) } => SignedAcceptList::read(&file)?,
            Self::Show { file: None } => context.anonymous()?.accept_list()?,
            Self::Set { file, approval } => {
                return set(context, &SignedAcceptList::read(&file)?, &approval);
            }
        };
        context.output.result(list.to_string().trim_end(), data(&list));
        Ok(())
    }
}

fn set(context: &Context, list: &SignedAcceptList, approval: &Approval) -> Result {
    let admin = context.admin()?;
    approval.run(admin.quorum(), || Ok(admin.set_accept_list(list)?))?;
    let unconfirmed = admin.take_unconfirmed();
    let members = admin.status()?.members;
    let unlisted: Vec<_> =
        members.iter().filter(|it| it.unlisted).map(|it| it.id.to_string()).collect();
    let mut text = format!("the accept list is {}, number {}", list.name(), list.number());
    if !unlisted.is_empty() {
        text = format!("{text}\nNot on it, and serving until replaced: {}", unlisted.join(", "));
    }
    let mut data = data(list);
    data["unlisted"] = json!(unlisted);
    Wait::default().report(context, unconfirmed, "the previous list", (text, data))
}
