//! User management.

use std::time::{Duration, SystemTime};

use casemate_protocol::Role;
use casemate_protocol::limits::PASSWORD_OVERLAP_SECONDS_MAX;
use casemate_protocol::messages::{
    self, Answer, Ask, ChangePassword, CreateUser, Empty, NamedUser, OverlapPassword,
};

use super::connection::Admin;
use super::error::AdminError;
use crate::{Credentials, Refusal};

/// A user of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct User {
    /// The name, in lower case.
    pub name: String,
    /// `None` for a role that this version does not know.
    pub role: Option<Role>,
    /// Whether too many failed logins have locked the user.
    pub locked: bool,
    /// Whether the user has a second factor. Only [`Admin::users`] reports it.
    pub mfa: bool,
    /// Whether the user has an approval key. Only [`Admin::users`] reports it.
    pub quorum: bool,
    /// Whether the user is [restricted](Admin::restrict_user). Only [`Admin::users`] reports it.
    pub restricted: bool,
    /// When the old password expires, if it is [still valid](Admin::change_password_with_overlap).
    pub overlap_until: Option<SystemTime>,
}

pub(super) fn decode(user: messages::User) -> User {
    let messages::User {
        user: name, role, locked, mfa, quorum, restricted, overlap_until_ms, ..
    } = user;
    let overlap_until = SystemTime::UNIX_EPOCH
        .checked_add(Duration::from_millis(overlap_until_ms))
        .filter(|_| overlap_until_ms > 0);
    User { name, role: Role::from_number(role), locked, mfa, quorum, restricted, overlap_until }
}

impl Admin {
    /// Lists all users.
    ///
    /// # Errors
    /// Without a login, unless the cluster's `public_users` setting is on.
    pub fn users(&self) -> Result<Vec<User>, AdminError> {
        match self.call(Ask::ListUsers(Empty {}))? {
            Answer::Users(list) => Ok(list.users.into_iter().map(decode).collect()),
            _ => Err(AdminError::UNEXPECTED),
        }
    }

    /// Creates a user.
    ///
    /// # Errors
    /// If the caller is not an admin, the name is taken or invalid, or the password is rejected.
    pub fn create_user(&self, name: &str, role: Role, password: &str) -> Result<User, AdminError> {
        let (user, role, password) = (name.to_owned(), role.number(), password.to_owned());
        self.change_user(Ask::CreateUser(CreateUser { user, role, password }))
    }

    /// Sets a password, which unlocks the user and revokes their logins. After changing your own, log in again.
    ///
    /// # Errors
    /// If the caller is neither that user nor an admin, or the password is rejected.
    pub fn change_password(
        &self,
        name: &str,
        role: Role,
        password: &str,
    ) -> Result<User, AdminError> {
        self.change_user(Ask::ChangePassword(self.password_change(name, role, password)))
    }

    /// Sets a password, and keeps the old one and its logins valid for `overlap`. It needs feature level 5.
    ///
    /// # Errors
    /// As [`Admin::change_password`]; also for an admin's password, an overlap outside 1 second to 30 days, or a
    /// user whose earlier overlap has not ended.
    pub fn change_password_with_overlap(
        &self,
        name: &str,
        role: Role,
        password: &str,
        overlap: Duration,
    ) -> Result<User, AdminError> {
        let seconds = overlap.as_secs();
        if !(1..=PASSWORD_OVERLAP_SECONDS_MAX).contains(&seconds) {
            return Err(AdminError::Invalid(
                "an overlap lasts from 1 second to 30 days".to_owned(),
            ));
        }
        if role == Role::Admin {
            return Err(AdminError::Invalid(
                "an admin's password cannot overlap, because the old one could create lasting access".to_owned(),
            ));
        }
        // The HSM would revoke the oldest password, which programs may still use.
        let is_named =
            |user: &User| user.role == Some(role) && user.name.eq_ignore_ascii_case(name);
        let users = match self.users() {
            // An auditor cannot list users.
            Err(error) if error.refusal() == Some(Refusal::RoleRefused) => Vec::new(),
            users => users?,
        };
        if users.iter().any(|user| is_named(user) && user.overlap_until.is_some()) {
            return Err(AdminError::Conflict(format!(
                "{name} already has an old password: wait for it to expire, or run `casemate user end-overlap --username {name} --role ROLE`"
            )));
        }
        let change = Some(self.password_change(name, role, password));
        self.change_user(Ask::OverlapPassword(OverlapPassword { change, seconds }))
    }

    /// Revokes a user's old password and its logins, if they are still valid.
    ///
    /// # Errors
    /// If the caller is neither that user nor an admin.
    pub fn end_password_overlap(&self, name: &str, role: Role) -> Result<User, AdminError> {
        let user = NamedUser { user: name.to_owned(), role: role.number() };
        self.change_user(Ask::EndPasswordOverlap(user))
    }

    fn password_change(&self, name: &str, role: Role, password: &str) -> ChangePassword {
        ChangePassword {
            user: name.to_owned(),
            role: role.number(),
            password: password.to_owned(),
            present: self.own_password(name, role),
        }
    }

    /// Deletes a user and revokes their logins.
    ///
    /// # Errors
    /// If the caller is not an admin, or the user owns keys.
    pub fn delete_user(&self, name: &str, role: Role) -> Result<User, AdminError> {
        self.change_user(Ask::DeleteUser(NamedUser { user: name.to_owned(), role: role.number() }))
    }

    /// Returns the caller's password if the named user is the caller, who must confirm it.
    pub(super) fn own_password(&self, name: &str, role: Role) -> String {
        let own = self
            .credentials
            .as_ref()
            .filter(|own| own.role == role && own.user().eq_ignore_ascii_case(name));
        own.map_or("", Credentials::password).to_owned()
    }

    pub(super) fn change_user(&self, ask: Ask) -> Result<User, AdminError> {
        match self.call(ask)? {
            Answer::User(user) => Ok(decode(user)),
            _ => Err(AdminError::UNEXPECTED),
        }
    }
}
