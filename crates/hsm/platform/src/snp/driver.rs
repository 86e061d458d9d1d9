//! The ioctls of `/dev/sev-guest` (Linux's `<linux/sev-guest.h>`, and the guest messages of AMD publication 56860).
//!
//! Linux also offers reports through configfs, but only by opening files, which the daemon's sandbox forbids.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use casemate_crypto::Secret;
use casemate_evidence::snp::{Report, find_chip_certificate};
use zeroize::Zeroizing;

use super::SecureProcessor;
use crate::error::PlatformError;

/// The kernel's limit, in whole pages as it requires.
const CERTIFICATE_TABLE_BYTES: u32 = 4 * 4_096;
/// A response starts with its status, and has its report or key here.
const PAYLOAD_OFFSET: usize = 0x20;
/// `KEY_SEL`: the chip's own key, even if the host has loaded a cloud provider's.
const ROOT_KEY_VCEK: u32 = 1 << 1;
/// `GUEST_FIELD_SELECT`: the policy, the measurement and the `TCB_VERSION`.
const KEY_FIELDS: u64 = 1 | 1 << 3 | 1 << 5;

/// `struct snp_guest_request_ioctl`.
#[repr(C)]
struct Envelope {
    message_version: u8,
    request: u64,
    response: u64,
    exit_info: u64,
}

/// The input of an ioctl, which determines the size of its output.
trait Request {
    const NAME: &'static str;
    const NUMBER: u32;
    const RESPONSE_BYTES: usize;
}

/// `struct snp_derived_key_req`.
#[repr(C)]
#[derive(Default)]
struct KeyRequest {
    root_key_select: u32,
    reserved: u32,
    guest_field_select: u64,
    vmpl: u32,
    guest_svn: u32,
    tcb_version: u64,
}

impl Request for KeyRequest {
    const NAME: &'static str = "SNP_GET_DERIVED_KEY";
    const NUMBER: u32 = 1;
    const RESPONSE_BYTES: usize = 64;
}

/// `struct snp_ext_report_req`.
#[repr(C)]
struct ReportRequest {
    user_data: [u8; 64],
    vmpl: u32,
    reserved: [u8; 28],
    certificates_address: u64,
    certificates_bytes: u32,
}

impl Request for ReportRequest {
    const NAME: &'static str = "SNP_GET_EXT_REPORT";
    const NUMBER: u32 = 2;
    const RESPONSE_BYTES: usize = 4_000;
}

fn address<T>(pointer: *mut T) -> u64 {
    pointer.expose_provenance() as u64
}

/// The open device.
pub(crate) struct Driver(File);

impl Driver {
    pub(crate) fn open(path: &Path) -> Result<Self, PlatformError> {
        let file = OpenOptions::new().read(true).write(true).open(path);
        file.map(Self).map_err(PlatformError::device(path))
    }

    /// Returns the first `N` bytes of the response's payload.
    fn call<R: Request, const N: usize>(
        &self,
        mut request: R,
    ) -> Result<Zeroizing<[u8; N]>, PlatformError> {
        let mut response = Zeroizing::new(vec![0_u8; R::RESPONSE_BYTES]);
        let mut envelope = Envelope {
            message_version: 1,
            request: address(&raw mut request),
            response: address(response.as_mut_ptr()),
            exit_info: 0,
        };
        let number = libc::_IOWR::<Envelope>(b'S'.into(), R::NUMBER);
        // SAFETY: the envelope, the request and the response are live, and have the layouts and sizes that the driver
        // reads and writes for this number. A report request points to a live table of the size that it states.
        if unsafe { libc::ioctl(self.0.as_raw_fd(), number, &raw mut envelope) } != 0 {
            let (status, cause) = (envelope.exit_info, io::Error::last_os_error());
            return Err(PlatformError::GuestRequest { request: R::NAME, status, cause });
        }
        payload(R::NAME, &response)
    }
}

/// The driver reports success even if the firmware declined, and the payload is then all zeros.
fn payload<const N: usize>(
    request: &'static str,
    response: &[u8],
) -> Result<Zeroizing<[u8; N]>, PlatformError> {
    let status = response.first_chunk().map(|status| u32::from_le_bytes(*status));
    match (status, response.get(PAYLOAD_OFFSET..).and_then(<[u8]>::first_chunk::<N>)) {
        (Some(0), Some(payload)) if *payload != [0; N] => Ok(Zeroizing::new(*payload)),
        (Some(status @ 1..), _) => {
            let cause = io::Error::other("the firmware declined it");
            Err(PlatformError::GuestRequest { request, status: status.into(), cause })
        }
        _ => Err(PlatformError::InvalidResponse(request)),
    }
}

impl SecureProcessor for Driver {
    fn request_report(&self, data: &[u8; 64]) -> Result<(Report, Vec<u8>), PlatformError> {
        let mut table = vec![0_u8; CERTIFICATE_TABLE_BYTES as usize];
        let report = self.call(ReportRequest {
            user_data: *data,
            vmpl: 0,
            reserved: [0; 28],
            certificates_address: address(table.as_mut_ptr()),
            certificates_bytes: CERTIFICATE_TABLE_BYTES,
        })?;
        let certificate = find_chip_certificate(&table).ok_or(PlatformError::NoCertificate)?;
        Ok((Report(*report), certificate.to_vec()))
    }

    fn request_key(&self, tcb: u64) -> Result<Secret, PlatformError> {
        let key: Zeroizing<[u8; 32]> = self.call(KeyRequest {
            root_key_select: ROOT_KEY_VCEK,
            guest_field_select: KEY_FIELDS,
            tcb_version: tcb,
            ..KeyRequest::default()
        })?;
        Ok(Secret::from_slice(&*key))
    }
}

#[cfg(test)]
mod tests {
    use std::mem::offset_of;

    use super::*;

    /// The figures are those that a C compiler gives for `<linux/sev-guest.h>`.
    #[test]
    fn the_structures_have_the_kernels_layout() {
        assert_eq!([size_of::<Envelope>(), offset_of!(Envelope, request)], [32, 8]);
        assert_eq!([size_of::<KeyRequest>(), offset_of!(KeyRequest, tcb_version)], [32, 24]);
        let address = offset_of!(ReportRequest, certificates_address);
        assert_eq!([size_of::<ReportRequest>(), address], [112, 96]);
        assert_eq!(libc::_IOWR::<Envelope>(b'S'.into(), KeyRequest::NUMBER), 0xc020_5301);
    }

    #[test]
    fn a_declined_or_empty_response_yields_no_key() {
        let response = |status: u8, key: u8| {
            payload::<32>("test", &[&[status][..], &[0; 31], &[key; 32]].concat())
        };
        assert_eq!(*response(0, 7).unwrap(), [7; 32]);
        assert!(matches!(response(0x16, 7), Err(PlatformError::GuestRequest { status: 0x16, .. })));
        assert!(matches!(response(0, 0), Err(PlatformError::InvalidResponse(_))));
    }
}
