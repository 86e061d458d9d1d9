//! Lists of algorithms and keys, whose memory the caller returns through `NCryptFreeBuffer`.

use std::collections::BTreeMap;
use std::ffi::c_void;
use std::sync::{Mutex, PoisonError};

use windows_sys::Win32::Security::Cryptography as cng;
use windows_sys::core::{HRESULT, PCWSTR, PWSTR};

use super::abi::{self, Place, enter};
use super::providers::PROVIDERS;
use crate::algorithm::{Algorithm, Group};
use crate::error::{Nte, ensure};
use crate::flags::{self, MACHINE_KEY};
use crate::handles::Handles;
use crate::store::{self, Description};
use crate::text;

/// Buffers that the caller holds, by address. Freeing any other pointer is an error.
static BUFFERS: Mutex<BTreeMap<usize, Allocation>> = Mutex::new(BTreeMap::new());
static CURSORS: Handles<Mutex<std::vec::IntoIter<Description>>> = Handles::new();

/// An array of structures, and the strings that they point to.
#[derive(Default)]
struct Allocation {
    array: Vec<u64>,
    strings: Vec<Vec<u16>>,
}

impl Allocation {
    fn string(&mut self, value: &str) -> PWSTR {
        let mut string = text::wide(value);
        let pointer = string.as_mut_ptr();
        self.strings.push(string);
        pointer
    }

    fn lend<T: Copy>(mut self, items: &[T]) -> *mut T {
        const { assert!(align_of::<T>() <= align_of::<u64>()) };
        self.array = Vec::with_capacity(size_of_val(items).div_ceil(size_of::<u64>()).max(1));
        let pointer = self.array.as_mut_ptr().cast::<T>();
        // SAFETY: the new allocation has the size and alignment of `items`.
        unsafe { pointer.copy_from_nonoverlapping(items.as_ptr(), items.len()) };
        BUFFERS.lock().unwrap_or_else(PoisonError::into_inner).insert(pointer.addr(), self);
        pointer
    }
}

pub(super) extern "system" fn free_buffer(pointer: *mut c_void) -> HRESULT {
    enter(|| {
        let buffer = BUFFERS.lock().unwrap_or_else(PoisonError::into_inner).remove(&pointer.addr());
        ensure(buffer.is_some() || CURSORS.remove(pointer.addr()).is_ok(), Nte::InvalidParameter)
    })
}

pub(super) unsafe extern "system" fn algorithms(
    provider: usize,
    wanted: u32,
    count: *mut u32,
    list: *mut *mut cng::NCryptAlgorithmName,
    flags: u32,
) -> HRESULT {
    enter(|| {
        PROVIDERS.get(provider)?;
        flags::check(flags, 0)?;
        // SAFETY: CNG's contract.
        let (count, list) = unsafe { (Place::new(count)?, Place::new(list)?) };
        let (mut allocation, mut names) = (Allocation::default(), Vec::new());
        for algorithm in Algorithm::all() {
            let (class, operations) = match algorithm.group {
                Group::Rsa => (
                    cng::NCRYPT_ASYMMETRIC_ENCRYPTION_INTERFACE,
                    cng::NCRYPT_ASYMMETRIC_ENCRYPTION_OPERATION | cng::NCRYPT_SIGNATURE_OPERATION,
                ),
                Group::Ecdsa => (cng::NCRYPT_SIGNATURE_INTERFACE, cng::NCRYPT_SIGNATURE_OPERATION),
                Group::Ecdh => {
                    (cng::NCRYPT_SECRET_AGREEMENT_INTERFACE, cng::NCRYPT_SECRET_AGREEMENT_OPERATION)
                }
            };
            if wanted == 0 || wanted & operations != 0 {
                names.push(cng::NCryptAlgorithmName {
                    pszName: allocation.string(&algorithm.name()),
                    dwClass: class,
                    dwAlgOperations: operations,
                    dwFlags: 0,
                });
            }
        }
        count.set(u32::try_from(names.len()).unwrap_or_default());
        list.set(allocation.lend(&names));
        Ok(())
    })
}

pub(super) unsafe extern "system" fn keys(
    provider: usize,
    scope: PCWSTR,
    name: *mut *mut cng::NCryptKeyName,
    state: *mut *mut c_void,
    flags: u32,
) -> HRESULT {
    enter(|| {
        let provider = PROVIDERS.get(provider)?;
        flags::check(flags, MACHINE_KEY)?;
        ensure(scope.is_null(), Nte::InvalidParameter)?;
        // SAFETY: CNG's contract.
        let (name, mut cursor, state) =
            unsafe { (Place::new(name)?, abi::read(state)?.addr(), Place::new(state)?) };
        if cursor == 0 {
            let keys = store::list(&*provider.client()?)?;
            ensure(!keys.is_empty(), Nte::NoMoreItems)?;
            cursor = CURSORS.insert(Mutex::new(keys.into_iter()));
            state.set(std::ptr::without_provenance_mut(cursor));
        }
        let cursor = CURSORS.get(cursor).map_err(|_stale| Nte::InvalidParameter)?;
        let key =
            cursor.lock().unwrap_or_else(PoisonError::into_inner).next().ok_or(Nte::NoMoreItems)?;
        let mut allocation = Allocation::default();
        let entry = cng::NCryptKeyName {
            pszName: allocation.string(&key.name.unwrap_or_default()),
            pszAlgid: allocation.string(&key.algorithm.name()),
            dwLegacyKeySpec: 0,
            dwFlags: flags & MACHINE_KEY,
        };
        name.set(allocation.lend(&[entry]));
        Ok(())
    })
}
