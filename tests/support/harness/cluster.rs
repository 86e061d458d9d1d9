//! A test cluster, started with `casemate dev up`. It has one HSM unless `--hsms` is given.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use casemate_client::{Client, ClientError, Config};
use casemate_protocol::Role;

use crate::network::Network;
use crate::programs::{Build, program};

/// A failure of the harness, or of a program that it ran.
#[derive(Debug, thiserror::Error)]
pub enum TestError {
    /// An I/O error.
    #[error("{0}")]
    System(#[from] std::io::Error),
    /// `casemate` exited unsuccessfully.
    #[error("`casemate {arguments}` exited with {code:?}: {output}")]
    Program {
        /// Its command line.
        arguments: String,
        /// Its exit code.
        code: Option<i32>,
        /// Its standard output, then its standard error.
        output: String,
    },
    /// A request to the cluster failed.
    #[error("{0}")]
    Client(#[from] ClientError),
}

/// A running cluster; it is wiped when dropped.
#[derive(Debug)]
pub struct Cluster {
    directory: tempfile::TempDir,
    network: Network,
    build: Build,
    environment: Vec<(String, String)>,
}

const APPLICATION: &str = "CASEMATE_TEST_APPLICATION";

/// Whether this process was started by [`Cluster::application`].
#[must_use]
pub fn is_application() -> bool {
    std::env::var_os(APPLICATION).is_some()
}

/// The variable and value that make password hashing cheap in a new [`Cluster`]. A test of a login's cost unsets it.
pub const PASSWORD_ROUNDS: (&str, &str) = ("CASEMATE_PASSWORD_ROUNDS", "1000");
/// The password of `admin`.
pub const ADMIN_PASSWORD: &str = "letmein-admin";
/// The password of `app`.
pub const USER_PASSWORD: &str = "letmein-app";

impl Cluster {
    /// Starts a cluster.
    ///
    /// # Errors
    /// [`TestError`].
    pub fn start(build: Build) -> Result<Self, TestError> {
        Self::start_with(build, &[])
    }

    /// Starts a cluster with further arguments of `casemate dev up`.
    ///
    /// # Errors
    /// [`TestError`].
    pub fn start_with(build: Build, arguments: &[&str]) -> Result<Self, TestError> {
        let cluster = Self::empty(build)?;
        cluster.up(arguments)?;
        Ok(cluster)
    }

    /// Reserves a directory and a network without starting a cluster.
    ///
    /// # Errors
    /// [`TestError`].
    pub fn empty(build: Build) -> Result<Self, TestError> {
        let (directory, network) = (tempfile::tempdir()?, Network::take()?);
        let environment = vec![(PASSWORD_ROUNDS.0.to_owned(), PASSWORD_ROUNDS.1.to_owned())];
        Ok(Self { directory, network, build, environment })
    }

    /// Runs `casemate dev up` with further arguments.
    ///
    /// # Errors
    /// [`TestError`].
    pub fn up(&self, arguments: &[&str]) -> Result<String, TestError> {
        let number = self.network.number().to_string();
        let mut all = vec!["up", "--network", &number];
        // An existing cluster already has its members and users.
        if !self.config_path().exists() {
            if !arguments.contains(&"--hsms") {
                all.extend(["--hsms", "1"]);
            }
            all.extend(["--admin-password", ADMIN_PASSWORD, "--user-password", USER_PASSWORD]);
        }
        all.extend(arguments);
        self.dev(&all)
    }

    /// Uses another build for later commands. Running daemons are not restarted.
    pub const fn use_build(&mut self, build: Build) {
        self.build = build;
    }

    /// Sets a variable for every program that is started from now on.
    pub fn set_environment(&mut self, name: &str, value: &str) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Undoes [`Self::set_environment`].
    pub fn unset_environment(&mut self, name: &str) {
        self.environment.retain(|(known, _)| known != name);
    }

    /// Runs later commands in this role; `pin` is `name:password`.
    pub fn become_user(&mut self, role: &str, pin: &str) {
        self.set_environment("CASEMATE_ROLE", role);
        self.set_environment("CASEMATE_PIN", pin);
    }

    /// Runs later commands as the admin.
    pub fn become_admin(&mut self) {
        self.become_user("admin", &format!("admin:{ADMIN_PASSWORD}"));
    }

    /// Runs `casemate dev VERB … --dir DIR`.
    ///
    /// # Errors
    /// [`TestError::Program`] unless it succeeds.
    pub fn dev(&self, arguments: &[&str]) -> Result<String, TestError> {
        let directory = self.path().display().to_string();
        let mut all = vec!["dev"];
        all.extend(arguments);
        all.extend(["--dir", &directory]);
        self.casemate(&all)
    }

    /// Runs `casemate …` with this cluster's configuration and returns its standard output.
    ///
    /// # Errors
    /// [`TestError::Program`] unless it succeeds.
    pub fn casemate(&self, arguments: &[&str]) -> Result<String, TestError> {
        let output = self.run(arguments)?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(stdout);
        }
        let code = output.status.code();
        let output = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
        Err(TestError::Program { arguments: arguments.join(" "), code, output })
    }

    /// Runs `casemate …` with this cluster's configuration, without checking its exit status.
    ///
    /// # Errors
    /// [`TestError::System`] if it cannot be started.
    pub fn run(&self, arguments: &[&str]) -> Result<Output, TestError> {
        let mut command = Command::new(program(self.build, "casemate"));
        command.env("CASEMATE_CONFIG", self.config_path());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        Ok(command.args(arguments).output()?)
    }

    /// Returns a command that reruns the calling test in a child process, with this cluster's configuration. The PKCS#11 module reads
    /// its environment when loaded, and a test must not change the environment that it shares with other tests.
    ///
    /// # Errors
    /// [`TestError::System`] if this program cannot be found.
    pub fn application(&self) -> Result<Command, TestError> {
        let mut command = Command::new(std::env::current_exe()?);
        // The test harness names each test's thread after the test.
        command.args(std::thread::current().name());
        command.args(["--exact", "--include-ignored", "--nocapture"]);
        command.env("CASEMATE_CONFIG", self.config_path()).env(APPLICATION, "1");
        Ok(command)
    }

    /// Returns the directory that `casemate dev up` created.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("cluster")
    }

