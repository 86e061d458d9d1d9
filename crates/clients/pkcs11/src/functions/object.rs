//! Object management (PKCS#11 3.2 §5.7).

use std::sync::atomic::Ordering;
use std::time::Instant;

use casemate_sdk::{
    AttributeType, Attributes, Error, Found, KeyType, Object, ObjectClass, Refusal, Search,
};
use cryptoki_sys as ck;

use crate::attributes::Wanted;
use crate::code::{Code, Result};
use crate::objects::Objects;
use crate::operations::Finding;
use crate::prefetch::{Fetch, Values};
use crate::profile;
use crate::sessions::Session;
use crate::token::Token;
use crate::ulong::narrow;

/// Returns `CKR_SESSION_READ_ONLY` if a read-only session tries to create a token object.
pub(super) fn check_writes(session: &Session, template: &Attributes) -> Result<()> {
    // The HSM rejects a malformed `CKA_TOKEN` by name.
    let is_token = template.flag(AttributeType::Token);
    if is_token == Some(true) { session.require_writes() } else { Ok(()) }
}

/// Assigns a handle to a new object. Returns `CKR_SESSION_CLOSED` for a session object whose session closed meanwhile.
pub(super) fn adopt(
    token: &Token,
    session: &Session,
    object: impl Into<Object>,
) -> Result<ck::CK_OBJECT_HANDLE> {
    // Read after the call, which may have renewed the login.
    let login = token.client.login_generation();
    let handle = token.objects.insert(session.handle, login, object.into());
    if Objects::is_session_object(handle) && token.sessions.get(session.handle).is_err() {
        token.objects.forget(handle);
        return Err(Code(ck::CKR_SESSION_CLOSED));
    }
    Ok(handle)
}

/// `C_CreateObject`
pub(crate) fn create(
    token: &Token,
    session: &Session,
    template: Attributes,
) -> Result<ck::CK_OBJECT_HANDLE> {
    check_writes(session, &template)?;
    adopt(token, session, token.client.create_object(template)?)
}

/// `C_CopyObject`
pub(crate) fn copy(
    token: &Token,
    session: &Session,
    object: ck::CK_OBJECT_HANDLE,
    template: Attributes,
) -> Result<ck::CK_OBJECT_HANDLE> {
    let is_token = template.flag(AttributeType::Token);
    if is_token.unwrap_or_else(|| !Objects::is_session_object(object)) {
        session.require_writes()?;
    }
    let object = token.objects.get(object, Code::OBJECT_HANDLE_INVALID)?;
    adopt(token, session, token.client.copy_object(&object, template).map_err(object_code)?)
}

/// The object functions report an invalidated session key as an invalid object handle.
fn object_code(error: Error) -> Code {
    Code::from(error).instead_of(Code::KEY_HANDLE_INVALID, ck::CKR_OBJECT_HANDLE_INVALID)
}

/// Resolves an object that the session is about to change.
fn writable(token: &Token, session: &Session, handle: ck::CK_OBJECT_HANDLE) -> Result<Object> {
    let object = token.objects.get(handle, Code::OBJECT_HANDLE_INVALID)?;
    if !Objects::is_session_object(handle) {
        session.require_writes()?;
    }
    Ok(object)
}

/// Changes an object. A write that has failed may still take effect.
fn write(
    token: &Token,
    handle: ck::CK_OBJECT_HANDLE,
    change: impl FnOnce() -> casemate_sdk::Result<()>,
) -> Result<()> {
    let result = change();
    token.writes.fetch_add(1, Ordering::AcqRel);
    if !Objects::is_session_object(handle) {
        token.prefetch.note_write(handle);
    }
    result.map_err(object_code)
}

/// `C_DestroyObject`
pub(crate) fn destroy(
    token: &Token,
    session: &Session,
    handle: ck::CK_OBJECT_HANDLE,
) -> Result<()> {
    let object = writable(token, session, handle)?;
    write(token, handle, || token.client.destroy(&object))?;
    token.objects.forget(handle);
    Ok(())
}

/// `C_GetObjectSize`
pub(crate) fn size(token: &Token, handle: ck::CK_OBJECT_HANDLE) -> Result<ck::CK_ULONG> {
    let object = token.objects.get(handle, Code::OBJECT_HANDLE_INVALID)?;
    token.client.object_size(&object).map(narrow).map_err(object_code)
}

