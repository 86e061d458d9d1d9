//! Access control for objects: resolves a reference for the caller, and unseals the key.
//!
//! The checks are the same for cached and freshly unsealed keys. The cache saves cryptography, never authorization.

use std::sync::Arc;

use casemate_crypto::Secret;
use casemate_protocol::canonical::CanonicalError;
use casemate_protocol::identity::{Generation, ObjectNumber};
use casemate_protocol::messages::ObjectReference;
use casemate_protocol::{AttributeType, Error, ObjectClass, Role};

use crate::commands::discarded_objects::SessionObjectId;
use crate::commands::objects::Sealed;
use crate::runtime::context::Context;
use crate::sealing::keyring::Keyring;
use crate::sealing::purpose::Purpose;
use crate::sealing::{self, SealError};
use crate::state::State;
use crate::state::features::Feature;
use crate::state::login::LogIn;
use crate::state::objects::form::Form;
use crate::state::objects::key::OpenKey;
use crate::state::objects::material::Draft;
use crate::state::objects::object::{Header, Object};
use crate::state::objects::{curve, legacy_form};

/// Whether a token object is visible to the caller.
pub(crate) fn may_see(state: &State, log_in: Option<&LogIn>, object: &Object) -> bool {
    match log_in {
        Some(log_in) if log_in.role == Role::Admin => true,
        Some(log_in) if state.restricts(log_in.user) => object.owner() == log_in.user,
        Some(log_in) if object.is_for(log_in.user) => true,
        _ => !is_private(state, object) && state.public_objects(),
    }
}

/// Whether an object is private, by its attribute or by its class.
fn is_private(state: &State, object: &Object) -> bool {
    object.has(AttributeType::Private) || !state.public_scope.covers(object.class())
}

/// The attributes of a data object that its application fills.
const CONTENT: [AttributeType; 3] =
    [AttributeType::Value, AttributeType::Application, AttributeType::ObjectIdentifier];

/// Whether an object is another user's private data. An admin lists such objects, but learns nothing of their content.
pub(crate) fn is_foreign_data(state: &State, log_in: Option<&LogIn>, object: &Object) -> bool {
    object.class() == ObjectClass::Data
        && is_private(state, object)
        && !log_in.is_some_and(|log_in| object.is_for(log_in.user))
}

/// Whether the caller may neither read an attribute nor search by it.
pub(crate) fn conceals(
    state: &State,
    log_in: Option<&LogIn>,
    object: &Object,
    attribute: u64,
) -> bool {
    is_foreign_data(state, log_in, object)
        && CONTENT.iter().any(|content| content.number() == attribute)
}

/// Resolves a reference to an object that is visible to the caller.
///
/// # Errors
/// `missing` if there is none; [`Error::SessionKeyVoid`] for a session object of another login, or a revoked one.
pub(crate) fn find(
    context: &Context<'_>,
    reference: Option<&ObjectReference>,
    missing: Error,
) -> Result<Arc<Object>, Error> {
    let reference = reference.ok_or(Error::Malformed)?;
    match (reference.number, reference.session.as_ref()) {
        (0, []) => Err(Error::Malformed),
        // A restricted user can have a session object only from before the restriction.
        (0, _) if context.is_restricted() => Err(Error::SessionKeyVoid),
        (0, session) => find_session(context, session),
        (number, []) => {
            let object = context.state.objects.get(ObjectNumber(number)).ok_or(missing)?;
            let seen = may_see(context.state, context.log_in.map(Arc::as_ref), object);
            let mut pins = context.pins.iter().flatten();
            let is_meant = pins.all(|(pinned, pin)| *pinned != number || object.satisfies(*pin));
            if seen && is_meant { Ok(Arc::clone(object)) } else { Err(missing) }
        }
        _ => Err(Error::Malformed),
    }
}

/// Checks the pins of a request whose handler takes an object's number without [`find`].
pub(crate) fn check_pins(context: &Context<'_>) -> Result<(), Error> {
    let holds = context.pins.iter().flatten().all(|(number, pin)| {
        context.state.objects.get(ObjectNumber(*number)).is_some_and(|it| it.satisfies(*pin))
    });
    if holds { Ok(()) } else { Err(Error::KeyHandleInvalid) }
}

fn find_session(context: &Context<'_>, bytes: &[u8]) -> Result<Arc<Object>, Error> {
    let session = own_session_object(context, bytes)?;
    // The state is read again after the pending revocations, because one of them may just have been committed.
    if context.reader.shared().discarded_objects.contains(session.id) {
        return Err(Error::SessionKeyVoid);
    }
    session.check_floor(&context.reader.shared().state.load().state)?;

    if !session.is_cached {
        let (_, id) = session.id;
        context.reader.open_keys().keep_session(id, Arc::clone(&session.object));
    }
    Ok(session.object)
}

/// A session object of the caller's login, which may have been revoked.
pub(crate) struct SessionObject {
    pub(crate) id: SessionObjectId,
    pub(crate) object: Arc<Object>,
    generation: Generation,
    is_cached: bool,
}

impl SessionObject {
    /// Checks that no committed write has destroyed or replaced the object.
    pub(crate) fn check_floor(&self, state: &State) -> Result<(), Error> {
        let (log_in, id) = self.id;
        let floor = state.objects.session_floors.of(log_in, id);
        if self.generation >= floor { Ok(()) } else { Err(Error::SessionKeyVoid) }
    }
}

