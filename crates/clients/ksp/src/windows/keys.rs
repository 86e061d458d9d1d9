//! Key management functions.

use std::sync::{PoisonError, RwLock};

use windows_sys::Win32::Security::Cryptography as cng;
use windows_sys::core::{HRESULT, PCWSTR};

use super::abi::{self, Output, Place, enter};
use super::providers::PROVIDERS;
use crate::algorithm::{Algorithm, usage};
use crate::blob::{self, Format};
use crate::error::{Nte, Result, ensure};
use crate::flags::{self, MACHINE_KEY, OVERWRITE, PERSIST};
use crate::handles::Handles;
use crate::key::Key;
use crate::properties;
use crate::store::Description;
use crate::text;

static KEYS: Handles<RwLock<Key>> = Handles::new();

/// Accepted without effect: keys are always validated, and there is no legacy store.
const FINALIZE_HINTS: u32 =
    cng::NCRYPT_NO_KEY_VALIDATION | cng::NCRYPT_WRITE_KEY_TO_LEGACY_STORE_FLAG;

/// A key keeps its provider alive, so key functions ignore the provider handle, which may be freed.
pub(super) fn with_key<T>(handle: usize, call: impl FnOnce(&Key) -> Result<T>) -> Result<T> {
    call(&KEYS.get(handle)?.read().unwrap_or_else(PoisonError::into_inner))
}

fn with_key_mut(handle: usize, call: impl FnOnce(&mut Key) -> Result) -> Result {
    call(&mut KEYS.get(handle)?.write().unwrap_or_else(PoisonError::into_inner))
}

fn refuse_wrapping(wrapping_key: usize) -> Result {
    if wrapping_key == 0 {
        Ok(())
    } else {
        with_key(wrapping_key, |_key| Err(Nte::NotSupported.into()))
    }
}

fn register(key: Key, flags: u32) -> usize {
    KEYS.insert(RwLock::new(Key { machine: flags & MACHINE_KEY != 0, ..key }))
}

pub(super) unsafe extern "system" fn open(
    provider: usize,
    handle: *mut usize,
    name: PCWSTR,
    key_spec: u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        let provider = PROVIDERS.get(provider)?;
        flags::check(flags, MACHINE_KEY)?;
        flags::check_key_spec(key_spec)?;
        // SAFETY: CNG's contract.
        let (handle, name) = unsafe { (Place::new(handle)?, abi::string(name)?) };
        handle.set(register(Key::open(provider, &name)?, flags));
        Ok(())
    })
}

pub(super) unsafe extern "system" fn create(
    provider: usize,
    handle: *mut usize,
    algorithm: PCWSTR,
    name: PCWSTR,
    key_spec: u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        let provider = PROVIDERS.get(provider)?;
        flags::check_new_key(flags, 0)?;
        flags::check_key_spec(key_spec)?;
        // SAFETY: CNG's contract.
        let (handle, algorithm, name) =
            unsafe { (Place::new(handle)?, abi::string(algorithm)?, abi::optional_string(name)?) };
        let mut description = Description::new(name, Algorithm::parse(&algorithm)?)?;
        if key_spec == cng::AT_SIGNATURE {
            description.usage = usage::SIGN;
        }
        handle.set(register(Key::create(provider, description, flags & OVERWRITE != 0)?, flags));
        Ok(())
    })
}

pub(super) extern "system" fn finalize(_provider: usize, key: usize, flags: u32) -> HRESULT {
    enter(|| {
        flags::check(flags, FINALIZE_HINTS)?;
        with_key_mut(key, Key::finalize)
    })
}

pub(super) extern "system" fn delete(_provider: usize, key: usize, flags: u32) -> HRESULT {
    enter(|| {
        flags::check(flags, 0)?;
        with_key(key, Key::delete)?;
        KEYS.remove(key)
    })
}

pub(super) extern "system" fn free(_provider: usize, key: usize) -> HRESULT {
    enter(|| KEYS.remove(key))
}

pub(super) unsafe extern "system" fn get_property(
    _provider: usize,
    key: usize,
    name: PCWSTR,
    output: *mut u8,
    capacity: u32,
    length: *mut u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        // SAFETY: CNG's contract.
        let (name, output) =
            unsafe { (abi::string(name)?, Output::new(output, capacity, length)?) };
        // .NET passes the same options for reading as for writing.
        flags::check_property(&name, flags, PERSIST)?;
        let value = with_key(key, |key| properties::of_key(key, &name, flags))?;
        output.write(&value)
    })
}

pub(super) unsafe extern "system" fn set_property(
    _provider: usize,
    key: usize,
    name: PCWSTR,
    value: *const u8,
    length: u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        // SAFETY: CNG's contract.
        let (name, value) = unsafe { (abi::string(name)?, abi::bytes(value, length)?) };
        flags::check_property(&name, flags, PERSIST)?;
        with_key_mut(key, |key| properties::set_on_key(key, &name, value, flags))
    })
}

pub(super) unsafe extern "system" fn import(
    provider: usize,
    wrapping_key: usize,
    format: PCWSTR,
    parameters: *const cng::BCryptBufferDesc,
    handle: *mut usize,
    data: *const u8,
    length: u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        let provider = PROVIDERS.get(provider)?;
        flags::check_new_key(flags, FINALIZE_HINTS | cng::NCRYPT_DO_NOT_FINALIZE_FLAG)?;
        refuse_wrapping(wrapping_key)?;
        // SAFETY: CNG's contract.
        let (format, parameters, handle, data) = unsafe {
            (
                abi::string(format)?,
                abi::parameters(parameters)?,
                Place::new(handle)?,
                abi::bytes(data, length)?,
            )
        };
        let parameter = |kind| parameters.iter().find(|it| it.0 == kind).map(|it| it.1);
        ensure(parameter(cng::NCRYPTBUFFER_PKCS_SECRET).is_none(), Nte::NotSupported)?;
        let name = parameter(cng::NCRYPTBUFFER_PKCS_KEY_NAME)
            .map(|name| text::from_bytes(name).ok_or(Nte::InvalidParameter));
        let material = blob::decode(Format::parse(&format)?, data)?;
        let description = Description::new(name.transpose()?, material.algorithm)?;
        let mut key = Key::create(provider, description, flags & OVERWRITE != 0)?;
        key.set_material(material)?;
        if flags & cng::NCRYPT_DO_NOT_FINALIZE_FLAG == 0 {
            key.finalize()?;
        }
        handle.set(register(key, flags));
        Ok(())
    })
}

pub(super) unsafe extern "system" fn export(
    _provider: usize,
    key: usize,
    wrapping_key: usize,
    format: PCWSTR,
    _parameters: *const cng::BCryptBufferDesc,
    output: *mut u8,
    capacity: u32,
    length: *mut u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        flags::check(flags, 0)?;
        // SAFETY: CNG's contract.
        let (format, output) =
            unsafe { (abi::string(format)?, Output::new(output, capacity, length)?) };
        refuse_wrapping(wrapping_key)?;
        let format = Format::parse(&format).map_err(|_unknown| Nte::BadType);
        output.write(&with_key(key, |key| key.export(format?))?)
    })
}
