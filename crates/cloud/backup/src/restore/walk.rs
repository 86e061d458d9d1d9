//! Follows the links between a chain's headers, up to the first fault. This module does no I/O.

use casemate_aws_wire::UnixMillis;

use crate::catalog::Checked;
use crate::layout::Place;
use crate::object::{End, Fault, Verified};
use crate::store::Listed;

/// An object whose header is intact.
#[derive(Clone, Debug)]
pub(super) struct Object {
    pub(super) place: Place,
    pub(super) listed: Listed,
    pub(super) verified: Verified,
}

impl Object {
    pub(super) const fn time(&self) -> UnixMillis {
        self.verified.header.time
    }

    pub(super) fn is_point(&self) -> bool {
        matches!(self.verified.header.end, End::Point | End::Stream)
    }
}

/// The intact start of a chain.
#[derive(Default)]
pub(super) struct Walk {
    /// The objects of the finished backups. A restore point needs all objects before it.
    pub(super) objects: Vec<Object>,
    /// The first object that is not intact.
    pub(super) fault: Option<(Place, Fault)>,
    /// The time of the last intact object.
    pub(super) intact_until: Option<UnixMillis>,
}

/// Finds the intact start of a chain. `stored` must be ordered by sequence number.
///
/// `length` is the number of objects that the chain is known to have at least, because another
/// stream refers to them. A shorter chain has lost its end.
pub(super) fn walk(chain: u64, stored: Vec<(u64, Listed, Checked)>, length: u64) -> Walk {
    // A chain that never reached a restore point is ignored, including any damage in it.
    let is_abandoned = |last: &Checked| last.as_ref().is_ok_and(|it| it.header.base.is_none());
    if length == 0 && stored.last().is_some_and(|(_, _, last)| is_abandoned(last)) {
        return Walk::default();
    }

    let mut walk = Walk::default();
    let mut unfinished = Vec::new();
    let mut place = Place { chain, sequence: 0 };
    let mut previous = None;
    for (sequence, listed, checked) in stored {
        let checked = match checked {
            _ if sequence != place.sequence => Err(Fault::Missing),
            Ok(verified) if verified.header.previous != previous => Err(Fault::Unlinked),
            checked => checked,
        };
        let verified = match checked {
            Ok(verified) => verified,
            Err(fault) => return Walk { fault: Some((place, fault)), ..walk },
        };

        previous = Some(verified.digest.clone());
        walk.intact_until = Some(verified.header.time);

        // A new backup replaces one that was broken off.
        if verified.header.first {
            unfinished.clear();
        }
        let end = verified.header.end;
        unfinished.push(Object { place, listed, verified });
        if end != End::Nothing {
            walk.objects.append(&mut unfinished);
        }
        place.sequence += 1;
    }

    Walk { fault: (place.sequence < length).then_some((place, Fault::Missing)), ..walk }
}