/// Authenticates a session object of the caller's login, without adding it to the cache.
pub(crate) fn own_session_object(
    context: &Context<'_>,
    bytes: &[u8],
) -> Result<SessionObject, Error> {
    let log_in = context.log_in.ok_or(Error::LogInRequired)?;
    let header = session_header(bytes).ok_or(Error::SessionKeyVoid)?;

    let cached = context.reader.open_keys().session(header.id, bytes);
    let is_cached = cached.is_some();
    let object = cached.map_or_else(|| open_session(context.keyring, log_in, bytes), Ok)?;
    if object.owner() != log_in.user || !session_is_of(&object, log_in) {
        return Err(Error::SessionKeyVoid);
    }
    Ok(SessionObject {
        id: (log_in.id, header.id),
        object,
        generation: header.generation,
        is_cached,
    })
}

/// Like [`find`], but also finds a session object whose revocation is pending here, so that it can be committed at once.
pub(crate) fn find_to_destroy(
    context: &Context<'_>,
    reference: &ObjectReference,
) -> Result<Arc<Object>, Error> {
    if reference.number != 0 || reference.session.is_empty() || context.is_restricted() {
        return find(context, Some(reference), Error::ObjectNotFound);
    }
    let session = own_session_object(context, &reference.session)?;
    session.check_floor(context.state)?;
    Ok(session.object)
}

fn session_header(bytes: &[u8]) -> Option<Header> {
    let range = sealing::fields_of(bytes).ok()?;
    Header::decode(bytes.get(range)?).ok()
}

/// Whether a session object belongs to a login. A cache hit skips the seal's binding to the login,
/// so the login id in the header is checked too.
fn session_is_of(object: &Object, log_in: &LogIn) -> bool {
    object.log_in() == Some(log_in.id)
}

fn open_session(keyring: &Keyring, log_in: &LogIn, bytes: &[u8]) -> Result<Arc<Object>, Error> {
    let opened = keyring.open_session(&log_in.binding(), bytes);
    let opened = opened.map_err(|_error: SealError| Error::SessionKeyVoid)?;
    let object = Object::new(ObjectNumber(0), true, bytes.to_vec());
    let object = object.map_err(|_error: CanonicalError| Error::SessionKeyVoid)?;
    let key = OpenKey::new(&object.header(), opened.plaintext.expose())?;
    object.keep_open(Arc::new(key));
    Ok(Arc::new(object))
}

/// Returns an object's unsealed key, from the cache if possible.
///
/// # Errors
/// [`Error::Internal`] if the state is corrupt; [`Error::MajorityNeeded`] for a strict key without contact.
pub(crate) fn open(context: &Context<'_>, object: &Arc<Object>) -> Result<Arc<OpenKey>, Error> {
    context.check_contact_for(object)?;
    if let Some(key) = object.opened() {
        return Ok(key);
    }

    let is_token = object.number().0 != 0;
    let key = Arc::new(if is_token {
        open_uncached(context.keyring, object)?
    } else {
        OpenKey::new(&object.header(), material(context, object)?.expose())?
    });

    object.keep_open(Arc::clone(&key));
    if is_token {
        context.reader.open_keys().opened(object, &key);
    }
    Ok(key)
}

/// Unseals a token object's key without caching it.
pub(crate) fn open_uncached(keyring: &Keyring, object: &Object) -> Result<OpenKey, Error> {
    if !object.is_sealed() {
        return OpenKey::new(&object.header(), &[]);
    }
    let opened = keyring.open(Purpose::Token, object.bytes());
    let opened = opened.map_err(|_error: SealError| Error::Internal)?;
    if opened.fields != object.header_bytes() {
        return Err(Error::Internal);
    }
    OpenKey::new(&object.header(), opened.plaintext.expose())
}

/// Returns a key's plaintext material, for sealing it under a new header.
pub(crate) fn material(context: &Context<'_>, object: &Object) -> Result<Secret, Error> {
    context.check_contact_for(object)?;
    if !object.is_sealed() {
        return Ok(Secret::from_slice(&[]));
    }
    let opened = match context.log_in {
        Some(log_in) if object.number().0 == 0 => {
            context.keyring.open_session(&log_in.binding(), object.bytes())
        }
        _ => context.keyring.open(Purpose::Token, object.bytes()),
    };
    opened.map(|opened| opened.plaintext).map_err(|_error: SealError| Error::Internal)
}

/// Seals a new token object. An object without secrets stays plain, because the log and snapshots
/// are sealed anyway.
pub(crate) fn seal_token(state: &State, keyring: &Keyring, draft: &Draft) -> Result<Sealed, Error> {
    let (header, material) = encode(state, draft)?;
    let secret = matches!(draft.header.class, ObjectClass::SecretKey | ObjectClass::PrivateKey);
    Ok(if secret {
        let bytes = keyring.seal(Purpose::Token, &header, material.expose());
        Sealed { sealed: true, bytes }
    } else {
        Sealed { sealed: false, bytes: header }
    })
}

/// Seals a new session object for its login.
pub(crate) fn seal_session(
    state: &State,
    keyring: &Keyring,
    log_in: &LogIn,
    draft: &mut Draft,
) -> Result<Vec<u8>, Error> {
    draft.header.log_in = Some(log_in.id);
    let (header, material) = encode(state, draft)?;
    Ok(keyring.seal_session(&log_in.binding(), &header, material.expose()))
}

/// Encodes header and material in a form that the cluster's feature level allows.
fn encode(state: &State, draft: &Draft) -> Result<(Vec<u8>, Secret), Error> {
    // The curve is checked here too, because an unwrapped or replicated key brings its own curve.
    curve::check_allowed(state, &draft.header)?;
    if state.supports(Feature::ShortObjects) {
        Ok((draft.header.encode(Form::Short), Secret::from_slice(draft.material.expose())))
    } else {
        legacy_form::write(draft)
    }
}

pub(crate) fn next_generation(header: &mut Header) {
    header.generation = Generation(header.generation.0.saturating_add(1));
}
