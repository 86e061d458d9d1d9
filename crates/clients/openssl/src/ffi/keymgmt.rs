//! `provider-keymgmt(7)`: key objects, and their generation.

use std::ffi::{CStr, c_char, c_int};
use std::ptr;
use std::sync::Arc;

use super::abi::{
    Argument, Callback, DOMAIN_PARAMETERS, KEY_PAIR, OBJECT_KEY, PRIVATE_KEY, PUBLIC_KEY, dispatch,
};
use super::guard;
use super::params::{Param, Params, Questions, described};
use super::provider::{Offer, Provider, SIGNATURE};
use crate::error::{Error, Result};
use crate::generation::Generation;
use crate::key::Key;
use crate::parameters::Value;
use crate::public_key::{Algorithm, PublicKey};

pub(super) const OFFERS: [Offer; Algorithm::ALL.len()] =
    [offer::<0>(), offer::<1>(), offer::<2>(), offer::<3>(), offer::<4>(), offer::<5>()];

/// OpenSSL does not tell a function which algorithm it serves, so each gets its own copy of those that need to know.
const fn offer<const INDEX: usize>() -> Offer {
    let functions = const {
        dispatch![
            1 => new::<INDEX>,
            2 => gen_init::<INDEX>,
            4 => gen_set_params,
            5 => gen_settable_params,
            6 => generate,
            7 => gen_cleanup,
            8 => load,
            10 => free,
            11 => get_params,
            12 => gettable_params,
            20 => operation_name::<INDEX>,
            21 => has,
            23 => matches,
            40 => import,
            41 => public_params,
            42 => export,
            43 => public_params,
            44 => duplicate,
        ]
    };
    (Algorithm::ALL[INDEX].name(), ",casemate.generates=yes", functions)
}

/// A key object. It is empty between `new` and `import`.
#[derive(Clone)]
pub(super) struct KeyData {
    provider: &'static Provider,
    algorithm: Algorithm,
    key: Option<Arc<Key>>,
}

impl KeyData {
    fn of(provider: &'static Provider, key: Key) -> Self {
        Self { provider, algorithm: key.public.algorithm(), key: Some(Arc::new(key)) }
    }

    pub(super) fn key(&self) -> Result<Arc<Key>> {
        self.key.clone().ok_or(Error::Argument("the key is empty"))
    }

    fn public(&self) -> Option<&PublicKey> {
        self.key.as_ref().map(|key| &key.public)
    }
}

/// Passes a key from a decoder or the store to OpenSSL, which calls [`load`] before the callback returns.
pub(super) fn hand_over(
    provider: &'static Provider,
    key: Key,
    callback: Callback,
    argument: Argument,
) -> c_int {
    let data = KeyData::of(provider, key);
    let address = ptr::from_ref(&data).expose_provenance().to_ne_bytes();
    let object = vec![
        (c"type", OBJECT_KEY),
        (c"data-type", Value::Constant(data.algorithm.name())),
        (c"reference", Value::Bytes(address.to_vec())),
    ];
    callback.call(argument, object)
}

extern "C" fn load(reference: &[u8; size_of::<usize>()], _size: usize) -> Box<KeyData> {
    let data = ptr::with_exposed_provenance::<KeyData>(usize::from_ne_bytes(*reference));
    // SAFETY: OpenSSL passes only a reference of this provider, which `hand_over` keeps alive meanwhile.
    Box::new(unsafe { &*data }.clone())
}

extern "C" fn new<const INDEX: usize>(provider: &'static Provider) -> Box<KeyData> {
    Box::new(KeyData { provider, algorithm: Algorithm::ALL[INDEX], key: None })
}

extern "C" fn free(_data: Option<Box<KeyData>>) {}

extern "C" fn duplicate(data: &KeyData, selection: c_int) -> Option<Box<KeyData>> {
    let public = data.public().filter(|_| selection & PUBLIC_KEY != 0).cloned();
    let key = match selection & PRIVATE_KEY {
        0 => Some(Arc::new(Key::public_only(public?))),
        _ => data.key.clone(),
    };
    Some(Box::new(KeyData { key, ..*data }))
}

extern "C" fn operation_name<const INDEX: usize>(operation: c_int) -> *const c_char {
    let algorithm = Algorithm::ALL[INDEX];
    if operation == SIGNATURE { algorithm.signature_name() } else { algorithm.name() }.as_ptr()
}

extern "C" fn has(data: Option<&KeyData>, selection: c_int) -> c_int {
    let key = data.and_then(|data| data.key.as_ref());
    key.is_some_and(|key| selection & PRIVATE_KEY == 0 || key.has_private()).into()
}

