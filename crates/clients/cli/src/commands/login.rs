//! `casemate login`.

use std::path::PathBuf;

use casemate_sdk::{Credentials, Role};
use casemate_usage::spelled;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::context::Context;
use crate::error::Result;
use crate::input::credentials::{RoleName, Variables};
use crate::input::prompt;
use crate::input::token_signing::{have_signed, with_mfa_key};

#[derive(Debug, Args)]
pub(crate) struct Login {
    /// User name; if omitted, CASEMATE_ROLE and CASEMATE_PIN (user:password) are used
    #[arg(long)]
    username: Option<String>,
    /// The user's role [default: crypto-user]
    #[arg(long, value_parser = spelled::<RoleName>())]
    role: Option<RoleName>,
    /// Password; prompted for if omitted
    #[arg(long)]
    password: Option<String>,
    #[command(subcommand)]
    second_factor: Option<SecondFactor>,
}

#[derive(Debug, Subcommand)]
enum SecondFactor {
    /// Log in with a second factor: write a token, and prompt for the signed file
    MfaTokenSign {
        /// File to write
        #[arg(long, value_name = "FILE")]
        token: PathBuf,
    },
}

impl Login {
    pub(super) fn run(self, context: &Context) -> Result {
        context.config()?;
        let credentials = match self.username {
            Some(user) => Credentials::new(&user, &prompt::password(self.password)?)
                .with_role(self.role.map_or(Role::CryptoUser, Role::from)),
            None => Variables::own().credentials()?,
        };
        let (user, role) = (credentials.user().to_owned(), credentials.role().name());
        match self.second_factor {
            Some(SecondFactor::MfaTokenSign { token: path }) => {
                let credentials = credentials.with_second_factor(move |it| have_signed(&it, &path));
                context.log_in(credentials, |client, it| Ok(client.login(it)?))?;
            }
            None => context.log_in(with_mfa_key(credentials), |client, it| {
                Ok(context.waiting(|| client.login(it))?)
            })?,
        }
        let verb = if context.is_interactive() { "is logged in" } else { "can log in" };
        context
            .output
            .result(&format!("{user} {verb} as {role}"), json!({ "username": user, "role": role }));
        Ok(())
    }
}
