//! Runs the programs of systemd and Clevis.

use std::io::Write as _;
use std::process::{Command, Stdio};

use casemate_backend::error::{Context as _, Result};
use casemate_crypto::Secret;

/// The exit codes of `timeout`.
const TIMED_OUT: i32 = 124;
const NOT_FOUND: i32 = 127;

/// Returns the output. The program's children also end after `seconds`.
pub(crate) fn run(seconds: u32, line: &[&str], input: &[u8]) -> Result<Secret> {
    let mut command = Command::new("timeout");
    command.args(["--kill-after=1", &seconds.to_string()]).args(line);
    // A Tang server sees the address of whoever asks, and admits no proxy.
    for variable in ["http_proxy", "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"] {
        command.env_remove(variable);
    }
    // systemd's programs would send their own status to the service manager.
    command.env_remove("NOTIFY_SOCKET");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

    let mut child = command.spawn().context("timeout")?;
    let sent = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input));
    let output = child.wait_with_output()?;

    let program = line.first().unwrap_or(&"");
    let secret = Secret::from_vec(output.stdout);
    let cause = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        Some(0) => Ok(sent.map(|()| secret)?),
        Some(TIMED_OUT) => Err(format!("{program} got no answer in {seconds} seconds").into()),
        Some(NOT_FOUND) => Err(format!("{program} is not installed").into()),
        _ => {
            let cause = Vec::from_iter(cause.split_whitespace()).join(" ");
            Err(format!("{program} failed: {cause}").into())
        }
    }
}

/// Runs `systemctl`.
pub(crate) fn systemctl(arguments: &[&str]) -> Result<()> {
    run(300, &[&["systemctl"], arguments].concat(), &[]).map(drop)
}
