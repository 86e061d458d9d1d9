//! Finds the last version of one record among the backups from which a database descends.

use casemate_aws_wire::UnixMillis;
use casemate_database::{Database, Entry, Position};

use super::Archive;
use super::history::other_key;
use super::walk::Object;
use crate::histories::Review;
use crate::layout::{METADATA, Stream};
use crate::{Error, Result};

/// A record as the store last had it.
pub struct LastVersion {
    /// Nothing has verified its MAC.
    pub entry: Entry,
    /// The generation that holds it.
    pub generation: u64,
    /// When the store received its deletion, or else when its chain ended.
    /// Whatever the deletion has destroyed still existed then.
    pub time: UnixMillis,
}

/// A record's table and id.
type Name<'a> = (&'a str, &'a str);

#[derive(Default)]
struct Replay {
    last: Option<Entry>,
    is_deleted: bool,
    damage: Option<String>,
}

/// Drops the restore points after the revision `until`.
fn truncate(objects: &mut Vec<Object>, until: u64) -> Result<()> {
    while let Some(last) = objects.last() {
        if let Some(cursor) = last.verified.header.cursor.as_ref().filter(|_| last.is_point())
            && serde_json::from_str::<Position>(cursor)?.number <= until
        {
            break;
        }
        objects.pop();
    }
    Ok(())
}

impl Archive {
    fn replay(&self, objects: &[Object], name: Name<'_>) -> Result<Replay> {
        let (mut last, mut is_deleted) = (None, false);
        let damage = self.read_intact(objects, &mut |entry| {
            match &entry {
                Entry::Record { table, id, .. } if (&**table, &**id) == name => {
                    (last, is_deleted) = (Some(entry), false);
                }
                Entry::Deleted { table, id } if (&**table, &**id) == name => is_deleted = true,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Replay { last, is_deleted, damage })
    }

    /// The time of the first backup that has the deletion which follows the record's last version.
    fn deletion_time(&self, objects: &[Object], name: Name<'_>) -> Result<Option<UnixMillis>> {
        let mut time = None;
        for backup in objects.split_inclusive(Object::is_point).rev() {
            let Replay { last, is_deleted, .. } = self.replay(backup, name)?;
            if is_deleted {
                time = backup.last().map(Object::time);
            }
            if last.is_some() {
                break;
            }
        }
        Ok(time)
    }

    /// Reads the database's chains, the newest first, until one has the record. It leaves out the
    /// writes that `database` lacks, and fails if damage may hide a later version.
    pub fn last_version(&self, database: &Database, name: Name<'_>) -> Result<Option<LastVersion>> {
        let (tree, ancestry) = Review::new(&self.catalog, database)?.read()?;
        let mut damage = None;
        let hidden = |it| Error::Other(format!("the backup store may hide it, because {it}"));
        for line in tree.histories.iter().rev().map(|it| &it.line) {
            let (generation, until) = (line.generation, ancestry.revision(line));
            let stream = Stream::new(generation, METADATA);
            for chain in self.catalog.chains(&stream)?.into_iter().rev().filter(|_| until > 0) {
                let mut walk = self.planner(generation, None).walk(&stream, chain, None)?;
                truncate(&mut walk.objects, until)?;
                if !walk.objects.iter().all(|it| self.can_open(it)) {
                    return Err(other_key(generation));
                }
                let replay = self.replay(&walk.objects, name)?;
                let fault = walk.fault.map(|(place, it)| format!("{} {it}", stream.object(place)));
                damage = damage.or(replay.damage).or(fault);
                let Some(entry) = replay.last else { continue };
                let time = match damage {
                    _ if replay.is_deleted => self.deletion_time(&walk.objects, name)?,
                    Some(damage) => return Err(hidden(damage)),
                    None => walk.objects.last().map(Object::time),
                };
                return Ok(time.map(|time| LastVersion { entry, generation, time }));
            }
        }
        damage.map_or(Ok(None), |it| Err(hidden(it)))
    }
}
