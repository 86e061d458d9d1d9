//! Runs systemd's programs.

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::error::{Result, failed};

/// Runs a program with `input` on its standard input, and returns its standard output and error.
pub(super) fn run(program: &str, arguments: &[&str], input: &[u8]) -> Result<(String, String)> {
    let failure = |cause: &str| {
        failed(format!("`{program} {}` failed: {}", arguments.join(" "), cause.trim()))
    };
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|cause| failure(&cause.to_string()))?;
    let sent = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input));
    let output = child.wait_with_output()?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if !output.status.success() {
        return Err(failure(&text(&output.stderr)));
    }
    sent?;
    Ok((text(&output.stdout), text(&output.stderr)))
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<String> {
    Ok(run("systemctl", arguments, &[])?.0.trim().to_owned())
}

/// An installed service.
pub(super) struct Service(&'static str);

impl Service {
    /// Checks that this process may manage the service, before anything is written.
    pub(super) fn find(name: &'static str, package: &str) -> Result<Self> {
        if !Path::new("/run/systemd/system").is_dir() {
            return Err(failed("this command needs systemd: see docs/operate/manual-setup.md"));
        }
        if Path::new("/proc/self").metadata()?.uid() != 0 {
            return Err(failed("run this command as root"));
        }
        systemctl(&["daemon-reload"])?;
        let service = Self(name);
        match service.property("LoadState")?.as_str() {
            "loaded" => Ok(service),
            state => {
                Err(failed(format!("{name} is {state}: install {package} or unmask the unit")))
            }
        }
    }

    pub(super) fn property(&self, name: &str) -> Result<String> {
        systemctl(&["show", "--value", "--property", name, self.0])
    }

    /// What the service has logged since it was last started.
    pub(super) fn log(&self) -> Result<String> {
        let invocation = format!("_SYSTEMD_INVOCATION_ID={}", self.property("InvocationID")?);
        Ok(run("journalctl", &["--quiet", "--output=cat", &invocation], &[])?.0)
    }

    /// Starts or restarts the service. An error includes the end of its log.
    pub(super) fn start(&self, restart: bool) -> Result {
        if self.property("ActiveState")? == "failed" {
            systemctl(&["reset-failed", self.0])?;
        }
        let Err(error) = systemctl(&[if restart { "restart" } else { "start" }, self.0]) else {
            return Ok(());
        };
        run("journalctl", &["--sync"], &[])?;
        let (log, _) = run("journalctl", &["--output=cat", "--lines=6", "--unit", self.0], &[])?;
        Err(failed(format!("{error}\n{}", log.trim_end())))
    }
}
