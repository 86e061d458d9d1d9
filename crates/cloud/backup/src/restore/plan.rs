//! Chooses the restore point of each stream of one generation.
//!
//! The database's stream (`metadata`) is chosen first. Its headers name the points that the other
//! streams had reached, and the clusters' headers name points of `metadata` in turn. That reveals
//! objects that are missing from the end of a chain, which the chain's own links cannot show.

use std::collections::BTreeMap;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use super::walk::{Object, Walk, walk};
use crate::Result;
use crate::catalog::{Catalog, Listing};
use crate::contents::Reference;
use crate::layout::{CONTENTS, METADATA, Place, Stream};
use crate::object::{End, Fault};

/// An object that a restore needs and cannot use.
#[derive(Clone, Debug)]
pub struct Damage {
    /// The object's name in the store.
    pub object: String,
    pub(super) fault: Fault,
    /// The latest time to which a restore does not need the object, if there is one.
    pub(super) harmless_until: Option<UnixMillis>,
}

impl std::fmt::Display for Damage {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}", self.object, self.fault)
    }
}

/// The objects to restore from one generation, and the damage that was found.
#[derive(Default)]
pub(super) struct Choice {
    /// For each stream that has a restore point, the objects up to that point. The list for
    /// `metadata` begins with the objects that it needs of the `contents` stream.
    pub(super) streams: BTreeMap<String, Vec<Object>>,
    pub(super) damage: Vec<Damage>,
}

pub(super) struct Planner<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) generation: u64,
    /// Objects whose header is intact but whose body is not.
    pub(super) corrupt: &'a BTreeMap<String, Fault>,
    /// The time to restore to. `None` selects the newest point.
    pub(super) at: Option<UnixMillis>,
    /// Whether to ignore the object that ends a stream, and so find the last copy of a cluster
    /// whose HSMs were deleted.
    pub(super) skips_ends: bool,
}

/// For each restore point among `objects`: its time, and the point of `stream` that it names.
fn needs<'a>(
    objects: &'a [Object],
    stream: &'a str,
) -> impl Iterator<Item = (UnixMillis, Option<Place>)> {
    let points = objects.iter().filter(|object| object.is_point());
    points.map(move |it| (it.time(), it.verified.header.needs.get(stream).copied()))
}

/// The latest point of `stream` that any restore point among `objects` needs.
fn needed(objects: &[Object], stream: &str) -> Option<Place> {
    needs(objects, stream).filter_map(|(_, place)| place).max()
}

