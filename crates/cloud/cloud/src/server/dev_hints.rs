//! Adds hints to a local cloud's errors, for programs that were written for LocalStack. A hint
//! names the setting that makes the program work.

use casemate_aws_wire::{Code, Error};

/// LocalStack's account id as it appears in an ARN, both plain and form-encoded.
const LOCALSTACK_ACCOUNT: [&[u8]; 2] = [b":000000000000:", b"%3A000000000000%3A"];

fn with_hint(error: Error, hint: &str) -> Error {
    Error { message: format!("{} {hint}", error.message), ..error }
}

/// Adds a hint if the access key is unknown or the secret is wrong. A signature that is not
/// `is_current` has the same code as one by a wrong secret.
pub(super) fn of_authentication(error: Error, is_current: bool) -> Error {
    let has_wrong_secret = error.code == Code::InvalidSignatureException && is_current;
    if error.code != Code::UnrecognizedClientException && !has_wrong_secret {
        return error;
    }

    let hint = "This local cloud checks credentials: use those of its file `env`, or start it with \
                yours in CASEMATE_DEV_ACCESS_KEY_ID and CASEMATE_DEV_SECRET_ACCESS_KEY.";
    with_hint(error, hint)
}

/// Adds a hint if the request has an ARN in LocalStack's account, and the caller's `account` is a
/// different one.
pub(super) fn of_call(error: Error, body: &[u8], account: &str) -> Error {
    let is_named = |name: &&[u8]| body.windows(name.len()).any(|it| it == *name);
    if account == "000000000000" || !LOCALSTACK_ACCOUNT.iter().any(is_named) {
        return error;
    }

    let hint = format!(
        "This local cloud has the account {account}: start a new one with \
         CASEMATE_DEV_ACCOUNT_ID=000000000000."
    );
    with_hint(error, &hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wrong_credentials_get_the_hint() {
        let has_hint = |code, is_current| {
            !of_authentication(Error::new(code, ""), is_current).message.is_empty()
        };

        assert!(has_hint(Code::UnrecognizedClientException, true));
        assert!(has_hint(Code::InvalidSignatureException, true));
        assert!(!has_hint(Code::InvalidSignatureException, false));
        assert!(!has_hint(Code::ExpiredTokenException, true));
    }
}
