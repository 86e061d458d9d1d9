//! An object in memory: its header and, for a secret or private key, its sealed material.
//!
//! The header holds every non-secret attribute and everything that access rules read. For a sealed key it is the seal's
//! authenticated data, so header and material cannot be changed separately. An idle key stays sealed. An unsealed key
//! is cached in a slot that can be cleared without a lock.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "variants of other families, including future ones, are all handled alike"
)]

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use casemate_crypto::digest;
use casemate_protocol::attributes::ValueForm;
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};
use casemate_protocol::identity::{Generation, LogInId, ObjectId, ObjectNumber, UserId};
use casemate_protocol::mechanisms::{MechanismRow, ParameterForm};
use casemate_protocol::messages::Pin;
use casemate_protocol::{Attribute, AttributeType, KeyType, Mechanism, ObjectClass, Template};

use super::flags::Flags;
use super::form::Form;
use super::gcm_usage::GcmCount;
use super::key::{OpenKey, public_key_info};
use crate::sealing;

const NO_KEY_TYPE: u64 = u64::MAX;
const PLAIN: u8 = 0;
const SEALED: u8 = 1;
const RESTRICTIONS: [AttributeType; 5] = [
    AttributeType::StartDate,
    AttributeType::EndDate,
    AttributeType::AllowedMechanisms,
    AttributeType::ManageQuorum,
    AttributeType::UseQuorum,
];

/// How an object was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Generated inside an HSM.
    Generated = 1,
    /// Imported in plaintext.
    Created = 2,
    Unwrapped = 3,
    Derived = 4,
}

impl Origin {
    fn from_number(number: u8) -> Option<Self> {
        [Self::Generated, Self::Created, Self::Unwrapped, Self::Derived]
            .into_iter()
            .find(|&origin| origin as u8 == number)
    }
}

/// An object's non-secret data.
#[derive(Clone)]
pub(crate) struct Header {
    pub(crate) id: ObjectId,
    pub(crate) generation: Generation,
    pub(crate) class: ObjectClass,
    pub(crate) key_type: Option<KeyType>,
    /// Bytes of a secret key, bits of a modulus or field, or the number of a parameter set.
    pub(crate) size: u64,
    pub(crate) owner: UserId,
    pub(crate) shared_with: Vec<UserId>,
    /// The login that a session object belongs to; `None` for a token object.
    pub(crate) log_in: Option<LogInId>,
    pub(crate) origin: Origin,
    pub(crate) flags: Flags,
    /// All attributes except flags and secrets, sorted by type, in wire encoding.
    pub(crate) attributes: Vec<(AttributeType, Vec<u8>)>,
}

