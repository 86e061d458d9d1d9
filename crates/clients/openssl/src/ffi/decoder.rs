//! `provider-decoder(7)`: reads reference files.
//!
//! OpenSSL decodes in two stages, from PEM to DER and from DER to a key. Only the second knows that a key is wanted,
//! and so may log in. Only the first can report an error, because OpenSSL's file loader discards those of the second.
//! The second runs inside the first's callback, so a thread-local carries the URI there and the error back.
//!
//! A decoder returns 1 without calling back if the input is not for it.

use std::cell::Cell;
use std::ffi::{c_int, c_void};

use casemate_crypto::Wiped;

use super::abi::{Argument, Callback, Dispatch, OBJECT_KEY, PRIVATE_KEY, Passphrase, dispatch};
use super::core::{Bio, Core};
use super::keymgmt::hand_over;
use super::provider::{Offer, Provider, keep_context, shared_context};
use crate::error::Error;
use crate::key::Key;
use crate::parameters::Value;
use crate::public_key::Algorithm;
use crate::reference::{self, Uri, aws_style};

const LINE_BYTES_MAX: usize = 256;

thread_local! {
    static WANTED: Cell<Option<Uri>> = const { Cell::new(None) };
    static FAILURE: Cell<Option<Error>> = const { Cell::new(None) };
}

pub(super) fn offers() -> Vec<Offer> {
    const PEM: &[Dispatch] = dispatch![1 => shared_context, 2 => keep_context, 11 => decode_pem];
    const KEY: &[Dispatch] = dispatch![
        1 => shared_context,
        2 => keep_context,
        10 => does_selection,
        11 => decode_key,
        20 => export,
    ];

    let mut offers = vec![(c"DER", ",input=pem", PEM)];
    offers.extend(Algorithm::ALL.map(|it| (it.name(), ",input=der,structure=reference", KEY)));
    for name in [Algorithm::Rsa, Algorithm::Ec].map(Algorithm::name) {
        offers.push((name, ",input=der,structure=PrivateKeyInfo", KEY));
        offers.push((name, ",input=der,structure=type-specific", KEY));
    }
    offers
}

extern "C" fn does_selection(_provider: &Provider, selection: c_int) -> c_int {
    (selection == 0 || selection & PRIVATE_KEY != 0).into()
}

/// OpenSSL calls this, without checking that it exists, if the program wanted another type of key.
extern "C" fn export(
    _: &Provider,
    _reference: *const c_void,
    _size: usize,
    _: Callback,
    _: Argument,
) -> c_int {
    0
}

extern "C" fn decode_pem(
    provider: &Provider,
    bio: Bio,
    _selection: c_int,
    callback: Callback,
    argument: Argument,
    _passphrase: Passphrase,
    _passphrase_argument: Argument,
) -> c_int {
    let Some(pem) = read_reference(&provider.core, bio) else { return 1 };

    let outcome = provider.load(|| {
        WANTED.set(Some(provider.with_stack(|| reference::parse(&pem))?));
        let empty_sequence = Value::Bytes(vec![0x30, 0]);
        let structure = Value::Constant(c"reference");
        let object =
            vec![(c"type", OBJECT_KEY), (c"data-structure", structure), (c"data", empty_sequence)];
        let status = callback.call(argument, object);

        WANTED.set(None);
        FAILURE.take().map_or(Ok(status), Err)
    });
    outcome.unwrap_or(0)
}

extern "C" fn decode_key(
    provider: &'static Provider,
    bio: Bio,
    _selection: c_int,
    callback: Callback,
    argument: Argument,
    passphrase: Passphrase,
    passphrase_argument: Argument,
) -> c_int {
    let prompt = || Ok(provider.core.quietly(|| passphrase.ask(passphrase_argument)));
    let decode = || match WANTED.take() {
        Some(uri) => Ok(Key::named_by(&uri, &provider.settings, &prompt)
            .map_err(|it| FAILURE.set(Some(it)))
            .ok()),
        None => {
            let public = read_der(&provider.core, bio).and_then(|der| aws_style::public_half(&der));
            Ok(public.map(|public| Key::with_public_half(public, &provider.settings, &prompt)))
        }
    };

    match provider.attempt(|| provider.with_stack(decode)) {
        Some(Some(key)) => hand_over(provider, key, callback, argument),
        Some(None) => 1,
        None => 0,
    }
}

/// Consumes one PEM block, as OpenSSL's decoder does, and returns it if it is a reference.
fn read_reference(core: &Core, bio: Bio) -> Option<Wiped> {
    // The lines of real keys pass through this buffer.
    let mut buffer = Wiped::from(vec![0; LINE_BYTES_MAX]);
    let mut block = None;

    while let Some(line) = core.read_line(bio, &mut buffer) {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        if reference::begins(line) {
            // A URI can hold a PIN, of which a growing buffer would leave copies.
            block = Some(Wiped::from(Vec::with_capacity(reference::BYTES_MAX + LINE_BYTES_MAX)));
        }
        if let Some(block) = block.as_mut().filter(|it| it.len() < reference::BYTES_MAX) {
            block.extend_from_slice(line);
        }
        if line.starts_with(b"-----END ") {
            break;
        }
    }
    block
}

/// Reads one SEQUENCE, if it is short enough for a reference.
fn read_der(core: &Core, bio: Bio) -> Option<Wiped> {
    let mut header = [0; 4];
    core.read_exact(bio, &mut header)?;
    let length = match header {
        [0x30, short @ ..=0x7f, ..] => 2 + usize::from(short),
        [0x30, 0x81, low, _] => 3 + usize::from(low),
        [0x30, 0x82, high, low] => 4 + usize::from(u16::from_be_bytes([high, low])),
        _ => return None,
    };

    let mut der = Wiped::from(vec![0; Some(length).filter(|it| *it <= reference::BYTES_MAX)?]);
    let (start, rest) = der.split_first_chunk_mut()?;
    *start = header;
    core.read_exact(bio, rest)?;
    Some(der)
}
