//! A cluster's newest copy in each generation, and the credentials that followed a restore point.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use casemate_aws_wire::UnixMillis;
use zeroize::Zeroizing;

use super::plan::Planner;
use super::walk::Object;
use super::{Archive, Damage, RestoreError, Selection};
use crate::layout::{self, FILES, METADATA, Stream};
use crate::object::{End, Fault, Verified};
use crate::{Error, Files, Identity, Result, Signer, Tip};

/// A cluster's full backup and increments up to one restore point.
#[derive(Clone)]
pub struct StoredCopy {
    /// The generation that holds it.
    pub generation: u64,
    /// The header of its last link, in hexadecimal.
    pub cursor: String,
    /// What [`Host::lineage`](crate::Host::lineage) returned. Release 0.4.0 recorded none.
    pub lineage: Option<String>,
    /// Whether none of the archive's keys decrypts it.
    pub is_locked: bool,
    /// Whether the cluster's last HSMs were deleted afterwards.
    pub has_ended: bool,
    objects: Vec<Object>,
    /// Where [`Archive::download`] has put it.
    downloaded: Option<PathBuf>,
}

/// What the store holds of one cluster.
#[derive(Default)]
pub struct StoredCopies {
    /// One for each generation that has any, the newest first.
    pub copies: Vec<StoredCopy>,
    /// The unusable objects that follow the first of them.
    pub damage: Vec<Damage>,
}

/// What a generation tells about the recovery key.
pub struct LaterKeys {
    /// The public recovery key of its claim. Release 0.4.0 recorded only a fingerprint, so there
    /// it is known only if the archive has the key.
    pub recovery_key: Option<Vec<u8>>,
    /// SHA-256 of that key, in hexadecimal.
    pub fingerprint: String,
    /// Its newest files, if the archive can decrypt them.
    pub files: Option<Files>,
}

impl Archive {
    /// Also decrypts the objects that this installation wrote for its customers' clusters.
    pub fn read_as(&mut self, identity: &Identity) {
        let retired = identity.retired.iter().map(|(_, reader)| reader);
        self.readers = [identity.reader()].into_iter().chain(retired).cloned().collect();
    }

    /// The highest generation that anyone has claimed.
    pub fn newest_generation(&self) -> Result<Option<u64>> {
        Ok(self.catalog.claims()?.claimed.last().copied())
    }

    /// The generations that were claimed with retired credentials. No restore uses them.
    pub fn disowned_generations(&self) -> Result<Vec<u64>> {
        let mut found = Vec::new();
        for generation in self.catalog.claims()?.claimed {
            found.extend(self.catalog.is_disowned(generation)?.then_some(generation));
        }
        Ok(found)
    }

