//! Logs in to the service clusters, and derives the passphrases of the HSMs' disks.
//!
//! Besides KMS keys, the first service cluster holds the control plane's keys: one encrypts the
//! database's secrets, one derives the passphrases of customers' HSMs, and the escrow key decrypts
//! the backups of managed clusters.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_database::LastKnown;
use casemate_sdk::{Client, Config, Credentials, MechanismType, Refusal, SecretKey, Trust};
use zeroize::Zeroizing;

use crate::clusters::{Clusters, FIRST_SERVICE_CLUSTER, ServiceCluster, not_set_up};
use crate::context::Context;
use crate::context::credentials::Logins;
use crate::context::error::{HostingError, Result, invalid};
use crate::deployment::record::Deployment;
use crate::driver::CLIENT_PORT;

/// The control plane's crypto user. KMS has a separate user, so that it cannot use the control
/// plane's keys.
pub(crate) const CONTROL_PLANE_USER: &str = "control-plane";
pub(crate) const KMS_USER: &str = "kms";
/// The label of version 0 of the key that encrypts the database's secrets.
pub(crate) const SECRETS_KEY: &str = "stored-secrets";
/// The label of the key from which the passphrases of customers' HSMs are derived.
pub(crate) const SEALING_KEY: &str = "hsm-passphrases";
const LOGIN_DELAY_MAX: Duration = Duration::from_secs(8);

/// A service cluster and the addresses of its HSMs.
type Route = (ServiceCluster, Vec<Ipv4Addr>);

fn addresses(deployment: &Deployment) -> Vec<Ipv4Addr> {
    let hsms = deployment.instances.iter().filter(|it| !it.slot.witness);
    hsms.map(|hsm| hsm.provider_ip).collect()
}

/// The control plane's login to the first service cluster, with the keys that it uses there.
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) secrets_key: SecretKey,
    sealing_key: SecretKey,
    login_epoch: usize,
}

pub(crate) const fn refusal_of<T>(result: &Result<T>) -> Option<Refusal> {
    match result {
        Err(HostingError::Service(error)) => error.refusal(),
        Err(HostingError::Admin(error)) => error.refusal(),
        _ => None,
    }
}

/// Logs in to the service clusters, and keeps the control plane's own login.
pub struct ServiceAccess {
    pub(super) context: Arc<Context>,
    pub(super) clusters: Arc<Clusters>,
    session: Mutex<Option<Arc<Session>>>,
    names: LastKnown<Vec<String>>,
    routes: LastKnown<Option<Route>>,
}

impl ServiceAccess {
    pub(crate) fn new(context: &Arc<Context>, clusters: &Arc<Clusters>) -> Self {
        Self {
            context: Arc::clone(context),
            clusters: Arc::clone(clusters),
            session: Mutex::default(),
            names: LastKnown::new(&context.database),
            routes: LastKnown::new(&context.database),
        }
    }

    /// Like [`Clusters::service_clusters`], but repeats its last answer while the database is down.
    pub fn known_clusters(&self) -> Result<Vec<String>> {
        self.context.run(self.names.read("", async {
            let all = self.context.database.all::<ServiceCluster>().await?;
            Ok(all.into_iter().map(|cluster| cluster.name).collect())
        }))
    }

    /// Reads and caches the service clusters' addresses, so that logins still work while the
    /// database is down.
    pub fn remember_routes(&self) -> Result<()> {
        self.known_clusters()?.iter().try_for_each(|name| self.route(name).map(drop))
    }

    fn route(&self, name: &str) -> Result<Route> {
        let database = &self.context.database;
        let route = self.context.run(self.routes.read(name, async {
            let Some(cluster) = database.get(name).await? else { return Ok(None) };
            Ok(Some((cluster, addresses(&database.get(name).await?.unwrap_or_default()))))
        }))?;
        route.ok_or_else(|| not_set_up(name))
    }

    /// Logs in to a service cluster as the crypto user of KMS. The client follows membership
    /// changes.
    pub fn kms_client(&self, service_cluster: &str) -> Result<Client> {
        self.log_in_at(self.route(service_cluster)?, KMS_USER)
    }

    /// Returns a number that changes whenever a rotation changes the accepted secrets. A client
    /// keeps the root CAs that it was created with, so replace it when this number changes.
    #[must_use]
    pub fn login_epoch(&self) -> usize {
        self.context.credentials.login_epoch()
    }

    /// Waits until the first service cluster accepts a login. A reconciler must be running.
    pub fn wait_until_ready(&self, timeout: Duration) -> Result<()> {
        let start = Instant::now();
        loop {
            match self.session() {
                Err(_) if start.elapsed() < timeout => {
                    std::thread::sleep(Duration::from_millis(50));
                }
                result => return result.map(drop),
            }
        }
    }

    pub(crate) fn client_config(&self, cluster: &ServiceCluster) -> Result<Config> {
        self.config_at(cluster, &addresses(&self.clusters.deployment(&cluster.name)?))
    }