impl Header {
    pub(crate) fn encode(&self, form: Form) -> Vec<u8> {
        let mut writer = form.begin();
        writer.fixed(self.id.as_bytes());
        let key_type = self.key_type.map_or(NO_KEY_TYPE, KeyType::number);
        for number in [self.generation.0, self.class.number(), key_type, self.size] {
            form.number(&mut writer, number);
        }

        writer.fixed(self.owner.as_bytes());
        let log_in = self.log_in.as_ref().map_or(&[][..], |log_in| log_in.as_bytes());
        form.bytes(&mut writer, log_in);
        writer.u8(self.origin as u8).u32(self.flags.word());

        form.count(&mut writer, self.shared_with.len());
        for user in &self.shared_with {
            writer.fixed(user.as_bytes());
        }

        form.count(&mut writer, self.attributes.len());
        for (attribute, value) in &self.attributes {
            form.number(&mut writer, attribute.number());
            form.bytes(&mut writer, value);
        }
        writer.finish()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CanonicalError> {
        let (form, mut reader) = Form::of(bytes)?;
        let id = ObjectId::from_bytes(reader.fixed()?);
        let generation = Generation(form.read_number(&mut reader)?);
        let class = ObjectClass::from_number(form.read_number(&mut reader)?);
        let class = class.ok_or(CanonicalError::Value)?;
        let key_type = match form.read_number(&mut reader)? {
            NO_KEY_TYPE => None,
            number => Some(KeyType::from_number(number).ok_or(CanonicalError::Value)?),
        };
        let size = form.read_number(&mut reader)?;

        let owner = UserId::from_bytes(reader.fixed()?);
        let log_in = match form.read_bytes(&mut reader)? {
            [] => None,
            id => Some(LogInId::try_from(id).map_err(|_error| CanonicalError::Value)?),
        };
        let origin = Origin::from_number(reader.u8()?).ok_or(CanonicalError::Value)?;
        let flags = Flags::from_word(reader.u32()?);

        let users =
            (0..form.read_count(&mut reader)?).map(|_| Ok(UserId::from_bytes(reader.fixed()?)));
        let shared_with = users.collect::<Result<_, CanonicalError>>()?;
        let attributes = (0..form.read_count(&mut reader)?).map(|_| {
            let attribute = AttributeType::from_number(form.read_number(&mut reader)?);
            Ok((attribute.ok_or(CanonicalError::Value)?, form.read_bytes(&mut reader)?.to_vec()))
        });
        let attributes = attributes.collect::<Result<_, CanonicalError>>()?;

        reader.finish()?;
        Ok(Self {
            id,
            generation,
            class,
            key_type,
            size,
            owner,
            shared_with,
            log_in,
            origin,
            flags,
            attributes,
        })
    }

    /// Returns the value of a stored attribute. Flags and secrets are not among those.
    pub(crate) fn value(&self, attribute: AttributeType) -> Option<&[u8]> {
        let found = self.attributes.iter().find(|(known, _)| *known == attribute);
        found.map(|(_, value)| value.as_slice())
    }

    /// Returns the mechanism that generated the key at random. A mechanism with a parameter, such
    /// as PBKDF2, does not count, because its caller determines the key.
    pub(crate) fn random_generator(&self) -> Option<&'static MechanismRow> {
        let number = self.value(AttributeType::KeyGenMechanism)?.try_into().ok()?;
        let row = Mechanism::from_number(u64::from_be_bytes(number))?.row();
        let random =
            self.origin == Origin::Generated && matches!(row.parameter, ParameterForm::None);
        random.then_some(row)
    }

    /// Inserts or replaces an attribute, keeping the list sorted.
    pub(crate) fn set(&mut self, attribute: AttributeType, value: Vec<u8>) {
        match self.attributes.binary_search_by_key(&attribute, |(known, _)| *known) {
            Ok(at) => {
                if let Some(entry) = self.attributes.get_mut(at) {
                    entry.1 = value;
                }
            }
            Err(at) => self.attributes.insert(at, (attribute, value)),
        }
    }

    /// Returns a non-secret attribute in wire encoding, whether it is a flag, computed or stored.
    pub(crate) fn visible(
        &self,
        number: ObjectNumber,
        attribute: AttributeType,
    ) -> Option<Vec<u8>> {
        let row = attribute.row();
        if !row.classes.contains(self.class) || attribute.is_key_material(self.class) {
            return None;
        }
        if row.form == ValueForm::Flag {
            return Some(vec![u8::from(self.flags.has(attribute))]);
        }

        match attribute {
            AttributeType::Class => Some(self.class.number().to_be_bytes().to_vec()),
            AttributeType::KeyType => {
                self.key_type.map(|kind| kind.number().to_be_bytes().to_vec())
            }
            AttributeType::UniqueId => Some(unique_id(number, self.id).into_bytes()),
            _ => {
                let stored = self.value(attribute).map(<[u8]>::to_vec);
                stored.or_else(|| self.computed(attribute)).or_else(|| empty_default(attribute))
            }
        }
    }

    /// Returns an attribute that is derived from others rather than stored.
    fn computed(&self, attribute: AttributeType) -> Option<Vec<u8>> {
        (attribute == AttributeType::PublicKeyInfo).then(|| public_key_info(self)).flatten()
    }

