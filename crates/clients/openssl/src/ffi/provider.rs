//! Loads the provider, and lists its algorithms.

use std::ffi::{CStr, CString, c_char, c_int, c_uint, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::sync::Mutex;

use casemate_sdk::Buffer;
use nix::errno::Errno;

use super::abi::{Dispatch, dispatch};
use super::core::{Core, Handle};
use super::job::Jobs;
use super::libcrypto::{Library, LibraryContext, call};
use super::params::{Param, Questions, described};
use super::{cipher, decoder, encoder, guard, keymgmt, process, signature, store};
use crate::account::lock;
use crate::error::{Error, REASONS, Result};
use crate::log;
use crate::name::Name;
use crate::parameters::Value;
use crate::public_key::Algorithm;
use crate::settings::Settings;

/// `OSSL_OP_*`.
const RANDOM: c_int = 5;
const KEYMGMT: c_int = 10;
pub(super) const SIGNATURE: c_int = 12;
const CIPHER: c_int = 13;
const ENCODER: c_int = 20;
const DECODER: c_int = 21;
const STORE: c_int = 22;

const VERSION: &CStr =
    match CStr::from_bytes_with_nul(concat!(env!("CARGO_PKG_VERSION"), "\0").as_bytes()) {
        Ok(version) => version,
        Err(_) => c"",
    };

/// An algorithm's name, its properties apart from `provider`, and its functions.
pub(super) type Offer = (&'static CStr, &'static str, &'static [Dispatch]);

/// `OSSL_ALGORITHM`.
#[repr(C)]
struct Row {
    names: *const c_char,
    properties: *const c_char,
    functions: *const Dispatch,
    description: *const c_char,
}

/// The algorithms of one operation.
struct Table {
    operation: c_int,
    rows: Vec<Row>,
    _properties: Vec<CString>,
}

impl Table {
    fn new(operation: c_int, offers: &[Offer], name: Name) -> Self {
        let properties = |(_, further, _): &Offer| {
            CString::new([b"provider=", name.id().to_bytes(), further.as_bytes()].concat())
                .unwrap_or_default()
        };
        let properties: Vec<_> = offers.iter().map(properties).collect();

        let row = |names, properties, functions| Row {
            names,
            properties,
            functions,
            description: ptr::null(),
        };
        let rows = offers.iter().zip(&properties).map(|((names, _, functions), properties)| {
            row(names.as_ptr(), properties.as_ptr(), functions.as_ptr())
        });
        let rows = rows.chain([row(ptr::null(), ptr::null(), ptr::null())]).collect();
        Self { operation, rows, _properties: properties }
    }
}

/// The provider's context, which every thread shares. OpenSSL tears it down after everything that refers to it.
pub(super) struct Provider {
    pub(super) core: Core,
    pub(super) libcrypto: Library,
    pub(super) settings: Settings,
    jobs: Option<Jobs>,
    tables: [Table; 6],
}

impl Provider {
    /// Runs `action`, and puts a failure or a panic on the error stack.
    ///
    /// Restores `errno`, because programs such as Python take the `EAGAIN` of our sockets for the cause of a failure.
    pub(super) fn attempt<T>(&self, action: impl FnOnce() -> Result<T>) -> Option<T> {
        let errno = Errno::last_raw();
        let outcome = catch_unwind(AssertUnwindSafe(action)).unwrap_or(Err(Error::Panic));
        let outcome = outcome.inspect_err(|error| self.core.raise(error)).ok();
        Errno::set_raw(errno);
        outcome
    }

    /// Like [`Self::attempt`], for a step of loading a key, whose failure is also announced.
    pub(super) fn load<T>(&self, action: impl FnOnce() -> Result<T>) -> Option<T> {
        self.attempt(|| {
            action().or_else(|error| {
                self.with_stack(|| {
                    log::announce(&error);
                    Err(error)
                })
            })
        })
    }

    /// Like [`Self::attempt`], for a function that returns 1 or 0.
    pub(super) fn status(&self, action: impl FnOnce() -> Result<()>) -> c_int {
        self.attempt(action).is_some().into()
    }

    /// Runs `action`, which may need more stack than an ASYNC job has.
    pub(super) fn with_stack<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<T> {
        match &self.jobs {
            Some(jobs) => jobs.with_stack(action),
            None => action(),
        }
    }

    /// Runs a request to an HSM, for which an ASYNC job pauses.
    pub(super) fn wait_for(
        &self,
        request: impl Fn() -> Result<Buffer> + Send + Sync + 'static,
    ) -> Result<Buffer> {
        match &self.jobs {
            Some(jobs) => jobs.wait_for(request),
            None => request(),
        }
    }
}

/// OpenSSL's entry point.
#[unsafe(no_mangle)]
unsafe extern "C" fn OSSL_provider_init(
    handle: Handle,
    core: *const Dispatch,
    functions: &mut *const Dispatch,
    context: &mut *const Provider,
) -> c_int {
    // SAFETY: OpenSSL passes the core's table.
    unsafe { init::<false>(handle, core, functions, context) }
}

/// Needs neither a configuration nor an HSM. An engine that loads the provider has examined the command line.
pub(super) unsafe extern "C" fn init<const IS_FOR_ENGINE: bool>(
    handle: Handle,
    core: *const Dispatch,
    functions: &mut *const Dispatch,
    context: &mut *const Provider,
) -> c_int {
    const FUNCTIONS: &[Dispatch] = dispatch![
        1_024 => teardown,
        1_025 => gettable_params,
        1_026 => get_params,
        1_027 => query_operation,
        1_029 => reason_strings,
    ];

    // SAFETY: OpenSSL passes the core's table.
    let Some(core) = (unsafe { Core::new(handle, core) }) else { return 0 };
    let libcrypto = Library::containing(core.address);
    let loaded_as = core.provider_name();
    let name =
        if IS_FOR_ENGINE { Name::of_engine(&loaded_as) } else { Name::of_provider(&loaded_as) };
    if !IS_FOR_ENGINE {
        guard::examine(libcrypto, name, Some(&loaded_as));
    }

    Library::own();
    if !process::watch_forks() {
        return 0;
    }
    core.quietly(|| let_others_go_first(libcrypto, core.library_context()));

    // SAFETY: takes a number.
    let is_privileged = unsafe { libc::getauxval(libc::AT_SECURE) } != 0;
    let Ok(settings) = catch_unwind(|| Settings::new(name, is_privileged)) else { return 0 };
    let tables = [
        Table::new(KEYMGMT, &keymgmt::OFFERS, name),
        Table::new(SIGNATURE, &Algorithm::ALL.map(signature::offer), name),
        Table::new(CIPHER, &[cipher::OFFER], name),
        Table::new(ENCODER, &encoder::offers(), name),
        Table::new(DECODER, &decoder::offers(), name),
        Table::new(STORE, &[store::OFFER], name),
    ];

    let provider = Provider { core, libcrypto, settings, jobs: Jobs::of(libcrypto), tables };
    *context = Box::into_raw(Box::new(provider));
    *functions = FUNCTIONS.as_ptr();
    1
}

/// Among equal algorithms OpenSSL uses the one that it has stored first, and it tries the decoder that it has stored
/// last. It stores all of a provider's algorithms for an operation at the first fetch. Fetching now, before this
/// provider is active, thus keeps ephemeral keys in software, and lets us see references first. The order in which
/// providers are activated would not do that, because OpenSSL sorts them by name.
fn let_others_go_first(libcrypto: Library, context: LibraryContext) {
    let fetch = |(fetch, free, algorithm): (&CStr, &CStr, &CStr)| {
        let (algorithm, query) = (algorithm.as_ptr(), ptr::null());
        // SAFETY: every `*_fetch` has this signature.
        let method = unsafe {
            call!(
                libcrypto,
                fetch,
                fn(LibraryContext, *const c_char, *const c_char) -> *mut c_void,
                context,
                algorithm,
                query
            )
        };
        let method = method.filter(|method| !method.is_null());
        // SAFETY: `free` belongs to `fetch`.
        method
            .and_then(|method| unsafe { call!(libcrypto, free, fn(*mut c_void), method) })
            .is_some()
    };
    let keys = (c"EVP_KEYMGMT_fetch", c"EVP_KEYMGMT_free", c"EC");

    // A configuration may list `default` after this provider, or not at all.
    if !fetch(keys) {
        load_for_good(libcrypto, context, c"default");
        fetch(keys);
    }
    fetch((c"EVP_SIGNATURE_fetch", c"EVP_SIGNATURE_free", c"ECDSA"));
    fetch((c"EVP_ASYM_CIPHER_fetch", c"EVP_ASYM_CIPHER_free", c"RSA"));
    fetch((c"OSSL_DECODER_fetch", c"OSSL_DECODER_free", c"RSA"));
}

/// Loads a provider that is never unloaded, because the program's keys may come to depend on it.
pub(super) fn load_for_good(libcrypto: Library, context: LibraryContext, name: &CStr) -> bool {
    /// Tells a leak checker that these references are kept on purpose.
    static LOADED: Mutex<Vec<usize>> = Mutex::new(Vec::new());

    let name = name.as_ptr();
    // SAFETY: the signature is that of `openssl/provider.h`.
    let provider = unsafe {
        call!(
            libcrypto,
            c"OSSL_PROVIDER_load",
            fn(LibraryContext, *const c_char) -> *mut c_void,
            context,
            name
        )
    };
    let address = provider.filter(|provider| !provider.is_null()).map(<*mut c_void>::addr);
    lock(&LOADED).extend(address);
    address.is_some()
}

extern "C" fn teardown(_provider: Box<Provider>) {}

extern "C" fn gettable_params(_provider: &Provider) -> *const Param {
    described![c"name": TEXT_POINTER, c"version": TEXT_POINTER, c"buildinfo": TEXT_POINTER, c"status": INTEGER]
}

extern "C" fn get_params(provider: &Provider, questions: Questions<'_>) -> c_int {
    let get = |name: &str| match name {
        "name" => Some(Value::Constant(c"Casemate OpenSSL Provider")),
        "version" | "buildinfo" => Some(Value::Constant(VERSION)),
        "status" => Some(Value::Integer(1)),
        _ => None,
    };
    provider.attempt(|| questions.answer(|name| Ok(get(name)))).unwrap_or(false).into()
}

extern "C" fn query_operation(
    provider: &Provider,
    operation: c_int,
    no_cache: &mut c_int,
) -> *const Row {
    // Not at load, because the rest of the configuration could then replace the preference. A new preference empties
    // OpenSSL's cache, so a fetch comes here again after each replacement.
    if operation == KEYMGMT {
        guard::steer(provider.libcrypto, provider.core.library_context(), provider.settings.name);
    }

    // The configuration can also load an engine after this provider. A key in software needs random numbers first.
    if operation == RANDOM {
        guard::refuse_other_engines(provider.libcrypto, provider.settings.name);
    }

    *no_cache = 0;
    let table = provider.tables.iter().find(|table| table.operation == operation);
    table.map_or(ptr::null(), |table| table.rows.as_ptr())
}

/// `OSSL_ITEM`.
#[repr(C)]
struct Item(c_uint, *const c_char);

extern "C" fn reason_strings(_provider: &Provider) -> *const Item {
    const ITEMS: &[Item] = &{
        let mut items = [const { Item(0, ptr::null()) }; REASONS.len() + 1];
        let mut reason: c_uint = 0;
        while (reason as usize) < REASONS.len() {
            items[reason as usize] = Item(reason + 1, REASONS[reason as usize].as_ptr());
            reason += 1;
        }
        items
    };
    ITEMS.as_ptr()
}

/// The `newctx` of an operation that needs no context of its own.
pub(super) const extern "C" fn shared_context(provider: &Provider) -> &Provider {
    provider
}

pub(super) const extern "C" fn keep_context(_provider: &Provider) {}
