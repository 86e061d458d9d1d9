//! Provider functions.

use windows_sys::core::{HRESULT, PCWSTR};

use super::abi::{self, Output, Place, enter};
use super::{host, registration};
use crate::algorithm::Algorithm;
use crate::error::{Nte, ensure};
use crate::handles::Handles;
use crate::provider::Provider;
use crate::{flags, properties};

pub(super) static PROVIDERS: Handles<Provider> = Handles::new();

pub(super) unsafe extern "system" fn open(handle: *mut usize, name: PCWSTR, flags: u32) -> HRESULT {
    enter(|| {
        flags::check(flags, 0)?;
        // SAFETY: CNG's contract.
        let (handle, name) = unsafe { (Place::new(handle)?, abi::optional_string(name)?) };
        let name = name.unwrap_or_else(|| registration::NAME.to_owned());
        handle.set(PROVIDERS.insert(Provider::new(name, host::settings)));
        Ok(())
    })
}

pub(super) extern "system" fn free(provider: usize) -> HRESULT {
    enter(|| PROVIDERS.remove(provider))
}

pub(super) unsafe extern "system" fn get_property(
    provider: usize,
    name: PCWSTR,
    output: *mut u8,
    capacity: u32,
    length: *mut u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        let provider = PROVIDERS.get(provider)?;
        // SAFETY: CNG's contract.
        let (name, output) =
            unsafe { (abi::string(name)?, Output::new(output, capacity, length)?) };
        flags::check_property(&name, flags, 0)?;
        ensure(flags & flags::PERSIST_ONLY == 0, Nte::NotSupported)?;
        output.write(&properties::of_provider(&provider, &name)?)
    })
}

pub(super) unsafe extern "system" fn set_property(
    provider: usize,
    name: PCWSTR,
    _value: *const u8,
    _length: u32,
    flags: u32,
) -> HRESULT {
    enter(|| {
        PROVIDERS.get(provider)?;
        // SAFETY: CNG's contract.
        let name = unsafe { abi::string(name) }?;
        flags::check_property(&name, flags, 0)?;
        ensure(flags & flags::PERSIST_ONLY == 0, Nte::NotSupported)?;
        properties::set_on_provider(&name)
    })
}

pub(super) unsafe extern "system" fn is_algorithm_supported(
    provider: usize,
    name: PCWSTR,
    flags: u32,
) -> HRESULT {
    enter(|| {
        PROVIDERS.get(provider)?;
        flags::check(flags, 0)?;
        // SAFETY: CNG's contract.
        Algorithm::parse(&unsafe { abi::string(name) }?).map(drop)
    })
}