/// `C_GetAttributeValue`
pub(crate) fn attributes(
    token: &Token,
    handle: ck::CK_OBJECT_HANDLE,
    wanted: Wanted,
) -> Result<()> {
    let object = token.objects.get(handle, Code::OBJECT_HANDLE_INVALID)?;
    let read = |numbers: &[u64]| {
        let answer = match prefetched(token, handle, &object, numbers) {
            Ok(Some(values)) => return Ok(values),
            Ok(None) => token.client.attribute_values(&object, numbers),
            Err(error) => Err(error),
        };
        token.prefetch.compare(handle, numbers, answer.as_ref().ok());
        answer
    };
    let values = profile::attribute_values(&token.client, wanted.numbers(), read);
    wanted.write(&values.map_err(object_code)?)
}

/// Reads attributes that were fetched with those of a search's other results, or fetches them so.
fn prefetched(
    token: &Token,
    handle: ck::CK_OBJECT_HANDLE,
    object: &Object,
    numbers: &[u64],
) -> casemate_sdk::Result<Option<Values>> {
    let Token { client, prefetch, .. } = token;
    let now = Instant::now();
    if let Some(values) = prefetch.read(handle, numbers, now) {
        return Ok(Some(values));
    }
    let reference = object.reference().unwrap_or_default();
    let handle_of = |it| token.objects.token.handle(&Object::from_reference(it));
    let Some(fetch) = prefetch.plan(handle, reference, numbers, now, handle_of) else {
        return Ok(None);
    };

    if let Fetch::Run { search, filter, run } = fetch {
        let ticket = prefetch.ticket(Instant::now());
        let mut request = Search::new(filter)
            .after(run.after)
            .with_public_attributes(&prefetch.unknown_numbers());
        let page = with_handles(token, request.next_page(client, run.count())?);

        let has_object = page.iter().any(|(it, _)| *it == handle);
        prefetch.keep_run(search, &run, ticket, page);
        if has_object {
            return Ok(prefetch.read(handle, numbers, now));
        }
    }

    // An object is also missing from its run if it has changed, or if others have filled the page.
    let ticket = prefetch.ticket(Instant::now());
    let found = client.public_attributes(object, &prefetch.unknown_numbers())?;
    prefetch.keep(ticket, vec![(handle, found)]);
    Ok(prefetch.read(handle, numbers, now))
}

fn with_handles(
    token: &Token,
    page: impl IntoIterator<Item = Found>,
) -> Vec<(ck::CK_OBJECT_HANDLE, Found)> {
    page.into_iter()
        .filter_map(|it| Some((token.objects.token.handle(&it.object)?, it)))
        .collect()
}

/// `C_SetAttributeValue`
pub(crate) fn set_attributes(
    token: &Token,
    session: &Session,
    handle: ck::CK_OBJECT_HANDLE,
    template: Attributes,
) -> Result<()> {
    let mut object = writable(token, session, handle)?;
    write(token, handle, || token.client.set_attributes(&mut object, template))?;
    token.objects.update(handle, object)
}

/// `C_FindObjectsInit`
pub(crate) fn begin_find(token: &Token, session: &Session, filter: Attributes) -> Result<()> {
    let mut active = session.active_for_init(ck::CKF_FIND_OBJECTS);
    super::check_free(active.find.as_ref())?;
    let (filter, key_types) = profile::filter(&token.client, filter);
    let found = if filter.flag(AttributeType::Token) == Some(true) {
        Vec::new()
    } else {
        find_session_objects(token, &filter, key_types)?
    };

    let prefetches = token.prefetch.is_in_use(Instant::now());
    let search = Search::new(filter.clone()).own_first();
    let search = if prefetches {
        search.with_public_attributes(&token.prefetch.unknown_numbers())
    } else if names_objects(&filter) {
        search.with_key_info()
    } else {
        without_prefetch(search, key_types)
    };
    let (id, found) = (token.prefetch.begin_search(), found.into());
    active.find = Some(Finding { id, search, filter, prefetches, fetched: 0, key_types, found });
    Ok(())
}

/// Searches the attributes that the library holds, and asks the HSM only for those that are sealed in a key.
fn find_session_objects(
    token: &Token,
    filter: &Attributes,
    key_types: Option<[KeyType; 2]>,
) -> Result<Vec<ck::CK_OBJECT_HANDLE>> {
    let sealed_of = |object: &Object| {
        let own = object.session_attributes().filter(|it| has_key_type(it, key_types))?;
        sealed_attributes(own, filter)
    };

    let mut found = Vec::new();
    for (handle, object) in token.objects.matching(|object| sealed_of(object).is_some()) {
        let (numbers, wanted): (Vec<_>, Vec<_>) = sealed_of(&object).into_iter().flatten().unzip();
        let values = match token.client.attribute_values(&object, &numbers) {
            Err(Error::Refused(Refusal::SessionKeyVoid)) => continue,
            values => values?,
        };
        if values.iter().zip(wanted).all(|(it, wanted)| it.as_deref() == Ok(wanted)) {
            found.push(handle);
        }
    }
    Ok(found)
}

