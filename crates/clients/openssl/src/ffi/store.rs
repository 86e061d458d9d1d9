//! `provider-storemgmt(7)`: loads the key that a `pkcs11:` URI names.

use std::ffi::c_int;

use super::abi::{Argument, Callback, OBJECT_KEY, Passphrase, Text, dispatch};
use super::keymgmt::hand_over;
use super::params::{Param, Params, described};
use super::provider::{Offer, Provider};
use crate::key::Key;
use crate::parameters::Value;
use crate::reference::Uri;

pub(super) const OFFER: Offer = (
    c"pkcs11",
    "",
    dispatch![1 => open, 3 => settable_params, 4 => set_params, 5 => load, 6 => is_done, 7 => close],
);

/// `OSSL_STORE_INFO_PUBKEY`.
const EXPECT_PUBLIC_KEY: i64 = 3;

struct Loader {
    provider: &'static Provider,
    /// `None` once it has been loaded.
    uri: Option<Uri>,
    wants_public_key: bool,
}

extern "C" fn open(provider: &'static Provider, uri: Text) -> Option<Box<Loader>> {
    let uri = provider.load(|| Uri::parse(uri.get().unwrap_or_default()))?;
    Some(Box::new(Loader { provider, uri: Some(uri), wants_public_key: false }))
}

extern "C" fn settable_params(_provider: &Provider) -> *const Param {
    described![c"expect": INTEGER]
}

extern "C" fn set_params(loader: &mut Loader, params: Params<'_>) -> c_int {
    if let Some(expected) = params.find("expect") {
        loader.wants_public_key = expected.as_integer().is_ok_and(|it| it == EXPECT_PUBLIC_KEY);
    }
    1
}

extern "C" fn load(
    loader: &mut Loader,
    callback: Callback,
    argument: Argument,
    passphrase: Passphrase,
    passphrase_argument: Argument,
) -> c_int {
    let (provider, Some(uri)) = (loader.provider, loader.uri.take()) else { return 0 };
    let prompt = || Ok(provider.core.quietly(|| passphrase.ask(passphrase_argument)));

    let outcome = provider.load(|| {
        let key = provider.with_stack(|| Key::named_by(&uri, &provider.settings, &prompt))?;
        if key.has_private() && !loader.wants_public_key {
            return Ok(hand_over(provider, key, callback, argument));
        }

        // OpenSSL's own provider gets a public key.
        let structure = Value::Constant(c"SubjectPublicKeyInfo");
        let spki = Value::Bytes(key.public.to_spki()?);
        Ok(callback.call(
            argument,
            vec![(c"type", OBJECT_KEY), (c"data-structure", structure), (c"data", spki)],
        ))
    });
    outcome.unwrap_or(0)
}

extern "C" fn is_done(loader: &Loader) -> c_int {
    loader.uri.is_none().into()
}

extern "C" fn close(_loader: Option<Box<Loader>>) -> c_int {
    1
}
