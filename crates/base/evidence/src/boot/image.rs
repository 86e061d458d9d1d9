//! Computes what booting the appliance's unified kernel image measures. `packaging/appliance/uki.py` predicts the same.

use casemate_crypto::digest::sha256;

use super::{BootError, Fields};

/// Other versions of systemd's stub measure other things.
const STUB_VERSION: &str = "systemd-stub 252";
/// In the order in which the stub measures them.
const MEASURED_SECTIONS: [&str; 4] = [".linux", ".osrel", ".cmdline", ".initrd"];
/// The stub would measure these too, and the appliance has none.
const OTHER_SECTIONS: [&str; 4] = [".splash", ".dtb", ".pcrsig", ".pcrpkey"];
const SECTIONS_MAX: u16 = 96;
const PE32_PLUS: u16 = 0x20b;

/// The digests that booting an image adds to the PCRs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageFile {
    /// Its `PRETTY_NAME`.
    pub(super) name: String,
    /// PCR 4: the whole file, and then the kernel in it.
    pub(super) programs: [[u8; 32]; 2],
    /// PCR 9: the command line and the initrd.
    pub(super) kernel_inputs: [[u8; 32]; 2],
    /// PCR 11: the name and contents of each section.
    pub(super) sections: Vec<[u8; 32]>,
}

struct Section<'a> {
    name: &'a [u8],
    bytes_in_memory: usize,
    offset: usize,
    stored: &'a [u8],
}

/// A PE32+ file (Microsoft, "PE Format").
struct Program<'a> {
    /// In the order of their offsets.
    sections: Vec<Section<'a>>,
    /// The digest that firmware measures: that of everything but the checksum and the signatures.
    authenticode: [u8; 32],
}

impl<'a> Program<'a> {
    fn parse(file: &'a [u8]) -> Option<Self> {
        let at = |offset: usize| file.get(offset..).map(Fields);
        let signature = at(0x3c).filter(|_| file.starts_with(b"MZ"))?.length32()?;
        (at(signature)?.take(4)? == b"PE\0\0").then_some(())?;
        let optional = signature + 24;
        (at(optional)?.u16()? == PE32_PLUS).then_some(())?;
        let count = at(signature + 6)?.u16().filter(|count| *count <= SECTIONS_MAX)?;
        let mut table = at(optional + usize::from(at(signature + 20)?.u16()?))?;
        let mut sections = Vec::new();
        for _ in 0..count {
            let mut row = Fields(table.take(40)?);
            let name = row.take(8)?.split(|byte| *byte == 0).next()?;
            let (bytes_in_memory, _address) = (row.length32()?, row.u32()?);
            let (bytes, offset) = (row.length32()?, row.length32()?);
            sections.push(Section {
                name,
                bytes_in_memory,
                offset,
                stored: at(offset)?.take(bytes)?,
            });
        }
        sections.sort_by_key(|section| section.offset);

        let headers = file.get(..at(optional + 60)?.length32()?)?;
        let (checksum, signature_entry) = (optional + 64, optional + 144);
        let mut parts = vec![
            headers.get(..checksum)?,
            headers.get(checksum + 4..signature_entry)?,
            headers.get(signature_entry + 8..)?,
        ];
        parts.extend(sections.iter().map(|section| section.stored));
        let hashed =
            sections.iter().try_fold(headers.len(), |sum, it| sum.checked_add(it.stored.len()))?;
        let end = file.len().checked_sub(at(signature_entry + 4)?.length32()?)?;
        parts.push(file.get(hashed..end).unwrap_or_default());
        Some(Self { sections, authenticode: sha256(&parts) })
    }

    fn section(&self, name: &str) -> Option<&'a [u8]> {
        let section = self.sections.iter().find(|section| section.name == name.as_bytes())?;
        section.stored.get(..section.bytes_in_memory)
    }
}

impl ImageFile {
    /// Reads `casemate-appliance.efi`, signed or not.
    ///
    /// # Errors
    /// [`BootError::Image`].
    pub fn parse(file: &[u8]) -> Result<Self, BootError> {
        let image = Program::parse(file).ok_or(BootError::Image("this is not an EFI program"))?;
        let contents = MEASURED_SECTIONS.map(|name| image.section(name));
        let [Some(linux), Some(release), Some(command_line), Some(initrd)] = contents else {
            return Err(BootError::Image("this is not a unified kernel image"));
        };
        let stub = String::from_utf8_lossy(image.section(".sdmagic").unwrap_or_default());
        if !stub.contains(STUB_VERSION) {
            return Err(BootError::Image("its stub is not systemd's version 252"));
        }
        if OTHER_SECTIONS.iter().any(|name| image.section(name).is_some()) {
            return Err(BootError::Image("it has further sections that the stub would measure"));
        }
        let kernel = Program::parse(linux).ok_or(BootError::Image("its kernel is malformed"))?;
        if !command_line.is_ascii() {
            return Err(BootError::Image("its command line is not ASCII"));
        }
        let load_options: Vec<u8> =
            command_line.iter().chain(&[0]).flat_map(|letter| [*letter, 0]).collect();
        let release = String::from_utf8_lossy(release);
        let name = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
        let sections = MEASURED_SECTIONS.iter().zip(contents.into_iter().flatten());
        Ok(Self {
            name: name.unwrap_or("image").trim_matches('"').to_owned(),
            programs: [image.authenticode, kernel.authenticode],
            kernel_inputs: [sha256(&[&load_options]), sha256(&[initrd])],
            sections: sections
                .flat_map(|(name, contents)| {
                    [sha256(&[name.as_bytes(), &[0]]), sha256(&[contents])]
                })
                .collect(),
        })
    }
}
