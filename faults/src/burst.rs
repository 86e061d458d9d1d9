//! A process that signs from many threads, to check that the load reaches every HSM.

use std::path::PathBuf;

use casemate_pkcs11_loader::{Code, Mechanism, Parameter, ck};

use crate::error::Error;
use crate::ledger::MESSAGE;
use crate::signer::{generate_pair, log_in};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The PKCS#11 module
    module: PathBuf,
    /// The PIN
    pin: String,
}

const THREADS: usize = 32;
const SIGNATURES: usize = 1_000;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Error> {
    let (module, mut session) = log_in(&arguments.module, &arguments.pin)?;
    let failed = |code: Code| Error::Machine(format!("the signing burst failed: {code}"));
    let (_, private) = generate_pair(&mut session, "burst").map_err(failed)?;
    let sign = || {
        let mut session = module.open()?;
        let mechanism = Mechanism(ck::CKM_ECDSA_SHA256, Parameter::None);
        (0..SIGNATURES).try_for_each(|_| session.sign(mechanism, private, MESSAGE).map(drop))
    };
    std::thread::scope(|scope| {
        #[expect(clippy::needless_collect, reason = "all of them sign at once")]
        let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(sign)).collect();
        threads.into_iter().try_for_each(|thread| {
            let result = thread.join();
            result.map_err(|_panic| Error::Machine("a thread panicked".to_owned()))?.map_err(failed)
        })
    })
}
