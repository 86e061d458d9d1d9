//! Reads and validates `cloud.toml`. Relative paths in it are resolved against the file's
//! directory.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::{Path, PathBuf};

use casemate_aws_wire::Region;
use casemate_backup::StoreConfig;
use casemate_control_plane::driver::KubernetesConfig;
use casemate_control_plane::pool::PoolConfig;
use casemate_control_plane::{ApiSettings, HostingConfig, Quotas};
use casemate_database::url_parameter;
pub use casemate_service::files::parse;
use ipnet::IpNet;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::ServerName;
use serde::Deserialize;

pub use crate::config_search::{
    advice_without_file, check_unnamed, default_file, is_ambiguous, is_unavailable_default,
};
use crate::error::{Context as _, Exit, Result};
use crate::{config_search, files, shared_settings};

/// The file that marks an installation as a staging copy. It is in `hsms.directory` and is no
/// setting, so the copy stays isolated even if it is started with the original's `cloud.toml`.
const COPY_MARKER: &str = "staging-copy";
/// The file beside `cloud.toml` that marks a local cloud, which is an installation that `dev` has
/// created.
pub const DEV_MARKER: &str = "created-by-dev-up";
/// The default directory of a local cloud.
pub const DEV_DIRECTORY: &str = ".casemate-cloud";

/// The environment variable that names the configuration file if `--config` is absent.
pub const VARIABLE: &str = "CASEMATE_CLOUD_CONFIG";
/// The configuration file of the packaged service.
pub const INSTALLED: &str = "/etc/casemate/cloud.toml";
const SQLITE_FILE: &str = "metadata.sqlite";
const PLAYBOOK_MARK: &str = "# Written by Casemate's playbook";

/// Whether the Ansible playbook has written the file at `path`.
pub fn is_from_playbook(path: &Path) -> bool {
    casemate_keyfile::read_text(path).is_ok_and(|text| text.starts_with(PLAYBOOK_MARK))
}

/// Returns the host of a `HOST:PORT` address, or `None` if the address is invalid.
pub fn host_of(address: &str) -> Option<&str> {
    let (host, port) = address.rsplit_once(':')?;
    let is_name = !host.contains(':') && ServerName::try_from(host).is_ok();
    let is_host = is_name || address.parse::<SocketAddr>().is_ok();
    (is_host && port.parse::<NonZeroU16>().is_ok()).then_some(host)
}

pub(crate) fn read_database_url(file: &Path) -> Result<String> {
    Ok(casemate_keyfile::read_text(file)?.trim().to_owned())
}

/// The contents of `cloud.toml`: the settings of one front end and of the commands on its machine.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct Config {
    /// The address on which the API listens.
    pub listen: SocketAddr,
    /// The `HOST:PORT` that clients connect to: a load balancer, or an address that moves among the
    /// front ends.
    pub clients_address: Option<String>,
    /// The operator's declaration that all disks of this machine, including swap, are encrypted.
    #[serde(default)]
    pub disk_encrypted: bool,
    /// Whether `restore key` may bring back a key that its owner has deleted.
    #[serde(default)]
    pub allow_key_restore: bool,
    /// Whether tenants may create clusters although the `process` driver enforces no security
    /// groups. By default, only a local cloud and a trial allow that.
    pub allow_process_clusters: Option<bool>,
    /// The balancers whose connections to `listen` begin with a PROXY protocol header.
    #[serde(default)]
    pub proxy_protocol_from: Vec<IpNet>,
    /// A second listener without TLS, on a loopback address.
    pub http_listen: Option<SocketAddr>,
    /// A PostgreSQL URL. The default is an SQLite file in `hsms.directory`.
    database: Option<String>,
    /// A file that holds the database's URL, which keeps the password out of the configuration.
    pub database_file: Option<PathBuf>,
    /// The file in which the playbook's database service reports the state of Patroni and etcd.
    pub database_machines_file: Option<PathBuf>,
    events: Option<PathBuf>,
    /// The settings of the event log and of the event history.
    #[serde(default)]
    pub event_log: casemate_events::EventSettings,
    /// Where the signed trail is delivered.
    pub trail: Option<casemate_trail::TrailConfig>,
    /// The regions that are served.
    #[serde(default)]
    pub regions: Vec<Region>,
    /// Where the HSMs run.
    #[serde(default)]
    pub driver: DriverKind,
    /// The API's certificate.
    #[serde(default)]
    pub tls: Tls,
    /// Limits on accounts, connections and caches.
    #[serde(default)]
    pub limits: Limits,
    #[serde(default)]
    quotas: Quotas,
    /// KMS's quotas.
    #[serde(default)]
    pub kms: casemate_kms::Quotas,
    /// The HSMs' directory, network and credentials.
    pub hsms: HostingConfig,
    kubernetes: Option<KubernetesConfig>,
    pool: Option<PoolConfig>,
    /// The backup store.
    pub backup: Option<StoreConfig>,
    /// The issuers whose tokens STS may accept.
    #[serde(default)]
    pub oidc_issuers: Vec<casemate_oidc::IssuerConfig>,
    /// The XKS proxies that tenants may use.
    #[serde(default)]
    pub xks_endpoints: Vec<casemate_kms::EndpointConfig>,
    /// Whether this installation is a staging copy, which `restore copy` creates.
    #[serde(skip)]
    pub is_copy: bool,
    /// Whether this installation is a local cloud, which `dev` creates.
    #[serde(skip)]
    pub is_dev: bool,
    /// Whether this process is `dev run`, and so the only front end and the owner of the HSMs.
    #[serde(skip)]
    pub is_foreground: bool,
    /// The absolute path of the file that this configuration was read from.
    #[serde(skip)]
    pub file: PathBuf,
    /// Whether the file begins with the playbook's mark. Only the advice of `status` depends on it.
    #[serde(skip)]
    pub is_from_playbook: bool,
    /// A digest of each setting on which all front ends should agree, by the setting's name.
    #[serde(skip)]
    pub shared: BTreeMap<String, String>,
}

