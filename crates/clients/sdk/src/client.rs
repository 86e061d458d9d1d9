//! The connection to a cluster, and its login.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use casemate_protocol::messages::{Answer, Ask, Data, Empty};

use crate::quorum::second_factor;
use crate::{
    AddressMap, Config, ConfigFile, Credentials, Error, HsmId, Profile, Refusal, Result,
    SocketFactory,
};

/// A connection to all HSMs of one cluster, with at most one login. Share it between threads.
///
/// Calls block, balance over the HSMs and fail over until the configured deadline. Besides the
/// errors that it lists, each can fail with [`Error::Timeout`], [`Error::Unavailable`] or
/// [`Error::Untrusted`]. Dropping a client closes its connections and lets the login expire;
/// [`logout`](Self::logout) revokes the login at once.
pub struct Client {
    pub(crate) transport: Arc<casemate_client::Client>,
    profile: Profile,
    pub(crate) public_objects: bool,
    fips: OnceLock<bool>,
}

impl Client {
    /// Finds `casemate.toml` and connects to its cluster.
    ///
    /// # Errors
    /// [`Error::Config`], or why no HSM could be reached.
    pub fn connect() -> Result<Self> {
        let file = ConfigFile::find()?;
        let client = Self::new(file.config)
            .with_profile(file.profile)
            .with_public_objects(file.public_objects);
        client.call(Ask::Ping(Empty {}))?;
        Ok(client)
    }

