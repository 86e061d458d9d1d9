//! The customer's applications: real ones, in the customer's namespace, which know nothing of the faults.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, PIN};
use crate::diary::{self, Call, JAVA, NGINX, PKCS11};
use crate::error::{Error, run};
use crate::network::Place;
use crate::signer::{kept_label, pair_label};
use crate::waiting::until;

/// The configurations that docs/use shows.
const NGINX_CONF: &str = include_str!("../../tests/clients/nginx/nginx.conf");
const OPENSSL_CNF: &str = include_str!("../../tests/clients/nginx/openssl.cnf");
const HANDSHAKES: &str = include_str!("../../tests/clients/nginx/load");
const PKCS11_CFG: &str = include_str!("../../tests/clients/java/pkcs11.cfg");
const SIGNING_LOAD: &str = include_str!("../SigningLoad.java");

/// The key and the certificate of nginx, as docs/use/tls-offload.md makes them.
const WEB_KEY: &str = r#"mkdir tmp
pkcs11-tool --module "$MODULE" --login --pin "$PIN" --keypairgen --key-type EC:prime256v1 --id c0 --label www --usage-sign
openssl req -new -x509 -sha256 -days 30 -subj /CN=localhost -addext "subjectAltName=DNS:localhost" -engine pkcs11 -keyform engine -key "pkcs11:object=www;type=private" -out www.crt"#;

/// Threads that shake hands, and the seconds that each rests.
const BROWSERS: &str = "2";
const REST: &str = "0.03";
/// Calls that each application has made when the first fault comes.
const WARM: usize = 30;

/// One that runs.
#[derive(Debug)]
struct Running {
    name: &'static str,
    child: Child,
    /// What it writes of its calls; a server has none, its clients have.
    diary: Option<PathBuf>,
}

/// Those that run.
#[derive(Debug)]
pub(crate) struct Applications {
    crowd: Crowd,
    directory: PathBuf,
    running: Vec<Running>,
}

/// Which applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crowd {
    /// All of them.
    All,
    /// The one over PKCS#11.
    One,
}

impl Crowd {
    /// Returns the name of their folder and of their keys.
    const fn name(self) -> &'static str {
        match self {
            Self::All => "customer",
            Self::One => "control",
        }
    }
}

