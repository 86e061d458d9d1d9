//! The backup files of a service cluster. They are ordered by log index, never by time.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use casemate_iam::Activity;
use casemate_sdk::backup_chain::Link;
use serde_json::json;

use super::lineage::Position;
use crate::context::Context;
use crate::context::error::Result;
use crate::files;

const KEPT: usize = 48;

impl Position {
    /// Sorts the copies of `incarnation` last, and each incarnation by index.
    fn rank(&self, incarnation: Option<&str>) -> (bool, u64, u64) {
        (Some(self.incarnation.as_str()) == incarnation, self.index, self.unconfirmed)
    }

    /// `CLUSTER.INDEX-INCARNATION.backup`. Release 0.3.0 wrote `CLUSTER.MILLISECONDS.backup`.
    pub(crate) fn file_name(&self, cluster: &str) -> String {
        let Self { incarnation, index, unconfirmed } = self;
        let more = if *unconfirmed > 0 { format!("-{unconfirmed}") } else { String::new() };
        format!("{cluster}.{index:012}-{incarnation:.8}{more}.backup")
    }
}

pub(crate) fn cluster_of_file(file: &str) -> Option<&str> {
    Some(file.strip_suffix(".backup")?.split_once('.')?.0)
}

/// The header gives the index of a file's full backup, and the name that of its last increment.
fn position_of(path: &Path) -> Option<Position> {
    let header = Position::of(&Link::read(File::open(path).ok()?).ok()?);
    let (_, rest) = path.file_name()?.to_str()?.split_once('.')?;
    let named = rest.split_once('-').and_then(|(index, _)| index.parse().ok());
    Some(Position { index: header.index.max(named.unwrap_or(0)), ..header })
}

pub(crate) struct BackupFiles<'a> {
    directory: PathBuf,
    cluster: &'a str,
}

impl<'a> BackupFiles<'a> {
    pub(crate) fn of(context: &Context, cluster: &'a str) -> Self {
        Self { directory: context.config.directory.join("backups"), cluster }
    }

    /// Release 0.3.0 recorded an absolute path during a recovery, which this accepts.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The best first. A file that is no backup has the lowest position.
    pub(crate) fn list(&self, incarnation: Option<&str>) -> Result<Vec<(PathBuf, Position)>> {
        let names = files::list(&self.directory)?.into_iter();
        let paths =
            names.filter(|it| cluster_of_file(it) == Some(self.cluster)).map(|it| self.path(&it));
        let mut all: Vec<_> =
            paths.map(|it| (it.clone(), position_of(&it).unwrap_or_default())).collect();
        all.sort_by_key(|(_, position)| std::cmp::Reverse(position.rank(incarnation)));
        Ok(all)
    }

    /// Returns the file's name.
    pub(crate) fn store(&self, content: impl Read, position: &Position) -> io::Result<String> {
        let name = position.file_name(self.cluster);
        files::write_from(&self.path(&name), files::PRIVATE, content).map(|()| name)
    }

    /// Goes by count, so no clock is involved.
    pub(crate) fn prune(&self, newest: &Position) -> Result<()> {
        let kept = self.path(&newest.file_name(self.cluster));
        let all = self.list(Some(&newest.incarnation))?.into_iter();
        for (path, _) in all.filter(|(path, _)| *path != kept).skip(KEPT - 1) {
            fs::remove_file(&path).map_err(files::at(&path))?;
            let details = json!({ "clusterId": self.cluster, "file": path.display().to_string() });
            Activity::service("cloudhsm", "DeleteBackup").details(details).record();
        }
        Ok(())
    }
}