/// Where the HSMs run.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DriverKind {
    /// On this machine's loopback addresses.
    #[default]
    Process,
    /// In network namespaces of this machine.
    Netns,
    /// In pods.
    Kubernetes,
    /// On a pool of hosts.
    Pool,
}

/// The `[tls]` table.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tls {
    /// The file with the certificate chain. If it is not set, a certificate is generated.
    pub certificate: Option<PathBuf>,
    /// The private key's file.
    pub key: Option<PathBuf>,
    /// The host names that clients use. A generated certificate includes them.
    pub names: Vec<String>,
}

/// The `[limits]` table.
#[derive(Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The request rate that each account may send to each service. Zero means no limit.
    pub requests_per_second: u32,
    /// An account's share of all processors, for expensive calls. Zero means no limit.
    pub cpu_percent: u8,
    /// How many client connections may be open at once.
    pub connections: NonZeroU16,
    /// How long cached records may still be used while the database is unreachable.
    pub cache_staleness_seconds: NonZeroU32,
    /// The memory limit for records that are cached before they are used.
    pub preload_mib: u16,
    /// The memory limit for records that are cached when they are first used.
    pub on_use_mib: NonZeroU16,
    /// The number of objects at which KMS considers a service cluster full.
    pub service_cluster_objects: u64,
    /// This and the next two fields are per-account quotas, for which [`crate::usage_quotas`] has
    /// the defaults. Zero means no limit.
    pub(crate) objects_per_account: Option<u32>,
    pub(crate) kib_per_second: Option<u32>,
    pub(crate) stored_mib: Option<u32>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            requests_per_second: 100,
            cpu_percent: 5,
            connections: const { NonZeroU16::new(4096).unwrap() },
            cache_staleness_seconds: const { NonZeroU32::new(30).unwrap() },
            preload_mib: 576,
            on_use_mib: const { NonZeroU16::new(casemate_database::ON_USE_MIB).unwrap() },
            // A cluster holds a million objects. The remainder is reserved for merges and for the
            // installation's own keys.
            service_cluster_objects: 990_000,
            objects_per_account: None,
            kib_per_second: None,
            stored_mib: None,
        }
    }
}

impl Config {
    /// Returns the rules that identify a customer of each shared issuer in `oidc_issuers`. A shared
    /// issuer also gives tokens to people outside this installation.
    pub fn customer_rules(&self) -> Result<Vec<casemate_oidc::CustomerRule>> {
        let rules = self.oidc_issuers.iter().filter_map(|it| it.customer_rule().transpose());
        rules.map(|it| it.exit(Exit::Configuration)).collect()
    }

    /// Reads and checks the file.
    pub fn load(path: &Path) -> Result<Self> {
        config_search::check_found(path)?;
        Self::read(path).exit(Exit::Configuration)
    }

