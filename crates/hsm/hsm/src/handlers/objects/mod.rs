//! Requests that create, copy, modify, read and destroy objects.
//!
//! [`access`] decides who may see and unseal an object, [`readable`] what they can read of it, and [`search`] finds objects. Their representation and
//! attribute rules are in [`crate::state::objects`], the replicated writes in [`crate::commands::objects`], and the use
//! of keys in [`crate::handlers::operations`].
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "variants of other families, including future ones, are all handled alike"
)]

pub(crate) mod access;
pub(crate) mod header;
mod readable;
pub(crate) mod search;
pub(crate) mod sharing;

use std::sync::Arc;

use casemate_protocol::canonical::Writer;
use casemate_protocol::identity::{Generation, ObjectId, ObjectNumber};
use casemate_protocol::messages::{
    Answer, AttributeAnswer, Attributes, Empty, GetAttributes, MadeObject, MadePair,
    ObjectAndTemplate, ObjectReference, Reply,
};
use casemate_protocol::{
    Attribute, AttributeType, Error, ObjectClass, Role, Template, limits as wire,
};
use prost::Message as _;

use self::readable::Readable;
use super::key_use;
use crate::commands::Change;
use crate::commands::objects::{ObjectCommand, Sealed, complete_answer};
use crate::limits;
use crate::permissions::{Action, Asker, permits};
use crate::runtime::authority::Authority;
use crate::runtime::context::Context;
use crate::runtime::outcome::{Answered, Outcome};
use crate::sealing::keyring::Keyring;
use crate::state::State;
use crate::state::features::Feature;
use crate::state::login::LogIn;
use crate::state::objects::material::Draft;
use crate::state::objects::object::{Header, Object};
use crate::state::objects::rules::{self, Function, Modifier, check_transition};
use crate::state::objects::session_floors::DESTROYED;

/// Seals new objects for the caller, and returns or proposes them. It owns its data, so it can move to the thread pool.
pub(crate) struct ObjectFactory {
    authority: Authority,
    keyring: Arc<Keyring>,
    log_in: Option<Arc<LogIn>>,
}

impl ObjectFactory {
    pub(crate) fn new(context: &Context<'_>) -> Self {
        let keyring = Arc::clone(context.keyring);
        Self { authority: context.author(), keyring, log_in: context.log_in.map(Arc::clone) }
    }

    /// Seals a new session object.
    fn session(&self, mut draft: Draft) -> Result<MadeObject, Error> {
        let log_in = self.log_in.as_ref().ok_or(Error::LogInRequired)?;
        let reader = &self.authority.reader;
        if reader.state().supports(Feature::DestroyedRanges) {
            draft.header.id = reader.shared().session_ids.next(log_in.id, &draft.header);
        }
        self.seal_session(draft)
    }

    fn seal_session(&self, mut draft: Draft) -> Result<MadeObject, Error> {
        let log_in = self.log_in.as_ref().ok_or(Error::LogInRequired)?;
        if draft.header.flags.has(AttributeType::NeedsMajority) {
            self.authority.reader.state().expect(Feature::Majority)?;
        }
        let state = self.authority.reader.state();
        let session = access::seal_session(&state, &self.keyring, log_in, &mut draft)?;
        let attributes = draft.header.all_visible(ObjectNumber(0));
        let object = ObjectReference { number: 0, session: session.into() };
        Ok(MadeObject { object: Some(object), attributes: Some(attributes), fingerprint: 0 })
    }

    fn token(&self, draft: &Draft) -> Result<Sealed, Error> {
        access::seal_token(&self.authority.reader.state(), &self.keyring, draft)
    }

    /// Creates one object. A session object goes straight to the client, and a token object through the log.
    pub(crate) fn one(self, draft: Draft) -> Result<Outcome, Error> {
        check_size(&draft)?;
        if !draft.header.flags.has(AttributeType::Token) {
            return Ok(Outcome::answer(Answer::Made(self.session(draft)?)));
        }
        let change = ObjectCommand::Create(self.token(&draft)?);
        Ok(self.authority.propose(Action::ManageObjects, Change::Objects(change)))
    }

