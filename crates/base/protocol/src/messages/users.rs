//! Users, and login by password or ticket.

use prost::Message;

/// A login by password.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct LogIn {
    /// Name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Password.
    #[prost(string, tag = "2")]
    pub password: String,
    /// A [`crate::Role`] number, or 0 for whichever the user has.
    #[prost(uint32, tag = "3")]
    pub role: u32,
    /// The client instance (16 bytes).
    #[prost(bytes = "vec", tag = "4")]
    pub client: Vec<u8>,
}

/// A login by ticket.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct UseTicket {
    /// The ticket.
    #[prost(bytes = "vec", tag = "1")]
    pub ticket: Vec<u8>,
    /// 32 random bytes of the client.
    #[prost(bytes = "vec", tag = "2")]
    pub nonce: Vec<u8>,
    /// HMAC-SHA-256 with the ticket's secret over [`crate::statements::ticket_proof`].
    #[prost(bytes = "vec", tag = "3")]
    pub proof: Vec<u8>,
}

/// A login by password, with the ticket of an earlier login. The ticket shows whether a wrong password was once correct.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct ContinueLogIn {
    /// The credentials.
    #[prost(message, optional, tag = "1")]
    pub log_in: Option<LogIn>,
    /// The last ticket of a login to continue, if that is still possible.
    #[prost(message, optional, tag = "2")]
    pub ticket: Option<UseTicket>,
    /// Instead of `ticket`: the last ticket of a login that the client has ended, which must not continue.
    #[prost(message, optional, tag = "3")]
    pub ended: Option<UseTicket>,
}

/// A user with a password.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct CreateUser {
    /// Name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// A [`crate::Role`] number.
    #[prost(uint32, tag = "2")]
    pub role: u32,
    /// The password.
    #[prost(string, tag = "3")]
    pub password: String,
}

/// A password change.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct ChangePassword {
    /// Name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// A [`crate::Role`] number.
    #[prost(uint32, tag = "2")]
    pub role: u32,
    /// The new password.
    #[prost(string, tag = "3")]
    pub password: String,
    /// The current password, when users change their own: a stolen login is not enough.
    #[prost(string, tag = "4")]
    pub present: String,
}

/// A password change after which the old password and its logins stay valid for a time.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct OverlapPassword {
    /// The change, of a user who is not an admin.
    #[prost(message, optional, tag = "1")]
    pub change: Option<ChangePassword>,
    /// From 1 to [`crate::limits::PASSWORD_OVERLAP_SECONDS_MAX`].
    #[prost(uint64, tag = "2")]
    pub seconds: u64,
}

/// A user.
#[derive(Clone, PartialEq, Message)]
pub struct NamedUser {
    /// Name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// A [`crate::Role`] number.
    #[prost(uint32, tag = "2")]
    pub role: u32,
}

/// A successful login.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct LoggedIn {
    /// The ticket: opaque to the client.
    #[prost(bytes = "vec", tag = "1")]
    pub ticket: Vec<u8>,
    /// The ticket's secret (32 bytes).
    #[prost(bytes = "vec", tag = "2")]
    pub secret: Vec<u8>,
    /// The login (16 bytes).
    #[prost(bytes = "vec", tag = "3")]
    pub log_in: Vec<u8>,
    /// The user's name, folded.
    #[prost(string, tag = "4")]
    pub user: String,
    /// The user's [`crate::Role`] number.
    #[prost(uint32, tag = "5")]
    pub role: u32,
    /// Seconds until the ticket expires.
    #[prost(uint64, tag = "6")]
    pub seconds: u64,
    /// Whether the client may end the login by [`super::Ask::SuspendLogIn`].
    #[prost(bool, tag = "7")]
    pub may_suspend: bool,
}

/// A user's public details.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct User {
    /// Name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// A [`crate::Role`] number.
    #[prost(uint32, tag = "2")]
    pub role: u32,
    /// Whether it is locked.
    #[prost(bool, tag = "3")]
    pub locked: bool,
    /// After users change their own password: the continued login. If it is absent, the login has ended.
    #[prost(message, optional, tag = "4")]
    pub log_in: Option<LoggedIn>,
    /// In a list: whether the user has a second factor.
    #[prost(bool, tag = "5")]
    pub mfa: bool,
    /// In a list: whether the user has an approval key.
    #[prost(bool, tag = "6")]
    pub quorum: bool,
    /// In a list: whether the user is limited to what a KMS key store needs.
    #[prost(bool, tag = "7")]
    pub restricted: bool,
    /// In a list, and after a password change: when the old password expires, in milliseconds since 1970; or 0.
    #[prost(uint64, tag = "8")]
    pub overlap_until_ms: u64,
}

/// All users, by name.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Users {
    /// The users.
    #[prost(message, repeated, tag = "1")]
    pub users: Vec<User>,
}

/// What a crypto user has that a restricted user could not have obtained.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserReview {
    /// Whether the user is restricted.
    #[prost(bool, tag = "1")]
    pub restricted: bool,
    /// How many token objects the user owns.
    #[prost(uint64, tag = "2")]
    pub objects: u64,
    /// The first exposed keys, by number.
    #[prost(message, repeated, tag = "3")]
    pub keys: Vec<ExposedKey>,
    /// How many further keys are exposed.
    #[prost(uint64, tag = "4")]
    pub omitted: u64,
}

/// A key whose value or use may have reached someone other than its owner.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExposedKey {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The start of its label.
    #[prost(bytes = "vec", tag = "2")]
    pub label: Vec<u8>,
    /// Its owner's name.
    #[prost(string, tag = "3")]
    pub owner: String,
    /// Whether it is extractable, or was generated as extractable or not sensitive.
    #[prost(bool, tag = "4")]
    pub extractable: bool,
    /// Whether it was imported, unwrapped or derived rather than generated at random.
    #[prost(bool, tag = "5")]
    pub imported: bool,
    /// The users with whom it is shared, separated by commas.
    #[prost(string, tag = "6")]
    pub shared_with: String,
}
