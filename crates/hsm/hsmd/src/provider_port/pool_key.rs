//! The pool key, which keeps the provider from sending a cluster's keys anywhere but to the pool's hosts.
//!
//! The daemon signs its own keys with it, and demands that signature of every HSM that the provider admits or restores
//! onto. It checks before it proposes, and nothing of this is replicated: only members propose, and only daemons with
//! the key become members. `docs/internals/pool-key.md` has the whole argument.

use std::fs::File;
use std::path::{Path, PathBuf};

use arc_swap::ArcSwap;
use casemate_crypto::{Hash, digest, ec, verify_spki};
use casemate_keyfile::Reader;
use casemate_protocol::messages::JoinRequest;
use casemate_protocol::messages::provider::{Change, Health, Stage};
use casemate_protocol::{Error, statements};

struct KeyPair {
    private_key: ec::PrivateKey,
    /// The SubjectPublicKeyInfo.
    public_key: Vec<u8>,
}

impl KeyPair {
    fn read(file: &Path) -> Result<Self, String> {
        let key = Reader::default().private_key(file).map_err(|it| it.to_string())?;
        let pair = ec::PrivateKey::from_pkcs8(key.pkcs8()).and_then(Self::new);
        pair.map_err(|_error| format!("{} is no EC key", file.display()))
    }

    fn new(private_key: ec::PrivateKey) -> Result<Self, casemate_crypto::Error> {
        Ok(Self { public_key: private_key.public_key()?.to_spki()?, private_key })
    }

    fn sign(&self, statement: &[u8]) -> Result<Vec<u8>, Error> {
        self.private_key.sign_der(Hash::Sha256, statement).or(Err(Error::Internal))
    }
}

pub(crate) struct PoolKey {
    pair: ArcSwap<KeyPair>,
    /// The file in which root names the keys that may become the recipient of a cluster's backups.
    recipients: Option<PathBuf>,
}

impl std::fmt::Debug for PoolKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "PoolKey({})", hex::encode(self.fingerprint()))
    }
}

impl PoolKey {
    /// Reads the key. A blank file means that there is none, because that is how a unit makes a credential optional.
    pub(crate) fn read(file: &Path, recipients: Option<PathBuf>) -> Result<Option<Self>, String> {
        let unusable = |cause: &dyn std::fmt::Display| format!("cannot use --pool-key: {cause}");
        let opened =
            File::open(file).map_err(|it| unusable(&format!("{}: {it}", file.display())))?;
        let text = casemate_keyfile::read_to_end(&opened, file).map_err(|it| unusable(&it))?;
        if text.expose().trim_ascii().is_empty() {
            return Ok(None);
        }

        let pair = KeyPair::read(file).map_err(|it| unusable(&it))?;
        Ok(Some(Self { pair: ArcSwap::from_pointee(pair), recipients }))
    }

