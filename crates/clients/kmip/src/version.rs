//! The versions of the protocol, and which fields each has.

use crate::error::Result;
use crate::ttlv::{Structure, Tag};

/// A version that this server speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Version {
    V1_0,
    V1_1,
    V1_2,
    V1_3,
    V1_4,
    V2_0,
    V2_1,
}

impl Version {
    pub(crate) const NEWEST_FIRST: [Self; 7] =
        [Self::V2_1, Self::V2_0, Self::V1_4, Self::V1_3, Self::V1_2, Self::V1_1, Self::V1_0];

    /// The major and the minor number.
    pub(crate) const fn numbers(self) -> (i32, i32) {
        if self.is_2() { (2, self as i32 - Self::V2_0 as i32) } else { (1, self as i32) }
    }

    /// The newest version that is not newer than a client's, or else the oldest.
    pub(crate) fn closest(numbers: (i32, i32)) -> Self {
        Self::NEWEST_FIRST.into_iter().find(|it| it.numbers() <= numbers).unwrap_or(Self::V1_0)
    }

    /// Whether attributes are encoded by their own tags instead of their names.
    pub(crate) const fn is_2(self) -> bool {
        matches!(self, Self::V2_0 | Self::V2_1)
    }

    pub(crate) fn to_structure(self) -> Structure {
        let (major, minor) = self.numbers();
        Structure::new()
            .with(Tag::PROTOCOL_VERSION_MAJOR, major)
            .with(Tag::PROTOCOL_VERSION_MINOR, minor)
    }

    /// Each version appended to the standard's table of tags.
    pub(crate) fn has(self, tag: Tag) -> bool {
        self >= match tag.0 {
            0x42_00a2..=0x42_00b7 => Self::V1_1,
            0x42_00b8..=0x42_00d3 => Self::V1_2,
            0x42_00d4..=0x42_00f7 => Self::V1_3,
            0x42_00f8..=0x42_0124 => Self::V1_4,
            0x42_0125..=0x42_ffff => Self::V2_0,
            _ => Self::V1_0,
        }
    }
}

/// Reads the major and minor number of a Protocol Version.
pub(crate) fn numbers(version: &Structure) -> Result<(i32, i32)> {
    Ok((
        version.required(Tag::PROTOCOL_VERSION_MAJOR)?,
        version.required(Tag::PROTOCOL_VERSION_MINOR)?,
    ))
}
