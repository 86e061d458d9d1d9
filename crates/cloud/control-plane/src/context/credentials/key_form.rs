//! The form in which the operator holds the recovery key. The credentials remember the form, so
//! that a rotation can give the new key the same one.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The form in which the operator has the private half of the recovery key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyForm {
    /// The installation has generated the key, and written it to files.
    Files {
        /// How many files there are.
        shares: u8,
        /// How many of the files are needed to rebuild the key.
        threshold: u8,
        /// Whether the files are protected by passphrases.
        encrypted: bool,
    },
    /// The installation was given only the public half.
    External,
}

impl KeyForm {
    /// One unencrypted file, which is all that releases before 0.8.0 wrote.
    pub const PLAIN: Self = Self::Files { shares: 1, threshold: 1, encrypted: false };

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(super) fn is_plain(&self) -> bool {
        *self == Self::PLAIN
    }
}

impl Default for KeyForm {
    fn default() -> Self {
        Self::PLAIN
    }
}

impl fmt::Display for KeyForm {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Files { shares, threshold, encrypted } = *self else {
            return out.write_str("a key that was made elsewhere");
        };
        let protection = if encrypted { "encrypted" } else { "unencrypted" };
        match shares {
            1 => write!(out, "one {protection} file"),
            _ => write!(out, "any {threshold} of {shares} {protection} shares"),
        }
    }
}