    /// Like [`ObjectFactory::one`], for a reply that also contains `rest`.
    pub(crate) fn one_with(self, draft: Draft, rest: Answer) -> Result<Outcome, Error> {
        check_size(&draft)?;
        if !draft.header.flags.has(AttributeType::Token) {
            return Ok(Outcome::answer(complete_answer(
                Some(rest),
                Answer::Made(self.session(draft)?),
            )));
        }
        let change = ObjectCommand::Create(self.token(&draft)?);
        Ok(self.propose_with(Action::ManageObjects, change, rest, draft.header.id))
    }

    /// Proposes a change to the object `id`, whose reply combines `rest` with the result of `apply`.
    fn propose_with(
        mut self,
        action: Action,
        change: ObjectCommand,
        rest: Answer,
        id: ObjectId,
    ) -> Outcome {
        let reader = self.authority.reader.clone();
        let kept = Reply::new(rest.clone());
        if reader.state().supports(Feature::CompleteReplies)
            && kept.encoded_len() <= limits::REST_BYTES_MAX
            && let Some(request) = &mut self.authority.request
        {
            request.rest = kept.answer;
        }

        self.authority.propose_with(action, Change::Objects(change), move |mut reply| {
            reply.answer = reply.answer.map(|made| match &made {
                // An earlier attempt created a different object, to which this attempt's `rest` does not belong.
                Answer::Made(object) if is_another(&reader.state(), object, id) => {
                    Answer::Error(Error::RequestTooOld.into())
                }
                _ => complete_answer(Some(rest), made),
            });
            Answered::new(reply)
        })
    }

    /// Creates a key pair. One half may be a session object and the other a token object.
    pub(crate) fn pair(self, public: Draft, private: Draft) -> Result<Outcome, Error> {
        check_size(&public)?;
        check_size(&private)?;

        let token = |draft: &Draft| draft.header.flags.has(AttributeType::Token);
        match (token(&public), token(&private)) {
            (true, true) => {
                let public = self.token(&public)?;
                let private = self.token(&private)?;
                let change = Change::Objects(ObjectCommand::CreatePair(public, private));
                Ok(self.authority.propose(Action::ManageObjects, change))
            }
            (false, false) => {
                let public = Some(self.session(public)?);
                let private = Some(self.session(private)?);
                Ok(Outcome::answer(Answer::PairMade(MadePair { public, private })))
            }
            (true, false) => {
                let private = Some(self.session(private)?);
                self.one_with(public, Answer::PairMade(MadePair { public: None, private }))
            }
            (false, true) => {
                let public = Some(self.session(public)?);
                self.one_with(private, Answer::PairMade(MadePair { public, private: None }))
            }
        }
    }
}

/// Whether the reply names a token object other than `id`.
fn is_another(state: &State, made: &MadeObject, id: ObjectId) -> bool {
    let number = made.object.as_ref().map_or(0, |object| object.number);
    let object = state.objects.get(ObjectNumber(number));
    number != 0 && object.is_none_or(|object| object.header().id != id)
}

fn check_size(draft: &Draft) -> Result<(), Error> {
    let bytes = draft.header.attributes.iter().map(|(_, value)| value.len()).sum::<usize>();
    if bytes > wire::OBJECT_BYTES_MAX { Err(Error::ObjectTooLarge) } else { Ok(()) }
}

pub(crate) fn create(context: &Context<'_>, template: &Template) -> Result<Outcome, Error> {
    template.check()?;
    let class = template
        .class()?
        .ok_or_else(|| Error::TemplateIncomplete(AttributeType::Class.number()))?;
    let key_type = template.key_type()?;
    if class.is_key() && key_type.is_none() {
        return Err(Error::TemplateIncomplete(AttributeType::KeyType.number()));
    }
    let key_type = key_type.filter(|_| class.is_key());
    let secret_class = class == ObjectClass::SecretKey;
    if key_type.is_some_and(|key_type| key_type.is_secret() != secret_class) {
        return Err(Error::TemplateInconsistent(AttributeType::KeyType.number()));
    }

    let header = header::header(context, template, Function::Create, class, key_type)?;
    let template = template.clone();
    let factory = ObjectFactory::new(context);
    let finish = move || {
        let mut draft = Draft::created(header, &template)?;
        draft.set_computed_attributes(None, casemate_protocol::Mechanism::RsaPkcs);
        factory.one(draft)
    };

    // Validating an asymmetric key takes as long as a hundred other requests.
    if matches!(class, ObjectClass::PrivateKey | ObjectClass::PublicKey) {
        return Ok(Outcome::offload(move || finish().into()));
    }
    finish()
}

