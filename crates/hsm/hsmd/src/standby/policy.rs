//! Decides which claims a host accepts.

use casemate_protocol::Error;
use casemate_protocol::messages::Custody;
use casemate_protocol::messages::host::{CLAIM_BYTES_MAX, Claim, Start, UNIDENTIFIED};
use prost::Message as _;

use crate::configuration::Address;

const LABEL_BYTES_MAX: usize = 63;
const PEERS_MAX: usize = 64;

/// What the host's configuration requires of a claim.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub(super) attested: bool,
    pub(super) needs_passphrase: bool,
}

/// Checks a claim from the network or from the disk. Neither source is trusted more than the other.
pub(super) fn check(policy: Policy, claim: &Claim) -> Result<(), Error> {
    if !is_well_formed(claim) {
        return Err(Error::ClaimInvalid);
    }
    let has_passphrase = !claim.passphrase.is_empty();
    let suits_custody = match &claim.custody {
        Some(custody) => policy.attested && !has_passphrase && has_terms(claim, custody),
        None => !policy.attested,
    };
    if !suits_custody || has_passphrase != policy.needs_passphrase {
        return Err(Error::ClaimUnsuitable);
    }
    Ok(())
}

/// Whether an attested claim has what its start needs.
const fn has_terms(claim: &Claim, custody: &Custody) -> bool {
    match &claim.start {
        Some(Start::Create(create)) => {
            !create.activation_open
                && !custody.trust_anchor.is_empty()
                && !custody.accept_list.is_empty()
        }
        Some(Start::Join(_)) => custody.cluster_key_sha256.len() == 32,
        Some(Start::Restore(_)) | None => true,
    }
}

/// Whether `next` continues the claim `held`. Its way to start may differ, as the peers change.
pub(super) fn is_repeated(held: &Claim, next: &Claim) -> bool {
    (&held.name, &held.cluster, held.witness) == (&next.name, &next.cluster, next.witness)
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    (1..=LABEL_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

fn is_well_formed(claim: &Claim) -> bool {
    let can_start = match &claim.start {
        Some(Start::Create(_) | Start::Restore(_)) => !claim.witness,
        Some(Start::Join(join)) => {
            (1..=PEERS_MAX).contains(&join.addresses.len())
                && join.addresses.iter().all(|address| Address::try_from(address.clone()).is_ok())
        }
        None => true,
    };
    can_start
        && claim.encoded_len() <= CLAIM_BYTES_MAX
        && is_label(&claim.name)
        && claim.name != UNIDENTIFIED
        && is_label(&claim.cluster)
        && (claim.account.is_empty() || is_label(&claim.account))
        && casemate_hsm::is_valid_zone(&claim.zone)
}

#[cfg(test)]
mod tests {
    use casemate_protocol::messages::host::{Create, Join};

    use super::*;

    const DEBIAN: Policy = Policy { attested: false, needs_passphrase: true };

    fn claim() -> Claim {
        Claim {
            name: "hsm-1".into(),
            cluster: "cluster-1".into(),
            zone: "a".into(),
            passphrase: b"secret".to_vec(),
            start: Some(Start::Create(Create::default())),
            ..Claim::default()
        }
    }

    #[test]
    fn malformed_claims_are_refused() {
        let join = |addresses: &[&str]| {
            Some(Start::Join(Join { addresses: addresses.iter().map(|&it| it.into()).collect() }))
        };
        assert_eq!(check(DEBIAN, &Claim { start: join(&["192.0.2.1:2224"]), ..claim() }), Ok(()));
        for wrong in [
            Claim { name: String::new(), ..claim() },
            Claim { name: UNIDENTIFIED.into(), ..claim() },
            Claim { cluster: "a\nb".into(), ..claim() },
            Claim { account: "1".repeat(64), ..claim() },
            Claim { zone: String::new(), ..claim() },
            Claim { witness: true, ..claim() },
            Claim { start: join(&[]), ..claim() },
            Claim { start: join(&["no port"]), ..claim() },
            Claim { passphrase: vec![1; CLAIM_BYTES_MAX], ..claim() },
        ] {
            assert_eq!(check(DEBIAN, &wrong), Err(Error::ClaimInvalid), "{wrong:?}");
        }
    }

    #[test]
    fn a_passphrase_is_required_or_refused_but_never_ignored() {
        let (with, without) = (claim(), Claim { passphrase: Vec::new(), ..claim() });
        let sealing = Policy { needs_passphrase: false, ..DEBIAN };
        assert_eq!((check(DEBIAN, &with), check(sealing, &without)), (Ok(()), Ok(())));
        assert_eq!(check(DEBIAN, &without), Err(Error::ClaimUnsuitable));
        assert_eq!(check(sealing, &with), Err(Error::ClaimUnsuitable));
    }

    #[test]
    fn an_ordinary_host_refuses_attested_clusters() {
        let attested = Claim { custody: Some(Custody::default()), ..claim() };
        assert_eq!(check(DEBIAN, &attested), Err(Error::ClaimUnsuitable));
    }

    #[test]
    fn an_attested_host_refuses_other_clusters() {
        let appliance = Policy { attested: true, needs_passphrase: false };
        for managed in [claim(), Claim { passphrase: Vec::new(), ..claim() }] {
            assert_eq!(check(appliance, &managed), Err(Error::ClaimUnsuitable));
        }
    }
}
