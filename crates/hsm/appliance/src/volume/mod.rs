//! The data volume: ext4 on dm-crypt, under a key that only this image on this host can derive.
//!
//! The daemon encrypts its files itself. The volume exists because ext4 is not safe against crafted
//! images: without the key, the provider can corrupt or roll back blocks but cannot choose them.

mod header;
mod mapper;

use std::process::{Command, Stdio};
use std::time::Duration;

use casemate_crypto::Secret;
use header::{Content, Header};

use crate::disks::{self, Disk};
use crate::error::{Context as _, Error};
use crate::kernel::NO_CODE;
use crate::{report, syscalls};

/// How long the list of disks must stay the same before a blank one is used.
const SETTLE: Duration = Duration::from_secs(5);

#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Open(Disk, Header),
    Format(Disk),
}

/// Mounts the volume at `/data`. A host without one creates it on its first blank disk.
pub(crate) fn mount(key: Secret) -> Result<(), Error> {
    let device = match find(&key)? {
        Choice::Open(disk, header) => mapper::open(&disk, &header.volume_key(&key))?,
        Choice::Format(disk) => format(&disk, &key)?,
    };
    let flags = NO_CODE | libc::MS_NOATIME | libc::MS_NOSYMFOLLOW;
    syscalls::mount(device, "/data", c"ext4", flags, c"errors=remount-ro").context("/data")
}

/// Anything but our own volume is final only once no more disks appear.
fn find(key: &Secret) -> Result<Choice, Error> {
    let inspect = |disk: &Disk| Ok((disk.clone(), header::inspect(disk, key).context(&disk.path)?));
    loop {
        let present = disks::writable()?;
        let choice = choose(&present.iter().map(inspect).collect::<Result<Vec<_>, Error>>()?);
        if matches!(choice, Ok(Choice::Open(..))) {
            return choice;
        }
        std::thread::sleep(SETTLE);
        if disks::writable()? == present {
            return choice;
        }
    }
}

fn choose(disks: &[(Disk, Content)]) -> Result<Choice, Error> {
    let mut ours = disks.iter().filter_map(|(disk, content)| match content {
        Content::Ours(header) => Some((disk, header)),
        _ => None,
    });
    let first = |wanted| disks.iter().find(|(_, content)| *content == wanted).map(|(disk, _)| disk);
    match (ours.next(), ours.next(), first(Content::Foreign)) {
        (Some((one, _)), Some((other, _)), _) => {
            Err(Error::SeveralDataDisks(one.path.clone(), other.path.clone()))
        }
        (Some((disk, header)), None, _) => Ok(Choice::Open(disk.clone(), header.clone())),
        // A blank disk beside it would hide a wrong boot: the host would appear empty.
        (None, _, Some(disk)) => Err(Error::ForeignDataDisk(disk.path.clone())),
        (None, _, None) => {
            first(Content::Blank).cloned().map(Choice::Format).ok_or(Error::NoDataDisk)
        }
    }
}

/// The header is written last, so a disk that loses power meanwhile is still blank.
fn format(disk: &Disk, key: &Secret) -> Result<&'static str, Error> {
    report(&format!("creating the data volume on {}", disk.path));
    let header = Header::generate();
    let device = mapper::open(disk, &header.volume_key(key))?;
    let mut mke2fs = Command::new("/bin/mke2fs");
    mke2fs.args(["-q", "-F", "-t", "ext4", "-b", "4096", "-m", "0", "-N", "4096", "-J", "size=16"]);
    mke2fs.args(["-O", "metadata_csum,64bit,^resize_inode"]);
    mke2fs.args(["-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=1", device]);
    let status = mke2fs.env_clear().stdin(Stdio::null()).status().context("mke2fs")?;
    if !status.success() {
        return Err(std::io::Error::other(status.to_string())).context("mke2fs");
    }
    std::fs::File::open(device).and_then(|volume| volume.sync_all()).context(device)?;
    header.write(disk, key).context(&disk.path)?;
    Ok(device)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(index: usize) -> Disk {
        Disk { path: format!("disk{index}"), bytes: 1 << 30 }
    }

    fn among<const N: usize>(contents: [Content; N]) -> Result<Choice, Error> {
        choose(&(0..).map(disk).zip(contents).collect::<Vec<_>>())
    }

    #[test]
    fn only_a_host_without_any_volume_formats_and_only_a_blank_disk() {
        use Content::{Blank, Foreign, Other, Ours};
        let header = Header::generate();
        let ours = || Ours(header.clone());
        assert_eq!(among([Other, Blank, Blank]).unwrap(), Choice::Format(disk(1)));
        assert_eq!(among([Blank, Foreign, ours()]).unwrap(), Choice::Open(disk(2), header.clone()));
        assert!(matches!(among([Other]), Err(Error::NoDataDisk)));
        assert!(matches!(among([Blank, Foreign]), Err(Error::ForeignDataDisk(_))));
        assert!(matches!(among([ours(), ours()]), Err(Error::SeveralDataDisks(..))));
    }
}
