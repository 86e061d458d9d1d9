//! `casemate user change-mfa` and `casemate user change-quorum`.

use std::path::PathBuf;

use casemate_sdk::admin::{Admin, KeyChange, UserKeysChange};
use casemate_sdk::quorum::{Service, Token, TokenRequest};
use clap::{ArgGroup, Args, Subcommand};

use super::{Approval, warnings};
use crate::commands::user::{Target, describe};
use crate::context::Context;
use crate::error::Result;
use crate::input::prompt::{key_reader, new_password_after};
use crate::input::token_signing::{ask_for_path, have_signed};
use crate::revocation::Wait;

#[derive(Debug, Subcommand)]
pub(crate) enum ChangeMfa {
    /// Register, replace or remove the key that signs login tokens
    TokenSign(MfaKey),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub(crate) struct MfaKey {
    #[command(flatten)]
    user: Target,
    /// Write a registration token to this file, then prompt for the signed file
    #[arg(long, value_name = "FILE", group = "action")]
    token: Option<PathBuf>,
    /// Registration token that the new key has already signed
    #[arg(long, value_name = "FILE", group = "action")]
    signed_token: Option<PathBuf>,
    /// Remove the second factor
    #[arg(long, group = "action")]
    deregister: bool,
    /// The new public key; prompted for if omitted
    #[arg(long, value_name = "FILE", conflicts_with = "deregister")]
    public_key: Option<PathBuf>,
    /// Make the same change to the user's quorum key
    #[arg(long)]
    change_quorum: bool,
    /// Also set a new password, which is prompted for
    #[arg(long)]
    change_password: bool,
    #[command(flatten)]
    approval: Approval,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ChangeQuorum {
    /// Approve commands by signing tokens
    #[command(subcommand)]
    TokenSign(QuorumKey),
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuorumKey {
    /// Register or replace the public key that verifies your approvals
    Register {
        /// Public key: RSA, ECDSA or Ed25519
        #[arg(long, value_name = "FILE")]
        public_key: PathBuf,
        /// Registration token signed by that key
        #[arg(long, value_name = "FILE")]
        signed_token: PathBuf,
        #[command(flatten)]
        approval: Approval,
        #[command(flatten)]
        wait: Wait,
    },
}

impl ChangeMfa {
    pub(crate) fn run(self, context: &Context) -> Result {
        let Self::TokenSign(command) = self;
        let (password, admin) = if command.change_password {
            new_password_after(None, |_| context.admin()).map(|(new, admin)| (Some(new), admin))?
        } else {
            (None, context.admin()?)
        };
        let (name, role) = command.user.name_and_role();
        if !command.deregister
            && let Some(warning) = warnings::of_second_factor((name, role), &admin.users()?)
        {
            context.output.warning(&warning);
        }
        let new_key = command.new_key(&admin)?;
        let mfa = new_key.as_ref().map_or(KeyChange::Remove, |(key, _)| KeyChange::Register(key));
        let change = UserKeysChange {
            mfa,
            quorum: if command.change_quorum { mfa } else { KeyChange::Keep },
            proof: new_key.as_ref().map(|(_, proof)| proof),
            password: password.as_deref().map(String::as_str),
        };
        let user = command
            .approval
            .run(admin.quorum(), || Ok(admin.change_user_keys(name, role, change)?))?;
        let action = if command.deregister { "second factor removed" } else { "second factor set" };
        let unconfirmed = admin.take_unconfirmed();
        if command.user.is_session_user(context) && (new_key.is_some() || password.is_some()) {
            context.log_out()?;
            context.output.warning("the change has ended this session: log in again");
        }
        command.wait.report(
            context,
            unconfirmed,
            "the user's earlier logins",
            describe(action, &user),
        )
    }
}

impl MfaKey {
    /// Returns the public key to register, with the token that it signed.
    fn new_key(&self, admin: &Admin) -> Result<Option<(Vec<u8>, Token)>> {
        let proof = match (&self.signed_token, &self.token) {
            (Some(path), _) => Token::read(path)?,
            (None, Some(path)) => {
                let request = TokenRequest::new(Service::Registration);
                have_signed(&admin.quorum().generate_token(&request)?, path)?
            }
            (None, None) => return Ok(None),
        };
        let ask = || ask_for_path("Enter public key PEM file path", None);
        let path = self.public_key.clone().map_or_else(ask, Ok)?;
        Ok(Some((key_reader(None).public_key(&path)?, proof)))
    }
}

impl ChangeQuorum {
    pub(crate) fn run(self, context: &Context) -> Result {
        let Self::TokenSign(QuorumKey::Register { public_key, signed_token, approval, wait }) =
            self;
        let (key, proof) = (key_reader(None).public_key(&public_key)?, Token::read(&signed_token)?);
        let (own, admin) = (context.credentials()?, context.admin()?);
        let change = UserKeysChange {
            quorum: KeyChange::Register(&key),
            proof: Some(&proof),
            ..UserKeysChange::default()
        };
        let user = approval.run(admin.quorum(), || {
            Ok(admin.change_user_keys(own.user(), own.role(), change)?)
        })?;
        let result = describe("quorum key registered", &user);
        wait.report(context, admin.take_unconfirmed(), "the user's previous key", result)
    }
}
