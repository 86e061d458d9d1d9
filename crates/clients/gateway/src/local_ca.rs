//! `casemate-gateway issue`: certificates for servers and clients, from a CA in a directory.

use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use casemate_service::tls::PrivateCa;
use casemate_service::{Context as _, Exit, Result, files};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rustls::pki_types::DnsName;
use zeroize::Zeroizing;

pub(crate) const CA: &str = "ca.crt";
pub(crate) const CA_KEY: &str = "ca.key";
pub(crate) const SERVER: &str = "server.pem";
/// X.509's limit on a common name.
const NAME_BYTES_MAX: usize = 64;

#[derive(clap::Args)]
#[group(id = "subject", required = true, multiple = true, args = ["hosts", "clients"])]
pub(crate) struct Options {
    /// The CA's directory, which also receives the certificates; the first call creates the CA
    #[arg(long)]
    dir: PathBuf,
    /// Write server.pem for this host name or IP address; may be repeated
    #[arg(long = "host", value_name = "NAME", value_parser = host)]
    hosts: Vec<String>,
    /// Write NAME.crt and NAME.key for a client with this common name; may be repeated
    #[arg(long = "client", value_name = "NAME", value_parser = client)]
    clients: Vec<String>,
    /// Replace certificates that exist; the old ones stay valid
    #[arg(long)]
    replace: bool,
}

pub(crate) fn host(text: &str) -> std::result::Result<String, &'static str> {
    let is_valid = text.parse::<IpAddr>().is_ok() || DnsName::try_from(text).is_ok();
    is_valid
        .then(|| text.to_owned())
        .ok_or("give a host name or an IP address, without a port")
}

/// The name is also that of the files.
fn client(text: &str) -> std::result::Result<String, &'static str> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.chars().all(|it| it.is_alphanumeric() || "-_.@".contains(it))
        && !text.starts_with('.')
        && !text.eq_ignore_ascii_case("ca");
    is_valid
        .then(|| text.to_owned())
        .ok_or("give up to 64 letters, digits and -_.@, other than \"ca\"")
}

pub(crate) fn client_files(name: &str) -> [String; 2] {
    [format!("{name}.crt"), format!("{name}.key")]
}

/// A directory that no other command writes meanwhile.
pub(crate) struct Directory<'a> {
    path: &'a Path,
    _lock: File,
}

impl<'a> Directory<'a> {
    pub(crate) fn lock(path: &'a Path) -> Result<Self> {
        let lock = std::fs::create_dir_all(path).and_then(|()| File::open(path));
        let lock = lock.and_then(|lock| lock.lock().map(|()| lock)).context(path.display())?;
        Ok(Self { path, _lock: lock })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.path.join(name).exists()
    }

    /// Reads the CA, or creates it. Neither of its files is ever replaced.
    pub(crate) fn ca(&self) -> Result<PrivateCa> {
        let (certificate, key) = (self.path.join(CA), self.path.join(CA_KEY));
        if self.has(CA) != self.has(CA_KEY) {
            let path = self.path.display();
            return Err(Exit::Configuration.because(format!(
                "{path} has only one of {CA} and {CA_KEY}: restore the other, or choose another directory"
            )));
        }
        if self.has(CA) {
            let text = Zeroizing::new(casemate_keyfile::read_text(&key)?);
            return PrivateCa::load(&casemate_keyfile::read_text(&certificate)?, &text)
                .context(key.display());
        }
        let ca = PrivateCa::generate("Casemate gateway CA")?;
        files::write(&key, files::PRIVATE, &*ca.key())?;
        files::write(&certificate, files::PUBLIC, ca.certificate())?;
        Ok(ca)
    }

    pub(crate) fn issue_server(&self, ca: &PrivateCa, hosts: &[String]) -> Result<()> {
        let name =
            hosts.iter().find(|it| it.len() <= NAME_BYTES_MAX).map_or("gateway", String::as_str);
        let (certificate, key) = ca.issue(name, hosts.to_vec(), ServerAuth)?;
        files::write(&self.path.join(SERVER), files::PRIVATE, &(certificate + &key))
    }

    pub(crate) fn issue_client(&self, ca: &PrivateCa, name: &str) -> Result<()> {
        let (certificate, key) = ca.issue(name, Vec::new(), ClientAuth)?;
        let [certificate_file, key_file] = client_files(name);
        files::write(&self.path.join(key_file), files::PRIVATE, &key)?;
        files::write(&self.path.join(certificate_file), files::PUBLIC, &certificate)
    }
}

impl Options {
    #[expect(clippy::print_stdout, reason = "the file names are the command's output")]
    pub(crate) fn run(self) -> Result<()> {
        let directory = Directory::lock(&self.dir)?;
        let server = (!self.hosts.is_empty()).then(|| SERVER.to_owned());
        let names: Vec<_> =
            server.into_iter().chain(self.clients.iter().flat_map(|it| client_files(it))).collect();
        if let Some(name) = names.iter().find(|name| !self.replace && directory.has(name)) {
            let file = self.dir.join(name);
            return Err(
                format!("{} exists: add --replace to issue it again", file.display()).into()
            );
        }
        let ca = directory.ca()?;
        if !self.hosts.is_empty() {
            directory.issue_server(&ca, &self.hosts)?;
        }
        self.clients.iter().try_for_each(|name| directory.issue_client(&ca, name))?;
        for name in names {
            println!("Wrote {}", self.dir.join(name).display());
        }
        println!("The gateway and its clients must trust {}", self.dir.join(CA).display());
        Ok(())
    }
}
