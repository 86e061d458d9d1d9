//! A process that logs in and writes from 16 threads: it must finish while a link is still constrained.

use std::path::PathBuf;

use casemate_pkcs11_loader::{Attribute, Code, ck};

use crate::cluster::{Cluster, PIN};
use crate::error::{Error, run as run_program};
use crate::network::Place;
use crate::signer::log_in;

const THREADS: usize = 16;
const OBJECTS_PER_THREAD: usize = 2;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The PKCS#11 module
    module: PathBuf,
    /// The size of each object
    bytes: usize,
}

/// Runs the process in the customer's namespace.
pub(crate) fn expect_progress(cluster: &Cluster, bytes: usize) -> Result<(), Error> {
    let program = std::env::current_exe().map_err(Error::io("this program"))?;
    let mut command = Place::Customer.command(program);
    command.env("CASEMATE_CONFIG", cluster.config(None));
    run_program(command.arg("writes").arg(cluster.module()).arg(bytes.to_string())).map(drop)
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Error> {
    let (module, _logged_in) = log_in(&arguments.module, PIN)?;
    let (class, value) = (ck::CKO_DATA.to_ne_bytes(), vec![7; arguments.bytes]);
    let write = || -> Result<(), Code> {
        let mut session = module.open()?;
        let template = [
            Attribute::Bytes(ck::CKA_CLASS, &class),
            Attribute::Flag(ck::CKA_TOKEN, true),
            Attribute::Bytes(ck::CKA_VALUE, &value),
        ];
        (0..OBJECTS_PER_THREAD).try_for_each(|_| {
            let object = session.create(&template)?;
            session.destroy(object)
        })
    };
    std::thread::scope(|scope| {
        [(); THREADS].map(|()| scope.spawn(write)).into_iter().try_for_each(|thread| {
            let written =
                thread.join().map_err(|_panic| Error::Machine("a thread panicked".to_owned()))?;
            written.map_err(|code| Error::Machine(format!("a write failed: {code}")))
        })
    })
}
