//! Searching token objects.

use std::sync::Arc;

use casemate_protocol::limits::FIND_PAGE_MAX;
use casemate_protocol::messages::{Answer, Ask, FindObjects, MadeObject};

use super::search_order::{Passes, Relation};
use crate::{
    ATTRIBUTES, AttributeType, Attributes, Buffer, Client, Error, KeyInfo, Object, ObjectClass,
    PrivateKey, PublicKey, Refusal, Result, Role, SecretKey,
};

/// A paged search of token objects, by default in the order of their references.
#[derive(Debug)]
pub struct Search {
    filter: Attributes,
    wanted: Arc<[u64]>,
    /// Whether the results omit the value of a data object, which may be a secret.
    omits_data: bool,
    after: u64,
    done: bool,
    /// Set if the user's own objects come first.
    passes: Option<Passes>,
    /// How many objects this pass has left out. Pages grow with it, so that few requests get past many of them.
    skipped: usize,
    stamp: Stamp,
}

/// What the pages of a search say about the state that they were read from.
#[derive(Debug, PartialEq, Eq)]
enum Stamp {
    Unwanted,
    /// No page has arrived yet.
    Wanted,
    /// Every page has this stamp.
    Common(Vec<u8>),
    /// The pages differ, or an HSM gave none.
    Missing,
}

impl Stamp {
    fn add_page(&mut self, stamp: Vec<u8>) {
        match self {
            Self::Unwanted => {}
            Self::Wanted if !stamp.is_empty() => *self = Self::Common(stamp),
            Self::Common(common) if *common == stamp => {}
            Self::Wanted | Self::Common(_) | Self::Missing => *self = Self::Missing,
        }
    }
}

/// One result of a [`Search`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Found {
    /// The object.
    pub object: Object,
    /// The readable attributes among those requested.
    pub attributes: Attributes,
    /// The owner's name; may be empty unless attributes were requested.
    pub owner: String,
    requested: Arc<[u64]>,
}

impl Found {
    /// What [`Client::attribute_values`] would have returned at the time of the search. `None` if that
    /// takes the HSM: for an attribute that was not requested, key material, and what is computed from it.
    #[must_use]
    pub fn attribute_values(&self, numbers: &[u64]) -> Option<Vec<Result<Buffer, Refusal>>> {
        // An admin gets only the label.
        let class = self.attributes.object_class()?;
        numbers.iter().map(|&number| self.attribute_value(class, number)).collect()
    }

    /// What [`Client::key_info`] would have returned at the time of the search, if this is a key and the search has
    /// [asked](Search::with_key_info) for that.
    #[must_use]
    pub fn key_info(&self) -> Option<KeyInfo> {
        let is_requested = |it: &AttributeType| self.requested.contains(&it.number());
        KeyInfo::of(&self.attributes)
            .filter(|_| KeyInfo::attribute_types().iter().all(is_requested))
    }

    /// Describes a new key by the attributes in the HSM's reply. An HSM of release 0.10 sends none for a token key.
    pub(super) fn of_new_key(made: Option<MadeObject>) -> Result<Self> {
        let attributes = made.as_ref().and_then(|made| made.attributes.clone());
        let requested = if attributes.is_some() { public_numbers(&[]) } else { Arc::default() };
        let attributes = Attributes(attributes.unwrap_or_default());
        Ok(Self { object: Object::from_wire(made)?, attributes, owner: String::new(), requested })
    }

    fn attribute_value(&self, class: ObjectClass, number: u64) -> Option<Result<Buffer, Refusal>> {
        if let Some((_, value)) = self.attributes.iter().find(|entry| entry.0 == number) {
            return Some(Ok(value.to_vec().into()));
        }

        let is_withheld = |attribute| {
            (class, attribute) == (ObjectClass::Data, AttributeType::Value)
                || super::objects::needs_key_material(class, attribute)
        };
        let is_absent = self.requested.contains(&number)
            && !AttributeType::from_number(number).is_some_and(is_withheld);
        is_absent.then_some(Err(Refusal::AttributeTypeInvalid(number)))
    }
}

impl Search {
    /// Searches for the visible objects that have every attribute of `filter`.
    #[must_use]
    pub fn new(filter: Attributes) -> Self {
        let done = filter.flag(AttributeType::Token) == Some(false);
        Self {
            filter,
            wanted: Arc::default(),
            omits_data: false,
            after: 0,
            done,
            passes: None,
            skipped: 0,
            stamp: Stamp::Unwanted,
        }
    }

