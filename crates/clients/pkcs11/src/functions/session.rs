//! Sessions and login (PKCS#11 3.2 §5.6).

use casemate_sdk::{Client, Credentials};
use cryptoki_sys as ck;

use crate::code::{Code, Result};
use crate::pin;
use crate::sessions::Session;
use crate::token::{Token, end_log_in};

/// `C_OpenSession`
pub(crate) fn open(token: &Token, flags: ck::CK_FLAGS) -> Result<ck::CK_SESSION_HANDLE> {
    if flags & ck::CKF_SERIAL_SESSION == 0 {
        return Err(Code(ck::CKR_SESSION_PARALLEL_NOT_SUPPORTED));
    }
    if flags & ck::CKF_ASYNC_SESSION != 0 {
        return Err(Code(ck::CKR_SESSION_ASYNC_NOT_SUPPORTED));
    }
    token.sessions.open(flags & ck::CKF_RW_SESSION != 0)
}

/// `C_CloseSession`. Closing the last session logs out.
pub(crate) fn close(token: &Token, session: ck::CK_SESSION_HANDLE) -> Result<()> {
    let last = token.sessions.close(session)?;
    token.objects.forget_session(session);
    if last { log_out_if_logged_in(token) } else { Ok(()) }
}

/// `C_CloseAllSessions`
pub(crate) fn close_all(token: &Token) -> Result<()> {
    token.sessions.close_all();
    token.objects.forget_all();
    log_out_if_logged_in(token)
}

/// Logs out, unless another thread already has.
fn log_out_if_logged_in(token: &Token) -> Result<()> {
    match token.log_out_implicitly() {
        Err(Code::USER_NOT_LOGGED_IN) => Ok(()),
        outcome => outcome,
    }
}

/// `C_GetSessionInfo`
pub(crate) fn info(token: &Token, session: &Session) -> ck::CK_SESSION_INFO {
    let state = match (token.is_logged_in(), session.writes) {
        (false, false) => ck::CKS_RO_PUBLIC_SESSION,
        (true, false) => ck::CKS_RO_USER_FUNCTIONS,
        (false, true) => ck::CKS_RW_PUBLIC_SESSION,
        (true, true) => ck::CKS_RW_USER_FUNCTIONS,
    };
    let writes = if session.writes { ck::CKF_RW_SESSION } else { 0 };
    let flags = ck::CKF_SERIAL_SESSION | writes;
    ck::CK_SESSION_INFO { slotID: token.slot, state, flags, ulDeviceError: 0 }
}

/// `C_Login`, and `C_LoginUser` with its separate user name.
pub(crate) fn log_in(
    token: &Token,
    session: &Session,
    user_type: ck::CK_USER_TYPE,
    user: Option<&[u8]>,
    pin: &[u8],
) -> Result<()> {
    match user_type {
        ck::CKU_USER | ck::CKU_CONTEXT_SPECIFIC => {}
        ck::CKU_SO => {
            let cause = "CKU_SO is not supported: admins use the `casemate` command";
            return Err(Code(ck::CKR_USER_TYPE_INVALID).because(cause));
        }
        _ => return Err(Code(ck::CKR_USER_TYPE_INVALID)),
    }
    let pin = match user {
        Some(user) => pin::combine(user, pin)?,
        None => pin::parse(pin)?,
    };
    if user_type == ck::CKU_CONTEXT_SPECIFIC {
        return confirm(token, session, &pin);
    }
    if token.is_logged_in() {
        return Err(Code(ck::CKR_USER_ALREADY_LOGGED_IN));
    }
    Ok(token.client.login(&pin)?)
}

/// Authorizes the next use of a key with `CKA_ALWAYS_AUTHENTICATE` (PKCS#11 3.2 §5.6.8). A wrong password is reported
/// here. The operation carries the password too, and the HSM checks it again.
fn confirm(token: &Token, session: &Session, pin: &Credentials) -> Result<()> {
    let mut active = session.active();
    if let Some(signing) = active.sign.as_mut().filter(|it| it.needs_login) {
        check_own_password(token, pin)?;
        signing.signer.set_password(pin.password());
        signing.needs_login = false;
    } else {
        let decrypting = active.decrypt.as_mut().filter(|it| it.needs_login);
        let decrypting = decrypting.ok_or(Code::OPERATION_NOT_INITIALIZED)?;
        check_own_password(token, pin)?;
        decrypting.cipher.set_password(pin.password());
        decrypting.needs_login = false;
    }
    Ok(())
}

/// Checks the password of the user who is logged in.
fn check_own_password(token: &Token, pin: &Credentials) -> Result<()> {
    if token.client.user().ok_or(Code::USER_NOT_LOGGED_IN)? != pin.user() {
        return Err(Code::PIN_INCORRECT);
    }
    Ok(token.client.check_password(pin.password())?)
}

/// `C_SetPIN`: changes the user's own password and leaves the login state as it is.
pub(crate) fn set_pin(token: &Token, session: &Session, old: &[u8], new: &[u8]) -> Result<()> {
    session.require_writes()?;
    let old = pin::parse(old)?;
    match token.client.user() {
        Some(user) if user == old.user() => change_password(&token.client, &old, new),
        Some(_) => Err(Code::PIN_INCORRECT),
        None => {
            // A separate client, so that other threads are not logged in meanwhile.
            let client = Client::new(token.client.config().clone());
            client.login(&old)?;
            let changed = change_password(&client, &old, new);
            end_log_in(&client, Client::logout);
            changed
        }
    }
}

/// The new PIN may omit the user's name.
fn change_password(client: &Client, old: &Credentials, new: &[u8]) -> Result<()> {
    let text = std::str::from_utf8(new).map_err(|_error| Code(ck::CKR_PIN_INVALID))?;
    let named = Credentials::from_pin(text).ok().filter(|new| new.user() == old.user());
    Ok(client
        .change_password(old.password(), named.as_ref().map_or(text, Credentials::password))?)
}