/// Returns the attributes of `filter` that only the HSM can compare, or `None` if `own` rules out a match.
fn sealed_attributes<'a>(own: &Attributes, filter: &'a Attributes) -> Option<Vec<(u64, &'a [u8])>> {
    let class = ObjectClass::from_number(own.number(AttributeType::Class)?)?;
    let is_sensitive = own.flag(AttributeType::Sensitive) == Some(true);

    let unmatched = filter.iter().filter(|wanted| own.iter().all(|it| it != *wanted));
    unmatched
        .map(|(number, value)| {
            let attribute = AttributeType::from_number(number)?;
            let is_sealed = attribute.may_need_key(class) && own.bytes(attribute).is_none();
            let is_hidden = is_sensitive && attribute.is_key_material(class);
            (is_sealed && !is_hidden).then_some((number, value))
        })
        .collect()
}

/// Whether a search is for few objects, which the program will probably use.
fn names_objects(filter: &Attributes) -> bool {
    [AttributeType::Label, AttributeType::Id].into_iter().any(|it| filter.bytes(it).is_some())
}

/// Spares the first use of a key its request for the key's properties.
pub(super) fn cache_key_info(token: &Token, page: &[(ck::CK_OBJECT_HANDLE, Found)]) {
    for (handle, found) in page {
        if let Some(info) = found.key_info() {
            token.objects.cache(*handle, info);
        }
    }
}

/// Asks only for the attribute that [`has_key_type`] needs.
fn without_prefetch(search: Search, key_types: Option<[KeyType; 2]>) -> Search {
    search.with_attributes(key_types.map(|_| AttributeType::KeyType).as_slice())
}

fn has_key_type(attributes: &Attributes, key_types: Option<[KeyType; 2]>) -> bool {
    let actual = attributes.number(AttributeType::KeyType);
    key_types.is_none_or(|types| types.iter().any(|it| Some(it.number()) == actual))
}

/// `C_FindObjects`
pub(crate) fn find(
    token: &Token,
    session: &Session,
    most: usize,
) -> Result<Vec<ck::CK_OBJECT_HANDLE>> {
    let mut active = session.active();
    let finding = active.find.as_mut().ok_or(Code::OPERATION_NOT_INITIALIZED)?;
    let count = fetch(token, finding, most)?;
    Ok(finding.found.drain(..count).collect())
}

/// `C_FindObjects` without an array, which AWS CloudHSM answers with the count. It consumes no match.
pub(crate) fn count_found(token: &Token, session: &Session, most: usize) -> Result<usize> {
    let mut active = session.active();
    fetch(token, active.find.as_mut().ok_or(Code::OPERATION_NOT_INITIALIZED)?, most)
}

/// Continues a search until `most` matches are ready, and returns how many of them are.
fn fetch(token: &Token, finding: &mut Finding, most: usize) -> Result<usize> {
    /// Many programs ask for one handle at a time.
    const PAGE_MIN: usize = 16;
    let Finding { id, search, filter, prefetches, fetched, key_types, found } = finding;
    while !search.is_done() && found.len() < most {
        // Pages grow, so that such a program lists many objects in few requests. Only a small first
        // page has attributes, because a program may search again after each result that it reads.
        let wanted = most.saturating_sub(found.len()).max(PAGE_MIN).max(fetched.saturating_mul(3));
        let wanted = if *prefetches { PAGE_MIN } else { wanted };
        let ticket = token.prefetch.ticket(Instant::now());
        let page = search.next_page(&token.client, wanted)?;
        *fetched = fetched.saturating_add(page.len());
        let is_whole = page.len() == wanted || search.is_done();

        let matching = page.into_iter().filter(|it| has_key_type(&it.attributes, *key_types));
        let page = with_handles(token, matching);
        found.extend(page.iter().map(|(handle, _)| *handle));

        cache_key_info(token, &page);
        token.prefetch.list(*id, filter, &page);
        if std::mem::take(prefetches) {
            token.prefetch.keep_first_page(*id, ticket, page, is_whole);
            let started = std::mem::replace(search, Search::new(Attributes::new()));
            *search = without_prefetch(started, *key_types);
        }
    }
    Ok(most.min(found.len()))
}

/// `C_FindObjectsFinal`
pub(crate) fn end_find(session: &Session) -> Result<()> {
    session.active().find.take().map(drop).ok_or(Code::OPERATION_NOT_INITIALIZED)
}
