//! Reads keys and certificates as OpenSSL, keytool and Windows write them.
//!
//! The format is detected from the content: PEM (in UTF-8 or UTF-16, with any line ending and
//! surrounding text), bare base64 or DER; PKCS#8, PKCS#1 and SEC 1 keys, plain or encrypted;
//! PKCS#12; PKCS#7; and bundles in any order. Every error names the file.
//!
//! [`PendingFile`] writes such files, and any other that a crash must not leave incomplete.
#![forbid(unsafe_code)]

mod chain;
mod error;
mod item;
mod passphrase;
mod pem;
mod pending_file;
mod reader;
mod text;

pub use chain::{Chain, is_self_issued};
pub use error::{Cause, Error};
pub use passphrase::Passphrase;
pub use pem::{certificates_to_pem, to_pem, to_public_pem};
pub use pending_file::PendingFile;
pub use reader::{
    Identity, PrivateKey, Reader, parse_block, read_block, read_certificates, read_request,
    read_sole_certificate,
};
pub use text::{decode_stored_secret, decode_strictly, decode_text, read_text, read_to_end};