impl Applications {
    /// Starts them, and waits until each is at work.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn start(cluster: &Cluster, crowd: Crowd) -> Result<Self, Error> {
        let directory = cluster.work.join(crowd.name());
        std::fs::create_dir(&directory).map_err(Error::io("the customer's folder"))?;
        let mut applications = Self { crowd, directory, running: Vec::new() };
        let (module, config) = (cluster.module(), cluster.config(None));
        if crowd == Crowd::All {
            applications.start_web_server(&module, &config)?;
            applications.start_java(&module, &config)?;
            // Java reads the labels of all keys at its start, and would miss one that is deleted meanwhile.
            applications.wait_until_warm()?;
        }
        applications.start_signer(&module, &config)?;
        applications.wait_until_warm()?;
        Ok(applications)
    }

    /// Returns where the makers of keys write what was acknowledged.
    pub(crate) fn ledger(&self) -> PathBuf {
        self.directory.join("ledger")
    }

    /// A command in the customer's namespace, with what docs/use/README.md assumes.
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

    /// Starts one; it ends when its standard input does.
    fn spawn(
        &mut self,
        name: &'static str,
        diary: Option<&str>,
        command: &mut Command,
    ) -> Result<(), Error> {
        let log = self.directory.join(format!("{name}.log"));
        let log = OpenOptions::new().create(true).append(true).open(log);
        let log = log.map_err(Error::io(name))?;
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().map_err(Error::io(format!("{name} cannot be started")))?;
        let diary = diary.map(|diary| self.directory.join(diary));
        self.running.push(Running { name, child, diary });
        Ok(())
    }

    fn start_signer(&mut self, module: &Path, config: &Path) -> Result<(), Error> {
        let program = std::env::current_exe().map_err(Error::io("this program"))?;
        let mut command = self.command(program, module, config);
        command.arg("signer").arg(module).args([PIN, self.crowd.name(), "pkcs11.diary", "ledger"]);
        self.spawn(PKCS11, Some("pkcs11.diary"), &mut command)
    }

    /// Deletes a key that the ledger has, and the one that the threads sign with; returns the label of the first when they have seen it.
    ///
    /// # Errors
    /// [`Error`].
    pub(crate) fn steal(&self, cluster: &Cluster) -> Result<String, Error> {
        let program = std::env::current_exe().map_err(Error::io("this program"))?;
        let (module, config) = (cluster.module(), cluster.config(None));
        let (lost, signing) = (kept_label(self.crowd.name()), pair_label(self.crowd.name()));
        let mut thief = self.command(program, &module, &config);
        run(thief.arg("thief").arg(&module).args([PIN, &lost, &signing]))?;
        until("an error in the diary", || {
            let calls = diary::read(PKCS11, &self.directory.join("pkcs11.diary"))?;
            let failed = calls.iter().any(|call| call.error.is_some());
            failed.then_some(()).ok_or_else(|| Error::Machine("all calls succeed".to_owned()))
        })?;
        Ok(lost)
    }

    /// Lets many threads sign at once.
    ///
    /// # Errors
    /// If a signature failed.
    pub(crate) fn burst(&self, cluster: &Cluster) -> Result<(), Error> {
        let program = std::env::current_exe().map_err(Error::io("this program"))?;
        let (module, config) = (cluster.module(), cluster.config(None));
        let mut burst = self.command(program, &module, &config);
        run(burst.arg("burst").arg(&module).arg(PIN)).map(drop)
    }

    fn start_web_server(&mut self, module: &Path, config: &Path) -> Result<(), Error> {
        // It stays the process that was started, and its workers may read the customer's files.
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
        clients.args(["load", "8443", "www.crt", BROWSERS, "nginx.diary", REST]);
        self.spawn(NGINX, Some("nginx.diary"), &mut clients)
    }

    fn start_java(&mut self, module: &Path, config: &Path) -> Result<(), Error> {
        let library = format!("library = {}", module.display());
        let lines = PKCS11_CFG
            .lines()
            .map(|line| if line.starts_with("library = ") { library.as_str() } else { line });
        self.write("pkcs11.cfg", &lines.collect::<Vec<_>>().join("\n"))?;
        self.write("SigningLoad.java", SIGNING_LOAD)?;
        let mut java = self.command("java", module, config);
        java.args(["-Xmx128m", "-XX:+UseSerialGC", "SigningLoad.java", "pkcs11.cfg", "java.diary"]);
        self.spawn(JAVA, Some("java.diary"), &mut java)
    }

    fn wait_until_warm(&mut self) -> Result<(), Error> {
        until("the work of all applications", || {
            if let Err(ended) = self.expect_alive() {
                return Ok(Err(ended));
            }
            for running in &self.running {
                let Some(diary) = &running.diary else { continue };
                let lines = std::fs::read_to_string(diary).map_or(0, |text| text.lines().count());
                if lines < WARM {
                    return Err(Error::Machine(format!("{} made {lines} calls", running.name)));
                }
            }
            Ok(Ok(()))
        })?
    }

    /// Fails if one ended by itself.
    ///
    /// # Errors
    /// [`Error::Program`] with its last words.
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

    /// Ends them, and returns all their calls.
    ///
    /// # Errors
    /// If one failed, or what it wrote cannot be read.
    pub(crate) fn end(mut self) -> Result<Vec<Call>, Error> {
        self.expect_alive()?;
        let mut calls = Vec::new();
        // The clients of the web server before it.
        for mut running in self.running.into_iter().rev() {
            let Some(diary) = running.diary else {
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
            calls.extend(diary::read(running.name, &diary)?);
        }
        calls.sort_by_key(|call| call.began);
        Ok(calls)
    }
}
