//! `provider-encoder(7)`: writes a reference where a program writes a private key.
//!
//! OpenSSL's own encoders write the public half, which they import.

use std::ffi::c_int;

use super::abi::{Argument, Dispatch, PRIVATE_KEY, Passphrase, dispatch};
use super::core::Bio;
use super::keymgmt::KeyData;
use super::params::Params;
use super::provider::{Offer, Provider, keep_context, shared_context};
use crate::error::Error;
use crate::public_key::Algorithm;
use crate::reference;

const PEM: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;

/// The formats of private keys. Those that cannot hold a reference are offered to give their failure a cause.
pub(super) fn offers() -> Vec<Offer> {
    const fn functions<const FORM: u8>() -> &'static [Dispatch] {
        const {
            dispatch![1 => shared_context, 2 => keep_context, 10 => does_selection, 11 => encode::<FORM>]
        }
    }
    let formats = [
        (",output=pem,structure=PrivateKeyInfo", functions::<PEM>()),
        (",output=pem,structure=type-specific", functions::<PEM>()),
        (",output=text", functions::<TEXT>()),
        (",output=der,structure=PrivateKeyInfo", functions::<BINARY>()),
        (",output=der,structure=EncryptedPrivateKeyInfo", functions::<BINARY>()),
        (",output=der,structure=type-specific", functions::<BINARY>()),
        (",output=msblob", functions::<BINARY>()),
        (",output=pvk", functions::<BINARY>()),
    ];

    let of = |it: Algorithm| formats.map(|(format, functions)| (it.name(), format, functions));
    Algorithm::ALL.into_iter().flat_map(of).collect()
}

extern "C" fn does_selection(_provider: &Provider, selection: c_int) -> c_int {
    (selection & PRIVATE_KEY != 0).into()
}

/// A reference holds no secret, so it is not encrypted, whatever cipher the program has set.
extern "C" fn encode<const FORM: u8>(
    provider: &Provider,
    bio: Bio,
    data: Option<&KeyData>,
    _abstract: Params<'_>,
    _selection: c_int,
    _passphrase: Passphrase,
    _passphrase_argument: Argument,
) -> c_int {
    provider.status(|| {
        if FORM == BINARY {
            return Err(Error::NotExtractable);
        }

        let key = data.ok_or(Error::Argument("no key is set"))?.key()?;
        let uri = provider.with_stack(|| key.uri())?;
        if FORM == PEM {
            return provider.core.write_all(bio, reference::to_pem(uri)?.expose());
        }

        let (name, bits) = (key.public.algorithm().name().to_string_lossy(), key.public.bits());
        provider
            .core
            .write_all(bio, format!("{name} key of {bits} bits in an HSM: {uri}\n").as_bytes())
    })
}
