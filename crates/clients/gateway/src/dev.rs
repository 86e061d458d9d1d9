//! `casemate-gateway dev`: KMIP for one crypto user, with generated certificates.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use casemate_sdk::Credentials;
use casemate_service::{Context as _, Exit, Result};
use rustls::pki_types::{CertificateDer, ServerName};

use crate::client_names::Pattern;
use crate::config::{Config, Interface, Password, default_connections};
use crate::listener::Protocol;
use crate::local_ca::{self, CA, Directory, SERVER};
use crate::server::Server;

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
    /// A further host name or IP address for the server's certificate; may be repeated
    #[arg(long = "host", value_name = "NAME", value_parser = local_ca::host)]
    hosts: Vec<String>,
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
        self.generate_certificates()?;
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

    /// Keeps the files of an earlier run, and never replaces one: it may be the user's own.
    fn generate_certificates(&self) -> Result<()> {
        let directory = Directory::lock(&self.dir)?;
        let [certificate, key] = local_ca::client_files(CLIENT_NAME);
        let (present, missing): (Vec<_>, Vec<_>) =
            [SERVER, &key, &certificate, CA].into_iter().partition(|name| directory.has(name));
        if missing.is_empty() {
            return self.check_hosts();
        }
        if !present.is_empty() {
            let (directory, present) = (self.dir.display(), present.join(", "));
            return Err(Exit::Configuration.because(format!(
                "{directory} has {present} but lacks {}: empty it, or choose another directory",
                missing.join(", ")
            )));
        }
        let mut hosts = self.hosts.clone();
        for host in ["localhost", "127.0.0.1", "::1", &self.kmip_listen.ip().to_string()] {
            hosts.extend(Some(host.to_owned()).filter(|host| !hosts.contains(host)));
        }
        let ca = directory.ca()?;
        directory.issue_server(&ca, &hosts)?;
        directory.issue_client(&ca, CLIENT_NAME)
    }

    fn check_hosts(&self) -> Result<()> {
        let file = self.dir.join(SERVER);
        for host in &self.hosts {
            let chain = casemate_keyfile::read_certificates(&file)?;
            let leaf = CertificateDer::from(chain.first().map(Vec::as_slice).unwrap_or_default());
            let name = ServerName::try_from(host.as_str())?;
            let leaf = webpki::EndEntityCert::try_from(&leaf);
            if leaf.and_then(|it| it.verify_is_valid_for_subject_name(&name)).is_err() {
                return Err(Exit::Configuration.because(format!(
                    "{} does not name {host}: run `casemate-gateway issue --replace --dir DIR --host {host}`, with a further --host for each other name",
                    file.display()
                )));
            }
        }
        Ok(())
    }
}
