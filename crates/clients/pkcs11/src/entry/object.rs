//! Object functions.

use cryptoki_sys as ck;

use crate::abi::{self, Place, Places, enter_session};
use crate::attributes::{self, Wanted};
use crate::code::Code;
use crate::functions::object;
use crate::profile::is_cloudhsm;
use crate::ulong::narrow;

pub(crate) unsafe extern "C" fn C_CreateObject(
    session: ck::CK_SESSION_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
    handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (template, place) =
            unsafe { (attributes::read(template, count)?, Place::new(handle)?) };
        place.set(object::create(token, session, template)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_CopyObject(
    session: ck::CK_SESSION_HANDLE,
    object: ck::CK_OBJECT_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
    handle: ck::CK_OBJECT_HANDLE_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (template, place) =
            unsafe { (attributes::read(template, count)?, Place::new(handle)?) };
        place.set(object::copy(token, session, object, template)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_DestroyObject(
    session: ck::CK_SESSION_HANDLE,
    object: ck::CK_OBJECT_HANDLE,
) -> ck::CK_RV {
    enter_session(session, |token, session| object::destroy(token, session, object))
}

pub(crate) unsafe extern "C" fn C_GetObjectSize(
    session: ck::CK_SESSION_HANDLE,
    object: ck::CK_OBJECT_HANDLE,
    size: ck::CK_ULONG_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, _| {
        // SAFETY: the caller's contract.
        let place = unsafe { Place::new(size) }?;
        place.set(object::size(token, object)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_GetAttributeValue(
    session: ck::CK_SESSION_HANDLE,
    object: ck::CK_OBJECT_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |token, _| {
        // SAFETY: the caller's contract.
        let wanted = unsafe { Wanted::new(template, count) }?;
        object::attributes(token, object, wanted)
    })
}

pub(crate) unsafe extern "C" fn C_SetAttributeValue(
    session: ck::CK_SESSION_HANDLE,
    object: ck::CK_OBJECT_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let template = unsafe { attributes::read(template, count) }?;
        object::set_attributes(token, session, object, template)
    })
}

pub(crate) unsafe extern "C" fn C_FindObjectsInit(
    session: ck::CK_SESSION_HANDLE,
    template: ck::CK_ATTRIBUTE_PTR,
    count: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let template = unsafe { attributes::read(template, count) }?;
        object::begin_find(token, session, template)
    })
}

pub(crate) unsafe extern "C" fn C_FindObjects(
    session: ck::CK_SESSION_HANDLE,
    handles: ck::CK_OBJECT_HANDLE_PTR,
    most: ck::CK_ULONG,
    count: ck::CK_ULONG_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        if session.active().find.is_none() {
            return Err(Code::OPERATION_NOT_INITIALIZED);
        }
        let capacity = abi::length_of::<ck::CK_OBJECT_HANDLE>(most)?;
        // SAFETY: the caller's contract.
        let place = unsafe { Place::new(count) }?;
        if handles.is_null() && is_cloudhsm(&token.client) {
            place.set(narrow(object::count_found(token, session, capacity)?));
            return Ok(());
        }
        // SAFETY: the caller's contract.
        let places = unsafe { Places::new(handles, most) }?;
        let found = object::find(token, session, capacity)?;
        places.set(&found);
        place.set(narrow(found.len()));
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_FindObjectsFinal(session: ck::CK_SESSION_HANDLE) -> ck::CK_RV {
    enter_session(session, |_, session| object::end_find(session))
}
