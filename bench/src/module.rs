//! Any PKCS#11 module as a system under test.
//!
//! Keys are private and sensitive, and are token objects unless the operation names a session key.
//! Each thread of the load has its own session; the handles are shared, as the standard
//! allows (PKCS#11 3.0, section 5.6: a token object's handle serves all sessions that see it).

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;

use casemate_pkcs11_loader::{Attribute, Code, Handle, Mechanism, Module, Parameter, Session, ck};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::load::{Lane, Target};
use crate::operation::{DIGEST, DIGEST_INFO, MESSAGE, Operation};

/// Keys among which one is searched, unless a scenario fills the token itself.
pub(crate) const FIND_AMONG: u32 = 1000;

/// DER of the curves' object identifiers (RFC 5480, section 2.1.1.1).
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x22";

/// What the keys are among which one is searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KeyKind {
    Aes256,
    /// Private keys: copies of one, for the HSM is not asked how fast it makes them.
    P256,
    Rsa2048,
}

impl KeyKind {
    /// Returns the operation whose key is copied.
    const fn copied_from(self) -> Option<Operation> {
        match self {
            Self::Aes256 => None,
            Self::P256 => Some(Operation::SignP256),
            Self::Rsa2048 => Some(Operation::SignRsa2048),
        }
    }
}

/// Threads that make the keys of the searches.
const FILLERS: usize = 32;

const SIGNATURE_BYTES_MAX: usize = 512;
/// A module may ask for more room than the tag takes.
const GCM_OVERHEAD_BYTES_MAX: usize = 1024;

/// A loaded module, logged in, with the keys of the load.
pub(crate) struct ModuleTarget {
    module: Module,
    /// Keeps the log-in alive: a module logs out when an application's last session closes.
    session: Session,
    keys: BTreeMap<&'static str, Handle>,
    among: u32,
    kind: KeyKind,
}

impl ModuleTarget {
    /// Loads the module and logs in. `among` keys of a kind will be made for the searches.
    ///
    /// # Errors
    /// What the loader or the module answered.
    pub(crate) fn new(path: &Path, pin: &str, among: u32, kind: KeyKind) -> Result<Self, Error> {
        let module = Module::load_2_40(path).map_err(|cause| Error::Load(path.into(), cause))?;
        let mut session = open(module)?;
        match session.log_in(pin) {
            Ok(()) | Err(Code(ck::CKR_USER_ALREADY_LOGGED_IN)) => {}
            Err(code) => return Err(Error::Pkcs11("a login", code)),
        }
        Ok(Self { module, session, keys: BTreeMap::new(), among, kind })
    }

    fn key(&self, operation: Operation) -> Result<Handle, Error> {
        label_of(operation).and_then(|label| self.keys.get(label)).copied().ok_or(Error::Found(0))
    }

    /// Finds the key of an operation, or makes it.
    fn key_for(&mut self, operation: Operation) -> Result<Option<Handle>, Error> {
        let Some(label) = label_of(operation) else { return Ok(None) };
        let class = match operation {
            Operation::Gcm16K | Operation::Gcm16KSession => ck::CKO_SECRET_KEY,
            _ => ck::CKO_PRIVATE_KEY,
        };
        let wanted = [
            Attribute::Number(ck::CKA_CLASS, class),
            Attribute::Bytes(ck::CKA_LABEL, label.as_bytes()),
        ];
        if let Ok(key) = find_one(&mut self.session, &wanted) {
            return Ok(Some(key));
        }
        let (session, token) = (&mut self.session, operation.uses_token_key());
        let key = match operation {
            Operation::SignP256 | Operation::SignP256Session => {
                make_pair(session, label, token, &PairKind::Ec(P256))?
            }
            Operation::SignP384 => make_pair(session, label, token, &PairKind::Ec(P384))?,
            Operation::SignRsa2048 => make_pair(session, label, token, &PairKind::Rsa(2048))?,
            Operation::SignRsa4096 => make_pair(session, label, token, &PairKind::Rsa(4096))?,
            Operation::Gcm16K | Operation::Gcm16KSession => {
                make_aes(session, label, token, b"gcm")?
            }
            Operation::Empty | Operation::Create | Operation::FindLabel | Operation::FindId => {
                return Ok(None);
            }
        };
        Ok(Some(key))
    }

    /// Makes the numbered keys for the searches, unless the last one is there. Many threads, so
    /// that a module which gathers writes can show it.
    ///
    /// # Errors
    /// What the module answered.
    fn fill(&mut self) -> Result<(), Error> {
        let Some(last) = self.among.checked_sub(1) else { return Ok(()) };
        if find_one(&mut self.session, &[label_attribute(&find_label(last))]).is_ok() {
            return Ok(());
        }
        let copied =
            self.kind.copied_from().map(|operation| self.key_for(operation)).transpose()?;
        let (module, among, copied) = (self.module, self.among, copied.flatten());
        thread::scope(|scope| {
            let fill_share = |first: u32| {
                move || {
                    let mut session = open(module)?;
                    let mut share = (first..among).step_by(FILLERS);
                    share.try_for_each(|number| make_numbered(&mut session, number, copied))
                }
            };
            let mut fillers = Vec::with_capacity(FILLERS);
            for first in (0..).take(FILLERS) {
                fillers.push(scope.spawn(fill_share(first)));
            }
            fillers.into_iter().try_for_each(|it| it.join().unwrap_or(Err(Error::Panicked)))
        })
    }
}

