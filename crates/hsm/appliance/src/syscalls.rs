//! Safe wrappers over the system calls that `std` and our features of `nix` lack.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;

/// Larger than any request or reply of ours.
pub(crate) const MAPPER_BYTES: usize = 1024;
/// The offset of `data_size` in `struct dm_ioctl`.
const MAPPER_SIZE_AT: usize = 12;
/// `_IOWR(DM_IOCTL, 0, struct dm_ioctl)`.
const MAPPER_IOCTL: libc::c_ulong = 0xc138_fd00;

pub(crate) fn mount(
    source: &str,
    target: &str,
    kind: &CStr,
    flags: libc::c_ulong,
    options: &CStr,
) -> io::Result<()> {
    let (source, target) = (CString::new(source)?, CString::new(target)?);
    // SAFETY: all four strings end with a NUL and outlive the call.
    let result = unsafe {
        libc::mount(source.as_ptr(), target.as_ptr(), kind.as_ptr(), flags, options.as_ptr().cast())
    };
    Ok(Errno::result(result).map(drop)?)
}

pub(crate) fn load_module(module: &File) -> nix::Result<()> {
    // SAFETY: the descriptor is open, and the parameters end with a NUL.
    let result =
        unsafe { libc::syscall(libc::SYS_finit_module, module.as_raw_fd(), c"".as_ptr(), 0) };
    Errno::result(result).map(drop)
}

/// Sends a request that starts with `struct dm_ioctl`, and receives the reply in its place.
pub(crate) fn device_mapper(command: u8, message: &mut [u8; MAPPER_BYTES]) -> io::Result<()> {
    let control = File::options().read(true).write(true).open("/dev/mapper/control")?;
    message[MAPPER_SIZE_AT..][..4].copy_from_slice(&MAPPER_BYTES.to_le_bytes()[..4]);
    let request = MAPPER_IOCTL | libc::c_ulong::from(command);
    // SAFETY: the kernel accesses at most `data_size` bytes, which is the buffer's length.
    let result = unsafe { libc::ioctl(control.as_raw_fd(), request, message.as_mut_ptr()) };
    Ok(Errno::result(result).map(drop)?)
}