pub(crate) fn copy(context: &Context<'_>, request: &ObjectAndTemplate) -> Result<Outcome, Error> {
    let object = access::find(context, request.object.as_ref(), Error::ObjectNotFound)?;
    require_owner(context, &object)?;
    if object.has_quorum() {
        return Err(Error::QuorumKeyConfined);
    }

    let template = request.template.clone().unwrap_or_default();
    let old = object.header();
    let mut header = rules::changed(&old, &template)?;
    check_transition(&old, &header, Modifier::Copier)?;

    // A copy is not shared, or unsharing the original would not end a user's access.
    header.shared_with.clear();
    // A copy does not inherit an admin's exemption, so that withdrawing the exemption leaves no
    // exempt key behind.
    header.flags.set(AttributeType::WithoutMajority, false);
    let fresh =
        header::header(context, &Template::default(), Function::Create, old.class, old.key_type)?;
    header.id = fresh.id;
    header.generation = Generation(1);
    header.log_in = None;

    let material = access::material(context, &object)?;
    ObjectFactory::new(context).one(Draft { header, material })
}

fn require_owner(context: &Context<'_>, object: &Object) -> Result<(), Error> {
    let log_in = context.log_in.ok_or(Error::LogInRequired)?;
    if object.owner() == log_in.user { Ok(()) } else { Err(Error::NotOwner) }
}

pub(super) fn check_destroyable(context: &Context<'_>, object: &Object) -> Result<(), Error> {
    require_owner(context, object)?;
    if object.has(AttributeType::Destroyable) { Ok(()) } else { Err(Error::ActionProhibited) }
}

pub(crate) fn destroy(
    context: &Context<'_>,
    reference: &ObjectReference,
) -> Result<Outcome, Error> {
    let object = access::find_to_destroy(context, reference)?;
    check_destroyable(context, &object)?;

    let Some(log_in) = object.log_in() else {
        let change = Change::Objects(ObjectCommand::Destroy { number: object.number() });
        return Ok(context.propose(Action::ManageObjects, change));
    };

    let cannot_replicate = context.serves_isolated() && !object.has(AttributeType::NeedsMajority);
    if !needs_revocation(&object) || cannot_replicate {
        return Ok(Outcome::answer(Answer::Done(Empty {})));
    }
    let change =
        ObjectCommand::SessionFloor { log_in, object: object.header().id, floor: DESTROYED };
    Ok(context.propose(Action::ManageObjects, Change::Objects(change)))
}

/// Whether a session object's old blob is worth stealing, so that its revocation is replicated.
/// Other objects avoid that write.
///
/// An isolated HSM cannot replicate, yet applications destroy session keys constantly. So a blob
/// that is destroyed on an isolated HSM stays valid as long as its login.
pub(super) fn needs_revocation(object: &Object) -> bool {
    object.has(AttributeType::Sensitive) || object.has(AttributeType::AlwaysAuthenticate)
}

