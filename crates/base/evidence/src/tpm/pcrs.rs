//! The PCRs that describe a boot.

use casemate_crypto::digest;

/// The PCRs of the SHA-256 bank that evidence and the sealing key both cover.
///
/// The two must agree: a boot that differs only in a PCR outside the sealing policy could derive the sealing key.
pub const PCRS: [u8; 8] = [0, 2, 4, 7, 9, 11, 12, 13];
/// Firmware, option ROMs, and the Secure Boot state.
pub(crate) const FIRMWARE_PCRS: [u8; 3] = [0, 2, 7];
/// Boot loaders, what the kernel received, the unified kernel image, additions to it, and system extensions.
pub(crate) const IMAGE_PCRS: [u8; 5] = [4, 9, 11, 12, 13];

/// Says what one of [`PCRS`] measures.
pub(crate) const fn measures(index: u8) -> &'static str {
    match index {
        0 => "the firmware's code",
        2 => "option ROMs and drivers",
        4 => "the EFI programs that ran",
        7 => "the Secure Boot state",
        9 => "the kernel's command line and initrd",
        11 => "the image's sections",
        12 => "load options and credentials",
        _ => "system extensions",
    }
}

/// The values of [`PCRS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pcrs {
    pub(crate) firmware: [[u8; 32]; 3],
    pub(crate) image: [[u8; 32]; 5],
}

/// Returns a PCR that every measured boot extends but that is still zero. Later code could give it any value.
pub(crate) fn unmeasured(indexes: &[u8], values: &[[u8; 32]]) -> Option<u8> {
    let mut pcrs = indexes.iter().zip(values);
    pcrs.find(|(index, value)| **index <= 11 && **value == [0; 32]).map(|(index, _)| *index)
}

impl Pcrs {
    /// Takes the values in the order of [`PCRS`].
    #[must_use]
    pub const fn new(values: [[u8; 32]; PCRS.len()]) -> Self {
        let [pcr0, pcr2, pcr4, pcr7, pcr9, pcr11, pcr12, pcr13] = values;
        Self { firmware: [pcr0, pcr2, pcr7], image: [pcr4, pcr9, pcr11, pcr12, pcr13] }
    }

    pub(crate) const fn values(&self) -> [[u8; 32]; PCRS.len()] {
        let ([pcr0, pcr2, pcr7], [pcr4, pcr9, pcr11, pcr12, pcr13]) = (self.firmware, self.image);
        [pcr0, pcr2, pcr4, pcr7, pcr9, pcr11, pcr12, pcr13]
    }

    /// Returns the digest that a quote and `TPM2_PolicyPCR` use.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        digest::sha256(&[self.values().as_flattened()])
    }

    /// Returns PCR 11, which identifies the image on any firmware.
    #[must_use]
    pub const fn measurement(&self) -> &[u8; 32] {
        &self.image[2]
    }

    /// Returns the first PCR that a measured boot would have extended, if there is one.
    #[must_use]
    pub fn unmeasured(&self) -> Option<u8> {
        unmeasured(&PCRS, &self.values())
    }

    /// Returns the tables of a list that accepts this boot on a host.
    #[must_use]
    pub fn tables(&self, endorsement_key: &[u8; 32]) -> String {
        let keys = |indexes: &[u8], values: &[[u8; 32]]| -> String {
            let line = |(index, value)| format!("pcr{index} = \"{}\"\n", hex::encode(value));
            indexes.iter().zip(values).map(line).collect()
        };
        let short = |value: &[u8; 32]| hex::encode(&value[..4]);
        format!(
            "[[host]]\nname = \"host {}\"\nendorsement_key = \"{}\"\n\n\
             [[firmware]]\nname = \"firmware {}\"\n{}\n[[image]]\nname = \"image {}\"\n{}",
            short(endorsement_key),
            hex::encode(endorsement_key),
            short(&self.firmware[0]),
            keys(&FIRMWARE_PCRS, &self.firmware),
            short(self.measurement()),
            keys(&IMAGE_PCRS, &self.image),
        )
    }
}
