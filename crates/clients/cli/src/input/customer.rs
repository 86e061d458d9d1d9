//! The options that select the customer's signing key.

use std::path::PathBuf;

use casemate_sdk::admin::CustomerKey;
use clap::{Arg, Args};

use super::prompt::key_reader;
use crate::error::{Result, usage};

#[derive(Debug, Args)]
pub(crate) struct CustomerArgs {
    /// Private key of the customer's CA, or of a certificate that chains to it (PEM, DER or PKCS#12)
    #[arg(long, value_name = "FILE")]
    customer_key: Option<PathBuf>,
    /// The customer key's certificate with any intermediates, unless the key file contains them
    #[arg(long, value_name = "FILE", requires = "customer_key")]
    customer_cert: Option<PathBuf>,
    /// File with the passphrase of an encrypted key; prompted for if omitted
    #[arg(long, value_name = "FILE", requires = "customer_key")]
    pub(crate) passphrase_file: Option<PathBuf>,
}

/// For `mut_arg("customer_key", required)`.
pub(crate) fn required(key: Arg) -> Arg {
    key.required(true)
}

impl CustomerArgs {
    pub(crate) fn read_if_given(&self) -> Result<Option<CustomerKey>> {
        self.customer_key.is_some().then(|| self.read()).transpose()
    }

    pub(crate) fn read(&self) -> Result<CustomerKey> {
        let key = self.customer_key.as_ref().ok_or_else(|| {
            usage("this needs the customer's signature: pass --customer-key and --customer-cert")
        })?;
        let certificate = self.customer_cert.as_ref().unwrap_or(key);
        match key_reader(self.passphrase_file.as_deref()).identity(key, certificate) {
            Err(error)
                if self.customer_cert.is_none()
                    && matches!(&error.cause, casemate_keyfile::Cause::Missing { expected, .. } if expected == "certificate") =>
            {
                Err(usage(format!(
                    "{} contains no certificate: pass --customer-cert",
                    key.display()
                )))
            }
            identity => Ok(identity?.into()),
        }
    }
}