    fn read(path: &Path) -> Result<Self> {
        let mut config: Self = parse(path)?;
        config.shared = shared_settings::digests(&config, &parse(path)?);
        config.is_from_playbook = is_from_playbook(path);
        config.file = std::path::absolute(path)?;
        let base = config.file.with_file_name("");
        config.is_dev = base.join(DEV_MARKER).exists();

        // Resolve relative paths against the file's directory.
        let Self { database_file, database_machines_file, events, tls, hsms, kubernetes, .. } =
            &mut config;
        let kubeconfig = kubernetes.as_mut().map(|table| &mut table.kubeconfig);
        let optional = [
            database_file,
            database_machines_file,
            events,
            &mut tls.certificate,
            &mut tls.key,
            &mut hsms.credentials,
            &mut hsms.program,
        ];
        for path in optional.into_iter().flatten().chain([&mut hsms.directory]).chain(kubeconfig) {
            *path = base.join(&*path).components().collect();
        }

        config.oidc_issuers.iter_mut().for_each(|issuer| issuer.resolve_paths(&base));
        config.xks_endpoints.iter_mut().for_each(|endpoint| endpoint.resolve_paths(&base));

        if let Some(backup) = &mut config.backup {
            backup.resolve_paths(&base);
            // `check` also validates `--from`, so its message about the URL names no configuration
            // key. The URL is checked alone first, to add that key.
            StoreConfig::new(&backup.url)
                .check()
                .context("`backup.url`")
                .context(path.display())?;
            backup.check().context(path.display())?;
        }
        if let Some(trail) = &mut config.trail {
            trail.resolve_paths(&base);
            trail.check(config.backup.as_ref()).context(path.display())?;
        }

        config.check().context(path.display())?;
        if let Some(pool) = &config.pool {
            pool.check(config.hsms.network).context(path.display())?;
            config.hsms.pool_key_sha256 = pool.key_fingerprint();
        }
        if path.ends_with(crate::scratch_directories::CONFIG) {
            crate::pool_key::isolate(&mut config.hsms, &base)?;
        }

        if config.hsms.directory.join(COPY_MARKER).exists() {
            config.isolate()?;
        }
        Ok(config)
    }

    /// Turns the installation into a staging copy, and writes a marker file so that later processes
    /// treat it as one too.
    pub fn mark_as_copy(&mut self) -> Result<()> {
        let text =
            "This installation is a staging copy. Without this file, it can damage the original.\n";
        files::write(&self.hsms.directory.join(COPY_MARKER), files::PUBLIC, text)?;
        self.isolate()
    }

    /// Fails unless the configuration keeps all state in `hsms.directory`, as a staging copy must.
    ///
    /// A copy has the original's credentials, so the original's pool hosts would obey it. And the
    /// original's front ends would read any files that the two share.
    pub fn check_copy(&self) -> Result<()> {
        let is_local = self.driver == DriverKind::Process
            && self.database.is_none()
            && self.database_file.is_none()
            && self.events.is_none()
            && self.hsms.credentials.is_none();
        let fault = "a staging copy keeps everything in `hsms.directory`: use the process driver, and \
                     remove `database`, `database_file`, `events` and `hsms.credentials`";
        if is_local { Ok(()) } else { Err(fault.into()) }
    }

    /// Removes the settings through which a staging copy would reach the original's stores, address
    /// or XKS proxies.
    fn isolate(&mut self) -> Result<()> {
        self.is_copy = true;
        self.backup = None;
        self.trail = None;
        self.clients_address = None;
        self.xks_endpoints.clear();
        self.check_copy()
    }

    /// The name that identifies this front end among those of the installation.
    pub fn front_end_name(&self) -> Result<String> {
        // `dev run` has a fixed name, because its port and its container's host name can change
        // with each start.
        if self.is_foreground {
            return Ok("dev-run".into());
        }
        Ok(format!("{}/{}", nix::unistd::gethostname()?.display(), self.listen))
    }

    fn check(&self) -> std::result::Result<(), &'static str> {
        let require = |satisfied: bool, fault| satisfied.then_some(()).ok_or(fault);
        let network = self.hsms.network;

        require(
            self.http_listen.is_none_or(|address| address.ip().is_loopback()),
            "`http_listen` must be a loopback address",
        )?;
        require(
            self.clients_address.as_deref().is_none_or(|it| host_of(it).is_some()),
            "`clients_address` must be a host and a port, such as kms.example.com:8443",
        )?;
        require(
            self.proxy_protocol_from.iter().all(|block| block.prefix_len() > 0),
            "`proxy_protocol_from` must list only the balancers, because they can claim any address",
        )?;
        require(
            (1..=1_000_000).contains(&self.limits.service_cluster_objects),
            "`limits.service_cluster_objects` must be from 1 to 1000000, which is all that a cluster holds",
        )?;
        require(
            self.tls.certificate.is_some() == self.tls.key.is_some(),
            "`tls.certificate` and `tls.key` must be set together",
        )?;
        require(
            self.regions.iter().all(|region| casemate_aws_wire::validate::is_region(region)),
            "names in `regions` consist of lower-case letters, digits and hyphens",
        )?;
        require(
            self.database.is_none() || self.database_file.is_none(),
            "`database` and `database_file` exclude each other",
        )?;

        let schemes = ["sqlite:", "postgres://", "postgresql://"];
        require(
            self.database.as_ref().is_none_or(|url| schemes.iter().any(|it| url.starts_with(it))),
            "`database` must be a URL that begins with sqlite: or postgres://",
        )?;

