//! The customer's list of accepted images and hosts, and its rules.

mod encoding;
mod error;
mod file;
mod makers;
mod signed;

use std::fmt;

use casemate_crypto::digest;

pub use self::error::ListError;
pub use self::signed::{SIGNED_LIST_BYTES_MAX, SignedList};
use crate::snp::Firmware;
use crate::tpm::{FIRMWARE_PCRS, IMAGE_PCRS, unmeasured};

/// Bytes of an encoded list, which leaves room for its signer's certificates.
const LIST_BYTES_MAX: usize = 48 * 1024;
const NAME_BYTES_MAX: usize = 128;
/// Bounds the signature checks for one report.
const PROCESSORS_MAX: usize = 8;

/// The images and hosts that may hold a cluster's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptList {
    name: String,
    number: u64,
    pub(crate) images: Vec<Image>,
    pub(crate) firmware: Vec<HostFirmware>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) processors: Vec<Processor>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Image {
    pub(crate) name: String,
    /// Alternative values of [`IMAGE_PCRS`].
    pub(crate) pcrs: Vec<[[u8; 32]; 5]>,
    /// Alternative launch measurements.
    pub(crate) snp: Vec<[u8; 48]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostFirmware {
    pub(crate) name: String,
    /// The values of [`FIRMWARE_PCRS`].
    pub(crate) pcrs: [[u8; 32]; 3],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) name: String,
    /// Its fingerprint.
    pub(crate) endorsement_key: [u8; 32],
}

/// A generation of SEV-SNP processors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Processor {
    pub(crate) name: String,
    /// The SHA-256 of the root certificate (ARK) that signed `issuer`, for the signer to compare.
    pub(crate) root: [u8; 32],
    /// The CA that certifies chips (ASK), DER.
    pub(crate) issuer: Vec<u8>,
    pub(crate) minimum_firmware: Firmware,
    /// If empty, any chip.
    pub(crate) chips: Vec<[u8; 64]>,
}

impl AcceptList {
    /// Returns the name that this list shares with its predecessors and successors.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number, which a successor must exceed.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Returns the SHA-256 of the encoded list.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        digest::sha256(&[&self.encode()])
    }

    /// Checks that this list may succeed `current`.
    ///
    /// # Errors
    /// [`ListError::OtherList`] or [`ListError::NotNewer`].
    pub fn check_replaces(&self, current: &Self) -> Result<(), ListError> {
        if self.name != current.name {
            let (found, current) = (self.name.clone(), current.name.clone());
            return Err(ListError::OtherList { found, current });
        }
        if self.number <= current.number {
            return Err(ListError::NotNewer { found: self.number, current: current.number });
        }
        Ok(())
    }

    /// Applies the rules that hold for every list, however it was read.
    fn validated(self) -> Result<Self, ListError> {
        let checked = self.check_sizes().and_then(|()| self.check_entries());
        checked.and_then(|()| self.check_accepts_a_host()).map_err(ListError::Invalid)?;
        Ok(self)
    }

    fn check_sizes(&self) -> Result<(), String> {
        if self.number == 0 {
            return Err("`number` must be at least 1".to_owned());
        }
        if self.processors.len() > PROCESSORS_MAX {
            return Err(format!("a list has at most {PROCESSORS_MAX} [[processor]] tables"));
        }
        match self.encode().len() {
            ..=LIST_BYTES_MAX => Ok(()),
            bytes => {
                Err(format!("the list encodes to {bytes} bytes; the limit is {LIST_BYTES_MAX}"))
            }
        }
    }

    fn check_entries(&self) -> Result<(), String> {
        let check_measured = |table: &str, name: &str, indexes: &[u8], values: &[[u8; 32]]| {
            unmeasured(indexes, values).map_or(Ok(()), |index| {
                Err(format!("{table} {name:?}: `pcr{index}` is zero, so the boot was not measured"))
            })
        };
        check_name(&self.name)?;
        for Image { name, pcrs, snp } in &self.images {
            check_name(name)?;
            if pcrs.is_empty() && snp.is_empty() {
                return Err(format!("image {name:?} needs `pcr4`, `pcr9` and `pcr11`, or `snp`"));
            }
            pcrs.iter().try_for_each(|pcrs| check_measured("image", name, &IMAGE_PCRS, pcrs))?;
        }
        for HostFirmware { name, pcrs } in &self.firmware {
            check_name(name)?;
            check_measured("firmware", name, &FIRMWARE_PCRS, pcrs)?;
        }
        self.hosts.iter().try_for_each(|host| check_name(&host.name))?;
        for (position, Processor { name, issuer, .. }) in self.processors.iter().enumerate() {
            check_name(name)?;
            // Only the first would apply, whatever the second demands.
            if self.processors.iter().take(position).any(|other| other.issuer == *issuer) {
                return Err(format!("processor {name:?} repeats the certificates of another"));
            }
        }
        Ok(())
    }

    fn check_accepts_a_host(&self) -> Result<(), String> {
        let (tpm, snp) = (!self.hosts.is_empty(), !self.processors.is_empty());
        let missing = if !tpm && !snp {
            "a [[host]] or a [[processor]] table"
        } else if tpm && self.firmware.is_empty() {
            "a [[firmware]] table for its hosts"
        } else if tpm && self.images.iter().all(|image| image.pcrs.is_empty()) {
            "an [[image]] table with `pcr4`, `pcr9` and `pcr11` for its hosts"
        } else if snp && self.images.iter().all(|image| image.snp.is_empty()) {
            "an [[image]] table with `snp` for its processors"
        } else {
            return Ok(());
        };
        Err(format!("the list needs {missing}"))
    }
}

