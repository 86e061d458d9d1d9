//! The security version numbers of a processor's firmware.

use std::fmt;

use serde::Deserialize;

/// The components of a `TCB_VERSION`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Firmware {
    /// The secure processor's boot loader.
    pub boot_loader: u8,
    /// The secure processor's operating system.
    pub tee: u8,
    /// The SNP firmware.
    pub snp: u8,
    /// The CPU's microcode.
    pub microcode: u8,
    /// The first mutable code, which processors before Turin lack.
    #[serde(default)]
    pub fmc: u8,
}

impl Firmware {
    pub(crate) const fn components(self) -> [u8; 5] {
        [self.boot_loader, self.tee, self.snp, self.microcode, self.fmc]
    }

    pub(crate) const fn from_components(components: [u8; 5]) -> Self {
        let [boot_loader, tee, snp, microcode, fmc] = components;
        Self { boot_loader, tee, snp, microcode, fmc }
    }

    /// A newer component does not make up for an older one.
    pub(crate) fn is_at_least(self, minimum: Self) -> bool {
        self.components()
            .iter()
            .zip(minimum.components())
            .all(|(found, minimum)| *found >= minimum)
    }
}

/// Writes the table as a list has it.
impl fmt::Display for Firmware {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { boot_loader, tee, snp, microcode, fmc } = self;
        let fmc = if *fmc == 0 { String::new() } else { format!(", fmc = {fmc}") };
        write!(
            formatter,
            "{{ boot_loader = {boot_loader}, tee = {tee}, snp = {snp}, microcode = {microcode}{fmc} }}"
        )
    }
}
