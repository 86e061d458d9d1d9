//! Writes and reads the files in which operators keep a cloud's recovery key.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]

pub mod key_files;
pub mod new_key;
pub mod passphrases;
pub mod recovery_key;
