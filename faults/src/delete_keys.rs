//! A process that deletes an application's keys, as a loss that the control must detect.

use std::path::PathBuf;

use casemate_pkcs11_loader::{Attribute, Code, ck};

use crate::error::Error;
use crate::signer::log_in;
use crate::waiting::until;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The PKCS#11 module
    module: PathBuf,
    /// The PIN
    pin: String,
    /// The labels of the keys
    labels: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Error> {
    let (_module, mut session) = log_in(&arguments.module, &arguments.pin)?;
    let failed = |code: Code| Error::Machine(format!("cannot inject the control: {code}"));
    for label in &arguments.labels {
        // The application may not have generated it yet.
        let found = until(label, || {
            let found = session.find(&[Attribute::Bytes(ck::CKA_LABEL, label.as_bytes())]);
            let found = found.map_err(failed)?;
            let missing = || Error::Machine("it was not made yet".to_owned());
            if found.is_empty() { Err(missing()) } else { Ok(found) }
        })?;
        for object in found {
            session.destroy(object).map_err(failed)?;
        }
    }
    Ok(())
}
