//! Casemate: HSMs on loopback, reached over TLS through `libcasemate_pkcs11.so`.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use casemate_protocol::messages::HsmStatus;
use casemate_tests::Network;

use super::{Name, Part, System, first_existing, run, scratch};
use crate::error::Error;
use crate::module::{FIND_AMONG, KeyKind};
use crate::process::{self, Pids};
use crate::worker::{Subject, Worker};

/// Password of the admin and of the crypto user `app` in clusters made here.
const PASSWORD: &str = "benchmark-only";

/// How long an HSM may take to catch up.
const PATIENCE: Duration = Duration::from_secs(120);

/// A cluster, gone with its owner.
pub(crate) struct Cluster {
    directory: tempfile::TempDir,
    network: Network,
    hsms: u8,
    /// What its daemons have in their environment.
    environment: Vec<(&'static str, String)>,
}

impl Part for Cluster {}

impl Cluster {
    /// Starts it, as a user would: `casemate dev up --hsms 1`.
    ///
    /// # Errors
    /// If the programs are not built, or say why they cannot.
    pub(crate) fn start() -> Result<Self, Error> {
        Self::of(1)
    }

    /// Starts one of so many HSMs.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub(crate) fn of(hsms: u8) -> Result<Self, Error> {
        Self::start_with(hsms, Vec::new())
    }

    /// Starts one whose daemons have this in their environment.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub(crate) fn start_with(
        hsms: u8,
        environment: Vec<(&'static str, String)>,
    ) -> Result<Self, Error> {
        let network = Network::take().map_err(Error::io("cannot reserve a loopback network"))?;
        let cluster = Self { directory: scratch()?, network, hsms, environment };
        cluster.up()?;
        Ok(cluster)
    }

    /// Runs `casemate dev up` on the cluster's directory.
    ///
    /// # Errors
    /// What the command said.
    pub(crate) fn up(&self) -> Result<(), Error> {
        let mut command = Command::new(built("casemate")?);
        command
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .args(["dev", "up", "--dir"])
            .arg(self.directory.path());
        if !self.configuration().exists() {
            command
                .args(["--hsms", &self.hsms.to_string()])
                .args(["--network", &self.network.number().to_string()])
                .args(["--admin-password", PASSWORD, "--user-password", PASSWORD]);
        }
        run(&mut command).map(drop)
    }

    /// Runs `casemate dev down` on the cluster's directory.
    ///
    /// # Errors
    /// What the command said.
    pub(crate) fn down(&self) -> Result<(), Error> {
        let mut command = Command::new(built("casemate")?);
        run(command.args(["dev", "down", "--dir"]).arg(self.directory.path())).map(drop)
    }

    /// Runs a command of `casemate dev` on one HSM, as the admin: `kill`, `start`, `replace`.
    ///
    /// # Errors
    /// What the command said.
    pub(crate) fn dev(&self, verb: &str, number: u8) -> Result<(), Error> {
        let mut command = Command::new(built("casemate")?);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.env("CASEMATE_ROLE", "admin").env("CASEMATE_PIN", format!("admin:{PASSWORD}"));
        let number = number.to_string();
        run(command.args(["dev", verb, &number, "--dir"]).arg(self.directory.path())).map(drop)
    }

    /// Says whether it is written down what keys are used for.
    ///
    /// # Errors
    /// What the command said.
    pub(crate) fn audit_key_use(&self, on: bool) -> Result<(), Error> {
        let mut command = Command::new(built("casemate")?);
        command.env("CASEMATE_CONFIG", self.configuration());
        command.env("CASEMATE_ROLE", "admin").env("CASEMATE_PIN", format!("admin:{PASSWORD}"));
        let switch = if on { "on" } else { "off" };
        run(command.args(["cluster", "settings", "--audit-key-use", switch])).map(drop)
    }

    /// Returns the processes of one HSM.
    pub(crate) fn pids_of(&self, number: u8) -> Pids {
        let mention = format!("{}/hsm-{number}/", self.directory.path().display());
        process::find("casemate-hsmd", &mention)
    }

    /// Returns the resident memory of each HSM in bytes, by its number.
    pub(crate) fn resident(&self) -> Vec<u64> {
        (1..=self.hsms).map(|number| self.pids_of(number).resident()).collect()
    }

    /// Returns how each HSM is, by its number: what it says of itself.
    ///
    /// # Errors
    /// If one does not answer.
    pub(crate) fn status(&self) -> Result<Vec<HsmStatus>, Error> {
        let of_one = |number| crate::wire::Connection::open(&self.address_of(number))?.status();
        (1..=self.hsms).map(of_one).collect()
    }

