//! The daemon's PKCS#11 helper: the only process that loads the library of a sealing device.
//!
//! Standard input is a socket to the daemon. Standard output is not used, because libraries print there.

mod key;
mod token;

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use casemate_device_key::{Failure, FailureKind, Message as _, Reply, Request};
use cryptoki::error::{Error, RvError};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::unistd::{User, dup2_stdin, initgroups, setgid, setuid};

use self::key::Key;
use self::token::Token;
use crate::return_code::describe;

fn refused(cause: impl Into<String>) -> Failure {
    Failure { kind: FailureKind::Refused, cause: cause.into() }
}

/// Classifies a library's error by whether the same request may succeed later.
fn failure(error: Error) -> Failure {
    let kind = match error {
        Error::Pkcs11(
            RvError::DeviceError
            | RvError::DeviceMemory
            | RvError::DeviceRemoved
            | RvError::HostMemory
            | RvError::SessionCount
            | RvError::UserAnotherAlreadyLoggedIn
            | RvError::UserTooManyTypes
            | RvError::TokenNotPresent
            | RvError::SlotIdInvalid
            | RvError::SessionClosed
            | RvError::SessionHandleInvalid,
            _,
        ) => FailureKind::Unavailable,
        _ => FailureKind::Refused,
    };
    Failure { kind, cause: describe(&error) }
}

/// Answers requests until the daemon closes the socket.
pub(crate) fn serve() -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // A program that the library starts must not inherit the socket.
    dup2_stdin(File::open("/dev/null")?)?;
    let (mut token, mut key) = (None, None);
    // The daemon reports a broken connection.
    while let Ok(request) = Request::receive(&socket) {
        let reply = answer(request, &mut token, &mut key).unwrap_or_else(Reply::Failed);
        if reply.send(&socket).is_err() {
            break;
        }
    }
    if let Some(token) = token {
        token.close();
    }
    Ok(())
}

fn answer(
    request: Request,
    token: &mut Option<Token>,
    key: &mut Option<Key>,
) -> Result<Reply, Failure> {
    match (request, token.as_ref(), key.as_ref()) {
        (Request::Open { module, key, user }, None, _) => {
            confine(&user).map_err(|error| refused(format!("cannot drop privileges: {error}")))?;
            let uri = key.parse().map_err(|error| refused(format!("{error}")))?;
            Ok(Reply::Token(token.insert(Token::open(&module, uri)?).identity.clone()))
        }
        (Request::LogIn(pin), Some(token), _) => token.log_in(&pin).map(|()| Reply::LoggedIn),
        (Request::FindKey, Some(token), _) => {
            Ok(Reply::Key { extractable: key.insert(Key::find(token)?).extractable })
        }
        (Request::Wrap(secret), Some(token), Some(key)) => {
            key.wrap(token, &secret).map(Reply::Wrapped)
        }
        (Request::Unwrap(wrapped), Some(token), Some(key)) => {
            key.decrypt(token, &wrapped).map(Reply::Unwrapped)
        }
        _ => Err(refused("the request is out of order")),
    }
}

/// Switches to the user, with the groups that grant access to devices, and ties this process to the daemon.
fn confine(user: &str) -> io::Result<()> {
    if !user.is_empty() {
        let found = User::from_name(user)?.ok_or(io::ErrorKind::NotFound)?;
        initgroups(&CString::new(user)?, found.gid)?;
        setgid(found.gid)?;
        setuid(found.uid)?;
    }
    // A change of user resets the first two.
    prctl::set_dumpable(false)?;
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    Ok(prctl::set_no_new_privs()?)
}
