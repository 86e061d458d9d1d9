//! `casemate key`.

mod attest;
mod generate;
mod generate_file;
mod import;
mod list;
mod modify;
mod opening;
mod sharing;
mod wrap;

use clap::Subcommand;

use crate::context::Context;
use crate::error::Result;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Generate a secret key
    #[command(subcommand)]
    GenerateSymmetric(generate::Symmetric),
    /// Generate a key pair
    #[command(subcommand)]
    GenerateAsymmetricPair(generate::Pair),
    /// Write a public key, or a reference to a private key, to a PEM file
    GenerateFile(generate_file::GenerateFile),
    /// Import keys and certificates from files
    #[command(subcommand)]
    Import(import::Import),
    /// List keys
    List(list::List),
    /// Change an attribute of a key that you own; `trusted` and `without-majority` need an admin
    SetAttribute(modify::SetAttribute),
    /// Delete one key; the other half of a pair is kept
    Delete(modify::Delete),
    /// Let another crypto user use a key that you own
    Share(sharing::Share),
    /// Withdraw another crypto user's access to a key
    Unshare(sharing::Unshare),
    /// Let one user's programs use a key that has a use quorum, for a limited number of operations and minutes
    Open(opening::Open),
    /// Close an opened key early; needs no approval
    Close(opening::Close),
    /// List the open keys, with the operations and minutes that are left
    ListOpen,
    /// Export an extractable key, encrypted under another key
    Wrap(wrap::Wrap),
    /// Import a wrapped key
    Unwrap(wrap::Unwrap),
    /// Copy a key to a clone of the cluster
    Replicate(super::replicate::ReplicateKey),
    /// Write the cluster's signed statement that it generated a key, which was never extractable
    Attest(attest::Attest),
    /// Verify such a statement offline
    VerifyAttestation(attest::VerifyAttestation),
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result {
        let output = &context.output;
        match self {
            Self::GenerateSymmetric(command) => context.with_keys(|keys| command.run(keys, output)),
            Self::GenerateAsymmetricPair(pair) => context.with_keys(|keys| pair.run(keys, output)),
            Self::GenerateFile(command) => context.with_keys(|keys| command.run(keys, context)),
            Self::Import(command) => context.with_keys(|keys| command.run(keys, output)),
            Self::List(command) => context.with_keys(|keys| command.run(keys, output)),
            Self::SetAttribute(command) => context.with_keys(|keys| command.run(keys, context)),
            Self::Delete(command) => context.with_keys(|keys| command.run(keys, context)),
            Self::Share(command) => context.with_keys(|keys| command.run(keys, context)),
            Self::Unshare(command) => context.with_keys(|keys| command.run(keys, context)),
            Self::Open(command) => context.with_keys(|keys| command.run(keys, context)),
            Self::Close(command) => context.with_keys(|keys| command.run(keys, context)),
            Self::ListOpen => opening::list(context),
            Self::Replicate(command) => command.run(context),
            Self::Attest(command) => command.run(context),
            Self::VerifyAttestation(command) => command.run(context),
            Self::Wrap(command) => context.with_keys(|keys| command.run(keys, output)),
            Self::Unwrap(command) => context.with_keys(|keys| command.run(keys, context)),
        }
    }
}
