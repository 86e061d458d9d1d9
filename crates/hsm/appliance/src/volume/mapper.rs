//! Sets up dm-crypt through the device mapper's ioctls (`linux/dm-ioctl.h`).

use std::io::{self, Write as _};

use casemate_crypto::{Secret, Wiped};

use super::header::MARGIN_BYTES;
use crate::disks::{Disk, SECTOR_BYTES};
use crate::error::{Context as _, Error};
use crate::syscalls::{MAPPER_BYTES, device_mapper};

const DEV_CREATE: u8 = 3;
/// Without the suspend flag, it activates the loaded table.
const DEV_SUSPEND: u8 = 6;
const TABLE_LOAD: u8 = 9;
/// The kernel wipes its copy of the request.
const SECURE_DATA_FLAG: u32 = 1 << 15;
/// The size of `struct dm_ioctl`, and the offset of its `name`.
const HEADER_BYTES: u32 = 312;
const NAME_AT: usize = 48;
const BLOCK_BYTES: u64 = 4096;

/// Maps the disk between its margins, and returns the device of the plaintext.
pub(super) fn open(disk: &Disk, key: &Secret) -> Result<&'static str, Error> {
    let table = target(disk, key).context("dm-crypt")?;
    for (command, table) in [(DEV_CREATE, &[][..]), (TABLE_LOAD, &table), (DEV_SUSPEND, &[])] {
        send(command, table).context("dm-crypt")?;
    }
    // Nothing else creates mappings.
    Ok("/dev/dm-0")
}

/// Encodes a `struct dm_target_spec` and its parameters.
fn target(disk: &Disk, key: &Secret) -> io::Result<Wiped> {
    let margin = u64::from(MARGIN_BYTES);
    let sectors = (disk.bytes - 2 * margin) / BLOCK_BYTES * BLOCK_BYTES / SECTOR_BYTES;
    let mut bytes = Wiped::from(Vec::with_capacity(MAPPER_BYTES));
    bytes.extend([0, sectors, 0].into_iter().flat_map(u64::to_ne_bytes));
    bytes.extend(b"crypt\0\0\0\0\0\0\0\0\0\0\0aes-xts-plain64 ");
    key.expose().iter().try_for_each(|byte| write!(bytes, "{byte:02x}"))?;
    write!(bytes, " 0 {} {} 1 sector_size:{BLOCK_BYTES}", disk.path, margin / SECTOR_BYTES)?;
    Ok(bytes)
}

fn send(command: u8, table: &[u8]) -> io::Result<()> {
    let targets = u32::from(!table.is_empty());
    // Interface version 4.0.0, data_size, data_start, target_count, open_count, flags.
    let fields = [4, 0, 0, 0, HEADER_BYTES, targets, 0, SECURE_DATA_FLAG].map(u32::to_ne_bytes);
    let mut message = Wiped::from(vec![0; MAPPER_BYTES]);
    for (at, part) in
        [(0, fields.as_flattened()), (NAME_AT, b"data"), (HEADER_BYTES as usize, table)]
    {
        (&mut message[at..]).write_all(part)?;
    }
    device_mapper(command, message.as_mut_slice().try_into().map_err(io::Error::other)?)
}
