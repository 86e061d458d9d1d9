//! The software integrity test: a MAC of the program's file, which `packaging/stamp` appends to it.
//!
//! ```text
//! file = program ‖ "\ncasemate-gmac:" ‖ AES-256-GMAC(zero key, zero IV, program) in hexadecimal
//! ```
//!
//! The script first sets a flag inside the program, so that one whose stamp was cut off or displaced fails the test.
//!
//! The key is public, so the test detects corruption, not an attacker who can write the file. GMAC is used because
//! an HMAC would take several times as long as the rest of a start.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

use super::gmac::Gmac;
use super::vector::hex;
use crate::aes::{GCM_IV_BYTES, GCM_TAG_BYTES};

const MARK: &[u8] = b"\ncasemate-gmac:";
const STAMP_BYTES: usize = MARK.len() + 2 * GCM_TAG_BYTES;
const READ_BYTES: usize = 64 << 10;

/// `packaging/stamp` finds this text in the program's file, and changes its last byte.
static NEEDS_STAMP: [u8; 22] = *b"casemate-needs-stamp:0";

/// Whether a process tests its program's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// The file was stamped, as in every package.
    Checked,
    /// The file was never stamped.
    Unchecked,
}

impl fmt::Display for Integrity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Checked => "the self-tests passed, including the program's integrity",
            Self::Unchecked => "the self-tests passed; the program's integrity is not checked",
        })
    }
}

pub(super) fn needs_stamp() -> bool {
    // SAFETY: the pointer is to a static. The read is volatile because the compiler must not assume the value.
    let [.., flag] = unsafe { (&raw const NEEDS_STAMP).read_volatile() };
    flag != b'0'
}

pub(super) fn program() -> io::Result<File> {
    File::open("/proc/self/exe")
}

/// Returns the program's length and its expected MAC.
fn read_stamp(mut file: &File) -> io::Result<Option<(u64, Vec<u8>)>> {
    let Some(length) = file.metadata()?.len().checked_sub(STAMP_BYTES as u64) else {
        return Ok(None);
    };
    let mut stamp = [0; STAMP_BYTES];
    file.seek(SeekFrom::Start(length))?;
    file.read_exact(&mut stamp)?;
    Ok(stamp.strip_prefix(MARK).map(|digits| (length, hex(digits).unwrap_or_default())))
}

pub(super) fn matches_stamp(mut file: &File) -> io::Result<bool> {
    let Some((length, expected)) = read_stamp(file)? else { return Ok(false) };
    file.rewind()?;
    let (mut program, mut buffer) = (file.take(length), vec![0; READ_BYTES]);
    let mut mac = Gmac::new(&[0; 32], &[0; GCM_IV_BYTES]).map_err(io::Error::other)?;
    loop {
        match program.read(&mut buffer)? {
            0 => return Ok(mac.finish().is_ok_and(|tag| expected == tag)),
            read => mac = mac.update(&buffer[..read]).map_err(io::Error::other)?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_of_a_stamped_file_is_detected() {
        let path = std::env::temp_dir().join(format!("casemate-stamp-{}", std::process::id()));
        std::fs::write(&path, [&[7; READ_BYTES + 78][..], &NEEDS_STAMP].concat()).unwrap();
        let file = File::open(&path).unwrap();
        assert_eq!(read_stamp(&file).unwrap(), None);
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../packaging/stamp");
        assert!(std::process::Command::new(script).arg(&path).status().unwrap().success());
        assert!(matches_stamp(&file).unwrap());
        let stamped = std::fs::read(&path).unwrap();
        assert_eq!(stamped[READ_BYTES + 99], b'1');
        for at in [0, READ_BYTES + 99, READ_BYTES + 100, stamped.len() - 1] {
            let mut changed = stamped.clone();
            changed[at] ^= 0x40;
            std::fs::write(&path, changed).unwrap();
            assert!(!matches_stamp(&file).unwrap(), "at {at}");
        }
        std::fs::remove_file(path).unwrap();
    }
}
