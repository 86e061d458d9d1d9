//! The messages between the daemon and its helper: a length of 32 bits, then the canonical encoding.

use std::io::{self, Read, Write};

use casemate_crypto::{Secret, Wiped};
use casemate_protocol::canonical::{CanonicalError, Reader, Writer};

const DOMAIN: &str = "casemate/pkcs11-helper/v1";
const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// How a device key encrypts a secret. The numbers are stored in sealed files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Mechanism {
    /// With a tag of 128 bits and no associated data.
    AesGcm = 1,
    /// For devices without GCM, such as TPMs.
    AesCbc = 2,
    /// With MGF1 of the same hash and no label.
    RsaOaepSha256 = 3,
    /// For devices without another hash in OAEP, where collisions do not matter.
    RsaOaepSha1 = 4,
}

impl Mechanism {
    const ALL: [Self; 4] = [Self::AesGcm, Self::AesCbc, Self::RsaOaepSha256, Self::RsaOaepSha1];

    /// Returns the name in logs and messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AesGcm => "AES-GCM",
            Self::AesCbc => "AES-CBC",
            Self::RsaOaepSha256 => "RSA-OAEP-SHA256",
            Self::RsaOaepSha1 => "RSA-OAEP-SHA1",
        }
    }
}

/// A secret under a device key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wrapped {
    /// What encrypted it.
    pub mechanism: Mechanism,
    /// Empty for RSA.
    pub iv: Vec<u8>,
    /// With GCM's tag at its end.
    pub ciphertext: Vec<u8>,
}

impl Wrapped {
    /// Writes the form that messages and sealed files share.
    pub fn encode(&self, writer: &mut Writer) {
        writer.u8(self.mechanism as u8).bytes(&self.iv).bytes(&self.ciphertext);
    }

    /// Reads the output of [`Wrapped::encode`].
    ///
    /// # Errors
    /// If it is truncated or has an unknown mechanism.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let number = reader.u8()?;
        let mechanism = Mechanism::ALL.into_iter().find(|it| *it as u8 == number);
        Ok(Self {
            mechanism: mechanism.ok_or(CanonicalError::Value)?,
            iv: reader.bytes()?.to_vec(),
            ciphertext: reader.bytes()?.to_vec(),
        })
    }
}

/// What the daemon asks of the helper.
pub enum Request {
    /// Switches to the user, loads the library and finds the token. Answered by [`Reply::Token`].
    Open {
        /// The path of the library.
        module: String,
        /// The key's URI.
        key: String,
        /// Empty to remain the daemon's user.
        user: String,
    },
    /// Presents the PIN once, or none if it is empty. Answered by [`Reply::LoggedIn`].
    LogIn(Secret),
    /// Answered by [`Reply::Key`].
    FindKey,
    /// Answered by [`Reply::Wrapped`], once the device has decrypted the result again.
    Wrap(Secret),
    /// Answered by [`Reply::Unwrapped`].
    Unwrap(Wrapped),
}

/// What a failure means for the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FailureKind {
    /// The device is absent, so the same request may succeed later.
    Unavailable = 1,
    /// Someone has to change the configuration or the device.
    Refused = 2,
    /// The device may have counted a wrong PIN.
    PinRejected = 3,
}

/// Why the helper could not do what was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct Failure {
    /// What it means for the next attempt.
    pub kind: FailureKind,
    /// For the operator.
    pub cause: String,
}

/// The helper's answer.
pub enum Reply {
    /// The [identity](crate::Token::identity) of the one token that the URI selects.
    Token(String),
    /// The token accepted the PIN, or needs none.
    LoggedIn,
    /// The one key that the URI names is usable.
    Key {
        /// Its `CKA_EXTRACTABLE`.
        extractable: bool,
    },
    /// The encrypted secret.
    Wrapped(Wrapped),
    /// The decrypted secret. With CBC and another key, these are random bytes.
    Unwrapped(Secret),
    /// Any request can fail.
    Failed(Failure),
}

/// A request or a reply.
pub trait Message: Sized {
    /// Writes its number and its fields.
    fn encode(&self, writer: &mut Writer);

    /// Reads the output of [`Message::encode`].
    ///
    /// # Errors
    /// If it is malformed.
    fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError>;

