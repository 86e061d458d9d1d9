//! Finds the token that a URI selects, and logs in.

use casemate_crypto::Secret;
use casemate_device_key::{self as device_key, Failure, FailureKind, KeyUri};
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, SlotInfo, TokenInfo};
use cryptoki::types::RawAuthPin;

use super::{failure, refused};
use crate::return_code::describe;

pub(super) struct Token {
    library: Pkcs11,
    slot: Slot,
    info: TokenInfo,
    /// The login lasts while a session is open.
    pub(super) session: Session,
    pub(super) uri: KeyUri,
    pub(super) identity: String,
}

/// Until a token has been found, libraries report a missing device with any code.
fn unavailable(error: Error) -> Failure {
    let cause = format!("the device is absent or its library failed: {}", describe(&error));
    Failure { kind: FailureKind::Unavailable, cause }
}

/// Some tokens, CloudHSM among them, have no read-only sessions.
fn open_session(library: &Pkcs11, slot: Slot) -> Result<Session, Error> {
    library.open_rw_session(slot).or_else(|_error| library.open_ro_session(slot))
}

/// Lists the initialized tokens. A slot that fails does not hide the others.
fn list(library: &Pkcs11) -> Result<Vec<(Slot, TokenInfo, device_key::Token)>, Error> {
    let module = library.get_library_info()?;
    let read = |slot: Slot| {
        let info = library.get_token_info(slot).ok().filter(TokenInfo::token_initialized)?;
        // NetHSM's library also lists a device that is locked, but without this flag.
        let reader = library.get_slot_info(slot).ok().filter(SlotInfo::token_present)?;
        let description = device_key::Token {
            token: info.label().into(),
            manufacturer: info.manufacturer_id().into(),
            model: info.model().into(),
            serial: info.serial_number().into(),
            slot_id: slot.id().to_string(),
            slot_description: reader.slot_description().into(),
            slot_manufacturer: reader.manufacturer_id().into(),
            library_manufacturer: module.manufacturer_id().into(),
            library_description: module.library_description().into(),
            library_version: module.library_version().to_string(),
        };
        Some((slot, info, description))
    };
    Ok(library.get_slots_with_token()?.into_iter().filter_map(read).collect())
}

impl Token {
    pub(super) fn open(module: &str, uri: KeyUri) -> Result<Self, Failure> {
        let library = Pkcs11::new(module).map_err(|cause| {
            refused(format!("{module} cannot be loaded as a PKCS#11 library: {cause}"))
        })?;
        let arguments = CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK);
        library.initialize(arguments).map_err(unavailable)?;
        let mut tokens = list(&library).map_err(unavailable)?;
        let names: Vec<_> = tokens.iter().take(16).map(|(.., token)| token.identity()).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        tokens.retain(|(.., token)| uri.selects(token));
        let Some((slot, info, token)) = tokens.pop() else {
            let cause = format!("no token matches {}; the library has: {names}", uri.as_str());
            return Err(Failure { kind: FailureKind::Unavailable, cause });
        };
        if !tokens.is_empty() {
            return Err(refused(format!(
                "several tokens match {}: add `token` or `serial`; the library has: {names}",
                uri.as_str()
            )));
        }
        let session = open_session(&library, slot).map_err(unavailable)?;
        Ok(Self { library, slot, info, session, uri, identity: token.identity() })
    }

    /// Each operation gets its own session, because some libraries leave a failed one active.
    /// The login's session is the fallback, because NetHSM's library logs in no other.
    pub(super) fn operate<T>(
        &self,
        operation: impl Fn(&Session) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let result = match open_session(&self.library, self.slot).and_then(|it| operation(&it)) {
            Err(Error::Pkcs11(RvError::UserNotLoggedIn | RvError::SessionCount, _)) => {
                operation(&self.session)
            }
            result => result,
        };
        result.map_err(failure)
    }

    pub(super) fn log_in(&self, pin: &Secret) -> Result<(), Failure> {
        let refusal = |state: &str| Err(refused(format!("the token {} {state}", self.identity)));
        let locked = "is locked: unlock it with the vendor's tools";
        match (pin.is_empty(), &self.info) {
            (true, info) if info.login_required() => return refusal("needs a PIN file"),
            (true, _) => return Ok(()),
            (_, info) if info.user_pin_locked() => return refusal(locked),
            (_, info) if info.user_pin_final_try() => {
                return refusal("locks after one more wrong PIN: log in once with another tool");
            }
            _ => {}
        }
        let pin = RawAuthPin::new(Box::new(pin.expose().to_vec()));
        match self.session.login_with_raw(UserType::User, &pin) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(()),
            Err(Error::Pkcs11(RvError::PinLocked, _)) => refusal(locked),
            Err(error @ Error::Pkcs11(RvError::UserTypeInvalid, _)) if self.is_nethsm() => {
                let cause = format!(
                    "the NetHSM is locked or unreachable, or the PIN is wrong: {}",
                    describe(&error)
                );
                Err(Failure { kind: FailureKind::Unavailable, cause })
            }
            Err(error) => Err(self.login_failure(error)),
        }
    }

    /// NetHSM's library has one code for every failed login, and the slot's state may be that of another instance.
    /// Trying again is safe, because a NetHSM limits the rate of wrong PINs and never locks a user.
    fn is_nethsm(&self) -> bool {
        (self.info.manufacturer_id(), self.info.model()) == ("Nitrokey GmbH", "NetHSM")
    }

    /// Not every library reports a wrong PIN as `CKR_PIN_INCORRECT`, so an
    /// unknown code is a wrong PIN while the token is present.
    fn login_failure(&self, error: Error) -> Failure {
        let is_incorrect = matches!(error, Error::Pkcs11(RvError::PinIncorrect, _));
        let is_present =
            || self.library.get_slot_info(self.slot).is_ok_and(|it| it.token_present());
        let Failure { kind, cause } = failure(error);
        if is_incorrect || kind == FailureKind::Refused && is_present() {
            return Failure { kind: FailureKind::PinRejected, cause };
        }
        let cause = format!("the device is busy, absent or failed: {cause}");
        Failure { kind: FailureKind::Unavailable, cause }
    }

    /// Releases what the device holds for this process. The daemon has its answers already.
    pub(super) fn close(self) {
        drop(self.session.logout());
        drop(self.session.close());
        drop(self.library.finalize());
    }
}