impl Target for ModuleTarget {
    fn prepare(&mut self, operation: Operation) -> Result<(), Error> {
        if matches!(operation, Operation::FindLabel | Operation::FindId) {
            return self.fill();
        }
        if let (Some(label), Some(key)) = (label_of(operation), self.key_for(operation)?) {
            self.keys.insert(label, key);
        }
        Ok(())
    }

    fn lane(&self, operation: Operation, thread: usize) -> Result<Box<dyn Lane + '_>, Error> {
        let session = open(self.module)?;
        let sign = |session, mechanism, data| -> Result<Box<dyn Lane>, Error> {
            let (key, signature) = (self.key(operation)?, [0; SIGNATURE_BYTES_MAX]);
            Ok(Box::new(Sign { session, key, mechanism, data, signature }))
        };
        let start = u32::try_from(thread).unwrap_or(0).wrapping_mul(7919);
        match operation {
            Operation::Empty => Ok(Box::new(RandomByte(session))),
            Operation::SignP256 | Operation::SignP256Session => {
                sign(session, ck::CKM_ECDSA, &DIGEST[..32])
            }
            Operation::SignP384 => sign(session, ck::CKM_ECDSA, &DIGEST),
            Operation::SignRsa2048 => sign(session, ck::CKM_RSA_PKCS, &DIGEST_INFO),
            Operation::SignRsa4096 => sign(session, ck::CKM_RSA_PKCS, &DIGEST_INFO),
            Operation::Gcm16K | Operation::Gcm16KSession => Ok(Box::new(Gcm {
                session,
                key: self.key(operation)?,
                iv: [u8::try_from(thread).unwrap_or(u8::MAX); 12],
                count: 0,
                message: vec![7; MESSAGE],
                ciphertext: vec![0; MESSAGE + GCM_OVERHEAD_BYTES_MAX],
            })),
            Operation::Create => Ok(Box::new(Create { session, thread, made: Vec::new() })),
            Operation::FindLabel | Operation::FindId => {
                let by_label = operation == Operation::FindLabel;
                Ok(Box::new(Find { session, by_label, next: start, among: self.among.max(1) }))
            }
        }
    }
}

fn open(module: Module) -> Result<Session, Error> {
    module.open().map_err(Error::pkcs11("opening a session"))
}

/// Fails unless exactly one object matches.
fn find_one(session: &mut Session, template: &[Attribute<'_>]) -> Result<Handle, Error> {
    match session.find_into(template, &mut [0; 2]).map_err(Error::pkcs11("a search"))? {
        [only] => Ok(*only),
        other => Err(Error::Found(other.len())),
    }
}

const fn label_of(operation: Operation) -> Option<&'static str> {
    match operation {
        Operation::SignP256 => Some("bench-p256"),
        Operation::SignP256Session => Some("bench-p256-session"),
        Operation::Gcm16KSession => Some("bench-aes-session"),
        Operation::SignP384 => Some("bench-p384"),
        Operation::SignRsa2048 => Some("bench-rsa2048"),
        Operation::SignRsa4096 => Some("bench-rsa4096"),
        Operation::Gcm16K => Some("bench-aes"),
        Operation::Empty | Operation::Create | Operation::FindLabel | Operation::FindId => None,
    }
}