        require(
            self.kubernetes.is_some() == (self.driver == DriverKind::Kubernetes),
            "`[kubernetes]` and `driver = \"kubernetes\"` must be set together",
        )?;
        require(
            self.pool.is_some() == (self.driver == DriverKind::Pool),
            "`[pool]` and `driver = \"pool\"` must be set together",
        )?;

        // The operator chooses the addresses of a pool's hosts, so the rules below do not apply.
        if self.driver == DriverKind::Pool {
            return Ok(());
        }
        require(
            (16..=26).contains(&network.prefix_len()),
            "`hsms.network` must be a /16 to a /26",
        )?;
        require(
            network.addr().is_loopback() == (self.driver == DriverKind::Process),
            "`hsms.network` must be inside 127.0.0.0/8 for the process driver, and outside it otherwise",
        )
    }

    /// The path of the default SQLite database, or `None` if a database URL is configured.
    pub fn sqlite_file(&self) -> Option<PathBuf> {
        let is_default = self.database.is_none() && self.database_file.is_none();
        is_default.then(|| self.hsms.directory.join(SQLITE_FILE))
    }

    /// Whether the file itself holds the database's password. A malformed URL may hold one too.
    pub fn has_database_password(&self) -> bool {
        let has_password = |url| !matches!(url_parameter(url, "password"), Ok(None));
        self.database.as_deref().is_some_and(has_password)
    }

    /// Returns the database's URL. If that is the default SQLite file, it first creates the file
    /// with private permissions, because SQLite would make it readable by everyone.
    pub fn prepare_database_url(&self) -> Result<String> {
        if let Some(url) = &self.database {
            return Ok(url.clone());
        }
        if let Some(file) = &self.database_file {
            return read_database_url(file);
        }

        let path = self.hsms.directory.join(SQLITE_FILE);
        // An existing file must not be opened here: closing any descriptor of it would release all
        // of this process's SQLite locks on it.
        if !path.exists() {
            files::append(&path, files::PRIVATE)?;
        }
        Ok(format!("sqlite:{}", utf8_percent_encode(&path.to_string_lossy(), NON_ALPHANUMERIC)))
    }

    /// The `[kubernetes]` table.
    pub fn kubernetes(&self) -> Result<KubernetesConfig> {
        Ok(self.kubernetes.clone().ok_or("there is no `[kubernetes]` table")?)
    }

    /// The `[pool]` table.
    pub fn pool(&self) -> Result<PoolConfig> {
        Ok(self.pool.clone().ok_or("there is no `[pool]` table")?)
    }

    /// The file with the listener's key and certificate, if they are generated.
    pub fn generated_identity(&self) -> PathBuf {
        self.hsms.directory.join("api.pem")
    }

    /// Where this front end writes its event log.
    pub fn events_directory(&self) -> PathBuf {
        self.events.clone().unwrap_or_else(|| self.hsms.directory.join("events"))
    }

    /// The settings that the control plane's APIs need.
    pub fn api_settings(&self) -> ApiSettings {
        ApiSettings {
            quotas: self.quotas,
            regions: self.regions.clone(),
            provider_network: self.hsms.network,
            private_networks: self.driver == DriverKind::Netns,
            allows_clusters: match (self.driver, self.allow_process_clusters) {
                (DriverKind::Process, None) => self.is_dev.then_some(true),
                (DriverKind::Process, chosen) => chosen,
                _ => Some(true),
            },
            network_policies: self.kubernetes.as_ref().is_some_and(|it| it.security_groups),
            attested_hosts: self.pool.iter().flat_map(|it| &it.hosts).any(|it| it.attested),
        }
    }
}

#[cfg(test)]
mod tests {
    use casemate_config::survey;

    use super::{Config, host_of};

    #[test]
    fn every_key_is_named_with_its_form() {
        let keys = survey::<Config>().unwrap();
        // `[trail]` must accept every key with which `[backup]` reaches a store.
        for key in keys.iter().filter_map(|key| key.strip_prefix("backup.")).chain(["url"]) {
            assert!(keys.contains(&format!("trail.{key}")), "{key}");
        }

        let keys = survey::<casemate_relay::RelayConfig>().unwrap();
        assert!(keys.contains(&"provider.key".to_owned()));
    }

    #[test]
    fn an_address_is_a_host_and_a_port() {
        let hosts = ["kms.example:1", "192.0.2.1:8443", "[::1]:1"].map(host_of);
        assert_eq!(hosts, ["kms.example", "192.0.2.1", "[::1]"].map(Some));
        for address in ["kms.example", "kms.example:0", ":1", "::1:1", "https://a:1", "a\r\nb:1"] {
            assert_eq!(host_of(address), None, "{address}");
        }
    }
}
