//! The engine, which implements no algorithm. It loads the provider, for programs and commands that name an engine.

use std::ffi::{c_char, c_int, c_ulong, c_void};
use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};

use super::abi::Text;
use super::libcrypto::{Library, LibraryContext, call};
use super::{guard, provider};
use crate::name::Name;

/// An object of libcrypto.
type Opaque = *mut c_void;

/// An address in the libcrypto that has bound the engine.
static LIBCRYPTO: AtomicPtr<c_void> = AtomicPtr::new(ptr::null_mut());

/// Accepts every version of the engine interface, because the engine shares no structure with libcrypto.
#[unsafe(no_mangle)]
extern "C" fn v_check(version: c_ulong) -> c_ulong {
    version
}

/// OpenSSL's entry point. `id` is null if the program has named the file. `state` is the first member of `dynamic_fns`.
#[unsafe(no_mangle)]
unsafe extern "C" fn bind_engine(engine: Opaque, id: Text, state: &Opaque) -> c_int {
    let libcrypto = Library::containing(*state);
    LIBCRYPTO.store(*state, Ordering::Relaxed);
    let name = Name::of_engine(&id.get().map_or_else(|| Library::own().path(), str::to_owned));
    guard::examine(libcrypto, name, None);

    if !load_provider(libcrypto, name) {
        if guard::is_generating_command() {
            guard::refuse("the engine cannot load its provider", name);
        }
        return 0;
    }
    guard::steer(libcrypto, LibraryContext::DEFAULT, name);

    let members = [
        (c"ENGINE_set_id", name.id().as_ptr().cast()),
        (c"ENGINE_set_name", c"Casemate OpenSSL Engine".as_ptr().cast()),
        (c"ENGINE_set_load_privkey_function", load_private_key as *const c_void),
    ];
    let set = |(setter, value)| {
        // SAFETY: each setter takes the engine and a pointer, which stays valid because the library stays mapped.
        let done =
            unsafe { call!(libcrypto, setter, fn(Opaque, *const c_void) -> c_int, engine, value) };
        done == Some(1)
    };
    members.into_iter().all(set).into()
}

/// The provider stays loaded when the engine is freed, because programs free an engine before they use their keys.
fn load_provider(libcrypto: Library, name: Name) -> bool {
    let (context, id) = (LibraryContext::DEFAULT, name.id());
    let name = id.as_ptr();
    // SAFETY: the signature is that of `openssl/provider.h`.
    let is_loaded = unsafe {
        call!(
            libcrypto,
            c"OSSL_PROVIDER_available",
            fn(LibraryContext, *const c_char) -> c_int,
            context,
            name
        )
    };
    if is_loaded == Some(1) {
        return true;
    }

    let init = provider::init::<true> as *const c_void;
    // SAFETY: as above, and `init` is an `OSSL_provider_init_fn`.
    unsafe {
        call!(
            libcrypto,
            c"OSSL_PROVIDER_add_builtin",
            fn(LibraryContext, *const c_char, *const c_void) -> c_int,
            context,
            name,
            init
        )
    };
    provider::load_for_good(libcrypto, context, id)
}

/// Serves `-keyform engine`, and a server's key URI, through the provider's store. Returns an `EVP_PKEY`.
unsafe extern "C" fn load_private_key(
    _engine: Opaque,
    uri: Text,
    ui: Opaque,
    ui_data: Opaque,
) -> Opaque {
    let libcrypto = Library::containing(LIBCRYPTO.load(Ordering::Relaxed));
    let null = ptr::null_mut();
    let apply = |function, object: Opaque| {
        // SAFETY: each function below takes the object that it is given, and returns a pointer.
        let apply = || unsafe { call!(libcrypto, function, fn(Opaque) -> Opaque, object) };
        (!object.is_null()).then(apply).flatten().unwrap_or(null)
    };

    // SAFETY: the signature is that of `openssl/store.h`, and the arguments are OpenSSL's.
    let store = unsafe {
        call!(
            libcrypto,
            c"OSSL_STORE_open",
            fn(Text, Opaque, Opaque, Opaque, Opaque) -> Opaque,
            uri,
            ui,
            ui_data,
            null,
            null
        )
    };
    let Some(store) = store.filter(|store| !store.is_null()) else { return null };
    let info = apply(c"OSSL_STORE_load", store);
    let key = apply(c"OSSL_STORE_INFO_get1_PKEY", info);

    // SAFETY: the object is null or ours to free.
    unsafe { call!(libcrypto, c"OSSL_STORE_INFO_free", fn(Opaque), info) };
    // SAFETY: the store is ours to close.
    unsafe { call!(libcrypto, c"OSSL_STORE_close", fn(Opaque) -> c_int, store) };
    key
}
