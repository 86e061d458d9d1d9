//! What an HSM and a witness both set up before the sandbox closes, and start inside it.

use std::os::unix::net::UnixListener;
use std::sync::Arc;

use nix::unistd::User;

use crate::configuration::Configuration;
use crate::provider_port::PoolKeyPipe;
use crate::resolver::Resolver;
use crate::sealing_provider::{LockedProvider, SealingProvider};
use crate::start::StartError;
use crate::{hardening, probe, self_tests};

/// A process that is hardened, but not confined yet.
pub(crate) struct Unconfined<'a> {
    configuration: &'a Configuration,
    user: Option<User>,
    resolver: Option<Resolver>,
}

impl<'a> Unconfined<'a> {
    /// Must run before any secret is read.
    pub(crate) fn begin(
        configuration: &'a Configuration,
        connections: usize,
    ) -> Result<Self, StartError> {
        hardening::before_secrets(connections)?;
        self_tests::run_at_start()?;
        let user = hardening::find_user(configuration.user.as_deref())?;
        let resolver = configuration.peer_listen.and_then(|_| Resolver::spawn(user.as_ref()));
        Ok(Self { configuration, user, resolver })
    }

    /// Obtains the sealing key. The data directory must be locked.
    pub(crate) fn unlock(&self, provider: LockedProvider) -> Result<SealingProvider, StartError> {
        let previous = self.configuration.previous_sealing.as_ref();
        let provider = provider.unlock(previous, self.user.as_ref())?;
        if previous.is_some() {
            tracing::warn!("`previous_sealing` is no longer needed: remove it");
        }
        Ok(provider)
    }

    /// Drops privileges and enters the sandbox. Must run before any other thread starts.
    pub(crate) fn confine(self) -> Result<(), StartError> {
        let Configuration { data_directory, sandbox, standby, pool_key, .. } = self.configuration;
        let probes = self.bind_probe_socket()?;
        hardening::become_user(self.user, data_directory)?;
        let pipe = create_pool_key_pipe(self.configuration)?;

        let recipients = pool_key.as_ref().and_then(|it| it.recipients_directory());
        let readable = [recipients, self.configuration.pool_key_pipe.as_deref()];
        hardening::sandbox(
            *sandbox,
            data_directory,
            &Vec::from_iter(readable.into_iter().flatten()),
            &self.configuration.peer_ports(),
            standby.is_some(),
        )?;

        casemate_log::standard_error().start_thread();
        self.resolver.map(Resolver::connect).transpose().map_err(StartError::Thread)?;
        self_tests::repeat().map_err(StartError::Thread)?;
        pipe.map_or(Ok(()), PoolKeyPipe::serve).map_err(StartError::Thread)?;
        probes.map_or(Ok(()), probe::serve).map_err(StartError::Thread)
    }

    fn bind_probe_socket(&self) -> Result<Option<UnixListener>, StartError> {
        let Some(path) = &self.configuration.probe_socket else { return Ok(None) };
        let unusable =
            |source| StartError::ProbeSocket { path: path.display().to_string(), source };
        probe::bind(path).map(Some).map_err(unusable)
    }
}

/// A daemon without a pool key has no pipe, because its HSM learns only at the start that there is one.
fn create_pool_key_pipe(configuration: &Configuration) -> Result<Option<PoolKeyPipe>, StartError> {
    let (Some(path), Some(key)) = (&configuration.pool_key_pipe, &configuration.pool_key) else {
        return Ok(None);
    };
    let unusable = |source| StartError::PoolKeyPipe { path: path.display().to_string(), source };
    PoolKeyPipe::create(path, Arc::clone(key)).map(Some).map_err(unusable)
}
