//! Finds the host's disks, and the partition with the provider's configuration.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use casemate_appliance::PARTITION_BYTES;

use crate::error::{Context as _, Error};
use crate::kernel::{entries, read, wait_for};

pub(crate) const SECTOR_BYTES: u64 = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Disk {
    pub(crate) path: String,
    pub(crate) bytes: u64,
}

fn node(device: &Path) -> String {
    format!("/dev/{}", device.file_name().unwrap_or_default().to_string_lossy())
}

/// Lists the writable whole disks.
pub(crate) fn writable() -> Result<Vec<Disk>, Error> {
    let mut disks = Vec::new();
    for device in entries("/sys/block")? {
        if read(device.join("ro"))? == "0" && read(device.join("hidden"))? == "0" {
            let sectors: u64 = read(device.join("size"))?.parse().unwrap_or(0);
            disks.push(Disk { path: node(&device), bytes: sectors.saturating_mul(SECTOR_BYTES) });
        }
    }
    Ok(disks)
}

/// Reads the partition raw, so that the kernel parses no file system that the provider wrote.
pub(crate) fn read_configuration() -> Result<Vec<u8>, Error> {
    wait_for(|| {
        let is_ours = |uevent: String| uevent.lines().any(|it| it == "PARTNAME=casemate-config");
        let mut devices = entries("/sys/class/block")?;
        devices.retain(|device| read(device.join("uevent")).is_ok_and(is_ours));
        let [device] = &devices[..] else {
            return Err(Error::ConfigurationPartitions(devices.len()));
        };
        let (path, mut bytes) = (node(device), Vec::new());
        let partition = File::open(&path).context(&path)?;
        partition.take(PARTITION_BYTES).read_to_end(&mut bytes).context(&path)?;
        Ok(bytes)
    })
}
