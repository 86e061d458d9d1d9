//! Loading a module and opening sessions.

use std::path::{Path, PathBuf};
use std::ptr;

use cryptoki_sys as ck;

use crate::call::{check, function, ulong};
use crate::code::Code;
use crate::session::Session;

/// Why a module could not be loaded.
#[derive(Debug)]
pub enum LoadError {
    /// The file cannot be loaded.
    Open(PathBuf, String),
    /// It has no function list of this version.
    NoInterface(&'static str),
    /// Getting the function list, or `C_Initialize`, failed.
    Refused(Code),
}

impl std::fmt::Display for LoadError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Open(path, cause) => write!(formatter, "{}: {cause}", path.display()),
            Self::NoInterface(version) => write!(formatter, "no interface of version {version}"),
            Self::Refused(code) => write!(formatter, "C_Initialize: {code}"),
        }
    }
}

impl std::error::Error for LoadError {}

/// A loaded and initialized module.
#[derive(Clone, Copy, Debug)]
pub struct Module {
    list: &'static ck::CK_FUNCTION_LIST,
    list_3_2: Option<&'static ck::CK_FUNCTION_LIST_3_2>,
}

impl Module {
    /// Loads the module at `path` with its 3.2 interface, and calls `C_Initialize` for use by many threads.
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn load(path: &Path) -> Result<Self, LoadError> {
        let missing = || LoadError::NoInterface("3.2");
        let get = library(path)?.C_GetInterface.as_ref().ok().copied().ok_or_else(missing)?;
        let mut version = ck::CK_VERSION { major: 3, minor: 2 };
        let mut interface = ptr::null_mut();
        // SAFETY: NULL for the name is "PKCS 11"; both pointers outlive the call.
        let code = unsafe { get(ptr::null_mut(), &raw mut version, &raw mut interface, 0) };
        check(code).map_err(LoadError::Refused)?;
        // SAFETY: after CKR_OK, the pointer is null or points to a static interface.
        let interface: &ck::CK_INTERFACE = unsafe { interface.as_ref() }.ok_or_else(missing)?;
        let functions = interface.pFunctionList;
        // SAFETY: the function list of a 3.2 interface has this type and is static.
        let list_3_2 = unsafe { functions.cast::<ck::CK_FUNCTION_LIST_3_2>().as_ref() };
        // SAFETY: the list of every version begins with that of 2.40.
        let list = unsafe { functions.cast::<ck::CK_FUNCTION_LIST>().as_ref() };
        let list = list.ok_or_else(missing)?;
        initialize(list).map_err(LoadError::Refused)?;
        Ok(Self { list, list_3_2 })
    }

    /// Like [`Self::load`], but with `C_GetFunctionList`, which is all that older modules have.
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn load_2_40(path: &Path) -> Result<Self, LoadError> {
        let missing = || LoadError::NoInterface("2.40");
        let get = library(path)?.C_GetFunctionList.as_ref().ok().copied().ok_or_else(missing)?;
        let mut list = ptr::null_mut();
        // SAFETY: the pointer outlives the call.
        check(unsafe { get(&raw mut list) }).map_err(LoadError::Refused)?;
        // SAFETY: after CKR_OK, the pointer is null or points to a static list.
        let list = unsafe { list.as_ref() }.ok_or_else(missing)?;
        initialize(list).map_err(LoadError::Refused)?;
        Ok(Self { list, list_3_2: None })
    }

    /// Opens a read/write session on the first initialized token.
    ///
    /// # Errors
    /// The module's return code, or `CKR_TOKEN_NOT_PRESENT`.
    pub fn open(self) -> Result<Session, Code> {
        let (open, slot) = (function!(self.list, C_OpenSession), self.first_token()?);
        let flags = ck::CKF_SERIAL_SESSION | ck::CKF_RW_SESSION;
        let mut session = 0;
        // SAFETY: no callback is given, and `session` outlives the call.
        check(unsafe { open(slot, flags, ptr::null_mut(), None, &raw mut session) })?;
        Ok(Session::new(self.list, self.list_3_2, session))
    }

    fn first_token(self) -> Result<ck::CK_SLOT_ID, Code> {
        let list_slots = function!(self.list, C_GetSlotList);
        let describe = function!(self.list, C_GetTokenInfo);
        let mut slots = [0; 32];
        let mut count = ulong(slots.len());
        // SAFETY: the buffer holds `count` slots.
        check(unsafe { list_slots(ck::CK_TRUE, slots.as_mut_ptr(), &raw mut count) })?;
        for slot in slots.into_iter().take(usize::try_from(count).unwrap_or(0)) {
            let mut info = ck::CK_TOKEN_INFO::default();
            // SAFETY: `info` outlives the call.
            check(unsafe { describe(slot, &raw mut info) })?;
            if info.flags & ck::CKF_TOKEN_INITIALIZED != 0 {
                return Ok(slot);
            }
        }
        Err(Code(ck::CKR_TOKEN_NOT_PRESENT))
    }
}

/// It is never unloaded, because the function list is in its memory.
fn library(path: &Path) -> Result<&'static ck::Pkcs11, LoadError> {
    // SAFETY: runs the initializers of a library that the caller chose, as if it were linked against it.
    let library = unsafe { ck::Pkcs11::new(path) }
        .map_err(|cause| LoadError::Open(path.to_path_buf(), cause.to_string()))?;
    Ok(Box::leak(Box::new(library)))
}

fn initialize(list: &ck::CK_FUNCTION_LIST) -> Result<(), Code> {
    let initialize = function!(list, C_Initialize);
    let mut arguments = ck::CK_C_INITIALIZE_ARGS {
        CreateMutex: None,
        DestroyMutex: None,
        LockMutex: None,
        UnlockMutex: None,
        flags: ck::CKF_OS_LOCKING_OK,
        pReserved: ptr::null_mut(),
    };
    // SAFETY: the argument has the type that the standard requires, and outlives the call.
    check(unsafe { initialize((&raw mut arguments).cast()) })
}
