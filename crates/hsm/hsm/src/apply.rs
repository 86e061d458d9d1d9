//! The Raft state machine: applying a log entry is the only way to change replicated state.
//!
//! Invariant: HSMs that have applied the same entries hold the same state, and no write takes effect on the strength of
//! a stale check. `apply` decides without a clock, randomness or I/O, because times and random values travel in the
//! command. It unseals the command and repeats authorization and validation against the state at that index, because
//! the proposer may have been lagging. An entry that does not unseal changes only the index and the head. A rejected
//! command has no effect on users, objects or settings, but may advance the time, be audited, and be remembered for
//! retries.

use std::io;
use std::mem::take;
use std::sync::Arc;

use casemate_crypto::digest;
use casemate_protocol::Error;
use casemate_protocol::identity::{HsmId, LogIndex};
use casemate_protocol::messages::{Answer, Empty, Reply};
use prost::Message;

use crate::commands::audit_entry::Draft;
use crate::commands::author::{Author, Provenance};
use crate::commands::objects::complete_answer;
use crate::commands::quorum::approval::Approvals;
use crate::commands::{Change, Command, OpenedCommand, audit_export, certificate, recipients};
use crate::commands::{mtls, provider, restriction, zeroize};
use crate::limits;
use crate::permissions::{Action, Asker, permits};
use crate::runtime::reader::Reader;
use crate::runtime::shared::{Published, Shared};
use crate::sealing::SealError;
use crate::sealing::keyring::Keyring;
use crate::state::State;
use crate::state::features::Feature;
use crate::state::masking::Renewed;
use crate::state::snapshot::{Chunks, InstallError, SnapshotChunks, read_snapshot};
use crate::validator::Validator;

/// The write side of the module, driven by the replicated log.
pub struct Applier {
    pub(crate) state: State,
    pub(crate) shared: Arc<Shared>,
    /// The number of entries that could not be unsealed or decoded.
    unreadable: u64,
    /// Whether a newer version wrote one of those entries.
    met_newer: bool,
    /// A rotated masking key, held back until the state that contains the rotation is published.
    renewed: Option<Renewed>,
    /// Injected bug for tests: skips the checks of proposer and author.
    #[cfg(test)]
    pub(crate) skips_author_checks: bool,
    /// Injected bug for the simulation: disables the deduplication of retries.
    #[cfg(feature = "testing")]
    pub forgets_requests: bool,
}

