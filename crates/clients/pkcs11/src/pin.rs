//! The PIN: `user:password`, or `CU:user:password` where a role must be named. Only crypto users log in through PKCS#11.

use casemate_sdk::Credentials;

use crate::code::{Code, Result};

/// Parses the PIN of `C_Login`.
pub(crate) fn parse(pin: &[u8]) -> Result<Credentials> {
    if pin.len() > Credentials::PIN_LEN_MAX {
        return Err(Code::PIN_INCORRECT);
    }
    if !pin.contains(&b':') {
        tracing::warn!("the PIN has no colon: its format is `user:password`");
    }
    Ok(Credentials::from_pin(text(pin)?)?)
}

/// Combines the name and password of `C_LoginUser`.
pub(crate) fn combine(user: &[u8], password: &[u8]) -> Result<Credentials> {
    Ok(Credentials::new(text(user)?, text(password)?))
}

fn text(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.is_empty()).ok_or(Code::PIN_INCORRECT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_names_user_and_password() {
        let read = |text: &str| {
            parse(text.as_bytes()).map(|pin| (pin.user().to_owned(), pin.password().to_owned()))
        };
        assert_eq!(read("App:pass:word"), Ok(("app".to_owned(), "pass:word".to_owned())));
        assert_eq!(read("CU:app:password"), Ok(("app".to_owned(), "password".to_owned())));
        assert_eq!(read("CU:password"), Ok(("cu".to_owned(), "password".to_owned())));
        for wrong in ["", "password", ":password", "app:"] {
            assert_eq!(read(wrong), Err(Code::PIN_INCORRECT), "{wrong}");
        }
        assert_eq!(parse(&[0xff; 20]).map(|_| ()), Err(Code::PIN_INCORRECT));
        assert_eq!(
            parse(&[b'a'; Credentials::PIN_LEN_MAX + 1]).map(|_| ()),
            Err(Code::PIN_INCORRECT)
        );
    }
}