    /// Returns a directory for the test's own files.
    #[must_use]
    pub fn work(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the first HSM's data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.path().join("hsm-1/data")
    }

    /// Returns the path of the client's configuration file.
    #[must_use]
    pub fn config_path(&self) -> PathBuf {
        self.path().join("casemate.toml")
    }

    /// Returns `host:port` of the first HSM.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.{}.1.1:2223", self.network.number())
    }

    /// Returns the first HSM's log.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.path().join("hsm-1/log")).unwrap_or_default()
    }

    /// Returns the process id in the first HSM's pid file.
    #[must_use]
    pub fn pid(&self) -> Option<i32> {
        self.pid_of(1)
    }

    /// Returns the process id of the HSM with that number.
    #[must_use]
    pub fn pid_of(&self, number: u8) -> Option<i32> {
        let file = self.path().join(format!("hsm-{number}/pid"));
        std::fs::read_to_string(file).ok()?.trim().parse().ok()
    }

    /// Creates a client that is not logged in.
    ///
    /// # Errors
    /// [`TestError`].
    pub fn client(&self) -> Result<Client, TestError> {
        Ok(Client::new(Config::load(&self.config_path()).map_err(ClientError::from)?))
    }

    /// Creates a client that is logged in as the crypto user `app`.
    ///
    /// # Errors
    /// [`TestError`].
    pub fn user(&self) -> Result<Client, TestError> {
        let client = self.client()?;
        client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser))?;
        Ok(client)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Best effort: a test that killed the daemon leaves nothing to stop.
        drop(self.dev(&["wipe"]));
    }
}