/// Names appear in logs and in the summary that the customer signs, so they must not break or reorder a line.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_layout =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if name.len() > NAME_BYTES_MAX || name.trim().is_empty() || name.contains(is_layout) {
        let start: String = name.chars().take(NAME_BYTES_MAX).collect();
        return Err(format!("the name {start:?} must be one line of 1 to {NAME_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// Everything that a signature on the list covers.
impl fmt::Display for AcceptList {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write_pcrs = |out: &mut fmt::Formatter<'_>, indexes: &[u8], values: &[[u8; 32]]| {
            let mut pcrs = indexes.iter().zip(values).filter(|(_, value)| **value != [0; 32]);
            pcrs.try_for_each(|(index, value)| {
                write!(out, "\n  PCR {index:<2} {}", hex::encode(value))
            })
        };
        write!(out, "list {}, number {}", self.name, self.number)?;
        for image in &self.images {
            write!(out, "\nimage {}", image.name)?;
            image.pcrs.iter().try_for_each(|pcrs| write_pcrs(out, &IMAGE_PCRS, pcrs))?;
            image.snp.iter().try_for_each(|snp| write!(out, "\n  SEV-SNP {}", hex::encode(snp)))?;
        }
        for firmware in &self.firmware {
            write!(out, "\nfirmware {}", firmware.name)?;
            write_pcrs(out, &FIRMWARE_PCRS, &firmware.pcrs)?;
        }
        for Host { name, endorsement_key } in &self.hosts {
            write!(out, "\nhost {name}\n  endorsement key {}", hex::encode(endorsement_key))?;
        }
        for Processor { name, root, minimum_firmware, chips, .. } in &self.processors {
            write!(out, "\nprocessor {name}\n  root certificate {}", hex::encode(root))?;
            write!(out, "\n  minimum firmware {minimum_firmware}")?;
            chips.iter().try_for_each(|chip| write!(out, "\n  chip {}", hex::encode(chip)))?;
            if chips.is_empty() {
                write!(out, "\n  any chip")?;
            }
        }
        Ok(())
    }
}
