//! Real applications that run in the customer's namespace, unaware of the faults.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, PIN};
use crate::error::{Error, run};
use crate::history::{self, Call, JAVA, NGINX, PKCS11};
use crate::network::Place;
use crate::signer::{kept_label, pair_label};
use crate::waiting::until;

/// The configurations that docs/use shows.
const NGINX_CONF: &str = include_str!("../../packaging/examples/nginx-engine.conf");
const OPENSSL_CNF: &str = include_str!("../../packaging/examples/openssl-engine.cnf");
const HANDSHAKES: &str = include_str!("../../tests/clients/guides/nginx/load");
const PKCS11_CFG: &str = include_str!("../../packaging/examples/pkcs11.cfg");
const SIGNING_LOAD: &str = include_str!("../SigningLoad.java");

/// Generates nginx's key and certificate, as in docs/use/tls-offload.md.
const WEB_KEY: &str = r#"mkdir tmp
pkcs11-tool --module "$MODULE" --login --pin "$PIN" --keypairgen --key-type EC:prime256v1 --id c0 --label www --usage-sign
openssl req -new -x509 -sha256 -days 30 -subj /CN=localhost -addext "subjectAltName=DNS:localhost" -engine pkcs11 -keyform engine -key "pkcs11:object=www;type=private" -out www.crt"#;

/// The number of handshake threads, and each one's pause in seconds.
const BROWSERS: &str = "2";
const REST: &str = "0.03";
/// Calls that each application makes before the first fault.
const WARM: usize = 30;

/// A running application.
#[derive(Debug)]
struct Running {
    name: &'static str,
    child: Child,
    /// Its call history. A server has none; its clients do.
    history: Option<PathBuf>,
}

#[derive(Debug)]
pub(crate) struct Applications {
    selection: Selection,
    directory: PathBuf,
    running: Vec<Running>,
}

/// Which applications to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    All,
    /// Only the PKCS#11 signer.
    One,
}

impl Selection {
    /// The name of their directory, and the prefix of their key labels.
    const fn name(self) -> &'static str {
        match self {
            Self::All => "customer",
            Self::One => "control",
        }
    }
}

impl Applications {
    /// Starts the applications, and waits until each is making calls.
    pub(crate) fn start(cluster: &Cluster, selection: Selection) -> Result<Self, Error> {
        let directory = cluster.work.join(selection.name());
        std::fs::create_dir(&directory).map_err(Error::io("the customer's folder"))?;
        let mut applications = Self { selection, directory, running: Vec::new() };
        let (module, config) = (cluster.module(), cluster.config(None));
        if selection == Selection::All {
            applications.start_web_server(&module, &config)?;
            applications.start_java(&module, &config)?;
            // Java reads all key labels at startup, and would fail on a key deleted meanwhile.
            applications.wait_until_warm()?;
        }
        applications.start_signer(&module, &config)?;
        applications.wait_until_warm()?;
        Ok(applications)
    }

    /// Returns the file of acknowledged writes.
    pub(crate) fn ledger(&self) -> PathBuf {
        self.directory.join("ledger")
    }

    /// A command in the customer's namespace, with the environment of docs/use/README.md.
    fn command(
        &self,
        program: impl AsRef<std::ffi::OsStr>,
        module: &Path,
        config: &Path,
    ) -> Command {
        let mut command = Place::Customer.command(program);
        command.current_dir(&self.directory).env("HOME", &self.directory);
        command.env("CASEMATE_CONFIG", config).env("MODULE", module).env("PIN", PIN);
        command.env("OPENSSL_CONF", self.directory.join("openssl.cnf"));
        command
    }

    fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        std::fs::write(self.directory.join(name), text).map_err(Error::io(name))
    }

    /// Starts an application, which exits when its standard input closes.
    fn spawn(
        &mut self,
        name: &'static str,
        history: Option<&str>,
        command: &mut Command,
    ) -> Result<(), Error> {
        let log = self.directory.join(format!("{name}.log"));
        let log = OpenOptions::new().create(true).append(true).open(log);
        let log = log.map_err(Error::io(name))?;
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().map_err(Error::io(format!("{name} cannot be started")))?;
        let history = history.map(|history| self.directory.join(history));
        self.running.push(Running { name, child, history });
        Ok(())
    }

    fn start_signer(&mut self, module: &Path, config: &Path) -> Result<(), Error> {
        let program = std::env::current_exe().map_err(Error::io("this program"))?;
        let mut command = self.command(program, module, config);
        command.arg("signer").arg(module).args([
            PIN,
            self.selection.name(),
            "pkcs11.history",
            "ledger",
        ]);
        self.spawn(PKCS11, Some("pkcs11.history"), &mut command)
    }

    /// Deletes one acknowledged key and the signing key. Returns the former's label once the signer has seen an error.
    pub(crate) fn delete_keys(&self, cluster: &Cluster) -> Result<String, Error> {
        let program = std::env::current_exe().map_err(Error::io("this program"))?;
        let (module, config) = (cluster.module(), cluster.config(None));
        let (lost, signing) =
            (kept_label(self.selection.name()), pair_label(self.selection.name()));
        let mut deleter = self.command(program, &module, &config);
        run(deleter.arg("delete-keys").arg(&module).args([PIN, &lost, &signing]))?;
        until("an error in the history", || {
            let calls = history::read(PKCS11, &self.directory.join("pkcs11.history"))?;
            let failed = calls.iter().any(|call| call.error.is_some());
            failed.then_some(()).ok_or_else(|| Error::Machine("all calls succeed".to_owned()))
        })?;
        Ok(lost)
    }

    /// Signs from many threads at once.
    pub(crate) fn burst(&self, cluster: &Cluster) -> Result<(), Error> {
        let program = std::env::current_exe().map_err(Error::io("this program"))?;
        let (module, config) = (cluster.module(), cluster.config(None));
        let mut burst = self.command(program, &module, &config);
        run(burst.arg("burst").arg(&module).arg(PIN)).map(drop)
    }

    fn start_web_server(&mut self, module: &Path, config: &Path) -> Result<(), Error> {
        // Keep nginx in the foreground, and let its workers read the customer's files.
        let text = NGINX_CONF.replace("daemon on;", "daemon off;\nuser root;");
        self.write("nginx.conf", &text)?;
        self.write("openssl.cnf", OPENSSL_CNF)?;
        self.write("load", HANDSHAKES)?;
        run(self.command("sh", module, config).args(["-ec", WEB_KEY]))?;
        let mut server = self.command("nginx", module, config);
        server.arg("-p").arg(&self.directory).args(["-c", "nginx.conf"]);
        self.spawn("nginx-server", None, &mut server)?;
        until("the web server", || {
            let mut look = self.command("curl", module, config);
            run(look.args(["-sS", "--cacert", "www.crt", "https://localhost:8443/"]))
        })?;
        let mut clients = self.command("/usr/bin/python3", module, config);
        clients.args(["load", "8443", "www.crt", BROWSERS, "nginx.history", REST]);
        self.spawn(NGINX, Some("nginx.history"), &mut clients)
    }

    fn start_java(&mut self, module: &Path, config: &Path) -> Result<(), Error> {
        let library = format!("library = {}", module.display());
        let lines = PKCS11_CFG
            .lines()
            .map(|line| if line.starts_with("library = ") { library.as_str() } else { line });
        self.write("pkcs11.cfg", &lines.collect::<Vec<_>>().join("\n"))?;
        self.write("SigningLoad.java", SIGNING_LOAD)?;
        let mut java = self.command("java", module, config);
        java.args([
            "-Xmx128m",
            "-XX:+UseSerialGC",
            "SigningLoad.java",
            "pkcs11.cfg",
            "java.history",
        ]);
        self.spawn(JAVA, Some("java.history"), &mut java)
    }

    fn wait_until_warm(&mut self) -> Result<(), Error> {
        until("the work of all applications", || {
            if let Err(ended) = self.expect_alive() {
                return Ok(Err(ended));
            }
            for running in &self.running {
                let Some(history) = &running.history else { continue };
                let lines = std::fs::read_to_string(history).map_or(0, |text| text.lines().count());
                if lines < WARM {
                    return Err(Error::Machine(format!("{} made {lines} calls", running.name)));
                }
            }
            Ok(Ok(()))
        })?
    }

    /// Fails if an application has exited, with its log.
    pub(crate) fn expect_alive(&mut self) -> Result<(), Error> {
        for running in &mut self.running {
            let ended = running.child.try_wait().map_err(Error::io(running.name))?;
            if let Some(status) = ended {
                let log = self.directory.join(format!("{}.log", running.name));
                let log = std::fs::read_to_string(log).unwrap_or_default();
                let said = format!("exited unexpectedly, {status}: {}", log.trim_end());
                return Err(Error::Program { command: running.name.to_owned(), said });
            }
        }
        Ok(())
    }

    /// Stops the applications, and returns all their calls.
    pub(crate) fn end(mut self) -> Result<Vec<Call>, Error> {
        self.expect_alive()?;
        let mut calls = Vec::new();
        // Stop the web server's clients before the server.
        for mut running in self.running.into_iter().rev() {
            let Some(history) = running.history else {
                running
                    .child
                    .kill()
                    .and_then(|()| running.child.wait())
                    .map_err(Error::io(running.name))?;
                continue;
            };
            drop(running.child.stdin.take());
            let status = running.child.wait().map_err(Error::io(running.name))?;
            if !status.success() {
                let said = format!("ended with {status}");
                return Err(Error::Program { command: running.name.to_owned(), said });
            }
            calls.extend(history::read(running.name, &history)?);
        }
        calls.sort_by_key(|call| call.began);
        Ok(calls)
    }
}
