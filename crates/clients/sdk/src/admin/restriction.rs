//! Restricts the crypto user of a KMS key store, and reviews what it has from before.

use casemate_protocol::Role;
use casemate_protocol::messages::{self, Answer, Ask, NamedUser};

use super::connection::Admin;
use super::error::AdminError;
use super::users::User;

/// What a crypto user has that a restricted user could not have obtained.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UserReview {
    /// Whether the user is restricted.
    pub restricted: bool,
    /// How many token objects the user owns.
    pub objects: u64,
    /// The first exposed keys that the user owns or that are shared with the user.
    pub exposed_keys: Vec<ExposedKey>,
    /// How many further keys are exposed.
    pub omitted: u64,
}

/// A key whose value or use may have reached someone other than its owner.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExposedKey {
    /// Its key reference.
    pub reference: u64,
    /// The start of its label.
    pub label: String,
    /// Its owner's name.
    pub owner: String,
    /// Whether it is extractable, or was generated as extractable or not sensitive.
    pub extractable: bool,
    /// Whether it was imported, unwrapped or derived rather than generated at random.
    pub imported: bool,
    /// The users with whom it is shared.
    pub shared_with: Vec<String>,
}

fn crypto_user(name: &str) -> NamedUser {
    NamedUser { user: name.to_owned(), role: Role::CryptoUser.number() }
}

impl ExposedKey {
    fn decode(key: messages::ExposedKey) -> Self {
        Self {
            reference: key.number,
            label: String::from_utf8_lossy(&key.label).into_owned(),
            owner: key.owner,
            extractable: key.extractable,
            imported: key.imported,
            shared_with: key.shared_with.split_terminator(',').map(str::to_owned).collect(),
        }
    }
}

impl Admin {
    /// Permanently limits a crypto user to what a KMS key store needs: envelope encryption under its own non-extractable
    /// AES keys. Its other keys become unusable. [Review](Self::review_user) the user afterwards.
    ///
    /// # Errors
    /// If the caller is not an admin, there is no such crypto user, or the feature level is below 4.
    pub fn restrict_user(&self, name: &str) -> Result<User, AdminError> {
        let user = self.change_user(Ask::RestrictUser(crypto_user(name)))?;
        Ok(User { restricted: true, ..user })
    }

    /// Lists a crypto user's extractable, imported and shared keys.
    ///
    /// # Errors
    /// If the caller is not an admin, or there is no such crypto user.
    pub fn review_user(&self, name: &str) -> Result<UserReview, AdminError> {
        let Answer::UserReview(review) = self.call(Ask::ReviewUser(crypto_user(name)))? else {
            return Err(AdminError::UNEXPECTED);
        };
        let messages::UserReview { restricted, objects, keys, omitted } = review;
        let exposed_keys = keys.into_iter().map(ExposedKey::decode).collect();
        Ok(UserReview { restricted, objects, exposed_keys, omitted })
    }
}
