//! Swap space that puts memory on a disk in plaintext.

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use casemate_backend::error::{Context as _, Result};
use nix::sys::stat::{major, minor};

const SWAPS: &str = "/proc/swaps";

/// The paths of the active swap areas that are not known to be encrypted or in memory.
pub fn unencrypted_swap() -> Result<Vec<String>> {
    // A kernel without swap lacks the file.
    if !Path::new(SWAPS).exists() && Path::new("/proc/meminfo").exists() {
        return Ok(Vec::new());
    }
    let table = fs::read_to_string(SWAPS).context(SWAPS)?;
    let areas = table.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    let areas = areas.map(|it| it.replace("\\040", " "));
    Ok(areas.filter(|it| !is_safe_area(Path::new("/sys"), Path::new(it))).collect())
}

fn is_safe_area(sys: &Path, area: &Path) -> bool {
    if let Ok(found) = area.metadata() {
        let id = if found.file_type().is_block_device() { found.rdev() } else { found.dev() };
        return is_safe_device(&sys.join(format!("dev/block/{}:{}", major(id), minor(id))));
    }
    // A service with private devices sees the device only in sysfs.
    area.strip_prefix("/dev")
        .is_ok_and(|it| is_safe_device(&sys.join("class/block").join(it)))
}

/// `device` is a directory of sysfs.
fn is_safe_device(device: &Path) -> bool {
    let read = |name| fs::read_to_string(device.join(name)).unwrap_or_default();
    let mapping = read("dm/uuid");
    let is_zram = device.join("comp_algorithm").exists();
    let lower = fs::read_dir(device.join("slaves")).into_iter().flatten();
    let lower = Vec::from_iter(lower.map(|it| it.is_ok_and(|it| is_safe_device(&it.path()))));
    ["CRYPT-LUKS", "CRYPT-PLAIN"].iter().any(|it| mapping.starts_with(it))
        || is_zram && matches!(read("backing_dev").trim(), "" | "none")
        || !lower.is_empty() && !lower.contains(&false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use casemate_backend::files;

    #[test]
    fn an_area_is_safe_if_every_device_below_it_is_encrypted_or_in_memory() {
        let sys = std::env::temp_dir().join(casemate_aws_wire::ids::hex("casemate-sysfs-", 8));
        let cases: [(&[_], _); 8] = [
            (&[("size", "8")], false),
            (&[("dm/uuid", "CRYPT-PLAIN-swap"), ("slaves/sda5/size", "8")], true),
            (&[("dm/uuid", "CRYPT-INTEGRITY-a"), ("slaves/sda5/size", "8")], false),
            (&[("dm/uuid", "LVM-a"), ("slaves/dm-0/dm/uuid", "CRYPT-LUKS2-a")], true),
            (&[("slaves/dm-0/dm/uuid", "CRYPT-LUKS2-a"), ("slaves/sdb/size", "8")], false),
            (&[("comp_algorithm", "zstd"), ("backing_dev", "none\n")], true),
            (&[("comp_algorithm", "zstd"), ("backing_dev", "/dev/sda5\n")], false),
            (&[], false),
        ];
        for (number, (entries, is_safe)) in cases.into_iter().enumerate() {
            for (name, content) in entries {
                let file = sys.join(format!("class/block/test{number}/{name}"));
                files::write(&file, files::PUBLIC, content).unwrap();
            }
            let area = format!("/dev/test{number}");
            assert_eq!(is_safe_area(&sys, Path::new(&area)), is_safe, "{entries:?}");
        }
        fs::remove_dir_all(sys).unwrap();
    }
}