    fn config_at(&self, cluster: &ServiceCluster, hsms: &[Ipv4Addr]) -> Result<Config> {
        self.context.driver.inventory().inspect(|pool| pool.introduce(hsms));

        let accepted = self.context.credentials.accepted();
        let roots = accepted.iter().map(|it| it.service_root.certificate_der());
        let trust = Trust {
            cluster: cluster.cluster_id.parse().map_err(std::io::Error::other)?,
            ca: roots.collect::<Result<Vec<_>>>()?.concat(),
            key_sha256: None,
        };

        Ok(Config {
            addresses: hsms.iter().map(|it| format!("{it}:{CLIENT_PORT}")).collect(),
            every_hsm: true,
            trust: Some(trust),
            keep_password: true,
            deadline: Duration::from_secs(10),
            ..Config::uninitialized("")
        })
    }

    pub(crate) fn password(&self, cluster: &ServiceCluster, user: &str) -> Zeroizing<String> {
        self.context.credentials.current().password(&cluster.name, user)
    }

    pub(crate) fn log_in(&self, cluster: &ServiceCluster, user: &str) -> Result<Client> {
        self.log_in_at(
            (cluster.clone(), addresses(&self.clusters.deployment(&cluster.name)?)),
            user,
        )
    }

    fn log_in_at(&self, (cluster, addresses): Route, user: &str) -> Result<Client> {
        // Callers replace a login that has ended. After a rotation, a client with a kept password
        // would first make them wait for two hashes of the old one.
        let config = Config { keep_password: false, ..self.config_at(&cluster, &addresses)? };
        let client = Client::new(config);
        let attempt = |logins: Logins<'_>| {
            Ok(client.login(&Credentials::new(user, &logins.password(&cluster.name, user)))?)
        };
        self.with_accepted_logins(attempt).map(|()| client)
    }

    /// Calls `attempt` with each accepted version of the secrets, until the password is not refused
    /// as incorrect. During a rotation, a cluster may have the passwords of either version.
    pub(crate) fn with_accepted_logins<T>(
        &self,
        attempt: impl Fn(Logins<'_>) -> Result<T>,
    ) -> Result<T> {
        let accepted = self.context.credentials.accepted();
        let mut result = Err(invalid("the credentials have no login"));

        for &logins in &accepted {
            result = attempt(logins);
            // The HSM delays logins after failed attempts, which other front ends at this address
            // may have made too. Wait, and try once more.
            if let Some(Refusal::LogInDelayed(delay_ms)) = refusal_of(&result)
                && accepted.len() > 1
            {
                std::thread::sleep(Duration::from_millis(delay_ms).min(LOGIN_DELAY_MAX));
                result = attempt(logins);
            }

            if refusal_of(&result) != Some(Refusal::PasswordIncorrect) {
                break;
            }
        }
        result
    }

    /// Runs `work` with the control plane's session. If the login has ended, as it does when the
    /// password changes, `work` runs once more with a new session.
    pub(super) fn with_session<T>(&self, work: impl Fn(&Session) -> Result<T>) -> Result<T> {
        let session = self.session()?;
        match work(&session) {
            Err(_) if !session.client.is_logged_in() => work(&*self.session()?),
            // The cluster did not answer, so drop the session. Its client may be waiting for a log
            // index that a rollback has undone, or may know only outdated addresses.
            Err(HostingError::Service(error)) if error.refusal().is_none() => {
                let mut cached = self.session.lock().unwrap_or_else(PoisonError::into_inner);
                cached.take_if(|it| Arc::ptr_eq(it, &session));
                Err(error.into())
            }
            result => result,
        }
    }

    /// Returns the cached session, or logs in again if it has ended or the secrets have changed.
    pub(super) fn session(&self) -> Result<Arc<Session>> {
        let mut cached = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        let login_epoch = self.login_epoch();
        let is_usable =
            |it: &&Arc<Session>| it.login_epoch == login_epoch && it.client.is_logged_in();
        if let Some(session) = cached.as_ref().filter(is_usable) {
            return Ok(Arc::clone(session));
        }

        let client = self.log_in_at(self.route(FIRST_SERVICE_CLUSTER)?, CONTROL_PLANE_USER)?;
        let secrets_key = client.find_secret_key(SECRETS_KEY)?;
        let sealing_key = client.find_secret_key(SEALING_KEY)?;

        let session = Session { client, secrets_key, sealing_key, login_epoch };
        Ok(Arc::clone(cached.insert(Arc::new(session))))
    }

    pub(crate) fn service_passphrase(&self, instance: &str) -> Result<Zeroizing<String>> {
        let label = format!("passphrase/{instance}");
        self.context.credentials.passphrases(|logins| Ok(logins.derive(&label)))
    }

    /// Returns the passphrase for the disk of a customer's HSM.
    ///
    /// The passphrase is derived instead of stored, so that restoring an old database locks no HSM
    /// out. After a rotation it also depends on the new secret, so a thief of the earlier login
    /// cannot have computed it.
    pub(crate) fn tenant_passphrase(&self, instance: &str) -> Result<Zeroizing<String>> {
        self.context.credentials.passphrases(|logins| {
            let input = match logins.number {
                0 => instance.to_owned().into(),
                _ => logins.derive(&format!("tenant-passphrase/{instance}")),
            };
            self.with_session(|Session { client, sealing_key, .. }| {
                let tag = client.sign(sealing_key, MechanismType::Sha256Hmac, input.as_bytes())?;
                Ok(Zeroizing::new(hex::encode(&*tag)))
            })
        })
    }
}