    /// Creates a client with the standard profile. It connects on first use.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let transport = Arc::new(casemate_client::Client::new(config));
        Self { transport, profile: Profile::Standard, public_objects: true, fips: OnceLock::new() }
    }

    /// Selects a profile. [`Profile::CloudHsm`] gives new keys AWS CloudHSM's default attributes.
    #[must_use]
    pub fn with_profile(self, profile: Profile) -> Self {
        Self { profile, ..self }
    }

    /// With `false`, searches omit other users' objects unless they are shared with this user, and find nothing
    /// without a login. An admin still finds every object.
    #[must_use]
    pub fn with_public_objects(self, public_objects: bool) -> Self {
        Self { public_objects, ..self }
    }

    /// Takes every socket from `factory`, also those for HSMs that the client discovers.
    #[must_use]
    pub fn with_sockets(self, factory: SocketFactory) -> Self {
        self.with_transport(|transport| transport.with_sockets(factory))
    }

    /// Translates every address before it is dialed, also those that the client discovers.
    #[must_use]
    pub fn with_address_map(self, map: AddressMap) -> Self {
        self.with_transport(|transport| transport.with_address_map(map))
    }

    fn with_transport(
        self,
        change: impl FnOnce(casemate_client::Client) -> casemate_client::Client,
    ) -> Self {
        // An `Admin` that shares the connections keeps them.
        let fresh = |shared: Arc<casemate_client::Client>| {
            casemate_client::Client::new(shared.config().clone())
        };
        let transport = Arc::try_unwrap(self.transport).unwrap_or_else(fresh);
        Self { transport: Arc::new(change(transport)), ..self }
    }

    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.transport.config()
    }

    /// The profile.
    #[must_use]
    pub const fn profile(&self) -> Profile {
        self.profile
    }

    /// Whether the cluster is in FIPS mode. The mode is fixed, so the cluster is asked once.
    ///
    /// # Errors
    /// If no HSM answers.
    pub fn is_fips(&self) -> Result<bool> {
        if let Some(&fips) = self.fips.get() {
            return Ok(fips);
        }
        let Answer::Status(status) = self.call(Ask::Status(Empty {}))? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(*self.fips.get_or_init(|| status.fips_mode))
    }

    /// Logs in on every HSM, present and future. Waits out a delay caused by earlier failures.
    ///
    /// # Errors
    /// [`Refusal::PasswordIncorrect`], [`Refusal::UserLocked`], [`Refusal::MfaRequired`] or
    /// [`Refusal::AlreadyLoggedIn`].
    pub fn login(&self, credentials: &Credentials) -> Result<()> {
        self.retry_delayed(|| {
            Ok::<_, Error>(
                second_factor::log_in(&self.transport, credentials)
                    .map_err(Error::SecondFactor)??,
            )
        })
    }

    /// Ends the login and invalidates its session objects.
    ///
    /// # Errors
    /// If there is no login, or the cluster could not revoke it. The client is logged out anyway.
    pub fn logout(&self) -> Result<()> {
        Ok(self.transport.log_out()?)
    }

    /// Like [`Self::logout`], for a program that may log in again at once. If the login has created no object, this
    /// neither waits nor closes the connections, and the cluster revokes the login within a second.
    ///
    /// # Errors
    /// As [`Self::logout`].
    pub fn logout_soon(&self) -> Result<()> {
        Ok(self.transport.log_out_soon()?)
    }

    /// Whether a user is logged in.
    #[must_use]
    pub fn is_logged_in(&self) -> bool {
        self.transport.is_logged_in()
    }

    /// The name of the user who is logged in.
    #[must_use]
    pub fn user(&self) -> Option<String> {
        self.transport.logged_in().filter(|_| self.is_logged_in()).map(|login| login.user)
    }

    /// A number that changes with each new login, also an automatic one after an idle hour; 0 if there
    /// is none. Session objects of earlier generations are invalid.
    #[must_use]
    pub fn login_generation(&self) -> u64 {
        self.transport.log_in_number()
    }

    /// Checks the password of the user who is logged in.
    ///
    /// # Errors
    /// [`Refusal::PasswordIncorrect`], which counts as a failed login.
    pub fn check_password(&self, password: &str) -> Result<()> {
        self.retry_delayed(|| self.transport.call(Ask::ConfirmPassword(password.to_owned())))
    }

    /// Changes the password of the current user, who stays logged in.
    ///
    /// # Errors
    /// [`Refusal::PasswordIncorrect`] or [`Refusal::PasswordLength`].
    pub fn change_password(&self, old: &str, new: &str) -> Result<()> {
        let login = self.transport.logged_in().ok_or(Refusal::LogInRequired)?;
        match self.retry_delayed(|| self.transport.change_password(old, new)) {
            Ok(()) if self.is_logged_in() => return Ok(()),
            // After a lost reply the retry finds the login revoked. Logging in shows the outcome.
            Ok(())
            | Err(Error::Refused(
                Refusal::LogInRequired | Refusal::TicketInvalid | Refusal::ClusterRestored,
            )) => {}
            Err(error) => return Err(error),
        }
        self.transport.forget_log_in();
        self.login(&Credentials::new(&login.user, new).with_role(login.role))
    }

    /// Returns the unreachable HSMs that may have missed a revocation since the previous call.
    pub fn take_unconfirmed(&self) -> Vec<HsmId> {
        self.transport.take_unconfirmed()
    }

    fn retry_delayed<T, E: Into<Error>>(&self, attempt: impl Fn() -> Result<T, E>) -> Result<()> {
        let started = Instant::now();
        loop {
            let Err(error) = attempt().map_err(Into::<Error>::into) else { return Ok(()) };
            let Some(Refusal::LogInDelayed(ms)) = error.refusal() else { return Err(error) };
            let pause = Duration::from_millis(ms.max(1));
            if started.elapsed().saturating_add(pause) > self.config().deadline {
                return Err(error);
            }
            std::thread::sleep(pause);
        }
    }

    pub(crate) fn call(&self, ask: Ask) -> Result<Answer> {
        Ok(self.transport.call(ask)?)
    }

    pub(crate) fn call_for_data(&self, ask: Ask) -> Result<Data> {
        let Answer::Data(data) = self.call(ask)? else { return Err(Error::UnexpectedReply) };
        Ok(data)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.config().addresses.join(", "))
    }
}
