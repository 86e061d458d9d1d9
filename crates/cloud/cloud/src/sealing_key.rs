//! The host's key for its sealed credentials. The service gets it from systemd, and root's commands
//! from `systemd-creds`.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use casemate_control_plane::{HostingConfig, sealed_credentials};
use casemate_crypto::Secret;
use nix::unistd::Uid;

use crate::error::{Context as _, Result};

/// The name of the systemd credential.
pub(crate) const NAME: &str = "casemate-cloud-key";

/// Runs one of systemd's programs, and returns its output.
pub(crate) fn run(program: &str, arguments: &[&str], input: &[u8]) -> Result<Secret> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().context(program)?;
    let sent = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input));
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let cause = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program} failed: {}", cause.trim()).into());
    }
    Ok(sent.map(|()| Secret::from_vec(output.stdout))?)
}

/// A new key, encrypted by the TPM.
pub(crate) fn generate(pcrs: &str) -> Result<Secret> {
    let (name, pcrs) = (format!("--name={NAME}"), format!("--tpm2-pcrs={pcrs}"));
    let arguments = ["encrypt", "--with-key=tpm2", &name, &pcrs, "-", "-"];
    run("systemd-creds", &arguments, Secret::random(32).expose()).context("cannot use the TPM")
}

/// Makes this process use the key in `file`. Only root can.
pub(crate) fn decrypt(file: &Path) -> Result<()> {
    let encrypted = std::fs::read(file).context(file.display())?;
    let key = run("systemd-creds", &["decrypt", &format!("--name={NAME}"), "-", "-"], &encrypted);
    let key = key.context(format!(
        "the TPM does not release {} (see docs/operate/sealed-credentials.md)",
        file.display()
    ))?;
    Ok(sealed_credentials::use_key(&key)?)
}

/// Loads the key, and returns whether the host has one.
pub(crate) fn load(hsms: &HostingConfig) -> Result<bool> {
    let credentials = hsms.credentials_file();
    let file = sealed_credentials::key_file(&credentials);
    if !file.exists() {
        return Ok(false);
    }
    let given = std::env::var_os("CREDENTIALS_DIRECTORY").map(|it| Path::new(&it).join(NAME));
    if let Some(given) = given.filter(|it| it.exists()) {
        let key = Secret::from_vec(std::fs::read(&given).context(given.display())?);
        sealed_credentials::use_key(&key)?;
        return Ok(true);
    }
    if !Uid::effective().is_root() {
        return Err(sealed_credentials::no_key(&credentials).into());
    }
    decrypt(&file).map(|()| true)
}
