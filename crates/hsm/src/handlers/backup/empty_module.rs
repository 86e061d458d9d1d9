//! A module without a cluster, which takes a backup: it has its own keys and nothing else, lets nobody log in and uses no key for
//! anybody.
//!
//! ```text
//! customer                                             empty module
//!   Module ────────────────────────────────────────────▶ its keys; their fingerprint is in the log of its machine
//!   opens the file's key by his own, seals it for these
//!   Restore, record after record ──────────────────────▶ checks each, then the signature on all
//!                                                        new incarnation, new masking key; this module is the one member
//! ```
//!
//! In a drill everything is the same, each key is used once inside, and at the end all of it is dropped.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use casemate_crypto::{Secret, digest};
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::provider::{Health, ListDrilled, Operation, Stage};
use casemate_protocol::messages::{
    Answer, Ask, BackupPiece, Empty, JoinRequest, JoinRequests, Reply, Restore, Restored as Report,
    decode_request,
};
use casemate_protocol::{Error, statements};

use super::drill::Tested;
use super::restoration::Restoration;
use crate::entropy::Entropy;
use crate::error::StartError;
use crate::runtime::identity::{self, ThisHsm};
use crate::sealing::secrets::{HsmKeys, Secrets};
use crate::state::State;
use crate::state::provider::is_managed;

/// A module without a cluster.
pub struct EmptyModule {
    pub(crate) this: ThisHsm,
    pub(crate) own: HsmKeys,
    request: JoinRequest,
    pub(crate) entropy: Box<dyn Entropy>,
    under_way: Mutex<UnderWay>,
    /// On a provider's HSM: the header of the only backup that the application port may unlock.
    offer: Option<Mutex<Vec<u8>>>,
}

/// One restoration at a time: who begins anew ends the one before.
#[derive(Default)]
struct UnderWay {
    restoration: Option<Restoration>,
    /// What came of the last one, for whoever did not hear it.
    ended: Option<(Vec<u8>, Report)>,
    /// Its keys, if it was the drill of a managed cluster, which the provider may list.
    tested: Tested,
}

/// What becomes of a request to an empty module.
pub struct Taken {
    /// The reply.
    pub reply: Reply,
    /// The cluster, when all of it has come.
    pub restored: Option<Box<Restored>>,
}

/// A cluster out of a backup, which is on no disk yet.
pub struct Restored {
    pub(crate) secrets: Secrets,
    pub(crate) state: State,
    pub(crate) this: ThisHsm,
    pub(crate) said: JoinRequest,
}

impl Restored {
    /// Returns the module's new secrets: to be stored before anything else.
    #[must_use]
    pub const fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Whether the cluster was made for development, on one machine.
    #[must_use]
    pub fn is_dev(&self) -> bool {
        self.state.settings().dev
    }
}

impl EmptyModule {
    /// Makes a module with keys of its own. `entropy` gives ids alone.
    ///
    /// # Errors
    /// [`StartError::Cryptography`], also if a power-on self-test fails.
    pub fn new(this: ThisHsm, entropy: Box<dyn Entropy>) -> Result<Self, StartError> {
        casemate_crypto::self_test::run()?;
        let own = HsmKeys::generate()?;
        let this = identity::named(this, &own)?;
        let request = identity::request(&this, &own)?;
        Ok(Self { this, own, request, entropy, under_way: Mutex::default(), offer: None })
    }

    /// Leaves the choice of the backup to the provider.
    #[must_use]
    pub fn hosted(self) -> Self {
        Self { offer: Some(Mutex::default()), ..self }
    }

    /// Answers a request from the provider port.
    #[must_use]
    pub fn answer_provider(&self, operation: Operation) -> Taken {
        let reply = match (operation, &self.offer) {
            (Operation::Health(_), _) => Reply::new(Answer::Health(Box::new(Health {
                stage: Stage::Empty.into(),
                identity: Some(self.request.clone()),
                ..Health::default()
            }))),
            (Operation::OfferBackup(header), Some(offer)) => {
                *offer.lock().unwrap_or_else(PoisonError::into_inner) = header;
                Reply::done()
            }
            (Operation::Restore(part), _) => match self.take(part, false) {
                Ok(taken) => return taken,
                Err(error) => Reply::error(error),
            },
            (Operation::ListDrilled(request), _) => self.list_drilled(&request),
            _ => Reply::error(Error::ClusterMissing),
        };
        Taken { reply, restored: None }
    }

    fn list_drilled(&self, request: &ListDrilled) -> Reply {
        let under_way = self.under_way.lock().unwrap_or_else(PoisonError::into_inner);
        if under_way.ended.as_ref().is_none_or(|(id, _)| *id != request.restoration) {
            return Reply::error(Error::BackupUnknown);
        }
        Reply::new(Answer::DrilledKeys(under_way.tested.page(request.after)))
    }

