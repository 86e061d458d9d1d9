//! Why the appliance does not start.

use std::io;

use casemate_appliance::ConfigurationError;
use casemate_platform::PlatformError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{subject}: {cause}")]
    System { subject: String, cause: io::Error },
    #[error("the kernel command line was changed: start the image without load options")]
    CommandLine,
    #[error("credentials or system extensions were added: remove them from the EFI partition")]
    AddedFiles,
    #[error("no IOMMU is active: enable VT-d or AMD-Vi in the firmware")]
    NoIommu,
    #[error(transparent)]
    Platform(#[from] PlatformError),
    #[error("found {0} partitions named casemate-config, and need exactly one")]
    ConfigurationPartitions(usize),
    #[error("invalid configuration: {0}")]
    Configuration(#[from] ConfigurationError),
    #[error("set `network.mac` to one of this host's interfaces: [{}]", .0.join(", "))]
    Interface(Vec<String>),
    #[error("no data disk: attach one of at least 256 MiB whose first and last MiB are zero")]
    NoDataDisk,
    #[error(
        "the data disk {0} is sealed to another image, firmware or host; nothing was changed. Boot what wrote it, or zero its first MiB to discard its keys"
    )]
    ForeignDataDisk(String),
    #[error("the data disks {0} and {1} both belong to this host: detach the stale one")]
    SeveralDataDisks(String, String),
}

pub(crate) trait Context<T> {
    /// Names the file or device that an operation failed on.
    fn context(self, subject: &str) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, subject: &str) -> Result<T, Error> {
        self.map_err(|cause| Error::System { subject: subject.to_owned(), cause: cause.into() })
    }
}
