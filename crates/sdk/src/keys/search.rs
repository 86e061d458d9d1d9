//! Searching token objects.

use casemate_protocol::limits::FIND_PAGE_MAX;
use casemate_protocol::messages::{Answer, Ask, FindObjects};

use crate::{
    AttributeType, Attributes, Client, Error, Object, ObjectClass, PrivateKey, PublicKey, Refusal,
    Result, SecretKey,
};

/// A paged search of token objects, in the order of their references.
#[derive(Debug)]
pub struct Search {
    filter: Attributes,
    wanted: Vec<u64>,
    after: u64,
    done: bool,
}

/// One result of a [`Search`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Found {
    /// The object.
    pub object: Object,
    /// The readable attributes among those requested.
    pub attributes: Attributes,
    /// The owner's name; empty unless attributes were requested.
    pub owner: String,
}

impl Search {
    /// Searches for the visible objects that have every attribute of `filter`.
    #[must_use]
    pub fn new(filter: Attributes) -> Self {
        let done = filter.flag(AttributeType::Token) == Some(false);
        Self { filter, wanted: Vec::new(), after: 0, done }
    }

    /// Resumes after the object with this reference.
    #[must_use]
    pub fn after(self, reference: u64) -> Self {
        Self { after: reference, ..self }
    }

    /// Also returns these attributes and the owner of each object.
    #[must_use]
    pub fn with_attributes(self, wanted: &[AttributeType]) -> Self {
        Self { wanted: wanted.iter().map(|attribute| attribute.number()).collect(), ..self }
    }

    /// Whether the last page has been returned.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.done
    }

    /// Fetches up to `max` objects. A shorter page is not necessarily the last.
    ///
    /// # Errors
    /// If the HSM rejects the filter.
    pub fn next_page(&mut self, client: &Client, max: usize) -> Result<Vec<Found>> {
        if self.done || max == 0 {
            return Ok(Vec::new());
        }
        let request = FindObjects {
            template: Some(self.filter.clone().into_wire()),
            after: self.after,
            limit: max.min(FIND_PAGE_MAX) as u64,
            attributes: self.wanted.clone(),
        };
        let Answer::Found(page) = client.call(Ask::FindObjects(request))? else {
            return Err(Error::UnexpectedReply);
        };
        let bare = page.numbers.into_iter().map(|number| (number, None, String::new()));
        let full = page.objects.into_iter().map(|it| (it.number, it.attributes, it.owner));
        let (mut found, mut fingerprints) = (Vec::new(), page.fingerprints.into_iter());
        for (number, attributes, owner) in bare.chain(full) {
            self.after = number;
            let attributes = Attributes(attributes.unwrap_or_default());
            let object = Object::with_fingerprint(number, fingerprints.next().unwrap_or_default());
            found.push(Found { object, attributes, owner });
        }
        self.done = !page.more || found.is_empty();
        Ok(found)
    }
}

/// Search.
impl Client {
    /// Returns all visible token objects that have every attribute of `filter`.
    ///
    /// # Errors
    /// If the HSM rejects the filter.
    pub fn find(&self, filter: Attributes) -> Result<Vec<Object>> {
        let (mut search, mut objects) = (Search::new(filter), Vec::new());
        while !search.is_done() {
            objects.extend(search.next_page(self, FIND_PAGE_MAX)?.into_iter().map(|it| it.object));
        }
        Ok(objects)
    }

    /// Counts the objects that [`find`](Self::find) returns.
    ///
    /// # Errors
    /// If the HSM rejects the filter.
    pub fn count(&self, filter: Attributes) -> Result<usize> {
        Ok(self.find(filter)?.len())
    }

    /// Finds the only symmetric key with this label.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`] or [`Error::AmbiguousLabel`].
    pub fn find_secret_key(&self, label: &str) -> Result<SecretKey> {
        self.find_one(ObjectClass::SecretKey, label).map(SecretKey::from_object)
    }

    /// Finds the only private key with this label.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`] or [`Error::AmbiguousLabel`].
    pub fn find_private_key(&self, label: &str) -> Result<PrivateKey> {
        self.find_one(ObjectClass::PrivateKey, label).map(PrivateKey::from_object)
    }

    /// Finds the only public key with this label.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`] or [`Error::AmbiguousLabel`].
    pub fn find_public_key(&self, label: &str) -> Result<PublicKey> {
        self.find_one(ObjectClass::PublicKey, label).map(PublicKey::from_object)
    }

    fn find_one(&self, class: ObjectClass, label: &str) -> Result<Object> {
        match self.find(Attributes::new().class(class).label(label))?.as_slice() {
            [] => Err(Refusal::ObjectNotFound.into()),
            [object] => Ok(object.clone()),
            _ => Err(Error::AmbiguousLabel(label.to_owned())),
        }
    }
}
