//! What the user can do about an error. The HSM's messages serve every interface, so they cannot
//! name a command, an option or a variable.

use casemate_sdk::{AttributeType, ConfigError, Error as SdkError, Refusal, Role};

use crate::error::CliError;
use crate::input::credentials::RoleName;

pub(crate) fn of_error(error: &CliError) -> Option<String> {
    let hint = match error {
        CliError::Hinted(_, hint) => hint,
        CliError::Sdk(SdkError::Refused(refusal)) => return of_refusal(refusal),
        CliError::Sdk(SdkError::Timeout { .. } | SdkError::Unavailable { .. }) if cfg!(unix) => {
            "`casemate doctor` checks each HSM; in a development cluster, `casemate dev start 1` starts one"
        }
        CliError::Sdk(SdkError::Config(ConfigError::NotFound { .. })) if cfg!(unix) => {
            "`casemate dev up` creates a local cluster and its configuration"
        }
        _ => casemate_config::hint(&error.to_string())?,
    };
    Some(hint.to_owned())
}

fn of_refusal(refusal: &Refusal) -> Option<String> {
    let hint = match refusal {
        Refusal::LogInRequired => "set CASEMATE_ROLE and CASEMATE_PIN=user:password",
        Refusal::PasswordIncorrect => {
            "check the role too: a login needs the role that the user was created with"
        }
        Refusal::UserNotFound | Refusal::ShareInvalid => {
            "`casemate user list` shows the users and their roles"
        }
        Refusal::UserOwnsKeys => {
            "`casemate user change-password --username NAME --role crypto-user` ends the user's logins; then log in with the new password, and let others use the keys with `casemate key share --filter attr.label=LABEL --username OTHER`"
        }
        Refusal::HsmNotFound => "`casemate cluster status` lists the HSMs",
        Refusal::KeyTypeInconsistent(_) | Refusal::WrappingKeyTypeInconsistent(_) => {
            "`casemate key list --verbose` shows the key's type, and --help lists the algorithms"
        }
        Refusal::KeyUnextractable => {
            "only a key that was created with extractable=true can be wrapped"
        }
        Refusal::SignatureLength => {
            "an ECDSA signature must be r followed by s, not the DER that OpenSSL and Java write"
        }
        Refusal::AttributeReadOnly(number) => match AttributeType::from_number(*number)? {
            AttributeType::Trusted | AttributeType::WithoutMajority => {
                "only an admin sets this attribute, with `casemate key set-attribute --filter attr.label=LABEL --name NAME --value VALUE`"
            }
            _ => {
                "some attributes are fixed when a key is created, and a restriction such as extractable=false cannot be lifted"
            }
        },
        Refusal::KeyFunctionNotPermitted(number) => {
            let name = AttributeType::from_number(*number)?.row().name;
            return Some(format!(
                "`casemate key list --verbose` shows each key's `{name}`; set it among the attributes when you create a key"
            ));
        }
        _ => return None,
    };
    Some(hint.to_owned())
}

/// For a user with the role `own`, who was refused a command that is meant for the roles `needed`.
pub(crate) fn of_role(own: Role, needed: &[RoleName], how_to_log_in: &str) -> Option<String> {
    if needed.iter().any(|role| Role::from(*role) == own) {
        let hint = "if this user is restricted to a KMS key store, log in as another crypto user";
        return (own == Role::CryptoUser).then(|| hint.to_owned());
    }
    Some(format!("this command needs the role {}: {how_to_log_in}", RoleName::list(needed, " or ")))
}
