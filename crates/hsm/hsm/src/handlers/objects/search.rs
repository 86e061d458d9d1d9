//! Object searches. They use an index where possible, and long ones move to the thread pool.
//!
//! An unauthenticated caller finds only public objects. Those have their own index, so such a caller cannot force a
//! full scan.

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_protocol::messages::{Answer, FindObjects, Found, FoundObject};
use casemate_protocol::{
    Attribute, AttributeType, Error, ObjectClass, Role, Template, limits as wire,
};

use super::access::{may_see, open_uncached};
use super::readable::{self, Readable};
use crate::limits;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;
use crate::sealing::keyring::Keyring;
use crate::state::State;
use crate::state::login::LogIn;
use crate::state::objects::object::Object;

/// A search in progress.
struct Search {
    state: Arc<State>,
    keyring: Arc<Keyring>,
    log_in: Option<Arc<LogIn>>,
    /// Without contact, a strict key cannot be unsealed.
    has_contact: bool,
    template: Template,
    class: Option<ObjectClass>,
    /// The attributes to return, or `None` for object numbers only.
    wanted: Option<BTreeSet<AttributeType>>,
    /// How many more objects fit into the page.
    remaining: usize,
    /// The last object examined.
    after: u64,
    found: Found,
    bytes: usize,
}

pub(crate) fn find(context: &Context<'_>, request: FindObjects) -> Result<Outcome, Error> {
    let nothing = || Ok(Outcome::answer(Answer::Found(Found::default())));
    let mut template = request.template.unwrap_or_default();
    if template.attributes.len() > wire::TEMPLATE_ENTRIES_MAX {
        return Err(Error::TemplateTooLong);
    }
    if context.log_in.is_none() && !context.state.public_objects() {
        return nothing();
    }

    let class = match template.number(AttributeType::Class) {
        Ok(None) => None,
        // An unknown or malformed class matches nothing.
        Ok(Some(number)) => match ObjectClass::from_number(number) {
            None => return nothing(),
            class => class,
        },
        Err(_) => return nothing(),
    };

    // Duplicates are dropped, so that they cannot multiply the work per object.
    let mut seen = BTreeSet::new();
    template.attributes.retain(|entry| seen.insert((entry.number, entry.value.clone())));

    let numbers = request.attributes.is_empty();
    let known = request.attributes.into_iter().filter_map(AttributeType::from_number);
    let page = if numbers { wire::FIND_PAGE_MAX } else { wire::FIND_PAGE_MAX / 10 };
    let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
    let mut search = Search {
        state: Arc::clone(context.state),
        keyring: Arc::clone(context.keyring),
        log_in: context.log_in.map(Arc::clone),
        has_contact: context.contact.is_held(),
        template,
        class,
        wanted: (!numbers).then(|| known.collect()),
        remaining: if limit == 0 { page } else { limit.min(page) },
        after: request.after,
        found: Found::default(),
        bytes: 0,
    };

    if !search.may_unseal() && search.scan(limits::SEARCHED_IN_PLACE) {
        return Ok(Outcome::answer(Answer::Found(search.found)));
    }
    Ok(Outcome::offload(move || {
        search.scan(usize::MAX);
        Outcome::answer(Answer::Found(search.found))
    }))
}

impl Search {
    /// Examines up to `limit` more objects, and returns whether the page is finished.
    fn scan(&mut self, limit: usize) -> bool {
        let state = Arc::clone(&self.state);
        let template = &self.template;
        let class = self.class;
        let after = self.after;
        let candidates = match self.log_in {
            Some(_) => state.objects.candidates(template, class, after),
            None => state.objects.public_candidates(template, class, after),
        };

        for (examined, object) in candidates.enumerate() {
            if examined == limit {
                return false;
            }
            self.after = object.number().0;
            if !may_see(&state, self.log_in.as_deref(), object) || !self.matches(object) {
                continue;
            }

            if self.remaining == 0 || self.bytes > wire::FRAME_BYTES_MAX / 2 {
                self.found.more = true;
                return true;
            }
            self.remaining = self.remaining.saturating_sub(1);
            self.found.fingerprints.push(object.fingerprint());
            if let Some(wanted) = &self.wanted {
                self.bytes = self.bytes.saturating_add(object.bytes().len());
                self.found.objects.push(self.describe(object, wanted));
            } else {
                self.found.numbers.push(object.number().0);
            }
        }
        true
    }

    /// Whether the search can have to unseal keys, which is too slow for a worker.
    fn may_unseal(&self) -> bool {
        let class = self.class.unwrap_or(ObjectClass::PrivateKey);
        let mut attributes = self.template.attributes.iter().filter_map(|it| it.attribute().ok());
        attributes.any(|attribute| attribute.may_need_key(class))
    }

    /// Whether the caller can read every attribute of the template from an object.
    fn matches(&self, object: &Object) -> bool {
        if self.template.attributes.is_empty() {
            return true;
        }

        // A key is unsealed only if everything else matches.
        let (header, log_in) = (object.header(), self.log_in.as_deref());
        let mut in_key = Vec::new();
        for entry in &self.template.attributes {
            match readable::locate(&self.state, log_in, (object, &header), entry.number) {
                Ok(Readable::Value(value)) if value == entry.value => {}
                Ok(Readable::InKey(attribute)) => in_key.push((attribute, &entry.value)),
                Ok(Readable::Value(_)) | Err(_) => return false,
            }
        }
        if in_key.is_empty() {
            return true;
        }
        if !self.has_contact && self.state.needs_contact_for(object) {
            return false;
        }

        open_uncached(&self.keyring, object).is_ok_and(|key| {
            in_key.into_iter().all(|(attribute, wanted)| {
                readable::of_key(&key, attribute).is_some_and(|value| value.expose() == wanted)
            })
        })
    }

    fn describe(&self, object: &Object, wanted: &BTreeSet<AttributeType>) -> FoundObject {
        let header = object.header();
        let admin = self.log_in.as_ref().is_some_and(|log_in| log_in.role == Role::Admin);
        let mut template = Template::default();
        let shown = |attribute: &&AttributeType| !admin || **attribute == AttributeType::Label;
        for &attribute in wanted.iter().filter(shown) {
            let value = if attribute == AttributeType::SharedUsers {
                header.shared_names(&self.state.users)
            } else {
                header.visible(object.number(), attribute)
            };
            if let Some(value) = value {
                template.set(Attribute::new(attribute, value));
            }
        }

        let owner = self.state.users.get(object.owner()).map(|user| user.name.to_string());
        FoundObject {
            number: object.number().0,
            attributes: Some(template),
            owner: owner.unwrap_or_default(),
        }
    }
}
