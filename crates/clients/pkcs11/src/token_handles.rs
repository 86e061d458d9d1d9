//! Handles of token objects. Each stays with the object for which it was returned, even if a rollback of the cluster
//! gives that object's reference to another.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use casemate_sdk::Object;
use cryptoki_sys as ck;

use crate::ulong::{narrow, widen};

/// Marks a 64-bit handle that indexes the table. Its low half is zero, so that a program that truncates it names no
/// other object.
const INDEXED: u64 = 1 << 62;
/// As many objects as a cluster holds. Beyond that, the handles of the oldest become bare references.
const PINNED_MAX: usize = 1 << 20;

/// With `DIRECT`, a handle is the object's 64-bit reference, unless another object has had that. Otherwise it indexes
/// a table, because references pass 2^32 after a restore.
#[derive(Default)]
pub(crate) struct TokenHandles<const DIRECT: bool = { ck::CK_ULONG::BITS == u64::BITS }>(
    RwLock<Table>,
);

#[derive(Default)]
struct Table {
    /// The fingerprints of the objects whose handle is their reference.
    pinned: BTreeMap<u64, u64>,
    indexed: Vec<Object>,
    /// By reference, the position in `indexed` of the last object that had it.
    positions: BTreeMap<u64, usize>,
}

impl Table {
    /// Returns `false` if the reference stands for another object.
    fn pin(&mut self, reference: u64, fingerprint: u64) -> bool {
        if self.pinned.len() > PINNED_MAX {
            self.pinned.pop_first();
        }
        *self.pinned.entry(reference).or_insert(fingerprint) == fingerprint
    }

    fn position(&mut self, reference: u64, object: &Object) -> usize {
        if let Some(&position) = self.positions.get(&reference)
            && let Some(known) = self.indexed.get_mut(position)
            && known.fingerprint().zip(object.fingerprint()).is_none_or(|(old, new)| old == new)
        {
            if known.fingerprint().is_none() {
                *known = object.clone();
            }
            return position;
        }
        let position = self.indexed.len();
        self.positions.insert(reference, position);
        self.indexed.push(object.clone());
        position
    }
}

impl<const DIRECT: bool> TokenHandles<DIRECT> {
    /// `None` for a session object.
    pub(crate) fn handle(&self, object: &Object) -> Option<ck::CK_OBJECT_HANDLE> {
        let reference = object.reference()?;
        let mut table = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if DIRECT && object.fingerprint().is_none_or(|it| table.pin(reference, it)) {
            return Some(narrow(reference));
        }
        let position = table.position(reference, object) as u64;
        Some(narrow(if DIRECT { INDEXED | (position << 32) } else { position.saturating_add(1) }))
    }

    pub(crate) fn object(&self, handle: ck::CK_OBJECT_HANDLE) -> Option<Object> {
        let (table, handle) =
            (self.0.read().unwrap_or_else(PoisonError::into_inner), widen(handle));
        if DIRECT && (handle & INDEXED == 0 || handle.trailing_zeros() < 32) {
            let fingerprint = table.pinned.get(&handle).copied().unwrap_or_default();
            return Some(Object::with_fingerprint(handle, fingerprint));
        }
        let position = if DIRECT { (handle ^ INDEXED) >> 32 } else { handle.checked_sub(1)? };
        table.indexed.get(usize::try_from(position).ok()?).cloned()
    }

    /// Call it when the object has been destroyed.
    pub(crate) fn forget(&self, handle: ck::CK_OBJECT_HANDLE) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).pinned.remove(&widen(handle));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_that_share_their_low_bits_get_distinct_stable_handles() {
        let table = TokenHandles::<false>::default();
        let restored = (1 << 32) + 7;
        let handles = [7, restored, 7].map(|it| table.handle(&Object::from_reference(it)).unwrap());
        assert_eq!(handles, [1, 2, 1]);
        assert_eq!(
            [0, 1, 2, 3].map(|it| table.object(it).and_then(|it| it.reference())),
            [None, Some(7), Some(restored), None]
        );
    }

    fn reuse_a_reference<const DIRECT: bool>() {
        let table = TokenHandles::<DIRECT>::default();
        let [bare, old, new, again] =
            [0, 5, 6, 6].map(|it| table.handle(&Object::with_fingerprint(7, it)).unwrap());
        assert_eq!((bare, new), (old, again));
        let objects = [old, new].map(|it| table.object(it).unwrap());
        let pins = objects.map(|it| it.reference().zip(it.fingerprint()));
        assert_eq!(pins, [Some((7, 5)), Some((7, 6))]);
    }

    #[test]
    fn a_second_object_under_one_reference_gets_a_handle_of_its_own() {
        reuse_a_reference::<false>();
        reuse_a_reference::<{ ck::CK_ULONG::BITS == u64::BITS }>();
    }
}
