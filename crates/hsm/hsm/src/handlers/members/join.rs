//! Both sides of joining: a member's answer to a join request, and the new HSM that receives the cluster's secrets.

use std::collections::BTreeMap;
use std::net::IpAddr;

use casemate_crypto::{Secret, digest, hybrid};
use casemate_protocol::canonical::{CanonicalError, Reader as CanonicalReader, Writer};
use casemate_protocol::identity::{ClusterId, HsmId, Incarnation};
use casemate_protocol::messages::{
    AddHsm, Challenge, Empty, Handover, JoinAnswer, JoinPolicy, JoinRequest, Joining, Lifecycle,
};
use casemate_protocol::{Error, statements};

use super::witness::seat;
use crate::commands::Change;
use crate::commands::join_request::{
    accepts_address, check_level, check_request, check_zone_level, policy_for,
};
use crate::commands::members::{self, MemberChange};
use crate::entropy::Time;
use crate::error::StartError;
use crate::handlers::custody::admission;
use crate::handlers::custody::applicant::ExpectedCluster;
use crate::runtime::identity::{ThisHsm, request, with_derived_id};
use crate::runtime::outcome::Proposal;
use crate::runtime::reader::Reader;
use crate::runtime::shared::Published;
use crate::sealing::secrets::{HsmKeys, Secrets};
use crate::state::login::source::Prefix;
use crate::state::members::MemberAddress;

const DOMAIN: &str = "casemate/joiner/v1";
const HANDOVER_DOMAIN: &str = "casemate/handed-over/v1";

/// A member's decision on a join request.
pub struct Considered {
    /// The answer for the joining HSM.
    pub answer: JoinAnswer,
    /// An event for the operator's log, reported once per joining HSM.
    pub notice: Option<Notice>,
    /// The admission to propose, if the join policy admits the HSM automatically. Its next request then gets the
    /// secrets.
    pub proposal: Option<Proposal>,
}

/// An event concerning an HSM that is not a member yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The HSM has started waiting for admission.
    Waits,
    /// The HSM's attestation evidence was rejected.
    EvidenceRefused,
}

impl Reader {
    /// Returns the members' addresses and identities, for the transport.
    #[must_use]
    pub fn members(&self) -> Vec<MemberAddress> {
        self.state().members.iter().map(|hsm| hsm.address()).collect()
    }

    /// Whether the member with this node id has this identity. It is called for every message, so it looks up only that
    /// member.
    #[must_use]
    pub fn is_member(&self, node: u64, identity: &[u8; 32]) -> bool {
        let state = self.state();
        let found = state.members.by_node_id(node);
        found.is_some_and(|hsm| digest::sha256(&[&hsm.descriptor.identity]) == *identity)
    }

    /// Returns the highest node id assigned so far. A higher id belongs to a member that this state
    /// does not know yet.
    #[must_use]
    pub fn last_member(&self) -> u64 {
        self.state().members.last_node()
    }

    /// Whether the member with this identity (the SHA-256 of its key) was removed.
    #[must_use]
    pub fn was_removed(&self, identity: &[u8; 32]) -> bool {
        self.state().members.was_removed(identity)
    }

    /// Returns the zone of each member.
    #[must_use]
    pub fn zones(&self) -> BTreeMap<u64, String> {
        let state = self.state();
        state.members.iter().map(|hsm| (hsm.node, hsm.descriptor.zone.clone())).collect()
    }

    /// Answers a join request, from a new HSM or from a member that asks for the secrets again. `identity` is the
    /// SHA-256 of the key that the peer authenticated with, and `address` is the connection's source.
    #[must_use]
    pub fn consider(
        &self,
        request: JoinRequest,
        (identity, address): (&[u8; 32], IpAddr),
        now: Time,
    ) -> Considered {
        let published = self.shared().state.load_full();
        let from = Prefix::new(address, None);
        self.decide(&published, request, (identity, from), now).unwrap_or_else(|error| {
            let first_rejection =
                error == Error::EvidenceRefused && self.shared().joining.refuse(identity);
            Considered {
                answer: Joining::Refused(error.into()).into(),
                notice: first_rejection.then_some(Notice::EvidenceRefused),
                proposal: None,
            }
        })
    }