impl Applier {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            state: State::default(),
            shared,
            unreadable: 0,
            met_newer: false,
            renewed: None,
            #[cfg(test)]
            skips_author_checks: false,
            #[cfg(feature = "testing")]
            forgets_requests: false,
        }
    }

    /// Applies one entry, and returns the encoded reply for its proposer.
    ///
    /// # Panics
    /// If `index` is not greater than the last applied index: stopping is safer than applying a log that went
    /// backwards.
    pub fn apply(&mut self, index: u64, entry: &[u8]) -> Vec<u8> {
        assert!(index > self.state.index.0, "the log never goes back");

        // The index and the head advance for every entry, even for an entry that does not unseal.
        self.state.objects.journal.advance(self.state.index, &self.state.head, LogIndex(index));
        self.state.head = digest::sha256(&[&self.state.head, &index.to_be_bytes(), entry]);
        self.state.index = LogIndex(index);

        let opened = Command::open(&self.keyring(), entry)
            .or_else(|error| self.open_activation(entry).ok_or(error));
        let answer = match opened {
            Ok(opened) => self.decide(opened),
            Err(error) => {
                self.met_newer |= error == SealError::Newer;
                self.unreadable = self.unreadable.saturating_add(1);
                Err(Error::Internal)
            }
        };

        match answer {
            Ok(Decided::Fresh(answer)) => Reply::new(answer).encode_to_vec(),
            Ok(Decided::Duplicate(reply)) => reply,
            Err(error) => Reply::error(error).encode_to_vec(),
        }
    }

    /// Unseals the activation command, which is sealed under the keys that it introduces, and switches to those keys.
    fn open_activation(&mut self, entry: &[u8]) -> Option<OpenedCommand> {
        let activation = self.shared.activation()?;
        let opened = Command::open(&activation.keyring, entry).ok()?;
        self.renewed = Some(activation.clone());
        Some(opened)
    }

    fn keyring(&self) -> Arc<Keyring> {
        let renewed = self.renewed.as_ref().map(|renewed| Arc::clone(&renewed.keyring));
        renewed.unwrap_or_else(|| self.shared.keyring())
    }

    /// Checks an unsealed command, applies its change, audits the result and remembers the reply.
    fn decide(&mut self, opened: OpenedCommand) -> Result<Decided, Error> {
        let OpenedCommand { mut command, masking_version } = opened;
        let now = self.state.time;

        // A command that fails one of these checks is neither audited nor remembered.
        if !self.state.masking.accepts_command(masking_version) {
            return Err(Error::IndexAhead(0));
        }
        self.expect_member(command.proposer)?;
        // A command may answer only a request of its own author.
        let user = command.author.map(|author| author.user);
        if command.request.as_ref().is_some_and(|request| Some(request.id.user) != user) {
            return Err(Error::Internal);
        }
        if command.time.after_ms(limits::RETRY_WINDOW_MS) < now {
            return Err(Error::RequestTooOld);
        }

        // A duplicate gets the remembered reply, and is not applied again.
        if let Some(request) = &command.request
            && let Some(reply) = self.state.window.look_up(&request.id, &request.digest)?
        {
            return Ok(Decided::Duplicate(reply.to_vec()));
        }
        let id = command.id;
        let created = command.time;
        if command.request.is_none()
            && self.state.supports(Feature::InternalDeduplication)
            && let Some(reply) = self.state.internal_commands.look_up(created, id)?
        {
            return Ok(Decided::Duplicate(reply.to_vec()));
        }

        // The time advances before the author is checked, because the check compares grace periods
        // with the time.
        self.state.time = now.max(command.time);
        if self.state.supports(Feature::NewMaskingKey) {
            self.state.masking.min_command_version = masking_version;
        }
        let author = command.author;
        self.authorize(author.as_ref())?;

        // The audit entry is drafted first, because the change may delete what the entry names.
        let time = self.state.time;
        let rest = command.request.as_mut().and_then(|request| request.rest.take());
        let draft = Draft::of(&command.change, author.as_ref(), &self.state);
        let approvals = command.request.as_mut().map(|request| take(&mut request.approvals));
        let from = Provenance { author: author.as_ref(), proposer: command.proposer };
        let (result, approvers) = self.approved_change(command.change, from, approvals);
        self.audit(draft, &result, command.proposer, &approvers);
        let result = result.map(|created| complete_answer(rest, created));

        #[cfg(feature = "testing")]
        if self.forgets_requests {
            return result.map(Decided::Fresh);
        }

        // Rejections are remembered too, so that a retry gets the same error.
        let reply = match &result {
            Ok(answer) => Reply::new(answer.clone()),
            Err(error) => Reply::error(*error),
        };
        let reply = reply.encode_to_vec();
        let conflicted = matches!(result, Err(Error::Busy(_)));
        match command.request {
            // A write conflict is not remembered: the retry starts from the newer state and may succeed.
            Some(_) if conflicted && self.state.supports(Feature::RetryableConflicts) => {}
            Some(request) => self.state.window.remember(request.id, request.digest, reply, time),
            None if self.state.supports(Feature::InternalDeduplication) => {
                self.state.internal_commands.remember(created, id, reply, time);
            }
            None => {}
        }

        self.state.window.forget_before(time);
        self.state.forget_log_ins();
        result.map(Decided::Fresh)
    }

    /// Applies a change if its quorums are satisfied, then spends their tokens. Also returns each quorum's approvers.
    fn approved_change(
        &mut self,
        change: Change,
        Provenance { author, proposer }: Provenance<'_>,
        approvals: Option<Approvals>,
    ) -> (Result<Answer, Error>, Vec<String>) {
        let checked = approvals.unwrap_or_default().check(&self.state, &change, author);
        let applied =
            checked.and_then(|tokens| Ok((self.change(change, author, proposer)?, tokens)));

        match applied {
            Ok((answer, tokens)) => {
                let approvers = tokens.into_iter().map(|token| token.spend(&mut self.state));
                (Ok(answer), approvers.collect())
            }
            Err(error) => (Err(error), Vec::new()),
        }
    }

    /// Adds a change's result to the audit log. A write conflict is skipped, because the client retries it.
    fn audit(
        &mut self,
        draft: Option<Draft>,
        result: &Result<Answer, Error>,
        proposer: HsmId,
        approvers: &[String],
    ) {
        let conflicted = matches!(result, Err(Error::Busy(_)));
        if let Some(draft) = draft.filter(|_| !conflicted && self.state.supports(Feature::AuditLog))
        {
            let mut entry = draft.end(result, &self.state, proposer);
            entry.target.extend(approvers.iter().map(|names| format!("; approved by {names}")));
            if entry.is_login() && self.state.supports(Feature::AuditRetention) {
                self.state.login_log.add(entry);
            } else {
                self.state.audit.add(entry);
            }
        }
    }

    /// Checks that the proposer is a member: a removed HSM can seal valid commands until the masking key is rotated.
    fn expect_member(&self, proposer: HsmId) -> Result<(), Error> {
        #[cfg(test)]
        if self.skips_author_checks {
            return Ok(());
        }
        let first = self.state.cluster.is_none();
        let member = first || self.state.members.hsms().any(|hsm| hsm.id == proposer);
        if member { Ok(()) } else { Err(Error::HsmRemoved) }
    }

    /// Checks that the author's login has not been revoked, by logout or a change to the user, since the proposal.
    fn authorize(&self, author: Option<&Author>) -> Result<(), Error> {
        #[cfg(test)]
        if self.skips_author_checks {
            return Ok(());
        }
        let Some(author) = author else { return Ok(()) };

        let user = self.state.users.get(author.user).ok_or(Error::TicketInvalid)?;
        let kept = &self.state.kept_log_ins;
        let same = self.state.has_password_of(user, author.epoch, self.state.time)
            || kept.is_in_grace_period(author.user, author.log_in, self.state.time);
        let valid = same && user.role == author.role && !self.state.is_revoked(author.log_in);
        if valid { Ok(()) } else { Err(Error::TicketInvalid) }
    }

    /// Checks the feature level, the provider's hold on the cluster and the author's restriction,
    /// and then passes the change to its module.
    fn change(
        &mut self,
        change: Change,
        author: Option<&Author>,
        proposer: HsmId,
    ) -> Result<Answer, Error> {
        self.state.expect_supported(&change)?;
        provider::expect_open(&self.state, &change, author.is_some())?;
        restriction::check(&self.state, &change, author)?;

        match change {
            Change::Lifecycle(change) => {
                let keyring = self.keyring();
                let incarnation = self.shared.secrets().incarnation();
                change.apply(&mut self.state, (&keyring, incarnation), author)
            }
            Change::User(change) => change.apply(&mut self.state, author),
            Change::Member(change) => {
                let incarnation = self.shared.secrets().incarnation();
                change.apply(&mut self.state, Provenance { author, proposer }, incarnation)
            }
            Change::Masking(change) => {
                let answer = change.apply(&mut self.state, Provenance { author, proposer })?;
                self.adopt_masking_key();
                Ok(answer)
            }
            Change::Mtls(change) => mtls::apply(&mut self.state, author, change),
            Change::Zeroize => zeroize::apply(&mut self.state, author),
            Change::Replica(change) => {
                let keyring = self.keyring();
                change.apply(&mut self.state, &keyring, author)
            }
            Change::Recipients(request) => {
                let incarnation = self.shared.secrets().incarnation();
                recipients::apply(&mut self.state, author, *request, incarnation)
            }
            Change::Provider(change) => {
                provider::apply(&mut self.state, *change, self.shared.secrets().incarnation())
            }
            Change::Certificate(request) => {
                let incarnation = self.shared.secrets().incarnation();
                certificate::apply(&mut self.state, author, &request, incarnation)
            }
            Change::AuditExported(export) => audit_export::apply(&mut self.state, author, export),
            Change::Quorum(change) => change.apply(&mut self.state, author),
            Change::Custody(change) => change.apply(&mut self.state, author),
            Change::Refused(error) => Err(error),
            Change::UsageCounters(counters) => counters.apply(&mut self.state, author, proposer),
            Change::Discarded(objects) => objects.apply(&mut self.state, author),
            Change::LogOut { log_in, until } => {
                let author = author.ok_or(Error::LogInRequired)?;
                permits(Asker::from(Some(author.role)), Action::LogOut)?;
                if author.log_in != log_in {
                    return Err(Error::RoleRefused);
                }

                // Another connection may hold a more recently renewed ticket of the same login.
                let outlasts = self.state.time.after_ms(limits::REVOCATION_MS);
                self.state.revoke(log_in, until.max(outlasts));
                Ok(Answer::Done(Empty {}))
            }
            Change::Objects(command) => {
                let author = author.ok_or(Error::LogInRequired)?;
                command.apply(&mut self.state, author)
            }
        }
    }

    /// Switches to the masking key of the last rotation. No later entry can be unsealed without
    /// that key.
    fn adopt_masking_key(&mut self) {
        let Some((_, renewal)) = &self.state.masking.last else { return };
        if self.keyring().root_version == renewal.version {
            return;
        }

        let secrets = self.renewed.as_ref().map(|renewed| Arc::clone(&renewed.secrets));
        let secrets = secrets.unwrap_or_else(|| self.shared.secrets());
        match Renewed::by(renewal, &secrets) {
            Some(renewed) => self.renewed = Some(renewed),
            None => self.unreadable = self.unreadable.saturating_add(1),
        }
    }

    /// Returns how many entries could not be read since startup. The caller must stop applying once this is not zero:
    /// the module would otherwise serve as if a committed write had never happened.
    #[must_use]
    pub const fn unreadable(&self) -> u64 {
        self.unreadable
    }

    /// Whether an entry could not be read because it has a newer version's format.
    #[must_use]
    pub const fn met_newer(&self) -> bool {
        self.met_newer
    }

    /// Returns the state's feature level. A version that does not support this level must not read the stored state.
    #[must_use]
    pub const fn feature_level(&self) -> u32 {
        self.state.level
    }

    /// Whether a rotation of the masking key is pending.
    #[must_use]
    pub const fn wants_masking_key(&self) -> bool {
        self.state.masking.wanted
    }

    /// Whether a new masking key was received. Readers use it after the next [`Applier::publish`].
    #[must_use]
    pub const fn has_new_masking_key(&self) -> bool {
        self.renewed.is_some()
    }

    /// Makes the applied state visible to readers. Call it after each batch of entries.
    pub fn publish(&mut self) {
        self.shared.publish(self.state.clone(), self.renewed.take());
    }

    /// Returns the index of the last applied entry.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.state.index.0
    }

    /// Returns the head of the hash chain over all applied entries.
    #[must_use]
    pub const fn head(&self) -> [u8; 32] {
        self.state.head
    }

    /// Takes a cheap snapshot, which can be written out while applying continues. Each call of the returned function
    /// restarts at the first chunk.
    pub fn snapshot(&self) -> Box<SnapshotChunks> {
        let state = self.state.clone();
        let keyring = self.keyring();
        Box::new(move || {
            // The first chunk carries the masking key that unseals the others.
            let renewal = state.masking.last.as_ref().map(|(_, renewal)| renewal.front());
            let chunks = Chunks::new(state.clone(), Arc::clone(&keyring));
            Box::new(renewal.into_iter().chain(chunks))
        })
    }

    /// Replaces the state with a snapshot.
    ///
    /// # Errors
    /// [`InstallError`]. The state is then unchanged.
    pub fn install(
        &mut self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
    ) -> Result<(), InstallError> {
        let (state, renewed) =
            read_snapshot(self.shared.keyring(), &self.shared.secrets(), chunks)?;
        self.state = state;
        self.renewed = renewed;
        self.publish();
        Ok(())
    }

    /// Returns a validator for entries and snapshots that come from peers.
    #[must_use]
    pub fn validator(&self) -> Validator {
        Validator::new(Arc::clone(&self.shared))
    }
}