    /// Changes to the key in `file`, and keeps the current one if there is none.
    pub(super) fn replace(&self, file: &Path) -> Result<(), String> {
        KeyPair::read(file).map(|pair| self.pair.store(pair.into()))
    }

    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        digest::sha256(&[&self.pair.load().public_key])
    }

    /// The directory that the sandbox must let the daemon read.
    pub(crate) fn recipients_directory(&self) -> Option<&Path> {
        self.recipients.as_deref()?.parent()
    }

    /// Reads the fingerprints that root has named. The file is read each time, so that a rotation of the recovery key
    /// restarts no HSM. A missing file names none, and so does a line that is no fingerprint.
    pub(crate) fn named_recipients(&self) -> Vec<Vec<u8>> {
        let text = self.recipients.as_deref().map(casemate_keyfile::read_text);
        let text = text.and_then(Result::ok).unwrap_or_default();
        let lines = text.lines().filter_map(|line| hex::decode(line.trim()).ok());
        lines.filter(|it| it.len() == 32).collect()
    }

    /// Adds the key to a report, and signs the keys of a daemon that has no cluster yet.
    ///
    /// A member's report is not signed. Its keys come from the cluster's state, which the provider can forge by leading
    /// this daemon into a cluster of its own.
    pub(super) fn vouch(&self, health: &mut Health) {
        let pair = self.pair.load();
        health.pool_key.clone_from(&pair.public_key);
        if let (Stage::Joining | Stage::Empty, Some(own)) = (health.stage(), &health.identity) {
            health.pool_signature = pair.sign(&statements::pool_host(own)).unwrap_or_default();
        }
    }

    /// Signs that `next` may replace `current`. The caller's cluster must hold both escrow keys.
    pub(super) fn approve(&self, current: &[u8], next: &[u8]) -> Result<Vec<u8>, Error> {
        self.pair.load().sign(&statements::escrow_succession(current, next))
    }

    /// Refuses a change that would hand keys to a party for which `signature` does not vouch. `recipient` is the
    /// provider's current recipient of the cluster's backups.
    pub(super) fn check(
        &self,
        change: &Change,
        signature: &[u8],
        recipient: &[u8],
    ) -> Result<(), Error> {
        let is_signed = |statement: &[u8]| {
            verify_spki(&self.pair.load().public_key, Hash::Sha256, statement, signature).is_ok()
        };
        let check_host = |host: Option<&JoinRequest>| {
            let is_pools = host.is_some_and(|it| is_signed(&statements::pool_host(it)));
            if is_pools { Ok(()) } else { Err(Error::NotPoolHost) }
        };

        match change {
            Change::AddHsm(admission) => check_host(admission.request.as_ref()),
            Change::Rewrap(request) => check_host(request.target.as_ref()),
            Change::RotateRecipient(next) => {
                let is_allowed = is_signed(&statements::escrow_succession(recipient, &next.key))
                    || self.named_recipients().contains(&digest::sha256(&[&next.key]).to_vec());
                if is_allowed { Ok(()) } else { Err(Error::RecipientNotNamed) }
            }
            // A cluster that is being bound has no keys yet.
            Change::Bind(_)
            | Change::RotateAuthority(_)
            | Change::RemoveHsm(_)
            | Change::RaiseFeatureLevel(_)
            | Change::Close(_)
            | Change::RotateEscrowKey(_)
            | Change::PauseWrites(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use casemate_protocol::messages::AddHsm;
    use casemate_protocol::messages::provider::{Rewrap, RotateRecipient};

    use super::*;

    fn pool_key(recipients: Option<PathBuf>) -> PoolKey {
        let pair = KeyPair::new(ec::PrivateKey::generate(ec::Curve::P256).unwrap()).unwrap();
        PoolKey { pair: ArcSwap::from_pointee(pair), recipients }
    }

    fn signature(key: &PoolKey, stage: Stage, host: &JoinRequest) -> Vec<u8> {
        let identity = Some(host.clone());
        let mut health = Health { stage: stage.into(), identity, ..Health::default() };
        key.vouch(&mut health);
        health.pool_signature
    }

    fn rotation(key: &[u8]) -> Change {
        Change::RotateRecipient(RotateRecipient { key: key.into(), signature: Vec::new() })
    }

    #[test]
    fn only_a_host_with_the_same_key_is_admitted_or_restored_onto() {
        let key = pool_key(None);
        let host = JoinRequest { identity: vec![1], receiving_key: vec![2], ..Default::default() };
        let changes = |host: &JoinRequest| {
            let admission = AddHsm { request: Some(host.clone()), ..AddHsm::default() };
            let rewrap = Rewrap { target: Some(host.clone()), ..Rewrap::default() };
            [Change::AddHsm(admission), Change::Rewrap(rewrap)]
        };

        let genuine = signature(&key, Stage::Joining, &host);
        for change in changes(&host) {
            assert_eq!(key.check(&change, &genuine, &[]), Ok(()));
            let foreign = signature(&pool_key(None), Stage::Empty, &host);
            for refused in [Vec::new(), foreign, signature(&key, Stage::Member, &host)] {
                assert_eq!(key.check(&change, &refused, &[]), Err(Error::NotPoolHost));
            }
        }
        for change in changes(&JoinRequest { receiving_key: vec![3], ..host }) {
            assert_eq!(key.check(&change, &genuine, &[]), Err(Error::NotPoolHost));
        }
    }

    #[test]
    fn a_replaced_key_admits_nobody_and_a_bad_file_replaces_nothing() {
        let key = pool_key(None);
        let host = JoinRequest::default();
        let admission = Change::AddHsm(AddHsm { request: Some(host.clone()), ..AddHsm::default() });
        let former = signature(&key, Stage::Joining, &host);

        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(key.replace(file.path()).is_err());
        assert_eq!(key.check(&admission, &former, &[]), Ok(()));

        let next = ec::PrivateKey::generate(ec::Curve::P256).unwrap().to_pkcs8().unwrap();
        std::fs::write(&file, next.expose()).unwrap();
        key.replace(file.path()).unwrap();
        assert_eq!(key.check(&admission, &former, &[]), Err(Error::NotPoolHost));
        assert_eq!(key.check(&admission, &signature(&key, Stage::Joining, &host), &[]), Ok(()));
    }

    #[test]
    fn an_approval_fits_one_change_of_the_escrow_key() {
        let key = pool_key(None);
        let approval = key.approve(b"old", b"new").unwrap();
        assert_eq!(key.check(&rotation(b"new"), &approval, b"old"), Ok(()));
        for (current, next) in [(b"new", b"old"), (b"old", b"eve"), (b"eve", b"new")] {
            let checked = key.check(&rotation(next), &approval, current);
            assert_eq!(checked, Err(Error::RecipientNotNamed));
        }
    }

    #[test]
    fn root_names_a_recipient_without_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("recipients");
        let key = pool_key(Some(file.clone()));
        let check = |next: &[u8]| key.check(&rotation(next), &[], b"old");
        assert_eq!(check(b"new"), Err(Error::RecipientNotNamed));

        let [new, old] = [b"new", b"old"].map(|it| hex::encode(digest::sha256(&[it])));
        std::fs::write(file, format!("\u{feff}{new} \r\n\n# {old}\n")).unwrap();
        assert_eq!([check(b"new"), check(b"old")], [Ok(()), Err(Error::RecipientNotNamed)]);
    }

    #[test]
    fn only_a_blank_file_means_that_there_is_no_key() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pool.key");
        assert!(PoolKey::read(&file, None).is_err());
        std::fs::write(&file, "\n").unwrap();
        assert!(PoolKey::read(&file, None).unwrap().is_none());
        std::fs::write(&file, "-----BEGIN PRIVATE KEY-----\n").unwrap();
        assert!(PoolKey::read(&file, None).is_err());
    }
}