    /// Decides on a join request. It uses a single published state with that state's secrets, so
    /// that an HSM that is removed concurrently cannot get the new masking key.
    pub(crate) fn decide(
        &self,
        published: &Published,
        mut request: JoinRequest,
        (identity, from): (&[u8; 32], Prefix),
        now: Time,
    ) -> Result<Considered, Error> {
        let Published { state, secrets, .. } = published;
        let host = request.host.take();
        match (&host, &state.custody) {
            (Some(_), None) if state.cluster.is_some() => return Err(Error::NotAttested),
            (None, Some(_)) => return Err(Error::AttestedCustody),
            _ => {}
        }

        check_request(&request)?;
        check_level(state, &request).or(Err(Error::FeatureLevel))?;
        if digest::sha256(&[&request.identity]) != *identity {
            return Err(Error::JoinInvalid);
        }

        let pending = &self.shared().joining;
        let considered = |joining, first: bool, proposal| Considered {
            answer: JoinAnswer::from(joining),
            notice: first.then_some(Notice::Waits),
            proposal,
        };

        // An admitted HSM gets the secrets, and an admitted witness gets its membership record.
        if let Some(hsm) = state.members.iter().find(|hsm| hsm.is(&request)) {
            pending.forget(identity);
            let addresses: Vec<_> = state.members.iter().map(|hsm| hsm.address()).collect();
            let given = if hsm.descriptor.witness {
                Joining::Seat(seat((secrets.cluster(), secrets.incarnation()), hsm, &addresses))
            } else {
                Joining::Handover(self.hand_over(secrets, &request, hsm.node, &addresses)?)
            };
            let answer = admission::welcome(published, (hsm.node, &request), given)?;
            return Ok(Considered { answer, notice: None, proposal: None });
        }

        if !state.members.is_new(&request) {
            return Err(Error::HsmKnown);
        }
        members::check_compatible(state, &request)?;
        let wait = Joining::Pending(Empty {});
        if self.lifecycle() != Some(Lifecycle::Active) {
            return Ok(considered(wait, false, None));
        }
        if request.witness && state.members.has_witness() {
            return Err(Error::WitnessKnown);
        }

        if let Some(host) = host {
            return admission::consider(self, state, (request, *host), (identity, from), now);
        }

        let settings = state.settings();
        let policy = policy_for(&request, settings.join_policy);
        let attested = settings.good_machines.filter(|_| policy == JoinPolicy::Attested);
        let has_evidence = attested.is_some() && pending.expects(identity, &request, now);
        if has_evidence || policy == JoinPolicy::Installation {
            super::check_pool_key(self, state)?;
            let admission = AddHsm { request: Some(request), ..AddHsm::default() };
            let time = state.time.max(now);
            members::check_admission(state, &admission, secrets.incarnation(), time)?;
            let admit = Change::Member(MemberChange::Admit(Box::new(admission)));
            return Ok(considered(wait, false, Some(self.internal_proposal(admit, now))));
        }

        // Any other request waits: for an admin, or for a quote that answers the challenge.
        let kept = pending.keep((*identity, from), request, now, self.entropy());
        let first = kept.is_some_and(|(first, _)| first);
        let joining = match (attested, kept) {
            (Some(good), Some((_, nonce))) => {
                let registers = good.registers();
                Joining::Challenge(Challenge { nonce: nonce.to_vec(), registers })
            }
            _ => wait,
        };
        Ok(considered(joining, first, None))
    }

    /// Returns a proposal that updates this HSM's descriptor, if its address, zone or version has changed. Call it
    /// after each start, once the state has caught up.
    ///
    /// # Errors
    /// [`StartError::Cryptography`].
    pub fn update(&self, now: Time) -> Result<Option<Proposal>, StartError> {
        let mut this = self.this().clone();
        let state = self.state();
        // A value that needs a higher feature level must not hold back the version, on which raising the level depends.
        if let Some(hsm) = state.members.get(this.id) {
            if check_zone_level(&state, &this.zone).is_err() {
                this.zone.clone_from(&hsm.descriptor.zone);
            }
            if !accepts_address(&state, &this.address) {
                this.address.clone_from(&hsm.descriptor.address);
            }
            if !accepts_address(&state, &this.peer_address) {
                this.peer_address.clone_from(&hsm.descriptor.peer_address);
            }
        }

        let is_current = state.members.get(this.id).is_none_or(|hsm| {
            let descriptor = &hsm.descriptor;
            [&descriptor.address, &descriptor.peer_address, &descriptor.zone, &descriptor.version]
                == [&this.address, &this.peer_address, &this.zone, &this.version]
        });
        if is_current {
            return Ok(None);
        }

        let descriptor = request(&this, self.shared().secrets().own())?;
        let update = Change::Member(MemberChange::Update(Box::new(descriptor)));
        Ok(Some(self.internal_proposal(update, now)))
    }

    /// Encrypts the cluster's shared secrets, the node id and the members for an admitted HSM's
    /// receiving key.
    fn hand_over(
        &self,
        secrets: &Secrets,
        request: &JoinRequest,
        node: u64,
        members: &[MemberAddress],
    ) -> Result<Handover, Error> {
        let cluster = secrets.cluster();
        let incarnation = secrets.incarnation();
        let giver = self.this().id;

        let mut writer = Writer::new(HANDOVER_DOMAIN);
        writer.u64(node).bytes(secrets.encode_shared().expose());
        writer.u64(u64::try_from(members.len()).unwrap_or(u64::MAX));
        for member in members {
            let address = member.peer_address.as_bytes();
            writer.u64(member.node).bytes(address).fixed(&member.identity);
        }
        let plaintext = zeroize::Zeroizing::new(writer.finish());

        let context = statements::handover(cluster, incarnation, giver, request);
        let sealed = hybrid::seal(&request.receiving_key, &context, &plaintext)
            .map_err(|_error: casemate_crypto::Error| Error::JoinInvalid)?;
        Ok(Handover {
            cluster: cluster.as_bytes().to_vec(),
            incarnation: incarnation.as_bytes().to_vec(),
            giver: giver.as_bytes().to_vec(),
            sealed,
        })
    }
}