    /// Who signed a generation's claim, by default the newest one that is intact and not disowned.
    pub fn claimant(&self, generation: Option<u64>) -> Result<Option<Signer>> {
        let claimed = self.catalog.claims()?.claimed.into_iter().rev();
        for generation in claimed.filter(|it| generation.is_none_or(|wanted| wanted == *it)) {
            match self.catalog.find(&layout::claim(generation))? {
                Ok(Verified { signer, .. }) | Err(Fault::Foreign(signer)) => {
                    return Ok(Some(signer));
                }
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Names the clusters that have a stream in any generation.
    pub fn clusters(&self) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for generation in self.catalog.generations()? {
            names.extend(self.catalog.streams(generation)?);
        }
        names.retain(|name| name != FILES && name != METADATA);
        Ok(names)
    }

    /// The copies up to the selection's time, in its generation and the older ones.
    pub fn copies(&self, cluster: &str, selection: Selection) -> Result<StoredCopies> {
        let mut found = StoredCopies::default();
        let newest = selection.generation.unwrap_or(u64::MAX);
        for &generation in self.catalog.generations()?.range(..=newest).rev() {
            if self.catalog.is_disowned(generation)? {
                continue;
            }
            let mut damage = Vec::new();
            let copy =
                self.copy_in(&Stream::new(generation, cluster), selection.at, &mut damage)?;
            if found.copies.is_empty() {
                found.damage.append(&mut damage);
            }
            found.copies.extend(copy);
        }
        Ok(found)
    }

    fn copy_in(
        &self,
        stream: &Stream,
        at: Option<UnixMillis>,
        damage: &mut Vec<Damage>,
    ) -> Result<Option<StoredCopy>> {
        let Stream { generation, name } = stream;
        let last = self.last.as_ref().filter(|it| (it.generation, it.at) == (*generation, at));
        let known = last.and_then(|it| Some((it, it.choice.streams.get(name)?)));
        let (mut objects, downloaded) = match known {
            Some((last, objects)) => {
                let folder = format!("{}/", stream.folder());
                let own = last.choice.damage.iter().filter(|it| it.object.starts_with(&folder));
                damage.extend(own.cloned());
                (objects.clone(), last.paths.get(name).cloned())
            }
            None => (self.planner(*generation, at).choose_point(name, None, &[], damage)?, None),
        };
        let has_ended = objects.last().is_some_and(|it| it.verified.header.end == End::Stream);
        if has_ended {
            let planner = Planner { skips_ends: true, ..self.planner(*generation, at) };
            damage.clear();
            objects = planner.choose_point(name, None, &[], damage)?;
        }
        let headers = || objects.iter().map(|it| &it.verified.header);
        let Some(cursor) = headers().next_back().and_then(|it| it.cursor.clone()) else {
            return Ok(None);
        };
        Ok(Some(StoredCopy {
            generation: *generation,
            cursor,
            lineage: headers().find_map(|it| it.lineage.clone()),
            is_locked: !objects.iter().all(|it| self.can_open(it)),
            has_ended,
            objects,
            downloaded,
        }))
    }

    /// Returns `false` at a corrupt object. [`Self::copies`] then ends the copy before that object.
    pub fn write_copy(&mut self, copy: &StoredCopy, out: &mut dyn Write) -> Result<bool> {
        match &copy.downloaded {
            Some(path) => Ok(io::copy(&mut File::open(path)?, out).map(|_| true)?),
            None => self.copy(&copy.objects, out, &mut |_| {}),
        }
    }

    /// The end of each of a stream's chains, the newest first, up to `count`.
    pub fn tips(&self, stream: &str, count: usize) -> Result<Vec<Tip>> {
        self.catalog.tips(stream, u64::MAX, count)
    }

    /// The intact restore points of a chain, and what follows them if it is damaged.
    fn chain(&self, tip: &Tip) -> Result<(Vec<Object>, Option<String>)> {
        let stream = Stream::new(tip.generation, &tip.stream);
        let mut walk = self.planner(tip.generation, None).walk(&stream, tip.chain, None)?;
        walk.objects
            .truncate(walk.objects.iter().rposition(Object::is_point).map_or(0, |it| it + 1));
        Ok((
            walk.objects,
            walk.fault.map(|(place, fault)| format!("{} {fault}", stream.object(place))),
        ))
    }

    /// Writes a cluster's chain as far as it is intact, which can leave the file empty. Returns the damage.
    pub fn write_chain(&mut self, tip: &Tip, path: &Path) -> Result<Option<String>> {
        loop {
            let (objects, damage) = self.chain(tip)?;
            if !objects.iter().all(|it| self.can_open(it)) {
                let error = RestoreError::OtherKey(tip.generation);
                return Err(Error::Other(format!(
                    "{error}: pass that one too with --recovery-key"
                )));
            }
            if self.copy(&objects, &mut File::create(path)?, &mut |_| {})? {
                return Ok(damage);
            }
        }
    }

    /// The content of a chain of the files, if it is intact and the archive can decrypt it.
    pub fn files(&mut self, tip: &Tip) -> Result<Option<Files>> {
        let (objects, _) = self.chain(tip)?;
        if objects.is_empty() { Ok(None) } else { self.read_files(&objects) }
    }

    fn read_files(&mut self, objects: &[Object]) -> Result<Option<Files>> {
        let mut content = Zeroizing::new(Vec::new());
        let is_read = objects.iter().all(|it| self.can_open(it))
            && self.copy(objects, &mut *content, &mut |_| {})?;
        is_read.then(|| Files::decode(&content)).transpose()
    }

    /// Describes `first` and each later generation, the oldest first.
    pub fn later_keys(&mut self, first: u64) -> Result<Vec<LaterKeys>> {
        let mut later = Vec::new();
        for &generation in self.catalog.claims()?.claimed.range(first..) {
            let Ok(claim) = self.catalog.find(&layout::claim(generation))? else { continue };
            let fingerprint = claim.header.recipient;
            let recorded = claim.header.recovery_key.and_then(|key| hex::decode(key).ok());
            let held = || self.keys.get(&fingerprint).map(|key| key.public_key().to_vec());
            let recovery_key = recorded.or_else(held);
            let planner = self.planner(generation, None);
            let objects = planner.choose_point(FILES, None, &[], &mut Vec::new())?;
            let files = self.read_files(&objects)?;
            later.push(LaterKeys { recovery_key, fingerprint, files });
        }
        Ok(later)
    }
}
