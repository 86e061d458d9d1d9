//! Carries out what [`crate::command`] decides about the program's command line.

use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::{AtomicBool, Ordering};

use casemate_crypto::{Secret, Wiped};

use super::abi::Passphrase;
use super::libcrypto::{Library, LibraryContext, call};
use crate::command::{Decision, decide, passin, refusal};
use crate::error::Result;
use crate::name::Name;
use crate::settings::read_passin;

static GENERATES_IN_HSM: AtomicBool = AtomicBool::new(false);

/// Whether the program is an `openssl` command whose key must be generated in the HSM.
pub(super) fn is_generating_command() -> bool {
    GENERATES_IN_HSM.load(Ordering::Relaxed)
}

/// `openssl` cuts `-name=value` in two where it stands, so only the kernel's copy still shows the value.
fn arguments() -> Option<Vec<String>> {
    let line = std::fs::read("/proc/self/cmdline").ok()?;
    Some(line.split(|byte| *byte == 0).map(|it| String::from_utf8_lossy(it).into_owned()).collect())
}

/// Stands in for [`arguments`] without `/proc`.
fn shortened_arguments() -> Vec<String> {
    std::env::args_os().map(|it| it.to_string_lossy().into_owned()).collect()
}

/// Ends the process if it could write a real private key. `loaded_as` is `None` for the engine.
pub(super) fn examine(libcrypto: Library, name: Name, loaded_as: Option<&str>) {
    let decision = match arguments() {
        Some(arguments) => decide(&arguments, loaded_as),
        None => decide(&shortened_arguments(), None),
    };

    match decision {
        Decision::Leave => {}
        Decision::Refuse(cause) => refuse(&cause, name),
        Decision::GenerateInHsm => GENERATES_IN_HSM.store(true, Ordering::Relaxed),
    }
    refuse_other_engines(libcrypto, name);
}

/// An engine that the configuration has made the default for a type of key takes precedence over all providers.
pub(super) fn refuse_other_engines(libcrypto: Library, name: Name) {
    const RSA_EC_AND_ED25519: [c_int; 3] = [6, 408, 1_087];
    let has_engine = |nid| {
        // SAFETY: the signature is that of `openssl/engine.h`.
        let engine = unsafe {
            call!(libcrypto, c"ENGINE_get_pkey_meth_engine", fn(c_int) -> *mut c_void, nid)
        };
        engine.is_some_and(|engine| !engine.is_null())
    };

    if is_generating_command() && RSA_EC_AND_ED25519.into_iter().any(has_engine) {
        refuse("another engine could generate the key", name);
    }
}

/// In a generating command, makes OpenSSL choose our key management, which alone has this property.
pub(super) fn steer(libcrypto: Library, context: LibraryContext, name: Name) {
    if !is_generating_command() {
        return;
    }

    let query = c"?casemate.generates=yes".as_ptr();
    // SAFETY: the signature is that of `openssl/evp.h`, and the query is a C string.
    let done = unsafe {
        call!(
            libcrypto,
            c"EVP_set_default_properties",
            fn(LibraryContext, *const c_char) -> c_int,
            context,
            query
        )
    };
    if done != Some(1) {
        refuse("this build of OpenSSL would generate the key in software", name);
    }
}

/// A failure to load would not do: `openssl` goes on without an engine that fails.
pub(super) fn refuse(cause: &str, name: Name) -> ! {
    casemate_log::say(refusal(cause, &name.id().to_string_lossy()));
    casemate_log::flush_briefly();
    // SAFETY: takes a number. OpenSSL's exit handlers must not run, because it may hold its locks now.
    unsafe { libc::_exit(1) }
}

/// Takes a generating command's PIN from `-passin` or a prompt, because OpenSSL passes no callback to a generation.
pub(super) fn pin(libcrypto: Library) -> Result<Option<Secret>> {
    if !is_generating_command() {
        return Ok(None);
    }

    match passin(&arguments().unwrap_or_else(shortened_arguments)) {
        Some(source) => read_passin(source).map(Some),
        None => Ok(prompt(libcrypto)),
    }
}

fn prompt(libcrypto: Library) -> Option<Secret> {
    let mut buffer = Wiped::from(vec![0; Passphrase::BYTES_MAX]);
    let (pin, room) = (buffer.as_mut_ptr(), c_int::try_from(buffer.len() - 1).ok()?);
    let prompt = c"Enter the PIN of the HSM (user:password):".as_ptr();
    // SAFETY: the signature is that of `openssl/evp.h`, and the buffer has room for the PIN and a terminator.
    let failure = unsafe {
        call!(
            libcrypto,
            c"EVP_read_pw_string",
            fn(*mut u8, c_int, *const c_char, c_int) -> c_int,
            pin,
            room,
            prompt,
            0
        )
    }?;
    let pin = buffer.split(|byte| *byte == 0).next();
    pin.filter(|pin| failure == 0 && !pin.is_empty()).map(Secret::from_slice)
}