impl Reader {
    /// Registers a callback that returns an applied index and the entries after it in this HSM's log. A backup without
    /// a majority includes those entries, because the leader may have acknowledged them.
    pub fn ask_unapplied(&self, ask: impl Fn() -> (u64, Vec<Arc<[u8]>>) + Send + Sync + 'static) {
        let log_end = move |shared: &Arc<Shared>| {
            let (after, entries) = ask();
            apply_to_copy(shared, after, &entries)
        };
        let _first = self.shared().log_end.set(Box::new(log_end)).is_ok();
    }
}

/// Applies the entries that follow the index `after` to a copy of the published state.
fn apply_to_copy(shared: &Arc<Shared>, after: u64, entries: &[Arc<[u8]>]) -> (Arc<Published>, u64) {
    let mut copy = shared.state.load_full();
    let applied = copy.state.index.0;
    let known = applied.checked_sub(after).and_then(|known| usize::try_from(known).ok());
    let keyring = Arc::clone(&copy.keyring);
    let secrets = Arc::clone(&copy.secrets);

    let mut applier = Applier {
        state: State::clone(&copy.state),
        renewed: Some(Renewed { secrets, keyring }),
        ..Applier::new(Arc::clone(shared))
    };

    for entry in entries.iter().skip(known.unwrap_or(usize::MAX)) {
        applier.apply(applier.index().saturating_add(1), entry);
        let Some(Renewed { secrets, keyring }) = applier.renewed.clone() else { break };
        if applier.unreadable > 0 {
            break;
        }
        let state = Arc::new(applier.state.clone());
        copy = Arc::new(Published { state, token: Vec::new(), keyring, secrets });
    }

    let unapplied = copy.state.index.0.saturating_sub(applied);
    (copy, unapplied)
}

/// The outcome of a command: the answer to a new command, or the encoded reply that a duplicate got
/// the first time.
enum Decided {
    Fresh(Answer),
    Duplicate(Vec<u8>),
}