    /// Returns the number of the HSM that answers most now.
    ///
    /// # Errors
    /// If one does not answer.
    pub(crate) fn serving(&self) -> Result<u8, Error> {
        let before = self.status()?;
        std::thread::sleep(Duration::from_millis(50));
        let now = self.status()?;
        let answered = |number: &u8| {
            let place = usize::from(*number).saturating_sub(1);
            let requests = |all: &[HsmStatus]| all.get(place).map_or(0, |hsm| hsm.requests);
            requests(&now).saturating_sub(requests(&before))
        };
        Ok((1..=self.hsms).max_by_key(answered).unwrap_or(1))
    }

    /// Returns the number of the HSM that leads.
    ///
    /// # Errors
    /// If one does not answer.
    pub(crate) fn leader(&self) -> Result<u8, Error> {
        let status = self.status()?;
        let leads = (1_u8..).zip(&status).find(|(_, hsm)| hsm.leader);
        leads.map(|(number, _)| number).ok_or_else(|| Error::Cell("no HSM leads".to_owned()))
    }

    /// Waits until all HSMs have applied the same.
    ///
    /// # Errors
    /// If one does not answer, or it takes too long.
    pub(crate) fn wait_until_level(&self) -> Result<(), Error> {
        let start = Instant::now();
        loop {
            let status = self.status()?;
            if status.windows(2).all(|pair| pair[0].index == pair[1].index) {
                return Ok(());
            }
            if start.elapsed() > PATIENCE {
                return Err(Error::Cell("an HSM does not catch up".to_owned()));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the address of an HSM's application port, as `casemate dev` gives them.
    fn address_of(&self, number: u8) -> String {
        format!("127.{}.{number}.1:2223", self.network.number())
    }

    /// Returns the directory that its data is in.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the processes of all its HSMs.
    pub(crate) fn pids(&self) -> Pids {
        process::find("casemate-hsmd", &self.directory.path().display().to_string())
    }

    /// Makes both sides sleep at once when there is nothing to do. The HSM must be down.
    ///
    /// # Errors
    /// If a configuration file cannot be changed.
    pub(crate) fn turn_polling_off(&self) -> Result<(), Error> {
        append(&self.directory.path().join("hsm-1/hsmd.toml"), "\n[limits]\npolling_us = 0\n")?;
        append(&self.configuration(), "\n[client]\npolling_us = 0\n")
    }

    /// Starts a worker that reaches it, for searches among so many keys.
    ///
    /// # Errors
    /// If the module is not built, or the worker cannot be started.
    pub(crate) fn worker(&self, among: u32) -> Result<Worker, Error> {
        self.worker_among(among, KeyKind::Aes256)
    }

    /// The same for keys of any kind.
    ///
    /// # Errors
    /// As [`Cluster::worker`].
    pub(crate) fn worker_among(&self, among: u32, kind: KeyKind) -> Result<Worker, Error> {
        self.worker_with(built("libcasemate_pkcs11.so")?, among, kind)
    }

    /// The same with the PKCS#11 module at `path`.
    pub(crate) fn worker_with(
        &self,
        path: PathBuf,
        among: u32,
        kind: KeyKind,
    ) -> Result<Worker, Error> {
        let environment = [("CASEMATE_CONFIG", self.configuration().display().to_string())];
        let (user, password) = Self::crypto_user();
        let pin = format!("{user}:{password}");
        let subject = Subject::Module { path, pin, among, kind };
        Worker::start(Name::Casemate.text(), &subject, &environment)
    }

    /// Returns name and password of the crypto user.
    pub(crate) const fn crypto_user() -> (&'static str, &'static str) {
        ("app", PASSWORD)
    }

    /// Returns the address of the first HSM's application port.
    pub(crate) fn address(&self) -> String {
        self.address_of(1)
    }

    /// Returns the client's configuration file.
    fn configuration(&self) -> PathBuf {
        self.directory.path().join("casemate.toml")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = self.down() {
            eprintln!("cannot stop the cluster: {error}");
        }
    }
}

/// Starts a cluster and a worker that reaches it.
pub(super) fn start() -> Result<System, Error> {
    let cluster = Cluster::start()?;
    let server = cluster.pids();
    let worker = cluster.worker(FIND_AMONG)?;
    let parts: Vec<Box<dyn Part>> = vec![Box::new(cluster)];
    Ok(System { name: Name::Casemate, worker, server, _parts: parts })
}

fn append(path: &Path, text: &str) -> Result<(), Error> {
    let file = fs::OpenOptions::new().append(true).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(Error::io(path.display().to_string()))
}

/// Finds what the same build made, beside this program.
fn built(file: &str) -> Result<PathBuf, Error> {
    let program = std::env::current_exe().map_err(Error::io("the path of this program"))?;
    let path = program.with_file_name(file);
    first_existing(file, &[&path.display().to_string()])
}
