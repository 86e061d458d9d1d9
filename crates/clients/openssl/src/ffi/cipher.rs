//! `provider-asym_cipher(7)`.

use std::ffi::c_void;

use super::abi::dispatch;
use super::context::{self, conversion};
use super::params::{Param, described};
use super::provider::{Offer, Provider};
use crate::decryption::Decryption;

pub(super) const OFFER: Offer = (
    c"RSA",
    "",
    dispatch![
        1 => context::new::<Decryption>,
        2 => context::init::<Decryption>,
        3 => encrypt,
        4 => context::init::<Decryption>,
        5 => decrypt,
        6 => context::free::<Decryption>,
        7 => context::duplicate::<Decryption>,
        8 => context::get_params::<Decryption>,
        9 => gettable_params,
        10 => context::set_params::<Decryption>,
        11 => settable_params,
    ],
);

conversion!(encrypt, Decryption, |provider, decryption, input| {
    provider.with_stack(|| decryption.encrypt(input))
});

conversion!(decrypt, Decryption, |provider, decryption, input| {
    provider.wait_for(decryption.decrypt(input.to_vec()))
});

extern "C" fn gettable_params(_context: *const c_void, _provider: &Provider) -> *const Param {
    described![c"pad-mode": TEXT, c"digest": TEXT, c"mgf1-digest": TEXT]
}

extern "C" fn settable_params(_context: *const c_void, _provider: &Provider) -> *const Param {
    described![
        c"pad-mode": TEXT, c"digest": TEXT, c"mgf1-digest": TEXT, c"oaep-label": BYTES,
        c"tls-client-version": UNSIGNED, c"tls-negotiated-version": UNSIGNED,
    ]
}
