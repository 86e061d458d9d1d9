//! Sends commands to a TPM device or a socket of swtpm (TPM 2.0 Library, Part 1, "Command/Response Structure").

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use casemate_crypto::Secret;
use casemate_protocol::tpm::Reader;
use zeroize::Zeroizing;

use crate::error::PlatformError;

/// `TPM_ST_NO_SESSIONS` and `TPM_ST_SESSIONS`.
const NO_SESSIONS: u16 = 0x8001;
const SESSIONS: u16 = 0x8002;
const RESPONSE_BYTES_MAX: usize = 4_096;
const HEADER_BYTES: usize = 10;
/// `TPM_RC_YIELDED`, `TPM_RC_TESTING` and `TPM_RC_RETRY`.
const RETRYABLE: [u32; 3] = [0x908, 0x90a, 0x922];
const TRIES_MAX: u32 = 100;
const PAUSE: Duration = Duration::from_millis(50);
/// For a socket. The kernel has its own deadlines for a device.
const TIMEOUT: Duration = Duration::from_secs(30);

trait Stream: Read + Write + Send {}
impl<T: Read + Write + Send> Stream for T {}

/// A command's name and `TPM_CC`.
pub(super) type Command = (&'static str, u32);

/// An open TPM.
pub struct Tpm(Box<dyn Stream>);

impl Tpm {
    /// Opens a device, such as the kernel's resource manager, or a socket of swtpm.
    ///
    /// # Errors
    /// [`PlatformError::Device`].
    pub fn open(path: &Path) -> Result<Self, PlatformError> {
        let open = || -> io::Result<Box<dyn Stream>> {
            let kind = std::fs::metadata(path)?.file_type();
            if kind.is_char_device() {
                return Ok(Box::new(OpenOptions::new().read(true).write(true).open(path)?));
            }
            // A command would overwrite the start of a file or disk.
            if !kind.is_socket() {
                return Err(io::Error::other("it is neither a character device nor a socket"));
            }
            let socket = UnixStream::connect(path)?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.set_write_timeout(Some(TIMEOUT))?;
            Ok(Box::new(socket))
        };
        open().map(Self).map_err(PlatformError::device(path))
    }

    /// Runs a command, and parses what follows the response's header. No session has a password or an HMAC.
    pub(super) fn call<T>(
        &mut self,
        (name, code): Command,
        (handles, sessions): (&[u32], &[u32]),
        parameters: &[&[u8]],
        parse: impl FnOnce(&mut Reader<'_>) -> Option<T>,
    ) -> Result<T, PlatformError> {
        let command = encode(code, handles, sessions, &parameters.concat());
        let mut tries = 0;
        loop {
            self.0.write_all(&command).map_err(PlatformError::Io)?;
            let received = receive(&mut self.0).map_err(PlatformError::Io)?;
            match received.ok_or(PlatformError::InvalidResponse(name))? {
                (0, body) => {
                    let parsed = parse(&mut Reader::new(body.expose()));
                    return parsed.ok_or(PlatformError::InvalidResponse(name));
                }
                (code, _) if RETRYABLE.contains(&code) && tries < TRIES_MAX => tries += 1,
                (code, _) => return Err(PlatformError::Refused { command: name, code }),
            }
            std::thread::sleep(PAUSE);
        }
    }
}

fn encode(code: u32, handles: &[u32], sessions: &[u32], parameters: &[u8]) -> Vec<u8> {
    let length = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX).to_be_bytes();
    let mut body: Vec<u8> = handles.iter().flat_map(|handle| handle.to_be_bytes()).collect();
    if !sessions.is_empty() {
        // `TPMS_AUTH_COMMAND`: the session, no nonce, `continueSession`, and no password.
        let authorize = |session: &u32| [&session.to_be_bytes()[..], &[0, 0, 1, 0, 0]].concat();
        let authorizations: Vec<u8> = sessions.iter().flat_map(authorize).collect();
        body.extend(length(authorizations.len()));
        body.extend(authorizations);
    }
    body.extend(parameters);
    let tag = if sessions.is_empty() { NO_SESSIONS } else { SESSIONS };
    [&tag.to_be_bytes()[..], &length(HEADER_BYTES + body.len()), &code.to_be_bytes(), &body]
        .concat()
}

/// Reads one response, and returns its code and body. A device returns it whole, a socket in pieces.
fn receive(stream: &mut impl Read) -> io::Result<Option<(u32, Secret)>> {
    let mut buffer = Zeroizing::new(vec![0; RESPONSE_BYTES_MAX]);
    let mut filled = 0;
    loop {
        match stream.read(&mut buffer[filled..]) {
            Ok(0) => return Ok(None),
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        let mut header = Reader::new(&buffer[..filled]);
        let (Some(_tag), Some(length), Some(code)) = (header.u16(), header.u32(), header.u32())
        else {
            continue;
        };
        match usize::try_from(length) {
            Ok(length) if length == filled => {
                return Ok(Some((code, Secret::from_slice(&buffer[HEADER_BYTES..filled]))));
            }
            Ok(length) if length > filled && length <= RESPONSE_BYTES_MAX => {}
            _ => return Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONSE: [u8; 12] = [0x80, 1, 0, 0, 0, 12, 0, 0, 1, 0x84, 7, 8];

    #[test]
    fn a_response_may_arrive_in_pieces() {
        for split in 0..RESPONSE.len() {
            let (first, second) = RESPONSE.split_at(split);
            let (code, body) = receive(&mut first.chain(second)).unwrap().unwrap();
            assert_eq!((code, body.expose()), (0x184, &[7, 8][..]));
        }
    }

    #[test]
    fn a_response_of_another_length_than_it_declares_is_invalid() {
        for length in 0..RESPONSE.len() {
            assert!(receive(&mut &RESPONSE[..length]).unwrap().is_none(), "{length}");
        }
        for declared in [0, 9, 11, 4_097, u32::MAX] {
            let mut response = RESPONSE;
            response[2..6].copy_from_slice(&declared.to_be_bytes());
            assert!(receive(&mut response.chain(io::repeat(0))).unwrap().is_none(), "{declared}");
        }
    }
}
