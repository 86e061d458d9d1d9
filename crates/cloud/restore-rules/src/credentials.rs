//! The version of an installation's credentials, which tells whether one copy of the credentials
//! lacks a rotation that another copy has.

use std::fmt;

/// One counter for each part of the credentials that is rotated separately.
///
/// Versions are only partially ordered: if different parts were rotated in two copies, each copy
/// lacks a rotation of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CredentialsVersion(pub [usize; 3]);

impl CredentialsVersion {
    /// Parses the `Display` form, such as `2.1.1`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let counts: Option<Vec<_>> = text.split('.').map(|it| it.parse().ok()).collect();
        counts?.try_into().ok().map(Self)
    }

    /// Whether `other` has a rotation that this copy lacks.
    #[must_use]
    pub fn lacks(self, other: Self) -> bool {
        self.0.iter().zip(other.0).any(|(own, other)| *own < other)
    }
}

impl fmt::Display for CredentialsVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.map(|it| it.to_string()).join("."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_that_were_rotated_apart_each_lack_the_other() {
        let [first, ca, key] = [[2, 1, 1], [2, 2, 1], [2, 1, 2]].map(CredentialsVersion);
        assert!(first.lacks(ca) && !ca.lacks(first) && !first.lacks(first));
        assert!(ca.lacks(key) && key.lacks(ca));
        assert_eq!(CredentialsVersion::parse(&key.to_string()), Some(key));
        assert_eq!(["", "1.2", "1.2.x", "1.2.3.4"].map(CredentialsVersion::parse), [None; 4]);
    }
}