    /// Writes one message.
    ///
    /// # Errors
    /// Any I/O error.
    fn send(&self, mut stream: impl Write) -> io::Result<()> {
        let mut writer = Writer::new(DOMAIN);
        self.encode(&mut writer);
        let bytes = Secret::from_vec(writer.finish());
        stream.write_all(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes())?;
        stream.write_all(bytes.expose())
    }

    /// Reads one message.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if it is malformed or too long, or any I/O error.
    fn receive(mut stream: impl Read) -> io::Result<Self> {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > MESSAGE_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is too long"));
        }
        let mut bytes = Wiped::from(vec![0; length]);
        stream.read_exact(&mut bytes)?;
        let decode = || {
            let mut reader = Reader::new(&bytes, DOMAIN)?;
            let message = Self::decode(&mut reader)?;
            reader.finish().map(|()| message)
        };
        decode().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

fn text(reader: &mut Reader<'_>) -> Result<String, CanonicalError> {
    String::from_utf8(reader.bytes()?.to_vec()).map_err(|_error| CanonicalError::Value)
}

impl Message for Request {
    fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Open { module, key, user } => {
                writer.u8(1).bytes(module.as_bytes()).bytes(key.as_bytes()).bytes(user.as_bytes());
            }
            Self::LogIn(pin) => {
                writer.u8(2).bytes(pin.expose());
            }
            Self::FindKey => {
                writer.u8(3);
            }
            Self::Wrap(secret) => {
                writer.u8(4).bytes(secret.expose());
            }
            Self::Unwrap(wrapped) => wrapped.encode(writer.u8(5)),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        Ok(match reader.u8()? {
            1 => Self::Open { module: text(reader)?, key: text(reader)?, user: text(reader)? },
            2 => Self::LogIn(Secret::from_slice(reader.bytes()?)),
            3 => Self::FindKey,
            4 => Self::Wrap(Secret::from_slice(reader.bytes()?)),
            5 => Self::Unwrap(Wrapped::decode(reader)?),
            _ => return Err(CanonicalError::Value),
        })
    }
}

impl Message for Reply {
    fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Token(identity) => {
                writer.u8(1).bytes(identity.as_bytes());
            }
            Self::LoggedIn => {
                writer.u8(2);
            }
            Self::Key { extractable } => {
                writer.u8(3).u8(u8::from(*extractable));
            }
            Self::Wrapped(wrapped) => wrapped.encode(writer.u8(4)),
            Self::Unwrapped(secret) => {
                writer.u8(5).bytes(secret.expose());
            }
            Self::Failed(Failure { kind, cause }) => {
                writer.u8(6).u8(*kind as u8).bytes(cause.as_bytes());
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        Ok(match reader.u8()? {
            1 => Self::Token(text(reader)?),
            2 => Self::LoggedIn,
            3 => match reader.u8()? {
                flag @ (0 | 1) => Self::Key { extractable: flag == 1 },
                _ => return Err(CanonicalError::Value),
            },
            4 => Self::Wrapped(Wrapped::decode(reader)?),
            5 => Self::Unwrapped(Secret::from_slice(reader.bytes()?)),
            6 => {
                let kind = match reader.u8()? {
                    1 => FailureKind::Unavailable,
                    2 => FailureKind::Refused,
                    3 => FailureKind::PinRejected,
                    _ => return Err(CanonicalError::Value),
                };
                Self::Failed(Failure { kind, cause: text(reader)? })
            }
            _ => return Err(CanonicalError::Value),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_wrapped_secret_is_fixed() {
        for (number, name) in (1..).zip(["AES-GCM", "AES-CBC", "RSA-OAEP-SHA256", "RSA-OAEP-SHA1"])
        {
            let stored = [number, 0, 0, 0, 1, 7, 0, 0, 0, 2, 8, 9];
            let wrapped = Wrapped::decode(&mut Reader::behind(&stored)).unwrap();
            assert_eq!(wrapped.mechanism.name(), name);
            assert_eq!((&wrapped.iv[..], &wrapped.ciphertext[..]), (&[7][..], &[8, 9][..]));
            let mut writer = Writer::default();
            wrapped.encode(&mut writer);
            assert_eq!(writer.finish(), stored);
        }
    }

    #[test]
    fn an_oversized_reply_is_refused_before_it_is_read() {
        let error = Reply::receive(&[0xff; 4][..]).map(drop).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