pub(crate) fn set_attributes(
    context: &Context<'_>,
    request: &ObjectAndTemplate,
) -> Result<Outcome, Error> {
    let role = context.log_in.map(|log_in| log_in.role);
    let (modifier, action) = if role == Some(Role::Admin) {
        (Modifier::Admin, Action::TrustKeys)
    } else {
        (Modifier::Owner, Action::ManageObjects)
    };
    permits(Asker::from(role), action)?;

    let object = access::find(context, request.object.as_ref(), Error::ObjectNotFound)?;
    if modifier == Modifier::Owner {
        require_owner(context, &object)?;
    }
    // Another user's private data cannot be changed at all: setting the current value would
    // succeed, and so confirm a guess.
    if access::is_foreign_data(context.state, context.log_in.map(Arc::as_ref), &object) {
        return Err(Error::NotOwner);
    }

    let template = request.template.clone().unwrap_or_default();
    let old = object.header();
    let mut header = rules::changed(&old, &template)?;
    if context.state.supports(Feature::FormerTrust) {
        rules::note_former_trust(&old, &mut header);
    }
    check_transition(&old, &header, modifier)?;

    // An older HSM would reject this change when applying it, and its replica would diverge.
    let value = AttributeType::Value;
    if old.value(value) != header.value(value) && !context.state.supports(Feature::MutableData) {
        return Err(Error::AttributeReadOnly(value.number()));
    }

    access::next_generation(&mut header);
    let material = access::material(context, &object)?;
    let revokes_old_blob = old.flags.has(AttributeType::Extractable)
        && !header.flags.has(AttributeType::Extractable)
        || !old.flags.has(AttributeType::Sensitive) && header.flags.has(AttributeType::Sensitive)
        || needs_revocation(&object);
    let draft = Draft { header, material };
    check_size(&draft)?;

    let Some(log_in) = object.log_in() else {
        let object_sealed = access::seal_token(context.state, context.keyring, &draft)?;
        let change = ObjectCommand::Replace { number: object.number(), object: object_sealed };
        return Ok(context.author().propose(action, Change::Objects(change)));
    };

    let id = draft.header.id;
    let floor = draft.header.generation;
    let factory = ObjectFactory::new(context);
    let made = factory.seal_session(draft)?;
    if !revokes_old_blob {
        return Ok(Outcome::answer(Answer::Made(made)));
    }
    let change = ObjectCommand::SessionFloor { log_in, object: id, floor };
    Ok(factory.propose_with(action, change, Answer::Made(made), id))
}

pub(crate) fn get_attributes(
    context: &Context<'_>,
    request: &GetAttributes,
) -> Result<Answer, Error> {
    if request.attributes.len() > wire::TEMPLATE_ENTRIES_MAX {
        return Err(Error::TemplateTooLong);
    }
    let object = access::find(context, request.object.as_ref(), Error::ObjectNotFound)?;
    let header = object.header();

    let mut attributes = Vec::with_capacity(request.attributes.len());
    if request.attributes.is_empty() {
        let shared = header.shared_names(&context.state.users);
        let shared = shared.map(|names| Attribute::new(AttributeType::SharedUsers, names));
        let all = header.all_visible(object.number()).attributes.into_iter().chain(shared);
        let log_in = context.log_in.map(Arc::as_ref);
        let all =
            all.filter(|entry| !access::conceals(context.state, log_in, &object, entry.number));
        attributes.extend(all.map(|entry| AttributeAnswer {
            number: entry.number,
            value: entry.value,
            error: None,
        }));
    }

    for &number in &request.attributes {
        let found = get_attribute(context, &object, &header, number);
        let (value, error) = match found {
            Ok(value) => (value, None),
            Err(error) => (Vec::new(), Some(error.into())),
        };
        attributes.push(AttributeAnswer { number, value, error });
    }

    Ok(Answer::Attributes(Attributes { attributes, fingerprint: object.fingerprint() }))
}

pub(crate) fn size(context: &Context<'_>, reference: &ObjectReference) -> Result<Answer, Error> {
    let object = access::find(context, Some(reference), Error::ObjectNotFound)?;
    if access::is_foreign_data(context.state, context.log_in.map(Arc::as_ref), &object) {
        return Err(Error::NotOwner);
    }
    Ok(Answer::Number(u64::try_from(object.bytes().len()).unwrap_or(u64::MAX)))
}

fn get_attribute(
    context: &Context<'_>,
    object: &Arc<Object>,
    header: &Header,
    number: u64,
) -> Result<Vec<u8>, Error> {
    let log_in = context.log_in.map(Arc::as_ref);
    let attribute = match readable::locate(context.state, log_in, (object, header), number)? {
        Readable::Value(value) => return Ok(value),
        Readable::InKey(attribute) => attribute,
    };

    let value = readable::of_key(&*access::open(context, object)?, attribute);
    let value = value.ok_or(Error::AttributeTypeInvalid(number))?;
    if attribute.is_key_material(header.class) {
        key_use::count_reading(context, object);
    }
    Ok(value.expose().to_vec())
}

/// Writes the key's id and generation, to which the state of a multi-part operation is bound.
pub(crate) fn binding(object: &Object, writer: &mut Writer) {
    let header = object.header();
    writer.fixed(header.id.as_bytes()).u64(header.generation.0);
}