    /// Returns all non-secret attributes.
    pub(crate) fn all_visible(&self, number: ObjectNumber) -> Template {
        let rows = casemate_protocol::attributes::ATTRIBUTES.iter();
        let seen = rows.filter_map(|row| {
            self.visible(number, row.attribute).map(|value| Attribute::new(row.attribute, value))
        });
        Template { attributes: seen.collect() }
    }
}

/// The default of the attributes that PKCS#11 defines even when they were never set.
#[expect(clippy::wildcard_enum_match_arm, reason = "all others do not exist until they are set")]
fn empty_default(attribute: AttributeType) -> Option<Vec<u8>> {
    match attribute {
        AttributeType::Label
        | AttributeType::Id
        | AttributeType::Subject
        | AttributeType::Application
        | AttributeType::ObjectIdentifier
        | AttributeType::Issuer
        | AttributeType::SerialNumber
        | AttributeType::StartDate
        | AttributeType::EndDate => Some(Vec::new()),
        AttributeType::KeyGenMechanism => Some(u64::MAX.to_be_bytes().to_vec()),
        _ => None,
    }
}

/// `CKA_UNIQUE_ID`: a token object's number, or a session object's id.
fn unique_id(number: ObjectNumber, id: ObjectId) -> String {
    if number.0 == 0 { id.to_string() } else { format!("0x{:016x}", number.0) }
}

