//! Checks that the `CKA_ID` of each pair's public key selects its private key and no other.
//!
//! OpenSSH and other programs sign with the first private key that has this id, even if it is empty.

use std::collections::{BTreeMap, BTreeSet};

use casemate_sdk::{AttributeType, Attributes, Client, ObjectClass, Search};

use super::finding::{Check, Finding};
use crate::input::key_filter::reference;
use crate::keys::{key_identifier, public_key_bytes};

/// How many keys of each class are read.
pub(super) const KEYS_MAX: usize = 20_000;
pub(super) const NAMED_MAX: usize = 20;

/// A public or a private key.
struct Half {
    reference: String,
    owner: String,
    label: String,
    id: Vec<u8>,
    /// The digest of the public key, which both halves share.
    identifier: Vec<u8>,
}

/// A pair that programs cannot match by its id.
struct Fault<'a> {
    public: &'a Half,
    private: &'a Half,
    /// Whether the id selects another private key, rather than none.
    is_ambiguous: bool,
    /// The id that both halves should have.
    repair: &'a [u8],
}

pub(super) fn examine(client: &Client) -> Vec<Finding> {
    let check = Check::Keys;
    let (public, private) =
        match (read(client, ObjectClass::PublicKey), read(client, ObjectClass::PrivateKey)) {
            (Ok(Some(public)), Ok(Some(private))) => (public, private),
            (Err(error), _) | (_, Err(error)) => {
                let fix = "fix any problem above, then try `casemate key list`";
                return vec![check.warning(format!("the keys cannot be listed: {error}"), fix)];
            }
            _ => return vec![check.skipped(&format!("the user sees over {KEYS_MAX} key pairs"))],
        };
    let faults = faults(&public, &private);
    let mut findings: Vec<_> = faults.iter().take(NAMED_MAX).map(describe).collect();
    if faults.is_empty() {
        findings.push(check.ok("each key pair's id selects its own private key"));
    } else if faults.len() > NAMED_MAX {
        let message = format!("{} more pairs have such an id", faults.len() - NAMED_MAX);
        findings.push(check.warning(message, "repair those above, and run this command again"));
    }
    findings
}

/// Returns `None` if there are too many keys.
fn read(client: &Client, class: ObjectClass) -> casemate_sdk::Result<Option<Vec<Half>>> {
    let wanted = [AttributeType::Label, AttributeType::Id, AttributeType::PublicKeyInfo];
    let mut search = Search::new(Attributes::new().class(class)).with_attributes(&wanted);
    let mut halves = Vec::new();
    while !search.is_done() && halves.len() <= KEYS_MAX {
        for found in search.next_page(client, KEYS_MAX)? {
            let [label, id, spki] = wanted.map(|it| found.attributes.bytes(it).unwrap_or_default());
            halves.push(Half {
                reference: reference(&found.object),
                label: String::from_utf8_lossy(label).into_owned(),
                id: id.to_vec(),
                identifier: public_key_bytes(spki)
                    .map(|it| key_identifier(&it))
                    .unwrap_or_default(),
                owner: found.owner,
            });
        }
    }
    Ok((halves.len() <= KEYS_MAX).then_some(halves))
}

fn faults<'a>(public: &'a [Half], private: &'a [Half]) -> Vec<Fault<'a>> {
    let (mut by_id, mut by_pair) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::new());
    for key in private {
        by_id.entry(&key.id).or_default().insert(&key.identifier);
        by_pair.entry((&key.owner, &key.identifier)).or_insert(key);
    }
    let is_unique = |key: &Half| {
        by_id.get(&key.id).is_some_and(|keys| keys.len() == 1 && keys.contains(&key.identifier))
    };
    let suspects = public.iter().filter(|key| !key.identifier.is_empty() && !is_unique(key));
    let faults = suspects.filter_map(|public| {
        let private = *by_pair.get(&(&public.owner, &public.identifier))?;
        // Reference files and certificates may name the private key's id, so it stays if it can.
        let stays = !private.id.is_empty() && is_unique(private);
        let repair = if stays { &private.id } else { &private.identifier };
        Some(Fault { public, private, is_ambiguous: by_id.contains_key(&public.id), repair })
    });
    faults.collect()
}

fn describe(&Fault { public, private, is_ambiguous, repair }: &Fault<'_>) -> Finding {
    let id = match hex::encode(&public.id).as_str() {
        "" => "no id".to_owned(),
        digits => format!("the id 0x{digits}"),
    };
    let effect = if is_ambiguous {
        "like another pair's private key, so programs such as OpenSSH may sign with the wrong key"
    } else {
        "unlike its private key, so programs such as OpenSSH cannot find that key"
    };
    let command = |half: &Half| {
        let (reference, id) = (&half.reference, hex::encode(repair));
        format!(
            "casemate key set-attribute --filter key-reference={reference} --name id --value 0x{id}"
        )
    };
    let commands: Vec<_> =
        [private, public].into_iter().filter(|it| it.id != repair).map(command).collect();
    Check::Keys.warning(
        format!("the public key {:?} has {id}, {effect}", public.label),
        format!("as {}, run `{}`", public.owner, commands.join(" && ")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One half of each pair, in which the id 0 stands for none.
    fn halves(ids: &[u8]) -> Vec<Half> {
        let half = |(&id, pair)| Half {
            reference: String::new(),
            owner: String::new(),
            label: String::new(),
            id: if id == 0 { Vec::new() } else { vec![id] },
            identifier: vec![pair],
        };
        ids.iter().zip(100..).map(half).collect()
    }

    #[test]
    fn every_pair_that_a_search_by_id_would_miss_is_named_and_repaired() {
        let is_found =
            |ids: [u8; 6], pair: usize| (0..3).all(|it| (ids[3 + it] == ids[pair]) == (it == pair));
        for case in 0..1_u32 << 12 {
            let ids: [u8; 6] =
                std::array::from_fn(|at| u8::try_from(case >> (2 * at) & 3).unwrap());
            let (public, private, mut repaired) = (halves(&ids[..3]), halves(&ids[3..]), ids);
            for fault in faults(&public, &private) {
                let pair = usize::from(fault.public.identifier[0] - 100);
                assert!(!is_found(ids, pair), "{ids:?}");
                (repaired[pair], repaired[3 + pair]) = (fault.repair[0], fault.repair[0]);
            }
            assert!((0..3).all(|pair| is_found(repaired, pair)), "{ids:?}");
        }
    }

    #[test]
    fn a_public_key_without_a_private_key_is_no_pair() {
        assert!(faults(&halves(&[0, 0]), &halves(&[0])).is_empty());
    }
}
