//! General, slot and token functions.

use cryptoki_sys as ck;

use crate::abi::{self, Place, Places, enter, enter_bare, enter_session, enter_slot};
use crate::code::{Code, Result};
use crate::functions::general;
use crate::library::Library;
use crate::process;
use crate::ulong::narrow;

pub(crate) unsafe extern "C" fn C_Initialize(arguments: ck::CK_VOID_PTR) -> ck::CK_RV {
    enter_bare(|| {
        if !arguments.is_null() {
            // SAFETY: by the caller's contract, a non-NULL argument is a `CK_C_INITIALIZE_ARGS`.
            let given = unsafe { abi::read(arguments.cast::<ck::CK_C_INITIALIZE_ARGS>()) }?;
            check_arguments(&given)?;
        }
        process::initialize(Library::new)
    })
}

/// The caller's mutex functions are accepted but unused, because the library uses native locks.
fn check_arguments(given: &ck::CK_C_INITIALIZE_ARGS) -> Result<()> {
    let mutexes = [
        { given.CreateMutex }.is_some(),
        { given.DestroyMutex }.is_some(),
        { given.LockMutex }.is_some(),
        { given.UnlockMutex }.is_some(),
    ];
    let alike = mutexes.iter().all(|&given| given == mutexes[0]);
    if alike && given.pReserved.is_null() { Ok(()) } else { Err(Code::ARGUMENTS_BAD) }
}

pub(crate) unsafe extern "C" fn C_Finalize(reserved: ck::CK_VOID_PTR) -> ck::CK_RV {
    enter_bare(|| {
        drop(process::library()?);
        if reserved.is_null() { process::finalize() } else { Err(Code::ARGUMENTS_BAD) }
    })
}

pub(crate) unsafe extern "C" fn C_GetInfo(info: ck::CK_INFO_PTR) -> ck::CK_RV {
    // SAFETY: the caller's contract.
    unsafe { get_info::<3, 2>(info) }
}

/// `C_GetInfo` of the function list with this version. Programs choose the layout of the list by the answer.
pub(crate) unsafe extern "C" fn get_info<const MAJOR: u8, const MINOR: u8>(
    info: ck::CK_INFO_PTR,
) -> ck::CK_RV {
    let interface = ck::CK_VERSION { major: MAJOR, minor: MINOR };
    // SAFETY: the caller's contract.
    enter(|_| unsafe { Place::new(info) }.map(|place| place.set(general::info(interface))))
}

/// Writes a list, or only its length if `list` is NULL.
///
/// # Safety
/// The caller's contract.
pub(crate) unsafe fn write_list<T: Copy>(
    list: *mut T,
    count: ck::CK_ULONG_PTR,
    items: &[T],
) -> Result<()> {
    // SAFETY: the caller's contract.
    let capacity = unsafe { abi::read(count.cast_const()) }?;
    // SAFETY: the caller's contract.
    unsafe { Place::new(count) }?.set(narrow(items.len()));
    if list.is_null() {
        return Ok(());
    }
    if capacity < narrow(items.len()) {
        return Err(Code::BUFFER_TOO_SMALL);
    }
    // SAFETY: the caller's contract, and the capacity was checked.
    unsafe { Places::new(list, narrow(items.len())) }?.set(items);
    Ok(())
}

pub(crate) unsafe extern "C" fn C_GetSlotList(
    _token_present: ck::CK_BBOOL,
    list: ck::CK_SLOT_ID_PTR,
    count: ck::CK_ULONG_PTR,
) -> ck::CK_RV {
    // SAFETY: the caller's contract.
    enter(|library| unsafe { write_list(list, count, &library.slots()) })
}

pub(crate) unsafe extern "C" fn C_GetSlotInfo(
    slot: ck::CK_SLOT_ID,
    info: ck::CK_SLOT_INFO_PTR,
) -> ck::CK_RV {
    enter_slot(slot, |_| {
        // SAFETY: the caller's contract.
        unsafe { Place::new(info) }?.set(general::slot_info());
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_GetTokenInfo(
    slot: ck::CK_SLOT_ID,
    info: ck::CK_TOKEN_INFO_PTR,
) -> ck::CK_RV {
    enter_slot(slot, |token| {
        // SAFETY: the caller's contract.
        unsafe { Place::new(info) }?.set(general::token_info(token));
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_GetMechanismList(
    slot: ck::CK_SLOT_ID,
    list: ck::CK_MECHANISM_TYPE_PTR,
    count: ck::CK_ULONG_PTR,
) -> ck::CK_RV {
    enter_slot(slot, |token| {
        // SAFETY: the caller's contract.
        unsafe { write_list(list, count, &general::mechanisms(token)) }
    })
}

pub(crate) unsafe extern "C" fn C_GetMechanismInfo(
    slot: ck::CK_SLOT_ID,
    mechanism: ck::CK_MECHANISM_TYPE,
    info: ck::CK_MECHANISM_INFO_PTR,
) -> ck::CK_RV {
    enter_slot(slot, |token| {
        // SAFETY: the caller's contract.
        let place = unsafe { Place::new(info) }?;
        place.set(general::mechanism_info(token, mechanism)?);
        Ok(())
    })
}

pub(crate) unsafe extern "C" fn C_WaitForSlotEvent(
    flags: ck::CK_FLAGS,
    slot: ck::CK_SLOT_ID_PTR,
    reserved: ck::CK_VOID_PTR,
) -> ck::CK_RV {
    enter(|_| {
        if slot.is_null() || !reserved.is_null() {
            return Err(Code::ARGUMENTS_BAD);
        }
        // Tokens are never inserted or removed.
        if flags & ck::CKF_DONT_BLOCK != 0 {
            Err(Code(ck::CKR_NO_EVENT))
        } else {
            Err(Code::FUNCTION_NOT_SUPPORTED)
        }
    })
}

pub(crate) unsafe extern "C" fn C_SeedRandom(
    session: ck::CK_SESSION_HANDLE,
    seed: ck::CK_BYTE_PTR,
    length: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |_, _| {
        // SAFETY: the caller's contract.
        unsafe { abi::slice(seed, length) }?;
        crate::refusals::inform("C_SeedRandom: the HSM seeds its own generator");
        Err(Code(ck::CKR_RANDOM_SEED_NOT_SUPPORTED))
    })
}

pub(crate) unsafe extern "C" fn C_GenerateRandom(
    session: ck::CK_SESSION_HANDLE,
    random: ck::CK_BYTE_PTR,
    length: ck::CK_ULONG,
) -> ck::CK_RV {
    enter_session(session, |token, _| {
        // SAFETY: the caller's contract.
        let buffer = unsafe { abi::slice_mut(random, length) }?;
        Ok(token.client.fill_random(buffer)?)
    })
}
