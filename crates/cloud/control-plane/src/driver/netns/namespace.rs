//! Network namespaces, configured through `ip` and `nft`. Scripts contain only generated names,
//! addresses and numbers, never a customer's text.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where `ip netns` keeps named namespaces.
pub(super) const DIRECTORY: &str = "/run/netns";

fn run(command: &mut Command, input: &str) -> io::Result<String> {
    let spawned =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let failed = |cause: &str| io::Error::other(format!("{command:?}: {}", cause.trim()));
    let mut child = spawned.map_err(|error| failed(&error.to_string()))?;
    let written = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    written.map(|()| String::from_utf8_lossy(&output.stdout).into())
}

/// A named namespace, or the front end's own.
pub(super) struct Namespace {
    pub(super) name: String,
}

impl Namespace {
    pub(super) const HOST: Self = Self { name: String::new() };

    pub(super) fn path(&self) -> PathBuf {
        Path::new(DIRECTORY).join(&self.name)
    }

    /// A command that runs `program` in the namespace.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        if self.name.is_empty() {
            return Command::new(program);
        }
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path().display())).arg("--").arg(program);
        command
    }

    /// Runs `ip` commands, one per line.
    pub(super) fn ip(&self, script: &str) -> io::Result<String> {
        run(self.command("ip").args(["-brief", "-batch", "-"]), script)
    }

    /// Replaces the namespace's nftables rules atomically.
    pub(super) fn set_rules(&self, chains: &str) -> io::Result<()> {
        let table = "table inet casemate";
        let script = format!("{table}\ndelete {table}\n{table} {{\n{chains}\n}}\n");
        run(self.command("nft").args(["-f", "-"]), &script).map(drop)
    }

    pub(super) fn enable_forwarding(&self) -> io::Result<()> {
        run(self.command("tee").arg("/proc/sys/net/ipv4/ip_forward"), "1").map(drop)
    }

    /// The names of the links that `ip link show` lists for `selector`.
    pub(super) fn links(&self, selector: &str) -> io::Result<Vec<String>> {
        let listing = self.ip(&format!("link show {selector}"))?;
        Ok(listing
            .lines()
            .filter_map(|line| line.split(['@', ' ']).next())
            .map(Into::into)
            .collect())
    }

    /// Deletes a link if it exists.
    pub(super) fn delete_link(&self, link: &str) -> io::Result<()> {
        match self.ip(&format!("link delete dev {link}")) {
            Err(error) if self.links("")?.iter().any(|other| other == link) => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) fn create(&self) -> io::Result<()> {
        Self::HOST.ip(&format!("netns add {}", self.name))?;
        self.ip("link set dev lo up").map(drop)
    }

    /// Deletes the namespace if it exists.
    pub(super) fn delete(&self) -> io::Result<()> {
        if !self.path().exists() {
            return Ok(());
        }
        // Delete the links first, because a process that is still inside the namespace would keep
        // them alive. The listing fails if a crash left the name without a namespace.
        for link in self.links("type veth").unwrap_or_default() {
            self.delete_link(&link)?;
        }
        Self::HOST.ip(&format!("netns delete {}", self.name)).map(drop)
    }
}
