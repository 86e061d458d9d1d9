//! `casemate-gateway dev`: KMIP for one crypto user, with generated certificates.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use casemate_sdk::Credentials;
use casemate_service::tls::PrivateCa;
use casemate_service::{Context as _, Exit, Result, files};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

use crate::client_names::Pattern;
use crate::config::{Config, Interface, Password, default_connections};
use crate::listener::Protocol;
use crate::server::Server;

const CA: &str = "ca.crt";
const SERVER: &str = "server.pem";
const CLIENT_CERTIFICATE: &str = "client.crt";
const CLIENT_KEY: &str = "client.key";
const CLIENT_NAME: &str = "client";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Where ca.crt, client.crt, client.key and access.log are written; certificates are reused
    #[arg(long)]
    dir: PathBuf,
    /// The address for KMIP
    #[arg(long, value_name = "ADDRESS")]
    #[arg(default_value_t = (Ipv4Addr::LOCALHOST, casemate_kmip::PORT).into())]
    kmip_listen: SocketAddr,
    /// The address for /livez, /readyz, /healthz and /metrics
    #[arg(long, value_name = "ADDRESS")]
    monitoring_listen: Option<SocketAddr>,
}

impl Options {
    #[expect(clippy::print_stdout, reason = "the address is the command's output")]
    pub(crate) fn run(self) -> Result<()> {
        let config = self.config(Credentials::from_env().exit(Exit::Configuration)?);
        // A client that waits for the files can connect as soon as they exist.
        let server = Server::bind(config.clone())?;
        generate_certificates(&self.dir, self.kmip_listen)?;
        let kmip = server.listeners().iter().find(|listener| listener.protocol == Protocol::Kmip);
        let address = kmip.ok_or("there is no KMIP listener")?.socket.local_addr()?;
        server.run(move || Ok(config.clone()), || println!("KMIP: {address}"))
    }

    fn config(&self, credentials: Credentials) -> Config {
        let user = credentials.user().to_owned();
        let (common_name, mapped) = (Some(CLIENT_NAME.to_owned()), Some(user.clone()));
        let kmip = Interface {
            listen: self.kmip_listen,
            certificate: SERVER.into(),
            key: None,
            passphrase_file: None,
            client_ca: Some(CA.into()),
            clients: vec![Pattern { common_name, user: mapped, ..Pattern::default() }],
            connections: default_connections(),
            idle_seconds: None,
            fleet_size: None,
            stores: Vec::new(),
        };
        Config {
            directory: self.dir.clone(),
            monitoring_listen: self.monitoring_listen,
            access_log: Some("access.log".into()),
            users: [(user, Password::Given(credentials))].into(),
            kmip: Some(kmip),
            ..Config::default()
        }
    }
}

/// Keeps the files of an earlier run, and never replaces one: it may be the user's own.
fn generate_certificates(directory: &Path, listen: SocketAddr) -> Result<()> {
    let lock = std::fs::create_dir_all(directory).and_then(|()| File::open(directory));
    let _lock = lock.and_then(|lock| lock.lock().map(|()| lock)).context(directory.display())?;
    let names = [SERVER, CLIENT_KEY, CLIENT_CERTIFICATE, CA];
    let (present, missing): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| directory.join(name).exists());
    if missing.is_empty() {
        return Ok(());
    }
    if !present.is_empty() {
        let (directory, present) = (directory.display(), present.join(", "));
        return Err(Exit::Configuration.because(format!(
            "{directory} has {present} but lacks {}: empty it, or choose another directory",
            missing.join(", ")
        )));
    }
    let ca = PrivateCa::generate("Casemate gateway dev CA")?;
    let mut hosts = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    hosts.extend(Some(listen.ip().to_string()).filter(|ip| !hosts.contains(ip)));
    let (certificate, key) = ca.issue("localhost", hosts, ServerAuth)?;
    files::write(&directory.join(SERVER), files::PRIVATE, &(certificate + &key))?;
    let (certificate, key) = ca.issue(CLIENT_NAME, Vec::new(), ClientAuth)?;
    files::write(&directory.join(CLIENT_KEY), files::PRIVATE, &key)?;
    files::write(&directory.join(CLIENT_CERTIFICATE), files::PUBLIC, &certificate)?;
    files::write(&directory.join(CA), files::PUBLIC, ca.certificate())
}
