//! The PKCS#11 functions in safe Rust, called by [`crate::entry`].

pub(crate) mod cipher;
pub(crate) mod digest;
pub(crate) mod general;
pub(crate) mod key;
pub(crate) mod object;
pub(crate) mod session;
pub(crate) mod sign;

use crate::code::{Code, Result};

/// Returns the active operation with its checked arguments. A bad argument ends the operation (PKCS#11 3.2 §5.2), and
/// `CKR_OPERATION_NOT_INITIALIZED` takes precedence.
fn arguments<T, A>(active: &mut Option<T>, arguments: Result<A>) -> Result<(&mut T, A)> {
    if active.is_none() {
        return Err(Code::OPERATION_NOT_INITIALIZED);
    }
    match arguments {
        Ok(arguments) => {
            let active = active.as_mut().ok_or(Code::OPERATION_NOT_INITIALIZED)?;
            Ok((active, arguments))
        }
        Err(code) => {
            *active = None;
            Err(code)
        }
    }
}

/// Ends the operation on any error other than `CKR_BUFFER_TOO_SMALL`.
fn end_on_error<T, R>(active: &mut Option<T>, outcome: Result<R>) -> Result<R> {
    if let Err(code) = outcome
        && code != Code::BUFFER_TOO_SMALL
    {
        *active = None;
    }
    outcome
}

/// Returns `CKR_OPERATION_ACTIVE` if an operation of this kind is active.
const fn check_free<T>(active: Option<&T>) -> Result<()> {
    if active.is_some() { Err(Code::OPERATION_ACTIVE) } else { Ok(()) }
}

/// Rejects a single-part call after an update. Like any error, this ends the operation.
fn reject_single_part<T>(active: &mut Option<T>) -> Result<()> {
    let cause = "an operation that has had an update must end with its Final function";
    end_on_error(active, Err(Code::OPERATION_ACTIVE.because(cause)))
}