enum PairKind {
    Ec(&'static [u8]),
    Rsa(ck::CK_ULONG),
}

fn make_pair(
    session: &mut Session,
    label: &str,
    token: bool,
    kind: &PairKind,
) -> Result<Handle, Error> {
    let mut public = vec![
        Attribute::Flag(ck::CKA_TOKEN, token),
        Attribute::Flag(ck::CKA_VERIFY, true),
        label_attribute(label),
    ];
    let mechanism = match *kind {
        PairKind::Ec(curve) => {
            public.push(Attribute::Bytes(ck::CKA_EC_PARAMS, curve));
            ck::CKM_EC_KEY_PAIR_GEN
        }
        PairKind::Rsa(bits) => {
            public.push(Attribute::Number(ck::CKA_MODULUS_BITS, bits));
            public.push(Attribute::Bytes(ck::CKA_PUBLIC_EXPONENT, b"\x01\x00\x01"));
            ck::CKM_RSA_PKCS_KEY_PAIR_GEN
        }
    };
    let private = [
        Attribute::Flag(ck::CKA_TOKEN, token),
        Attribute::Flag(ck::CKA_PRIVATE, true),
        Attribute::Flag(ck::CKA_SENSITIVE, true),
        Attribute::Flag(ck::CKA_SIGN, true),
        label_attribute(label),
    ];
    let pair = session.generate_pair(Mechanism(mechanism, Parameter::None), &public, &private);
    pair.map(|(_, private)| private).map_err(Error::pkcs11("generating a key pair"))
}

fn make_aes(session: &mut Session, label: &str, token: bool, id: &[u8]) -> Result<Handle, Error> {
    let template = [
        Attribute::Flag(ck::CKA_TOKEN, token),
        Attribute::Flag(ck::CKA_PRIVATE, true),
        Attribute::Flag(ck::CKA_SENSITIVE, true),
        Attribute::Flag(ck::CKA_ENCRYPT, true),
        Attribute::Flag(ck::CKA_DECRYPT, true),
        Attribute::Number(ck::CKA_VALUE_LEN, 32),
        Attribute::Bytes(ck::CKA_ID, id),
        label_attribute(label),
    ];
    let key = session.generate(Mechanism(ck::CKM_AES_KEY_GEN, Parameter::None), &template);
    key.map_err(Error::pkcs11("generating a key"))
}

/// Makes the key with this number, for the searches: a copy, or a new AES key.
///
/// # Errors
/// What the module answered.
fn make_numbered(session: &mut Session, number: u32, copied: Option<Handle>) -> Result<(), Error> {
    let (label, id) = (find_label(number), number.to_be_bytes());
    match copied {
        None => make_aes(session, &label, true, &id).map(drop),
        Some(key) => {
            let template = [Attribute::Bytes(ck::CKA_ID, &id), label_attribute(&label)];
            session.copy(key, &template).map(drop).map_err(Error::pkcs11("copying a key"))
        }
    }
}

/// The label of a numbered key.
fn find_label(number: u32) -> String {
    format!("find-{number:07}")
}

fn label_attribute(label: &str) -> Attribute<'_> {
    Attribute::Bytes(ck::CKA_LABEL, label.as_bytes())
}

/// `C_GenerateRandom` of one byte: the smallest request that every module sends to its HSM.
struct RandomByte(Session);

impl Lane for RandomByte {
    fn step(&mut self) -> Result<(), Error> {
        self.0.random(&mut [0]).map_err(Error::pkcs11("generating a random byte"))
    }
}

struct Sign {
    session: Session,
    key: Handle,
    mechanism: ck::CK_MECHANISM_TYPE,
    data: &'static [u8],
    signature: [u8; SIGNATURE_BYTES_MAX],
}

impl Lane for Sign {
    fn step(&mut self) -> Result<(), Error> {
        let mechanism = Mechanism(self.mechanism, Parameter::None);
        let signed = self.session.sign_into(mechanism, self.key, self.data, &mut self.signature);
        signed.map(drop).map_err(Error::pkcs11("signing"))
    }
}

struct Gcm {
    session: Session,
    key: Handle,
    iv: [u8; 12],
    count: u64,
    message: Vec<u8>,
    ciphertext: Vec<u8>,
}

impl Lane for Gcm {
    fn step(&mut self) -> Result<(), Error> {
        self.count += 1;
        self.iv[4..].copy_from_slice(&self.count.to_be_bytes());
        let gcm = Parameter::Gcm { iv: &self.iv, aad: &[], tag_bits: 128 };
        let (mechanism, output) = (Mechanism(ck::CKM_AES_GCM, gcm), &mut self.ciphertext);
        let encrypted = self.session.encrypt_into(mechanism, self.key, &self.message, output);
        encrypted.map(drop).map_err(Error::pkcs11("encrypting"))
    }
}

struct Create {
    session: Session,
    thread: usize,
    made: Vec<Handle>,
}

impl Lane for Create {
    fn step(&mut self) -> Result<(), Error> {
        let label = format!("made-{}-{}", self.thread, self.made.len());
        self.made.push(make_aes(&mut self.session, &label, true, label.as_bytes())?);
        Ok(())
    }

    fn clean(&mut self) -> Result<(), Error> {
        let destroyed = self.made.drain(..).try_for_each(|key| self.session.destroy(key));
        destroyed.map_err(Error::pkcs11("destroying a key"))
    }
}

struct Find {
    session: Session,
    by_label: bool,
    next: u32,
    among: u32,
}

impl Lane for Find {
    fn step(&mut self) -> Result<(), Error> {
        // A stride that is prime to the number of keys visits all of them, in no helpful order.
        self.next = self.next.wrapping_add(104_729) % self.among;
        if self.by_label {
            let label = find_label(self.next);
            find_one(&mut self.session, &[label_attribute(&label)]).map(drop)
        } else {
            let id = self.next.to_be_bytes();
            find_one(&mut self.session, &[Attribute::Bytes(ck::CKA_ID, &id)]).map(drop)
        }
    }
}
