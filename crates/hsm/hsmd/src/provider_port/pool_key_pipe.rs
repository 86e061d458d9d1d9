//! The named pipe through which root gives a running daemon the next pool key.
//!
//! A restart would stop a cluster whose only HSM this is, and the loss of a machine causes both that state and the
//! need for a new key. A file would not do: the daemon cannot read root's, and a copy could reach a disk or swap.

use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::stat::Mode;

use super::PoolKey;

/// The pause after a failure, in case it is the pipe that cannot be opened.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct PoolKeyPipe {
    path: PathBuf,
    key: Arc<PoolKey>,
}

impl PoolKeyPipe {
    /// Replaces a pipe that an earlier daemon left. Must run as the daemon's user, before the sandbox closes.
    pub(crate) fn create(path: &Path, key: Arc<PoolKey>) -> io::Result<Self> {
        if is_pipe(path) {
            std::fs::remove_file(path)?;
        }
        nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?;
        Ok(Self { path: path.to_owned(), key })
    }

    /// Takes one key from each writer.
    pub(crate) fn serve(self) -> io::Result<()> {
        let work = move || {
            while is_pipe(&self.path) {
                match self.key.replace(&self.path) {
                    Ok(()) => tracing::info!(key = ?self.key, "loaded a pool key"),
                    Err(cause) => {
                        tracing::error!(cause, "the pool key is unchanged");
                        std::thread::sleep(PAUSE);
                    }
                }
            }
        };
        std::thread::Builder::new().name("casemate-pool".to_owned()).spawn(work).map(drop)
    }
}

fn is_pipe(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|it| it.file_type().is_fifo())
}
