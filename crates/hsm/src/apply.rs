//! Applying the log: the only way in which state changes, the same on every HSM.
//!
//! `apply` has no clock, no luck and no I/O: whatever is random or timed is in the command. It opens the
//! sealed command and decides *again* on the state at that index, by the same table: the check before the
//! log was a courtesy, perhaps of an HSM that was behind. What does not open, or is refused, changes
//! nothing but the index and the head.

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
use crate::commands::objects::whole;
use crate::commands::quorum::approval::Approvals;
use crate::commands::{Change, Command, OpenedCommand, audit_export, certificate, recipients};
use crate::commands::{mtls, provider, zeroize};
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

/// The face of the module that the log drives.
pub struct Applier {
    pub(crate) state: State,
    pub(crate) shared: Arc<Shared>,
    /// Entries that did not open.
    unreadable: u64,
    /// Whether one of them was of a newer version.
    met_newer: bool,
    /// A new masking key, until it is shown to the readers together with the state that has it.
    renewed: Option<Renewed>,
    /// The planted fault of the tests: authors are believed to be who they were.
    #[cfg(test)]
    pub(crate) believes_authors: bool,
    /// The planted bug of the simulation: a request that comes again is a new one.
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
            believes_authors: false,
            #[cfg(feature = "testing")]
            forgets_requests: false,
        }
    }

    /// Applies one entry, and returns the encoded reply for the one who proposed it.
    ///
    /// # Panics
    /// If the index is not larger than the last: the log never goes back, and a module that is told so is safer dead.
    pub fn apply(&mut self, index: u64, entry: &[u8]) -> Vec<u8> {
        assert!(index > self.state.index.0, "the log never goes back");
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
            Ok(Decided::Before(reply)) => reply,
            Err(error) => Reply::error(error).encode_to_vec(),
        }
    }

    /// Opens the command that activates the cluster: it is sealed under the keys that it brings, which are in use from here on.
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

    fn decide(&mut self, opened: OpenedCommand) -> Result<Decided, Error> {
        let OpenedCommand { mut command, masking_version } = opened;
        let now = self.state.time;
        if !self.state.masking.takes_command(masking_version) {
            return Err(Error::IndexAhead(0));
        }
        self.expect_member(command.proposer)?;
        // The author is the one whose request it is.
        let user = command.author.map(|author| author.user);
        if command.request.as_ref().is_some_and(|request| Some(request.id.user) != user) {
            return Err(Error::Internal);
        }
        if command.time.after_ms(limits::RETRY_WINDOW_MS) < now {
            return Err(Error::RequestTooOld);
        }
        if let Some(request) = &command.request
            && let Some(reply) = self.state.window.look_up(&request.id, &request.digest)?
        {
            return Ok(Decided::Before(reply.to_vec()));
        }
        let (id, made) = (command.id, command.time);
        if command.request.is_none()
            && self.state.knows(Feature::InternalDeduplication)
            && let Some(reply) = self.state.internal_commands.look_up(made, id)?
        {
            return Ok(Decided::Before(reply.to_vec()));
        }
        self.state.time = now.max(command.time);
        if self.state.knows(Feature::NewMaskingKey) {
            self.state.masking.seals = masking_version;
        }
        let author = command.author;
        self.authorise(author.as_ref())?;
        let time = self.state.time;
        let rest = command.request.as_mut().and_then(|request| request.rest.take());
        let draft = Draft::of(&command.change, author.as_ref(), &self.state);
        let approvals = command.request.as_mut().map(|request| take(&mut request.approvals));
        let from = Provenance { author: author.as_ref(), proposer: command.proposer };
        let (result, approvers) = self.approved_change(command.change, from, approvals);
        self.note(draft, &result, command.proposer, &approvers);
        let result = result.map(|made| whole(rest, made));
        #[cfg(feature = "testing")]
        if self.forgets_requests {
            return result.map(Decided::Fresh);
        }
        // A refusal is remembered too: the retry of a refused request is refused alike.
        let reply = match &result {
            Ok(answer) => Reply::new(answer.clone()),
            Err(error) => Reply::error(*error),
        };
        let reply = reply.encode_to_vec();
        let overtaken = matches!(result, Err(Error::Busy(_)));
        match command.request {
            // Else the retry, which goes by the newer state, would be refused as well.
            Some(_) if overtaken && self.state.knows(Feature::Overtaken) => {}
            Some(request) => self.state.window.remember(request.id, request.digest, reply, time),
            None if self.state.knows(Feature::InternalDeduplication) => {
                self.state.internal_commands.remember(made, id, reply, time);
            }
            None => {}
        }
        self.state.window.forget_before(time);
        self.state.forget_log_ins();
        result.map(Decided::Fresh)
    }

    /// Makes a change if its quorums are met, and then uses their tokens up. Also returns who approved each.
    fn approved_change(
        &mut self,
        change: Change,
        Provenance { author, proposer }: Provenance<'_>,
        approvals: Option<Approvals>,
    ) -> (Result<Answer, Error>, Vec<String>) {
        let checked = approvals.unwrap_or_default().check(&self.state, &change, author);
        match checked.and_then(|tokens| Ok((self.change(change, author, proposer)?, tokens))) {
            Ok((answer, tokens)) => {
                (Ok(answer), tokens.into_iter().map(|it| it.spend(&mut self.state)).collect())
            }
            Err(error) => (Err(error), Vec::new()),
        }
    }

    /// Enters what was done, or refused, into the audit log. What another change overtook is asked for again, and entered then.
    fn note(
        &mut self,
        draft: Option<Draft>,
        result: &Result<Answer, Error>,
        proposer: HsmId,
        approvers: &[String],
    ) {
        let overtaken = matches!(result, Err(Error::Busy(_)));
        if let Some(draft) = draft.filter(|_| !overtaken && self.state.knows(Feature::AuditLog)) {
            let mut entry = draft.end(result, &self.state, proposer);
            entry.target.extend(approvers.iter().map(|names| format!("; approved by {names}")));
            if entry.is_login() && self.state.knows(Feature::AuditRetention) {
                self.state.login_log.add(entry);
            } else {
                self.state.audit.add(entry);
            }
        }
    }

    /// Checks that a member proposed the command: one that was taken out still has the keys that seal one, until they are made anew.
    fn expect_member(&self, proposer: HsmId) -> Result<(), Error> {
        #[cfg(test)]
        if self.believes_authors {
            return Ok(());
        }
        let first = self.state.cluster.is_none();
        let member = first || self.state.members.hsms().any(|hsm| hsm.id == proposer);
        if member { Ok(()) } else { Err(Error::HsmRemoved) }
    }

    /// Checks that the one who asked is still who he was when he asked.
    fn authorise(&self, author: Option<&Author>) -> Result<(), Error> {
        #[cfg(test)]
        if self.believes_authors {
            return Ok(());
        }
        let Some(author) = author else { return Ok(()) };
        let user = self.state.users.get(author.user).ok_or(Error::TicketInvalid)?;
        let kept = &self.state.kept_log_ins;
        let same =
            user.epoch == author.epoch || kept.holds(author.user, author.log_in, self.state.time);
        let holds = same && user.role == author.role && !self.state.is_revoked(author.log_in);
        if holds { Ok(()) } else { Err(Error::TicketInvalid) }
    }

    fn change(
        &mut self,
        change: Change,
        author: Option<&Author>,
        proposer: HsmId,
    ) -> Result<Answer, Error> {
        self.state.expect_known(&change)?;
        provider::expect_open(&self.state, &change, author.is_some())?;
        match change {
            Change::Lifecycle(change) => {
                let (keyring, incarnation) = (self.keyring(), self.shared.secrets().incarnation());
                change.apply(&mut self.state, (&keyring, incarnation), author)
            }
            Change::User(change) => change.apply(&mut self.state, author),
            Change::Member(change) => {
                let incarnation = self.shared.secrets().incarnation();
                change.apply(&mut self.state, Provenance { author, proposer }, incarnation)
            }
            Change::Masking(change) => {
                let answer = change.apply(&mut self.state, Provenance { author, proposer })?;
                self.take_up_masking_key();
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
            Change::Refused(error) => Err(error),
            Change::UsageCounters(tallies) => tallies.apply(&mut self.state, author, proposer),
            Change::LogOut { log_in, until } => {
                let author = author.ok_or(Error::LogInRequired)?;
                permits(Asker::from(Some(author.role)), Action::LogOut)?;
                if author.log_in != log_in {
                    return Err(Error::RoleRefused);
                }
                // Another connection may hold a ticket that was renewed later than the one that logs out.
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

    /// Takes up the key of the last renewal. Without it nothing that follows opens.
    fn take_up_masking_key(&mut self) {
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

    /// Returns how many entries did not open since the start. The one who drives the log must not go on behind one: the module
    /// has other secrets than those under which its log was written, and would serve as if the change had never been.
    #[must_use]
    pub const fn unreadable(&self) -> u64 {
        self.unreadable
    }

    /// Whether an entry could not be read because only a newer version knows its form.
    #[must_use]
    pub const fn met_newer(&self) -> bool {
        self.met_newer
    }

    /// Returns the feature level of the state: an older version that does not know it must not read what is written of it.
    #[must_use]
    pub const fn feature_level(&self) -> u32 {
        self.state.level
    }

    /// Whether the masking key is to be made anew.
    #[must_use]
    pub const fn wants_masking_key(&self) -> bool {
        self.state.masking.wanted
    }

    /// Whether a new masking key was opened, and is in use from [`Applier::publish`] on.
    #[must_use]
    pub const fn has_new_masking_key(&self) -> bool {
        self.renewed.is_some()
    }

    /// Shows the state to the readers; called after each batch of entries.
    pub fn publish(&mut self) {
        self.shared.publish(self.state.clone(), self.renewed.take());
    }

    /// Returns the index of the last entry that was applied.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.state.index.0
    }

    /// Returns the hash over all entries that were applied, in their order.
    #[must_use]
    pub const fn head(&self) -> [u8; 32] {
        self.state.head
    }

    /// Takes a snapshot: cheap to take, and written while changes go on. Each chunk is sealed and says its
    /// number and whether it is the last, so none can be left out, added or moved. Each call of what is returned begins anew.
    #[must_use]
    pub fn snapshot(&self) -> Box<SnapshotChunks> {
        let (state, keyring) = (self.state.clone(), self.keyring());
        Box::new(move || {
            // Before all that is sealed comes the key that opens it.
            let renewal = state.masking.last.as_ref().map(|(_, renewal)| renewal.front());
            let chunks = Chunks::new(state.clone(), Arc::clone(&keyring));
            Box::new(renewal.into_iter().chain(chunks))
        })
    }

    /// Installs a snapshot in place of the state.
    ///
    /// # Errors
    /// [`InstallError`]; the state is then as before.
    pub fn install(
        &mut self,
        chunks: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
    ) -> Result<(), InstallError> {
        let (state, renewed) =
            read_snapshot(self.shared.keyring(), &self.shared.secrets(), chunks)?;
        (self.state, self.renewed) = (state, renewed);
        self.publish();
        Ok(())
    }

    /// Returns what looks at things that other modules sent.
    #[must_use]
    pub fn examiner(&self) -> Validator {
        Validator::new(Arc::clone(&self.shared))
    }
}

impl Reader {
    /// Says how to get the entries of this HSM's log that follow some applied index, with that index.
    /// A backup without a majority includes them, because the leader may have acknowledged them.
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
    let (keyring, secrets) = (Arc::clone(&copy.keyring), Arc::clone(&copy.secrets));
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

enum Decided {
    Fresh(Answer),
    Before(Vec<u8>),
}
