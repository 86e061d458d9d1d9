//! Hints about accounts' names. A name is only a label: it need not be unique, and no command takes
//! it in place of the account's id.

use casemate_aws_wire::AccountId;
use casemate_iam::{Account, AccountState};
use casemate_installation::Backend;
use casemate_installation::error::{Error, reword};

/// How many accounts of one name a hint lists.
const LISTED_MAX: usize = 5;

/// Lists the accounts that have this name, or returns `None` if there is none.
fn named(accounts: &[Account], name: &str) -> Option<String> {
    let has_name = |account: &&Account| {
        !name.is_empty()
            && account.name.eq_ignore_ascii_case(name)
            && !matches!(account.state, AccountState::Deleted)
    };
    let ids = Vec::from_iter(accounts.iter().filter(has_name).map(|it| it.id.as_str()));

    match ids[..] {
        [] => None,
        [id] => Some(format!("account {id}")),
        _ if ids.len() > LISTED_MAX => Some(format!("{} accounts", ids.len())),
        _ => Some(format!("accounts {}", ids.join(", "))),
    }
}

/// Warns if a new account has the name of an existing one.
pub(super) fn warn_if_taken(accounts: &[Account], name: &str) {
    if let Some(others) = named(accounts, name) {
        tracing::warn!(
            "{name:?} is already the name of {others}, and now also of a new account; \
             `casemate-cloud account list` shows them all"
        );
    }
}

/// Adds a hint to the `error` of a command whose `--account-id` is no id.
pub(super) fn explain(error: Error, backend: &Backend, given: Option<&AccountId>) -> Error {
    let is_id = |text: &str| text.len() == 12 && text.bytes().all(|it| it.is_ascii_digit());
    let Some(given) = given.filter(|it| !is_id(it)) else { return error };

    let accounts = backend.runtime.block_on(backend.iam.accounts()).unwrap_or_default();
    let hint = match named(&accounts, given) {
        Some(found) => format!("and {:?} is the name of {found}", given.as_str()),
        None => "as `casemate-cloud account list` shows them".to_owned(),
    };
    reword(error, |it| format!("{it} (--account-id takes an id of twelve digits, {hint})"))
}