    /// Returns a crypto user's own objects first, then those shared with the user, then other users' public ones.
    #[must_use]
    pub fn own_first(self) -> Self {
        Self { passes: Some(Passes::default()), ..self }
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

    /// Also returns the attributes for [`Found::key_info`].
    #[must_use]
    pub fn with_key_info(self) -> Self {
        self.with_attributes(&KeyInfo::attribute_types())
    }

    /// Also returns every attribute that holds no secret, for [`Found::attribute_values`]. `unknown`
    /// has the `CKA_*` numbers of further ones, which a newer HSM may know.
    #[must_use]
    pub fn with_public_attributes(self, unknown: &[u64]) -> Self {
        Self { wanted: public_numbers(unknown), omits_data: true, ..self }
    }

    /// Also asks for the [`stamp`](Self::stamp).
    #[must_use]
    pub fn with_stamp(self) -> Self {
        Self { stamp: Stamp::Wanted, ..self }
    }

    /// Identifies the state of the objects, whatever the filter. While another search of this client has the same stamp,
    /// the results of this one are still current. `None` if the objects changed between its pages, or an HSM is too old.
    #[must_use]
    pub fn stamp(&self) -> Option<&[u8]> {
        if let Stamp::Common(stamp) = &self.stamp { Some(stamp) } else { None }
    }

    /// Whether the last page has been returned.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.done
    }

    /// Fetches up to `max` objects. A shorter or empty page is not necessarily the last.
    ///
    /// # Errors
    /// If the HSM rejects the filter.
    pub fn next_page(&mut self, client: &Client, max: usize) -> Result<Vec<Found>> {
        Ok(self.next_ranked(client, max)?.into_iter().map(|(_, found)| found).collect())
    }

    fn next_ranked(&mut self, client: &Client, max: usize) -> Result<Vec<(Relation, Found)>> {
        if self.done || max == 0 {
            return Ok(Vec::new());
        }
        let login = client.transport.logged_in();
        let ranks = self.passes.is_some() || !client.public_objects;
        let user = login.as_ref().filter(|it| ranks && it.role == Role::CryptoUser);
        let shared = AttributeType::SharedUsers;
        let adds_shared = user.is_some() && !self.wanted.contains(&shared.number());
        let limit = max.max(self.skipped).min(FIND_PAGE_MAX);
        let (page, mut more) = self.fetch(client, limit, adds_shared.then_some(shared))?;
        let mut kept = Vec::new();
        for mut found in page {
            if kept.len() == max {
                more = true;
                break;
            }
            let relation = match (user, &login) {
                (Some(it), _) => {
                    Relation::of(&it.user, &found.owner, &found.attributes.shared_users())
                }
                (None, Some(_)) => Relation::Own,
                (None, None) if client.public_objects => Relation::Own,
                (None, None) => Relation::Public,
            };
            let is_hidden = relation == Relation::Public && !client.public_objects;
            let before =
                std::mem::replace(&mut self.after, found.object.reference().unwrap_or_default());
            if is_hidden || self.passes.as_mut().is_some_and(|it| !it.takes(relation, before)) {
                self.skipped = self.skipped.saturating_add(1);
                continue;
            }
            if adds_shared {
                found.attributes = found.attributes.without(shared);
            }
            kept.push((relation, found));
        }
        if !more {
            let next = self.passes.as_mut().and_then(Passes::begin_next);
            (self.done, self.after, self.skipped) = (next.is_none(), next.unwrap_or_default(), 0);
        }
        Ok(kept)
    }

    /// Returns the HSM's next page, and whether more follow.
    fn fetch(
        &mut self,
        client: &Client,
        limit: usize,
        also: Option<AttributeType>,
    ) -> Result<(Vec<Found>, bool)> {
        let stamped = matches!(self.stamp, Stamp::Wanted | Stamp::Common(_));
        let request = FindObjects {
            template: Some(self.filter.clone().into_wire()),
            after: self.after,
            limit: limit as u64,
            attributes: self
                .wanted
                .iter()
                .copied()
                .chain(also.map(AttributeType::number))
                .collect(),
            stamped,
        };
        let page = match client.call(Ask::FindObjects(request)) {
            Ok(Answer::Found(page)) => page,
            // An HSM of release 0.10 rejects the field, which it does not know.
            Err(Error::Refused(Refusal::Malformed)) if stamped => {
                self.stamp = Stamp::Missing;
                return self.fetch(client, limit, also);
            }
            Ok(_) => return Err(Error::UnexpectedReply),
            Err(error) => return Err(error),
        };
        self.stamp.add_page(page.stamp);

        let bare = page.numbers.into_iter().map(|number| (number, None, String::new()));
        let full = page.objects.into_iter().map(|it| (it.number, it.attributes, it.owner));
        let (mut found, mut fingerprints) = (Vec::new(), page.fingerprints.into_iter());
        for (number, attributes, owner) in bare.chain(full) {
            let attributes = Attributes(attributes.unwrap_or_default());
            let attributes = if self.omits_data { without_data(attributes) } else { attributes };
            let object = Object::with_fingerprint(number, fingerprints.next().unwrap_or_default());
            found.push(Found { object, attributes, owner, requested: Arc::clone(&self.wanted) });
        }
        let more = page.more && !found.is_empty();
        Ok((found, more))
    }
}

