//! A PKCS#11 application process: threads that sign, and threads that generate, use, modify and delete keys.

use std::collections::VecDeque;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use casemate_pkcs11_loader::{Attribute, Code, Handle, Mechanism, Module, Parameter, Session, ck};

use crate::error::Error;
use crate::history::HistoryFile;
use crate::ledger::{Entry, Ledger, MESSAGE};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The PKCS#11 module
    module: PathBuf,
    /// The PIN
    pin: String,
    /// The prefix of its key labels
    name: String,
    /// Its call history
    history: PathBuf,
    /// Its ledger of acknowledged writes
    ledger: PathBuf,
}

/// Returns the label of the shared signing key pair.
pub(crate) fn pair_label(name: &str) -> String {
    format!("{name}-signing")
}

/// Returns the label of a key that is never deleted.
pub(crate) fn kept_label(name: &str) -> String {
    key_label(name, 0, 1)
}

fn key_label(name: &str, writer: usize, number: usize) -> String {
    format!("{name}-{writer}-{number}")
}

const SIGNERS: usize = 4;
const WRITERS: usize = 3;
/// A pause after each call, because this tests availability and not throughput.
const SIGNER_PAUSE: Duration = Duration::from_millis(10);
const WRITER_PAUSE: Duration = Duration::from_millis(60);
/// A thread leaves its newest keys alone. Of the older ones, it deletes every fourth and modifies the rest.
const RECENT_KEYS: usize = 8;
const DELETE_EVERY: usize = 4;

/// P-256 as `CKA_EC_PARAMS`.
const P256: &[u8] = &[0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

/// Loads the module and logs in.
pub(crate) fn log_in(module: &Path, pin: &str) -> Result<(Module, Session), Error> {
    let failed = |cause: String| Error::Machine(format!("the PKCS#11 module: {cause}"));
    let module = Module::load(module).map_err(|cause| failed(cause.to_string()))?;
    let session = module.open().and_then(|mut session| session.log_in(pin).map(|()| session));
    session.map(|session| (module, session)).map_err(|code| failed(code.to_string()))
}

/// Returns a key's HMAC of [`MESSAGE`] in hexadecimal.
pub(crate) fn authenticate(session: &mut Session, key: Handle) -> Result<String, Code> {
    let mac = session.sign(Mechanism(ck::CKM_SHA256_HMAC, Parameter::None), key, MESSAGE)?;
    Ok(mac.iter().map(|byte| format!("{byte:02x}")).collect())
}

struct Shared {
    history: HistoryFile,
    ledger: Ledger,
    stop: AtomicBool,
}

/// Runs until its standard input closes. A failed call is recorded, and is not an error.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Error> {
    let (module, mut session) = log_in(&arguments.module, &arguments.pin)?;
    let pair = generate_pair(&mut session, &pair_label(&arguments.name))
        .map_err(|code| Error::Machine(format!("key pair generation failed: {code}")))?;
    let shared = Shared {
        history: HistoryFile::create(&arguments.history)?,
        ledger: Ledger::create(&arguments.ledger)?,
        stop: AtomicBool::new(false),
    };
    std::thread::scope(|scope| {
        let shared = &shared;
        let signers = (0..SIGNERS).map(|_| scope.spawn(move || sign(open(module)?, pair, shared)));
        let label = |writer| move |number| key_label(&arguments.name, writer, number);
        let writers = (0..WRITERS)
            .map(|writer| scope.spawn(move || write_keys(open(module)?, label(writer), shared)));
        let threads: Vec<_> = signers.chain(writers).collect();
        let read = std::io::stdin().read_to_end(&mut Vec::new());
        shared.stop.store(true, Ordering::Relaxed);
        for thread in threads {
            let result = thread.join();
            result.map_err(|_panic| Error::Machine("a thread panicked".to_owned()))??;
        }
        read.map(drop).map_err(Error::io("the standard input"))
    })
}

fn open(module: Module) -> Result<Session, Error> {
    module.open().map_err(|code| Error::Machine(format!("C_OpenSession: {code}")))
}

/// Generates a token key pair.
pub(crate) fn generate_pair(session: &mut Session, label: &str) -> Result<(Handle, Handle), Code> {
    let label = Attribute::Bytes(ck::CKA_LABEL, label.as_bytes());
    let token = Attribute::Flag(ck::CKA_TOKEN, true);
    let public = [
        token.clone(),
        label.clone(),
        Attribute::Bytes(ck::CKA_EC_PARAMS, P256),
        Attribute::Flag(ck::CKA_VERIFY, true),
    ];
    let private = [token, label, Attribute::Flag(ck::CKA_SIGN, true)];
    let mechanism = Mechanism(ck::CKM_EC_KEY_PAIR_GEN, Parameter::None);
    session.generate_pair(mechanism, &public, &private)
}

fn sign(
    mut session: Session,
    (public, private): (Handle, Handle),
    Shared { history, stop, .. }: &Shared,
) -> Result<(), Error> {
    let mechanism = Mechanism(ck::CKM_ECDSA_SHA256, Parameter::None);
    while !stop.load(Ordering::Relaxed) {
        let signature = history.call("sign", || session.sign(mechanism, private, MESSAGE))?;
        if let Some(signature) = signature {
            history.call("verify", || session.verify(mechanism, public, MESSAGE, &signature))?;
        }
        std::thread::sleep(SIGNER_PAUSE);
    }
    Ok(())
}

fn write_keys(
    mut session: Session,
    label: impl Fn(usize) -> String,
    Shared { history, ledger, stop }: &Shared,
) -> Result<(), Error> {
    let mechanism = Mechanism(ck::CKM_GENERIC_SECRET_KEY_GEN, Parameter::None);
    let mut recent = VecDeque::new();
    for number in 0_usize.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let label = label(number);
        let template = [
            Attribute::Flag(ck::CKA_TOKEN, true),
            Attribute::Flag(ck::CKA_SIGN, true),
            Attribute::Number(ck::CKA_VALUE_LEN, 32),
            Attribute::Bytes(ck::CKA_LABEL, label.as_bytes()),
        ];
        if let Some(key) = history.call("make", || session.generate(mechanism, &template))? {
            // Record the acknowledgement before any other call.
            ledger.note(&label, &Entry::Made(None))?;
            let mac = history.call("mac", || authenticate(&mut session, key))?;
            ledger.note(&label, &Entry::Made(mac.clone()))?;
            recent.push_back((label, key, mac));
        }
        if recent.len() > RECENT_KEYS
            && let Some((label, key, mac)) = recent.pop_front()
        {
            if number.is_multiple_of(DELETE_EVERY) {
                ledger.note(&label, &Entry::Deleting)?;
                if history.call("delete", || session.destroy(key))?.is_some() {
                    ledger.note(&label, &Entry::Deleted)?;
                }
            } else if history
                .call("change", || {
                    session.set(key, &[Attribute::Bytes(ck::CKA_ID, label.as_bytes())])
                })?
                .is_some()
            {
                ledger.note(&label, &Entry::Changed(mac))?;
            }
        }
        std::thread::sleep(WRITER_PAUSE);
    }
    Ok(())
}