/// The first 8 bytes of a SHA-256, as the indexes and [`Pin::Id`] use them.
pub(super) fn short_hash(value: &[u8]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = digest::sha256(&[value]);
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

#[derive(Clone, Copy)]
enum Lifetime {
    /// Holds the [`short_hash`] of `CKA_ID`, as bytes so that the field needs no alignment.
    Token([u8; 8]),
    Session(LogInId),
}

pub(crate) struct Object {
    number: ObjectNumber,
    /// A sealed blob whose fields are the header, or the bare header for an object without secrets.
    bytes: Box<[u8]>,
    /// The header's position in `bytes`. It starts at 0 only if the object is not sealed.
    header: Range<u32>,
    // This and the following fields are cached from the header, so that using a key does not decode it.
    class: ObjectClass,
    key_type: Option<KeyType>,
    flags: Flags,
    owner: UserId,
    lifetime: Lifetime,
    shared: bool,
    /// Whether the key has validity dates, allowed mechanisms or a quorum, which every use must check.
    restricted: bool,
    open: ArcSwapOption<OpenKey>,
    used: AtomicBool,
    gcm_count: GcmCount,
}

impl Object {
    /// Decodes an object without unsealing it. The bytes must already be authenticated: they come from a command, a
    /// snapshot, or a blob that was unsealed.
    pub(crate) fn new(
        number: ObjectNumber,
        sealed: bool,
        bytes: Vec<u8>,
    ) -> Result<Self, CanonicalError> {
        let range = if sealed { sealing::fields_of(&bytes)? } else { 0..bytes.len() };
        let header = Header::decode(bytes.get(range.clone()).ok_or(CanonicalError::Truncated)?)?;
        let short = |at: usize| u32::try_from(at).map_err(|_error| CanonicalError::Truncated);

        Ok(Self {
            number,
            header: short(range.start)?..short(range.end)?,
            bytes: bytes.into_boxed_slice(),
            class: header.class,
            key_type: header.key_type,
            flags: header.flags,
            owner: header.owner,
            lifetime: match header.log_in {
                Some(log_in) => Lifetime::Session(log_in),
                None => {
                    let id = header.value(AttributeType::Id).unwrap_or_default();
                    Lifetime::Token(short_hash(id).to_ne_bytes())
                }
            },
            shared: !header.shared_with.is_empty(),
            restricted: RESTRICTIONS
                .iter()
                .any(|attribute| header.value(*attribute).is_some_and(|value| !value.is_empty())),
            open: ArcSwapOption::empty(),
            used: AtomicBool::new(false),
            gcm_count: GcmCount::default(),
        })
    }

    /// Returns the number; 0 for a session object.
    pub(crate) const fn number(&self) -> ObjectNumber {
        self.number
    }

    /// Returns the first 8 bytes of the header's random id.
    pub(crate) fn fingerprint(&self) -> u64 {
        Form::of(self.header_bytes()).and_then(|(_, mut fields)| fields.u64()).unwrap_or_default()
    }

    pub(super) const fn id_hash(&self) -> u64 {
        match self.lifetime {
            Lifetime::Token(hash) => u64::from_ne_bytes(hash),
            Lifetime::Session(_) => 0,
        }
    }

    pub(crate) fn satisfies(&self, pin: Pin) -> bool {
        pin == Pin::Id(self.id_hash()) || pin == Pin::Fingerprint(self.fingerprint())
    }

    pub(crate) const fn class(&self) -> ObjectClass {
        self.class
    }

    pub(crate) const fn key_type(&self) -> Option<KeyType> {
        self.key_type
    }

    pub(crate) const fn owner(&self) -> UserId {
        self.owner
    }

    pub(crate) const fn log_in(&self) -> Option<LogInId> {
        match self.lifetime {
            Lifetime::Token(_) => None,
            Lifetime::Session(log_in) => Some(log_in),
        }
    }

    pub(crate) fn has(&self, flag: AttributeType) -> bool {
        self.flags.has(flag)
    }

    pub(crate) const fn is_restricted(&self) -> bool {
        self.restricted
    }

    /// Returns the stored encoding, which for a session object is the blob that the client holds.
    pub(crate) const fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) const fn is_sealed(&self) -> bool {
        self.header.start != 0
    }

    #[expect(clippy::expect_used, reason = "the constructor decoded the same immutable bytes")]
    pub(crate) fn header(&self) -> Header {
        Header::decode(self.header_bytes()).expect("a header that was read before")
    }

    pub(crate) fn header_bytes(&self) -> &[u8] {
        let at = |place: u32| usize::try_from(place).unwrap_or(usize::MAX);
        self.bytes.get(at(self.header.start)..at(self.header.end)).unwrap_or_default()
    }

    /// Whether `user` owns the object or it is shared with them.
    pub(crate) fn is_for(&self, user: UserId) -> bool {
        self.owner == user || (self.shared && self.header().shared_with.contains(&user))
    }

    /// Returns the cached unsealed key, and marks it as recently used.
    pub(crate) fn opened(&self) -> Option<Arc<OpenKey>> {
        let open = self.open.load();
        let key = open.as_ref()?;
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
        Some(Arc::clone(key))
    }

    /// Returns this HSM's uncommitted AES-GCM invocations.
    pub(crate) const fn gcm_count(&self) -> &GcmCount {
        &self.gcm_count
    }

    /// Caches the unsealed key.
    pub(crate) fn keep_open(&self, key: Arc<OpenKey>) {
        self.open.store(Some(key));
    }

    /// Evicts the unsealed key unless it was used since the last call. Returns whether it was evicted.
    pub(crate) fn close_unless_used(&self) -> bool {
        if self.used.swap(false, Ordering::Relaxed) {
            return false;
        }
        self.close();
        true
    }

    /// Evicts the unsealed key, which is wiped once no operation uses it.
    pub(crate) fn close(&self) {
        // A store costs far more than a load.
        if self.open.load().is_some() {
            self.open.store(None);
        }
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer
            .u64(self.number.0)
            .u8(if self.is_sealed() { SEALED } else { PLAIN })
            .bytes(&self.bytes);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let number = ObjectNumber(reader.u64()?);
        let sealed = match reader.u8()? {
            PLAIN => false,
            SEALED => true,
            _ => return Err(CanonicalError::Value),
        };
        Self::new(number, sealed, reader.bytes()?.to_vec())
    }
}

/// All flag attributes that a class has.
pub(crate) fn flags_of(class: ObjectClass) -> impl Iterator<Item = AttributeType> {
    Flags::all().filter(move |flag| flag.row().classes.contains(class))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With its `Arc` counters an object exactly fills an allocator size class: one more byte would cost 16 per key.
    #[test]
    fn idle_key_fits_its_allocator_size_class() {
        assert_eq!(size_of::<Object>() + 2 * size_of::<usize>(), 120);
    }
}
