//! Decides which objects by a retired signing key are still trusted after a rotation.
//!
//! A thief of a retired key can sign an object with any name and time. So each claim of the new
//! signer has an *endorsement*, which lists the *heads*: the last object of each older chain. An
//! object by a retired key is trusted only if it is a head, or if the links from a head lead back
//! to it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::catalog::{Catalog, Checked, UNREADABLE_MAX, is_unreadable};
use crate::layout::{self, CONTENTS, Stream};
use crate::object::{Fault, Signer};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endorsement {
    /// The fingerprints of the retired signers.
    signers: BTreeSet<String>,
    /// The digests of the endorsed objects, by name: the claims, the newest move mark, the newest
    /// object with discard marks, and the last object of each chain.
    heads: BTreeMap<String, String>,
}

impl Endorsement {
    /// Endorses everything in the store that the signer of `retired` has signed or itself endorsed.
    pub(crate) fn of(retired: &Catalog) -> Result<Self> {
        let mut signers = retired.endorsement()?.signers.clone();
        signers.insert(retired.signer.to_string());

        let mut heads = Vec::from_iter(retired.find(&layout::marks(retired.last_marks()?))?.ok());
        let claims = retired.claims()?;
        heads.extend(retired.find(&layout::move_mark(claims.last_move))?.ok());
        for generation in claims.claimed {
            heads.extend(retired.find(&layout::claim(generation))?.ok());
        }

        for generation in retired.generations()? {
            for name in retired.streams(generation)?.into_iter().chain([CONTENTS.into()]) {
                let stream = Stream::new(generation, &name);
                for chain in retired.chains(&stream)? {
                    // Walks the chain backwards. `linked` is the earliest sequence number that a
                    // head covers so far. The object before a gap needs a head of its own.
                    let mut linked = None;
                    let mut unreadable = 0;
                    for (sequence, object) in retired.listing(&stream, chain)?.iter().rev() {
                        if linked != Some(sequence + 1) {
                            let head = retired.header(object)?;
                            unreadable += usize::from(is_unreadable(&head));
                            if unreadable == UNREADABLE_MAX {
                                break;
                            }
                            let Ok(head) = head else { continue };
                            heads.push(head);
                        }
                        linked = Some(*sequence);
                    }
                }
            }
        }

        let heads = heads.into_iter().map(|it| (it.header.name, it.digest));
        Ok(Self { signers, heads: heads.collect() })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.signers.is_empty()
    }

    /// Whether `signer` is one of the retired signers.
    pub(crate) fn names(&self, signer: Signer) -> bool {
        self.signers.contains(&signer.to_string())
    }

    /// Replaces each object of a retired signer with `Fault::Retired`, unless it is a head or is
    /// linked from one. `chain` must be in the order of the sequence numbers.
    pub(crate) fn limit(&self, chain: &mut [Checked]) {
        let mut expected = None;
        for checked in chain.iter_mut().rev() {
            let linked = expected.take();
            let Some(object) = checked.as_ref().ok().filter(|it| self.names(it.signer)) else {
                continue;
            };

            let digest = Some(&object.digest);
            if linked.as_ref() == digest || self.heads.get(&object.header.name) == digest {
                expected.clone_from(&object.header.previous);
            } else {
                *checked = Err(Fault::Retired);
            }
        }
    }
}
