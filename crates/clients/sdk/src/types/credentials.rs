//! A user's name, password and role.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use casemate_protocol::{Role, limits};
use zeroize::Zeroizing;

use crate::quorum::Token;
use crate::quorum::second_factor::SecondFactor;
use crate::{ConfigError, Refusal, Result};

/// What a user logs in with. The password is wiped on drop and never printed.
#[derive(Clone)]
pub struct Credentials {
    user: String,
    password: Zeroizing<String>,
    pub(crate) role: Role,
    pub(crate) second_factor: Option<SecondFactor>,
}

impl Credentials {
    /// The length of the longest PIN: role, name and password with their colons.
    pub const PIN_LEN_MAX: usize = 3 + limits::USER_NAME_BYTES_MAX + 1 + limits::PASSWORD_BYTES_MAX;
    /// The length of the shortest PIN, whose name has one letter.
    pub const PIN_LEN_MIN: usize = 1 + 1 + limits::PASSWORD_BYTES_MIN;

    /// The credentials of a crypto user. Names are case-insensitive.
    #[must_use]
    pub fn new(user: &str, password: &str) -> Self {
        let password = Zeroizing::new(password.to_owned());
        Self {
            user: user.to_ascii_lowercase(),
            password,
            role: Role::CryptoUser,
            second_factor: None,
        }
    }

    /// Selects another role.
    #[must_use]
    pub fn with_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// Adds a second factor. If the user has one registered, each login calls `sign` with a token.
    #[must_use]
    pub fn with_second_factor<E: fmt::Display>(
        self,
        sign: impl Fn(Token) -> Result<Token, E> + Send + Sync + 'static,
    ) -> Self {
        let sign = move |token| sign(token).map_err(|error| error.to_string());
        Self { second_factor: Some(SecondFactor(AssertUnwindSafe(Arc::new(sign)))), ..self }
    }

    /// Replaces the password, and keeps the role and the second factor.
    #[must_use]
    pub fn with_password(self, password: &str) -> Self {
        Self { password: Zeroizing::new(password.to_owned()), ..self }
    }

    /// Parses `user:password` or `CU:user:password`.
    ///
    /// # Errors
    /// [`Refusal::PasswordIncorrect`] for any other form.
    pub fn from_pin(pin: &str) -> Result<Self> {
        let without_role = pin.strip_prefix("CU:").filter(|rest| rest.contains(':'));
        let (user, password) = without_role.unwrap_or(pin).split_once(':').unwrap_or_default();
        if user.is_empty() || password.is_empty() || pin.len() > Self::PIN_LEN_MAX {
            return Err(Refusal::PasswordIncorrect.into());
        }
        Ok(Self::new(user, password))
    }

    /// Parses the environment variable `CASEMATE_PIN`.
    ///
    /// # Errors
    /// [`Error::Config`](crate::Error::Config) if it is unset or malformed.
    pub fn from_env() -> Result<Self> {
        const NAME: &str = "CASEMATE_PIN";
        let pin = Zeroizing::new(std::env::var(NAME).unwrap_or_default());
        Self::from_pin(&pin).map_err(|_malformed| {
            let cause = "set it to `user:password`, in UTF-8".to_owned();
            ConfigError::Wrong { path: NAME.to_owned(), cause }.into()
        })
    }

    /// The user's name, in lower case.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The role.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// The password.
    #[must_use]
    pub fn password(&self) -> &str {
        &self.password
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({} {})", self.role.name(), self.user)
    }
}