    /// The offered header, under the restoration id that the provider will continue.
    fn offered(&self) -> Result<BackupPiece, Error> {
        let offer = self.offer.as_ref().ok_or(Error::ClusterMissing)?;
        let record = offer.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if record.is_empty() {
            return Err(Error::ProviderOnly);
        }
        Ok(BackupPiece { backup: digest::sha256(&[&record]).to_vec(), record, last: false })
    }

    /// Returns which HSM it is.
    #[must_use]
    pub const fn id(&self) -> HsmId {
        self.this.id
    }

    /// Returns its identity key, PKCS#8.
    #[must_use]
    pub const fn identity(&self) -> &Secret {
        self.own.identity()
    }

    /// Returns what tells it from every other module: the first half of a SHA-256 over its keys, in hexadecimal. The customer compares it
    /// before he seals anything for this module.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let digest = digest::sha256(&[&statements::module(&self.request)]);
        digest.iter().take(16).map(|byte| format!("{byte:02x}")).collect()
    }

    /// Answers one request.
    #[must_use]
    pub fn answer(&self, request: Bytes) -> Taken {
        self.decide(request)
            .unwrap_or_else(|error| Taken { reply: Reply::error(error), restored: None })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "without a cluster it does nothing else")]
    fn decide(&self, request: Bytes) -> Result<Taken, Error> {
        let answered = |answer| Ok(Taken { reply: Reply::new(answer), restored: None });
        match decode_request(request)?.ask.ok_or(Error::UnknownRequest)? {
            Ask::Ping(_) => answered(Answer::Done(Empty {})),
            Ask::Module(_) => {
                let requests = vec![self.request.clone()];
                answered(Answer::JoinRequests(JoinRequests { requests }))
            }
            Ask::BackUp(_) => answered(Answer::BackupPiece(self.offered()?)),
            Ask::Restore(part) if self.offer.is_some() => {
                let unlocks_offer =
                    part.piece == 0 && !part.drill && part.record == self.offered()?.record;
                if unlocks_offer { self.take(part, false) } else { Err(Error::ProviderOnly) }
            }
            Ask::Restore(part) => {
                let drill = part.drill;
                self.take(part, drill)
            }
            _ => Err(Error::ClusterMissing),
        }
    }

    /// `drill_key` says whether the backup's key was sealed for a drill only. A provider drills with
    /// the key that it would restore with.
    fn take(&self, part: Restore, drill_key: bool) -> Result<Taken, Error> {
        let done = || Ok(Taken { reply: Reply::done(), restored: None });
        // A restoration that a panic cut short is dropped below, or refused by its signature.
        let mut under_way = self.under_way.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((id, report)) = &under_way.ended
            && *id == part.restoration
        {
            let reply = Reply::new(Answer::Restored(report.clone()));
            return Ok(Taken { reply, restored: None });
        }
        if part.piece == 0 && !part.last {
            let restoration = Some(self.begin(part, drill_key)?);
            *under_way = UnderWay { restoration, ..UnderWay::default() };
            return done();
        }
        // What is wrong in one place is refused whole: the restoration goes back only if the record was good.
        let begun = under_way.restoration.take_if(|it| it.id == part.restoration);
        let mut restoration = begun.ok_or(Error::BackupUnknown)?;
        if part.piece == 1 && self.offer.is_some() {
            // An interrupted provider starts again, and the customer's unlock still counts.
            restoration = restoration.restart();
        }
        if part.piece.checked_add(1) == Some(restoration.next) {
            // The reply to the record before was lost.
            under_way.restoration = Some(restoration);
            return done();
        }
        if part.piece != restoration.next {
            return Err(Error::BackupDamaged);
        }
        if !part.last {
            restoration.take(self, &part.record)?;
            under_way.restoration = Some(restoration);
            return done();
        }
        let drill = restoration.drill;
        let whole = restoration.finish(self, &part.record)?;
        under_way.ended = Some((part.restoration, whole.report.clone()));
        if drill && is_managed(&whole.state) {
            under_way.tested =
                Tested { objects: whole.state.objects.clone(), faulty: whole.faulty };
        }
        drop(under_way);
        let reply = Reply::new(Answer::Restored(whole.report));
        let restored = (!drill).then(|| Box::new(self.become_member(whole.secrets, whole.state)));
        Ok(Taken { reply, restored })
    }

    fn begin(&self, part: Restore, drill_key: bool) -> Result<Restoration, Error> {
        let bound = statements::restore(&digest::sha256(&[&part.record]), &self.request, drill_key);
        let key = self.own.receiving_key().and_then(|key| key.open(&bound, &part.key));
        let key = key.map_err(|_error: casemate_crypto::Error| Error::BackupDamaged)?;
        Restoration::new(part.restoration, part.drill, &part.record, key)
    }

    /// The members begin anew with this module; those that were come back as new ones.
    fn become_member(&self, secrets: Secrets, mut state: State) -> Restored {
        let node = state.members.begin_anew(self.this.id, self.request.clone());
        let (this, said) = (self.this.clone(), self.request.clone());
        Restored { secrets: secrets.at_node(node), state, this, said }
    }
}
