//! A key in a PKCS#11 device, used through a helper process that alone loads the vendor's library.

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use casemate_crypto::Secret;
use casemate_device_key::{
    Failure, FailureKind, HELPER_FLAG, Message as _, Reply, Request, Wrapped,
};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, User};

use super::pin::{Pin, Rejections};
use crate::configuration::Device;

/// The helper, which must be in the daemon's directory.
const PROGRAM: &str = "casemate";
/// How long the library may take to log out and release the device.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A helper that has logged in and found the key. Dropping it ends the process.
pub(super) struct DeviceKey {
    process: Child,
    socket: UnixStream,
    started: Instant,
    timeout: Duration,
}

fn refused(cause: String) -> Failure {
    Failure { kind: FailureKind::Refused, cause }
}

fn unexpected() -> Failure {
    refused("the helper gave an unexpected answer".to_owned())
}

impl DeviceKey {
    /// `directory` keeps the record of rejected PINs.
    pub(super) fn open(
        device: &Device,
        pin: Option<&Pin>,
        directory: &Path,
        user: Option<&User>,
    ) -> Result<Self, Failure> {
        let this = Self::spawn(device).map_err(|error| {
            refused(format!("cannot start `{PROGRAM}` from the daemon's directory: {error}"))
        })?;
        let open = Request::Open {
            module: device.module.clone(),
            key: device.key.as_str().to_owned(),
            user: user.map(|user| user.name.clone()).unwrap_or_default(),
        };
        let Reply::Token(token) = this.ask(&open)? else { return Err(unexpected()) };
        match pin {
            Some(pin) => this.log_in(pin, &token, directory)?,
            None => drop(this.ask(&Request::LogIn(Secret::from_slice(&[])))?),
        }
        let Reply::Key { extractable } = this.ask(&Request::FindKey)? else {
            return Err(unexpected());
        };
        if extractable {
            tracing::warn!("the device key is extractable, so it can leave the device");
        }
        Ok(this)
    }

    fn spawn(device: &Device) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        let process = Command::new(std::env::current_exe()?.with_file_name(PROGRAM))
            .arg(HELPER_FLAG)
            .env_remove("NOTIFY_SOCKET")
            .env_remove("CREDENTIALS_DIRECTORY")
            .envs(&device.environment)
            .stdin(OwnedFd::from(theirs))
            .stdout(io::stderr())
            .process_group(0)
            .spawn()?;
        let timeout = Duration::from_secs(device.timeout_seconds);
        Ok(Self { process, socket, started: Instant::now(), timeout })
    }

    /// Presents the PIN, unless this token has rejected it before.
    fn log_in(&self, pin: &Pin, token: &str, directory: &Path) -> Result<(), Failure> {
        let unusable =
            |error: io::Error| refused(format!("cannot use the record of rejected PINs: {error}"));
        let rejections = Rejections::read(directory, token).map_err(unusable)?;
        if let Some(record) = rejections.find(pin).map_err(unusable)? {
            return Err(refused(format!(
                "this PIN failed earlier at the token {token}, which could lock, so it was not tried again: correct the PIN file or, if the PIN is right, delete {}",
                record.display()
            )));
        }
        let cause = match self.exchange(&Request::LogIn(Secret::from_slice(pin.expose()))) {
            Ok(Reply::LoggedIn) => return rejections.clear(pin).map_err(unusable),
            Ok(Reply::Failed(failure)) if failure.kind != FailureKind::PinRejected => {
                return Err(failure);
            }
            // Without an answer, the token may have counted a wrong PIN too.
            Ok(Reply::Failed(failure)) | Err(failure) => failure,
            Ok(_) => unexpected(),
        };
        let outlook = match rejections.add(pin) {
            Ok(()) => "This PIN is not tried again until its file changes".to_owned(),
            Err(error) => format!("This cannot be recorded ({error}), so correct the PIN first"),
        };
        Err(refused(format!("the login to the token {token} failed: {cause}. {outlook}")))
    }

    pub(super) fn encrypt(&self, secret: &Secret) -> Result<Wrapped, Failure> {
        match self.ask(&Request::Wrap(Secret::from_slice(secret.expose())))? {
            Reply::Wrapped(wrapped) => Ok(wrapped),
            _ => Err(unexpected()),
        }
    }

    pub(super) fn decrypt(&self, wrapped: &Wrapped) -> Result<Secret, Failure> {
        match self.ask(&Request::Unwrap(wrapped.clone()))? {
            Reply::Unwrapped(secret) => Ok(secret),
            _ => Err(unexpected()),
        }
    }

    fn ask(&self, request: &Request) -> Result<Reply, Failure> {
        match self.exchange(request)? {
            Reply::Failed(failure) => Err(failure),
            reply => Ok(reply),
        }
    }

    /// Fails only if the helper does not answer. A late answer is never taken for the next one.
    fn exchange(&self, request: &Request) -> Result<Reply, Failure> {
        let exchange = || {
            let left = self.timeout.checked_sub(self.started.elapsed()).filter(|it| !it.is_zero());
            self.socket.set_read_timeout(Some(left.ok_or(io::ErrorKind::TimedOut)?))?;
            self.socket.set_write_timeout(left)?;
            request.send(&self.socket)?;
            Reply::receive(&self.socket)
        };
        exchange().map_err(|error| {
            let cause = match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                    drop(self.socket.shutdown(Shutdown::Write));
                    format!("the device did not answer within {} s", self.timeout.as_secs())
                }
                io::ErrorKind::InvalidData => return unexpected(),
                _ => "the helper ended without an answer: the library may have crashed".to_owned(),
            };
            Failure { kind: FailureKind::Unavailable, cause }
        })
    }

    fn has_exited_in_time(&mut self) -> bool {
        let start = Instant::now();
        while matches!(self.process.try_wait(), Ok(None)) {
            if start.elapsed() > EXIT_TIMEOUT {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }
}

impl Drop for DeviceKey {
    fn drop(&mut self) {
        drop(self.socket.shutdown(Shutdown::Both));
        if !self.has_exited_in_time() {
            let group = Pid::from_raw(self.process.id().cast_signed());
            if killpg(group, Signal::SIGKILL).is_err() || !self.has_exited_in_time() {
                tracing::warn!("the PKCS#11 helper does not exit");
            }
        }
    }
}
