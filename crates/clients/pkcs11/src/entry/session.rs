//! Session functions.

use cryptoki_sys as ck;

use crate::abi::{self, Place, enter_session, enter_slot};
use crate::code::{Code, Result};
use crate::functions::session;

pub(crate) unsafe extern "C" fn C_OpenSession(
    slot: ck::CK_SLOT_ID,
    flags: ck::CK_FLAGS,
    _application: ck::CK_VOID_PTR,
    _notify: ck::CK_NOTIFY,
    handle: ck::CK_SESSION_HANDLE_PTR,
) -> ck::CK_RV {
    enter_slot(slot, |token| {
        // SAFETY: the caller's contract.
        let place = unsafe { Place::new(handle) }?;
        place.set(session::open(token, flags)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_CloseSession(session: ck::CK_SESSION_HANDLE) -> ck::CK_RV {
    enter_session(session, |token, session| session::close(token, session.handle))
}

pub(crate) unsafe extern "C" fn C_CloseAllSessions(slot: ck::CK_SLOT_ID) -> ck::CK_RV {
    enter_slot(slot, session::close_all)
}

pub(crate) unsafe extern "C" fn C_GetSessionInfo(
    session: ck::CK_SESSION_HANDLE,
    info: ck::CK_SESSION_INFO_PTR,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        unsafe { Place::new(info) }?.set(session::info(token, session));
        Ok(())
    })
}

/// A NULL PIN is an error, because there is no protected authentication path.
unsafe fn pin<'a>(pointer: *const u8, length: ck::CK_ULONG) -> Result<&'a [u8]> {
    if pointer.is_null() {
        return Err(Code::ARGUMENTS_BAD);
    }
    // SAFETY: the caller's contract.
    unsafe { abi::slice(pointer, length) }
}

pub(crate) unsafe extern "C" fn C_Login(
    session: ck::CK_SESSION_HANDLE,
    user_type: ck::CK_USER_TYPE,
    pin_pointer: ck::CK_UTF8CHAR_PTR,
    pin_length: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let pin = unsafe { pin(pin_pointer, pin_length) }?;
        session::log_in(token, session, user_type, None, pin)
    })
}

pub(crate) unsafe extern "C" fn C_LoginUser(
    session: ck::CK_SESSION_HANDLE,
    user_type: ck::CK_USER_TYPE,
    pin_pointer: ck::CK_UTF8CHAR_PTR,
    pin_length: ck::CK_ULONG,
    user: ck::CK_UTF8CHAR_PTR,
    user_length: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (pin, user) = unsafe { (pin(pin_pointer, pin_length)?, pin(user, user_length)?) };
        session::log_in(token, session, user_type, Some(user), pin)
    })
}

pub(crate) unsafe extern "C" fn C_Logout(session: ck::CK_SESSION_HANDLE) -> ck::CK_RV {
    enter_session(session, |token, _| token.log_out())
}

pub(crate) unsafe extern "C" fn C_SetPIN(
    session: ck::CK_SESSION_HANDLE,
    old: ck::CK_UTF8CHAR_PTR,
    old_length: ck::CK_ULONG,
    new: ck::CK_UTF8CHAR_PTR,
    new_length: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |token, session| {
        // SAFETY: the caller's contract.
        let (old, new) = unsafe { (pin(old, old_length)?, pin(new, new_length)?) };
        session::set_pin(token, session, old, new)
    })
}

pub(crate) unsafe extern "C" fn C_SessionCancel(
    session: ck::CK_SESSION_HANDLE,
    flags: ck::CK_FLAGS,
) -> ck::CK_RV {
    enter_session(session, |_, session| {
        session.active().cancel(flags);
        Ok(())
    })
}