impl Planner<'_> {
    /// Chooses a restore point in every stream. Streams that have ended are left out.
    pub(super) fn choose(&self) -> Result<Choice> {
        let mut choice = Choice::default();
        let metadata = self.choose_point(METADATA, None, &[], &mut choice.damage)?;

        // The headers can name a stream that has vanished from the store altogether.
        let mut names = self.catalog.streams(self.generation)?;
        names.extend(metadata.iter().flat_map(|it| it.verified.header.needs.keys().cloned()));
        names.sort();
        names.dedup();

        let mut metadata_needed = None;
        for name in names.into_iter().filter(|name| name != METADATA) {
            let needed_here = needed(&metadata, &name);
            let objects = self.choose_point(&name, needed_here, &metadata, &mut choice.damage)?;
            let in_time = needs(&objects, METADATA).filter(|(time, _)| self.includes(*time));
            metadata_needed = in_time.filter_map(|(_, place)| place).chain(metadata_needed).max();
            if objects.last().is_some_and(|last| last.verified.header.end != End::Stream) {
                choice.streams.insert(name, objects);
            }
        }

        // A cluster names a later point of the database than was found. Looking for that point
        // again reports the missing object as damage.
        if metadata_needed > metadata.last().map(|last| last.place) && choice.damage.is_empty() {
            self.choose_point(METADATA, metadata_needed, &[], &mut choice.damage)?;
        }

        if !metadata.is_empty() {
            let (mut objects, damage) = self.contents(&metadata)?;
            objects.extend(metadata);
            choice.damage.extend(damage);
            choice.streams.insert(METADATA.into(), objects);
        }
        Ok(choice)
    }

    /// Returns the objects of the `contents` stream that a chain of `metadata` refers to, as far as
    /// they are intact, and the damage if they are not.
    pub(super) fn contents(&self, metadata: &[Object]) -> Result<(Vec<Object>, Option<Damage>)> {
        let base = metadata.iter().find(|it| it.is_point());
        let needed = base.and_then(|it| Reference::in_header(&it.verified.header));
        let Some((base, Reference { place, digest })) = base.zip(needed) else {
            return Ok((Vec::new(), None));
        };

        let stream = Stream::new(self.generation, CONTENTS);
        let Walk { mut objects, fault, intact_until } =
            self.walk(&stream, place.chain, Some(place))?;
        objects.retain(|it| it.place <= place);
        if objects.last().is_some_and(|it| it.verified.digest == digest) {
            return Ok((objects, None));
        }

        let (place, fault) =
            fault.filter(|(at, _)| *at <= place).unwrap_or((place, Fault::Changed));
        let harmless_until =
            intact_until.into_iter().chain([base.time() - Duration::from_millis(1)]).min();
        Ok((objects, Some(Damage { object: stream.object(place), fault, harmless_until })))
    }

    fn includes(&self, time: UnixMillis) -> bool {
        self.at.is_none_or(|at| time <= at)
    }

    /// Finds the newest intact restore point of the stream `name` up to the selected time. Returns
    /// the objects of its chain up to that point, and adds the faults that matter to `damage`.
    ///
    /// `needed` is a point that another stream depends on. It is taken even if it is after the
    /// selected time. `metadata` holds the chosen objects of the database, which tell up to what
    /// time a fault is harmless.
    pub(super) fn choose_point(
        &self,
        name: &str,
        needed: Option<Place>,
        metadata: &[Object],
        damage: &mut Vec<Damage>,
    ) -> Result<Vec<Object>> {
        let stream = Stream::new(self.generation, name);
        let mut chains = self.catalog.chains(&stream)?;
        chains.extend(needed.map(|place| place.chain));

        let mut chosen = Vec::new();
        let mut faults = Vec::new();
        for &chain in chains.iter().rev() {
            let mut walk = self.walk(&stream, chain, needed)?;
            faults.extend(walk.fault.map(|(place, fault)| (place, fault, walk.intact_until)));
            let wanted = |it: &Object| {
                let is_skipped = self.skips_ends && it.verified.header.end == End::Stream;
                !is_skipped && (self.includes(it.time()) || Some(it.place) <= needed)
            };
            if let Some(last) = walk.objects.iter().rposition(|it| it.is_point() && wanted(it)) {
                walk.objects.truncate(last + 1);
                chosen = walk.objects;
                break;
            }
        }

        for (place, fault, intact_until) in faults {
            // A fault is irrelevant if even an earlier chain begins after the selected time.
            let mut is_later = false;
            for &earlier in chains.range(..place.chain).filter(|_| needed < Some(place)) {
                is_later |= self.begins_later(&self.catalog.listing(&stream, earlier)?)?;
            }
            if is_later {
                continue;
            }

            let unaffected = needs(metadata, name).take_while(|(_, needs)| *needs < Some(place));
            let harmless_until = (unaffected.map(|(time, _)| time))
                .chain(intact_until)
                .chain(chosen.last().map(Object::time))
                .max();
            if needed >= Some(place) || self.at.is_none() || self.at > harmless_until {
                damage.push(Damage { object: stream.object(place), fault, harmless_until });
            }
        }
        Ok(chosen)
    }

    /// Whether a chain begins after the selected time, so that all later chains do too.
    fn begins_later(&self, listing: &Listing) -> Result<bool> {
        let Some(head) = listing.get(&0).filter(|_| self.at.is_some()) else { return Ok(false) };
        Ok(self.catalog.header(head)?.is_ok_and(|it| !self.includes(it.header.time)))
    }

    /// Reads the headers of a chain, and returns its intact start. A chain that begins after the
    /// selected time counts as empty, unless `needed` reaches it.
    pub(super) fn walk(&self, stream: &Stream, chain: u64, needed: Option<Place>) -> Result<Walk> {
        let listing = self.catalog.listing(stream, chain)?;
        if needed.is_none_or(|needed| needed.chain < chain) && self.begins_later(&listing)? {
            return Ok(Walk::default());
        }

        let headers = self.catalog.headers(&listing)?;
        let stored = listing.into_iter().zip(headers).map(|((sequence, listed), checked)| {
            let checked = self.corrupt.get(&listed.name).cloned().map_or(checked, Err);
            (sequence, listed, checked)
        });
        let length = needed.filter(|it| it.chain == chain).map_or(0, |it| it.sequence + 1);
        Ok(walk(chain, stored.collect(), length))
    }
}