/// An HSM that is joining a cluster, and so far has only its own keys.
pub struct Joiner {
    this: ThisHsm,
    own: HsmKeys,
    expected: Option<ExpectedCluster>,
}

impl Joiner {
    /// Generates a new HSM's keys, and derives its id from them.
    ///
    /// # Errors
    /// [`StartError::Cryptography`].
    pub fn new(this: ThisHsm) -> Result<Self, StartError> {
        let own = HsmKeys::generate()?;
        Ok(Self { this: with_derived_id(this, &own)?, own, expected: None })
    }

    /// Like [`Joiner::new`], for the attested cluster whose key has this digest.
    ///
    /// # Errors
    /// [`StartError::Cryptography`].
    pub fn attested(this: ThisHsm, cluster_key_sha256: [u8; 32]) -> Result<Self, StartError> {
        Ok(Self { expected: Some(ExpectedCluster::new(cluster_key_sha256)), ..Self::new(this)? })
    }

    /// Returns the attested cluster that this HSM's keys were generated for. Every join request
    /// must then go through [`ExpectedCluster::exchange`].
    #[must_use]
    pub const fn expected_cluster(&self) -> Option<ExpectedCluster> {
        self.expected
    }

    /// Returns the form that the daemon seals and stores until the module has joined.
    #[must_use]
    pub fn export(&self) -> Secret {
        let mut writer = Writer::new(DOMAIN);
        writer.fixed(self.this.id.as_bytes());
        self.own.encode(&mut writer);
        ExpectedCluster::encode(self.expected, &mut writer);
        Secret::from_vec(writer.finish())
    }

    /// Reads the stored form. The stored id replaces the one in `this`.
    ///
    /// # Errors
    /// [`CanonicalError`] if it is corrupt.
    pub fn import(bytes: &[u8], this: ThisHsm) -> Result<Self, CanonicalError> {
        let mut reader = CanonicalReader::new(bytes, DOMAIN)?;
        let id = HsmId::from_bytes(reader.fixed()?);
        let own = HsmKeys::decode(&mut reader)?;
        let expected = ExpectedCluster::decode(&mut reader)?;
        reader.finish()?;
        Ok(Self { this: ThisHsm { id, ..this }, own, expected })
    }

    /// Returns the HSM's id.
    #[must_use]
    pub const fn id(&self) -> HsmId {
        self.this.id
    }

    /// Returns the identity key (PKCS#8) for TLS connections to peers.
    #[must_use]
    pub const fn identity(&self) -> &Secret {
        self.own.identity()
    }

    /// Builds the signed join request.
    ///
    /// # Errors
    /// [`StartError::Cryptography`].
    pub fn request(&self) -> Result<JoinRequest, StartError> {
        request(&self.this, &self.own)
    }

    /// Returns the join request, and the digest to which the TPM quote for `challenge` must be bound.
    ///
    /// # Errors
    /// [`StartError::Cryptography`].
    pub fn challenged(&self, challenge: &Challenge) -> Result<(JoinRequest, [u8; 32]), StartError> {
        let request = self.request()?;
        let bound = digest::sha256(&[&statements::attestation(&request, &challenge.nonce)]);
        Ok((request, bound))
    }

    /// Decrypts a member's handover, and returns the secrets and the members.
    ///
    /// # Errors
    /// [`Error::Malformed`] if it is corrupt or meant for another HSM.
    pub fn take(&self, handover: &Handover) -> Result<(Secrets, Vec<MemberAddress>), Error> {
        self.read(handover).ok_or(Error::Malformed)
    }

    fn read(&self, handover: &Handover) -> Option<(Secrets, Vec<MemberAddress>)> {
        let cluster = ClusterId::from_bytes(handover.cluster.as_slice().try_into().ok()?);
        let incarnation = Incarnation::from_bytes(handover.incarnation.as_slice().try_into().ok()?);
        let giver = HsmId::from_bytes(handover.giver.as_slice().try_into().ok()?);

        let request = self.request().ok()?;
        let context = statements::handover(cluster, incarnation, giver, &request);
        let receiving = self.own.receiving_key().ok()?;
        let opened = receiving.open(&context, &handover.sealed).ok()?;

        let mut reader = CanonicalReader::new(opened.expose(), HANDOVER_DOMAIN).ok()?;
        let node = reader.u64().ok()?;
        let own = self.own.duplicate();
        let shared = reader.bytes().ok()?;
        let secrets =
            Secrets::from_shared((cluster, incarnation), (self.this.id, node), own, shared);

        let mut members = Vec::new();
        for _ in 0..reader.u64().ok()? {
            members.push(MemberAddress {
                node: reader.u64().ok()?,
                peer_address: String::from_utf8(reader.bytes().ok()?.to_vec()).ok()?,
                identity: reader.fixed().ok()?,
                witness: false,
            });
        }
        reader.finish().ok()?;
        Some((secrets.ok()?, members))
    }
}
