//! `provider-signature(7)`.

use std::ffi::c_int;

use super::abi::{Dispatch, Output, Text, bytes, dispatch};
use super::context::{self, conversion};
use super::keymgmt::KeyData;
use super::params::{Param, Params, described};
use super::provider::{Offer, Provider};
use crate::operation::Operation as _;
use crate::public_key::Algorithm;
use crate::signing::Signing;

type Context = context::Context<Signing>;

/// An algorithm that signs whole messages also has the functions for a single call, which come first in the table.
/// OpenSSL would otherwise stream each message, and a second one in the same context would be appended to the first.
pub(super) const fn offer(algorithm: Algorithm) -> Offer {
    const FUNCTIONS: &[Dispatch] = dispatch![
        11 => sign,
        15 => verify,
        1 => new,
        2 => context::init::<Signing>,
        3 => sign,
        4 => context::init::<Signing>,
        5 => verify,
        8 => digest_init,
        9 => update,
        10 => sign_final,
        12 => digest_init,
        13 => update,
        14 => verify_final,
        16 => context::free::<Signing>,
        17 => context::duplicate::<Signing>,
        18 => context::get_params::<Signing>,
        19 => gettable_params,
        20 => context::set_params::<Signing>,
        21 => settable_params,
    ];
    let functions = if algorithm.is_pure() { FUNCTIONS } else { FUNCTIONS.split_at(2).1 };
    (algorithm.signature_name(), "", functions)
}

extern "C" fn new(provider: &'static Provider, _query: Text) -> Box<Context> {
    context::new(provider)
}

extern "C" fn digest_init(
    context: &mut Context,
    digest: Text,
    data: Option<&KeyData>,
    params: Params<'_>,
) -> c_int {
    context.start(data);
    context.run(|_, signing| {
        params.set(|name, value| signing.set(name, value))?;
        signing.begin(digest.get())
    })
}

unsafe extern "C" fn update(context: &mut Context, data: *const u8, length: usize) -> c_int {
    // SAFETY: OpenSSL passes a buffer with its length.
    let data = unsafe { bytes(data, length) };
    context.run(|_, signing| signing.update(data))
}

conversion!(sign, Signing, |provider, signing, input| {
    provider.wait_for(signing.sign(input.to_vec())?)
});

unsafe extern "C" fn sign_final(
    context: &mut Context,
    output: *mut u8,
    length: &mut usize,
    room: usize,
) -> c_int {
    // SAFETY: OpenSSL passes a buffer with its size.
    let output = unsafe { Output::new(output, length, room) };
    context.produce(output, |provider, signing| provider.wait_for(signing.sign(signing.input())?))
}

unsafe extern "C" fn verify(
    context: &mut Context,
    signature: *const u8,
    length: usize,
    input: *const u8,
    input_length: usize,
) -> c_int {
    // SAFETY: OpenSSL passes a buffer with its length.
    let signature = unsafe { bytes(signature, length) };
    // SAFETY: as above.
    let input = unsafe { bytes(input, input_length) };
    context.run(|provider, signing| provider.with_stack(|| signing.verify(input, signature)))
}

unsafe extern "C" fn verify_final(
    context: &mut Context,
    signature: *const u8,
    length: usize,
) -> c_int {
    // SAFETY: OpenSSL passes a buffer with its length.
    let signature = unsafe { bytes(signature, length) };
    context.run(|provider, signing| {
        provider.with_stack(|| signing.verify(&signing.input(), signature))
    })
}

extern "C" fn gettable_params(_context: Option<&Context>, _provider: &Provider) -> *const Param {
    described![c"algorithm-id": BYTES, c"digest": TEXT, c"mgf1-digest": TEXT, c"pad-mode": TEXT, c"saltlen": TEXT]
}

extern "C" fn settable_params(_context: Option<&Context>, _provider: &Provider) -> *const Param {
    described![c"digest": TEXT, c"mgf1-digest": TEXT, c"pad-mode": TEXT, c"saltlen": TEXT, c"context-string": BYTES]
}
