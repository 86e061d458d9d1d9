//! A process that checks the ledger against one HSM, from a namespace that reaches no other. Every key must exist and
//! give its earlier HMAC, and no deleted key may be back.

use std::path::PathBuf;

use casemate_pkcs11_loader::{Attribute, Handle, Session, ck};

use crate::error::Error;
use crate::ledger::{self, Entry};
use crate::signer::{authenticate, log_in};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The PKCS#11 module
    module: PathBuf,
    /// The PIN
    pin: String,
    /// The ledger
    ledger: PathBuf,
}

const THREADS: usize = 4;

/// The prefix of the last line, which shows that the output is complete.
pub(crate) const END: &str = "checked ";

/// Prints each key that differs from the ledger, then the number checked.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Error> {
    let keys: Vec<(String, Entry)> = ledger::read(&arguments.ledger)?.into_iter().collect();
    let (module, _session) = log_in(&arguments.module, &arguments.pin)?;
    let share = keys.len().div_ceil(THREADS).max(1);
    let wrong: Vec<Vec<String>> = std::thread::scope(|scope| {
        #[expect(clippy::needless_collect, reason = "all work before one is waited for")]
        let threads: Vec<_> = keys
            .chunks(share)
            .map(|keys| {
                scope.spawn(move || {
                    let mut session = module
                        .open()
                        .map_err(|code| Error::Machine(format!("C_OpenSession: {code}")))?;
                    Ok(keys.iter().filter_map(|key| fault(&mut session, key)).collect())
                })
            })
            .collect();
        let ended = threads.into_iter().map(|thread| {
            thread.join().map_err(|_panic| Error::Machine("a thread panicked".to_owned()))?
        });
        ended.collect::<Result<_, Error>>()
    })?;
    for wrong in wrong.iter().flatten() {
        println!("{wrong}");
    }
    println!("{END}{}", keys.len());
    Ok(())
}

/// Describes a difference in a key's `CKA_ID`.
fn fault_of_id(session: &mut Session, key: Handle, label: &str) -> Option<String> {
    match session.get(key, ck::CKA_ID) {
        Ok(id) if id == label.as_bytes() => None,
        Ok(_) => Some(format!("{label} lost a modification")),
        Err(code) => Some(format!("{label} cannot be read: {code}")),
    }
}

/// Describes how a key differs from its ledger entry.
fn fault(session: &mut Session, (label, entry): &(String, Entry)) -> Option<String> {
    let found = match session.find(&[Attribute::Bytes(ck::CKA_LABEL, label.as_bytes())]) {
        Ok(found) => found,
        Err(code) => return Some(format!("{label} cannot be looked up: {code}")),
    };
    match (entry, found.as_slice()) {
        (Entry::Deleted, []) | (Entry::Deleting, [] | [_]) => None,
        (Entry::Deleted, _) => Some(format!("{label} was deleted and is back")),
        (Entry::Made(_) | Entry::Changed(_), []) => {
            Some(format!("{label} was acknowledged and is lost"))
        }
        (Entry::Made(mac) | Entry::Changed(mac), [key]) => match (authenticate(session, *key), mac)
        {
            (Ok(now), Some(mac)) if now != *mac => Some(format!("{label} is another key")),
            (Ok(_), _) if matches!(entry, Entry::Changed(_)) => fault_of_id(session, *key, label),
            (Ok(_), _) => None,
            (Err(code), _) => Some(format!("{label} cannot be used: {code}")),
        },
        (Entry::Made(_) | Entry::Changed(_) | Entry::Deleting, many) => {
            Some(format!("{label} is there {} times", many.len()))
        }
    }
}