fn public_numbers(unknown: &[u64]) -> Arc<[u64]> {
    ATTRIBUTES
        .iter()
        .map(|row| row.attribute.number())
        .chain(unknown.iter().copied())
        .collect()
}

/// Removes the value of a data object, which may be a secret.
fn without_data(attributes: Attributes) -> Attributes {
    let is_data = attributes.object_class() == Some(ObjectClass::Data);
    if is_data { attributes.without(AttributeType::Value) } else { attributes }
}

/// Search.
impl Client {
    /// Returns all visible token objects that have every attribute of `filter`, [the user's own first](Search::own_first).
    ///
    /// # Errors
    /// If the HSM rejects the filter.
    pub fn find(&self, filter: Attributes) -> Result<Vec<Object>> {
        let found = self.search_all(Search::new(filter).own_first())?;
        Ok(found.into_iter().map(|(_, object)| object).collect())
    }

    fn search_all(&self, mut search: Search) -> Result<Vec<(Relation, Object)>> {
        let mut objects = Vec::new();
        while !search.is_done() {
            let page = search.next_ranked(self, FIND_PAGE_MAX)?;
            objects.extend(page.into_iter().map(|(relation, found)| (relation, found.object)));
        }
        Ok(objects)
    }

    /// Reads of one object what a search [with public attributes](Search::with_public_attributes)
    /// returns, except the owner.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`].
    pub fn public_attributes(&self, object: &Object, unknown: &[u64]) -> Result<Found> {
        let attributes = self.attributes(object, &[])?;
        // From an admin, the HSM conceals a data object's content, which must not count as absent.
        let is_concealed = attributes.object_class() == Some(ObjectClass::Data)
            && attributes.bytes(AttributeType::Application).is_none();
        let requested = if is_concealed { Arc::default() } else { public_numbers(unknown) };
        let attributes = without_data(attributes);
        Ok(Found { object: object.clone(), attributes, owner: String::new(), requested })
    }

    /// Counts the objects that [`find`](Self::find) returns.
    ///
    /// # Errors
    /// If the HSM rejects the filter.
    pub fn count(&self, filter: Attributes) -> Result<usize> {
        Ok(self.search_all(Search::new(filter))?.len())
    }

    /// Finds the only symmetric key with this label. The user's own takes precedence over those of others.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`] or [`Error::AmbiguousLabel`].
    pub fn find_secret_key(&self, label: &str) -> Result<SecretKey> {
        self.find_one(ObjectClass::SecretKey, label).map(SecretKey::from_object)
    }

    /// Finds the only private key with this label. The user's own takes precedence over those of others.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`] or [`Error::AmbiguousLabel`].
    pub fn find_private_key(&self, label: &str) -> Result<PrivateKey> {
        self.find_one(ObjectClass::PrivateKey, label).map(PrivateKey::from_object)
    }

    /// Finds the only public key with this label. The user's own takes precedence over those of others.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`] or [`Error::AmbiguousLabel`].
    pub fn find_public_key(&self, label: &str) -> Result<PublicKey> {
        self.find_one(ObjectClass::PublicKey, label).map(PublicKey::from_object)
    }

    fn find_one(&self, class: ObjectClass, label: &str) -> Result<Object> {
        let search = Search::new(Attributes::new().class(class).label(label)).own_first();
        match self.search_all(search)?.as_slice() {
            [] => Err(Refusal::ObjectNotFound.into()),
            [(first, _), (second, _), ..] if first == second => {
                Err(Error::AmbiguousLabel(label.to_owned()))
            }
            [(_, object), ..] => Ok(object.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Stamp;

    #[test]
    fn a_search_has_a_stamp_only_if_all_pages_have_the_same() {
        let after = |pages: &[&[u8]]| {
            let mut stamp = Stamp::Wanted;
            pages.iter().for_each(|page| stamp.add_page(page.to_vec()));
            stamp
        };

        assert_eq!(after(&[b"a", b"a"]), Stamp::Common(b"a".to_vec()));
        assert_eq!(after(&[b"a", b"b", b"a"]), Stamp::Missing);
        assert_eq!(after(&[b"a", b""]), Stamp::Missing);
        assert_eq!(after(&[b"", b""]), Stamp::Missing);
    }
}
