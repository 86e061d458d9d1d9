//! The start of a data disk: a signature, the volume's salt, and a check value of its key.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use casemate_crypto::{Hash, Secret, kdf, random};

use crate::disks::Disk;

/// At each end of the disk, this much is outside the volume. A disk is blank if both are zero.
pub(super) const MARGIN_BYTES: u32 = 1 << 20;
const DISK_BYTES_MIN: u64 = 256 << 20;
const SIGNATURE: &[u8] = b"casemate-data-v1";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Header {
    salt: [u8; 32],
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    Ours(Header),
    /// A volume under another key.
    Foreign,
    Blank,
    /// Any other data, or a disk that is too small. It is never written.
    Other,
}

impl Header {
    pub(super) fn generate() -> Self {
        let mut salt = [0; 32];
        random::fill(&mut salt);
        Self { salt }
    }

    /// Derives the two AES-256 keys of XTS.
    pub(super) fn volume_key(&self, key: &Secret) -> Secret {
        let mut derived = vec![0; 64];
        kdf::counter_hmac(Hash::Sha256, key.expose(), b"volume key", &self.salt, &mut derived);
        Secret::from_vec(derived)
    }

    fn encode(&self, key: &Secret) -> Vec<u8> {
        let mut check = [0; 32];
        kdf::counter_hmac(Hash::Sha256, key.expose(), b"check value", &self.salt, &mut check);
        [SIGNATURE, &self.salt, &check].concat()
    }

    pub(super) fn write(&self, disk: &Disk, key: &Secret) -> io::Result<()> {
        let file = File::options().write(true).open(&disk.path)?;
        file.write_all_at(&self.encode(key), 0)?;
        file.sync_all()
    }
}

pub(super) fn inspect(disk: &Disk, key: &Secret) -> io::Result<Content> {
    if disk.bytes < DISK_BYTES_MIN {
        return Ok(Content::Other);
    }
    let file = File::open(&disk.path)?;
    let zeros = vec![0; MARGIN_BYTES as usize];
    let margin = |offset| {
        let mut bytes = zeros.clone();
        file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    };
    let start = margin(0)?;
    if let Some(salt) = start.strip_prefix(SIGNATURE).and_then(<[u8]>::first_chunk) {
        let header = Header { salt: *salt };
        let expected = header.encode(key);
        let is_ours = casemate_crypto::constant_time_eq(&start[..expected.len()], &expected);
        return Ok(if is_ours { Content::Ours(header) } else { Content::Foreign });
    }
    let is_blank = start == zeros && margin(disk.bytes - u64::from(MARGIN_BYTES))? == zeros;
    Ok(if is_blank { Content::Blank } else { Content::Other })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blank(bytes: u64) -> (tempfile::NamedTempFile, Disk) {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(bytes).unwrap();
        let path = file.path().display().to_string();
        (file, Disk { path, bytes })
    }

    #[test]
    fn a_header_is_recognized_under_its_own_key_only() {
        let ((_file, disk), key) = (blank(DISK_BYTES_MIN), Secret::random(32));
        assert_eq!(inspect(&disk, &key).unwrap(), Content::Blank);
        let header = Header::generate();
        header.write(&disk, &key).unwrap();
        assert_eq!(inspect(&disk, &key).unwrap(), Content::Ours(header.clone()));
        assert_eq!(inspect(&disk, &Secret::random(32)).unwrap(), Content::Foreign);
        let volume_key = header.volume_key(&key);
        assert_ne!(volume_key.expose(), Header::generate().volume_key(&key).expose());
        assert!(volume_key.expose().chunks(32).all(|half| !header.encode(&key).ends_with(half)));
    }

    #[test]
    fn a_small_disk_or_one_with_data_at_either_end_is_left_alone() {
        let key = Secret::random(32);
        for offset in [0, u64::from(MARGIN_BYTES) - 1, DISK_BYTES_MIN - 1] {
            let (file, disk) = blank(DISK_BYTES_MIN);
            file.as_file().write_all_at(&[1], offset).unwrap();
            assert_eq!(inspect(&disk, &key).unwrap(), Content::Other);
        }
        let (_file, small) = blank(DISK_BYTES_MIN - 512);
        assert_eq!(inspect(&small, &key).unwrap(), Content::Other);
    }
}