extern "C" fn matches(first: &KeyData, second: &KeyData, selection: c_int) -> c_int {
    let Some((first, second)) = first.public().zip(second.public()) else { return 0 };
    if selection & KEY_PAIR == 0 { first.curve() == second.curve() } else { first == second }.into()
}

extern "C" fn gettable_params(_provider: &Provider) -> *const Param {
    described![
        c"bits": INTEGER, c"security-bits": INTEGER, c"max-size": INTEGER, c"default-digest": TEXT,
        c"mandatory-digest": TEXT, c"n": UNSIGNED, c"e": UNSIGNED, c"group": TEXT, c"encoding": TEXT,
        c"point-format": TEXT, c"field-type": TEXT, c"pub": BYTES, c"encoded-pub-key": BYTES, c"qx": UNSIGNED,
        c"qy": UNSIGNED,
    ]
}

extern "C" fn get_params(data: &KeyData, questions: Questions<'_>) -> c_int {
    let answer = || questions.answer(|name| Ok(data.public().and_then(|key| key.parameter(name))));
    data.provider.attempt(answer).unwrap_or(false).into()
}

extern "C" fn public_params(_selection: c_int) -> *const Param {
    described![c"n": UNSIGNED, c"e": UNSIGNED, c"group": TEXT, c"pub": BYTES]
}

/// Refusing a private key leaves its use with the provider that has it.
extern "C" fn import(data: &mut KeyData, _selection: c_int, params: Params<'_>) -> c_int {
    if params.has("d") || params.has("priv") || params.has("seed") {
        return 0;
    }

    let (provider, algorithm) = (data.provider, data.algorithm);
    let import =
        || provider.with_stack(|| Ok(PublicKey::import(algorithm, |name| params.find(name))));
    data.key = provider.attempt(import).flatten().map(|public| Arc::new(Key::public_only(public)));
    data.key.is_some().into()
}

/// Refusing the private half makes OpenSSL use this provider for the key. That is no error: it precedes each signature.
extern "C" fn export(
    data: Option<&KeyData>,
    selection: c_int,
    callback: Callback,
    argument: Argument,
) -> c_int {
    let key = data.and_then(|data| data.key.as_ref());
    let key = key.filter(|key| selection & PRIVATE_KEY == 0 || !key.has_private());
    let Some(Key { public, .. }) = key.map(Arc::as_ref) else { return 0 };

    let (domain, own) = public.exported();
    let own = own.iter().filter(|_| selection & KEY_PAIR != 0);
    let domain = domain.iter().filter(|_| selection & (KEY_PAIR | DOMAIN_PARAMETERS) != 0);
    let value = |&name: &&'static CStr| Some((name, public.parameter(name.to_str().ok()?)?));
    callback.call(argument, domain.chain(own).filter_map(value).collect())
}

struct Generator(&'static Provider, Generation);

extern "C" fn gen_init<const INDEX: usize>(
    provider: &'static Provider,
    selection: c_int,
    params: Params<'_>,
) -> Option<Box<Generator>> {
    provider.attempt(|| {
        if selection & KEY_PAIR == 0 {
            return Err(Error::unsupported("generating only parameters"));
        }
        let mut generation = Generation::new(Algorithm::ALL[INDEX]);
        params.set(|name, value| generation.set(name, value))?;
        Ok(Box::new(Generator(provider, generation)))
    })
}

extern "C" fn gen_settable_params(
    _generator: Option<&Generator>,
    _provider: &Provider,
) -> *const Param {
    described![
        c"bits": UNSIGNED, c"primes": UNSIGNED, c"e": UNSIGNED, c"group": TEXT, c"encoding": TEXT,
        c"pkcs11_uri": TEXT,
    ]
}

extern "C" fn gen_set_params(
    Generator(provider, generation): &mut Generator,
    params: Params<'_>,
) -> c_int {
    provider.status(|| params.set(|name, value| generation.set(name, value)))
}

extern "C" fn generate(
    Generator(provider, generation): &Generator,
    _progress: Option<Callback>,
    _argument: Argument,
) -> Option<Box<KeyData>> {
    let prompt = || provider.core.quietly(|| guard::pin(provider.libcrypto));
    let run = || generation.run(&provider.settings, guard::is_generating_command(), &prompt);
    provider
        .attempt(|| provider.with_stack(run))
        .map(|key| Box::new(KeyData::of(provider, key)))
}

extern "C" fn gen_cleanup(_generator: Option<Box<Generator>>) {}
