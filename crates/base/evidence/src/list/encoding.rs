//! The canonical form of a list, which the customer signs and the HSMs store.

use casemate_protocol::canonical::{CanonicalError, Reader, Writer};

use super::{AcceptList, Host, HostFirmware, Image, LIST_BYTES_MAX, ListError, Processor};
use crate::snp::Firmware;

const DOMAIN: &str = "casemate/accept-list/v1";

fn write_all<T>(writer: &mut Writer, entries: &[T], write: fn(&mut Writer, &T)) {
    writer.u32(u32::try_from(entries.len()).unwrap_or(u32::MAX));
    for entry in entries {
        write(writer, entry);
    }
}

fn read_all<T>(
    reader: &mut Reader<'_>,
    read: fn(&mut Reader<'_>) -> Result<T, CanonicalError>,
) -> Result<Vec<T>, CanonicalError> {
    (0..reader.u32()?).map(|_| read(reader)).collect()
}

fn read_name(reader: &mut Reader<'_>) -> Result<String, CanonicalError> {
    str::from_utf8(reader.bytes()?).map(str::to_owned).or(Err(CanonicalError::Value))
}

/// Reads a variable field that holds values of `N` bytes each.
fn read_values<const N: usize>(reader: &mut Reader<'_>) -> Result<Vec<[u8; N]>, CanonicalError> {
    match reader.bytes()?.as_chunks() {
        (values, []) => Ok(values.to_vec()),
        _ => Err(CanonicalError::Value),
    }
}

fn read_pcrs<const N: usize>(reader: &mut Reader<'_>) -> Result<[[u8; 32]; N], CanonicalError> {
    read_values(reader)?.try_into().or(Err(CanonicalError::Value))
}

impl AcceptList {
    /// Encodes the list. These are the bytes to sign.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let writer = &mut Writer::new(DOMAIN);
        writer.bytes(self.name.as_bytes()).u64(self.number);
        write_all(writer, &self.images, |writer, image| {
            writer.bytes(image.name.as_bytes());
            write_all(writer, &image.pcrs, |writer, pcrs| {
                writer.bytes(pcrs.as_flattened());
            });
            writer.bytes(image.snp.as_flattened());
        });
        write_all(writer, &self.firmware, |writer, firmware| {
            writer.bytes(firmware.name.as_bytes()).bytes(firmware.pcrs.as_flattened());
        });
        write_all(writer, &self.hosts, |writer, host| {
            writer.bytes(host.name.as_bytes()).fixed(&host.endorsement_key);
        });
        write_all(writer, &self.processors, |writer, processor| {
            writer.bytes(processor.name.as_bytes()).fixed(&processor.root).bytes(&processor.issuer);
            writer.fixed(&processor.minimum_firmware.components());
            writer.bytes(processor.chips.as_flattened());
        });
        writer.finish()
    }

    /// Decodes a list.
    ///
    /// # Errors
    /// [`ListError::Malformed`], or [`ListError::Invalid`] if it breaks a rule.
    pub fn decode(bytes: &[u8]) -> Result<Self, ListError> {
        if bytes.len() > LIST_BYTES_MAX {
            return Err(ListError::Invalid(format!("the list exceeds {LIST_BYTES_MAX} bytes")));
        }
        let mut reader = Reader::new(bytes, DOMAIN)?;
        let (name, number) = (read_name(&mut reader)?, reader.u64()?);
        let images = read_all(&mut reader, |reader| {
            let (name, pcrs) = (read_name(reader)?, read_all(reader, read_pcrs)?);
            Ok(Image { name, pcrs, snp: read_values(reader)? })
        })?;
        let firmware = read_all(&mut reader, |reader| {
            Ok(HostFirmware { name: read_name(reader)?, pcrs: read_pcrs(reader)? })
        })?;
        let hosts = read_all(&mut reader, |reader| {
            Ok(Host { name: read_name(reader)?, endorsement_key: reader.fixed()? })
        })?;
        let processors = read_all(&mut reader, |reader| {
            Ok(Processor {
                name: read_name(reader)?,
                root: reader.fixed()?,
                issuer: reader.bytes()?.to_vec(),
                minimum_firmware: Firmware::from_components(reader.fixed()?),
                chips: read_values(reader)?,
            })
        })?;
        reader.finish()?;
        Self { name, number, images, firmware, hosts, processors }.validated()
    }
}
