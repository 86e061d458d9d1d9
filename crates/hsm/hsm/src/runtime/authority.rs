//! Turns a change into a sealed command that names its author and the request that it answers.

use casemate_protocol::Error;
use casemate_protocol::identity::CommandId;
use casemate_protocol::messages::{Answer, Reply, TokenRequest};
use prost::Message as _;

use super::outcome::{Answered, Outcome, Proposal};
use super::reader::Reader;
use crate::commands::author::Author;
use crate::commands::quorum::approval::Guard;
use crate::commands::{Change, Command, Request};
use crate::entropy::{Time, random_bytes};
use crate::permissions::{Action, Asker, permits};
use crate::sealing::keyring::Keyring;

/// The means to propose a command on a caller's behalf. It owns its data, so it can move to the thread pool.
pub(crate) struct Authority {
    pub(crate) reader: Reader,
    pub(crate) author: Option<Author>,
    pub(crate) request: Option<Request>,
    pub(crate) now: Time,
}

impl Authority {
    /// Checks permissions, feature level and quorum tokens, and builds the proposal.
    pub(crate) fn propose(self, action: Action, change: Change) -> Outcome {
        self.propose_with(action, change, Answered::new)
    }

    /// Like [`Authority::propose`], with `finish` to post-process the reply.
    pub(crate) fn propose_with(
        self,
        action: Action,
        change: Change,
        finish: impl FnOnce(Reply) -> Answered + Send + 'static,
    ) -> Outcome {
        let asker = Asker::from(self.author.map(|author| author.role));
        let state = self.reader.state();
        if let Err(error) = permits(asker, action).and_then(|_| state.expect_supported(&change)) {
            return Outcome::error(error);
        }

        // Only a missing token is refused here. `apply` judges the tokens that are present, so that
        // their misuse is audited.
        let signed = self.request.as_ref().map_or(&[][..], |request| &request.approvals.signed);
        let guard = Guard::of(&change, self.author.as_ref(), &state);
        if let Some(guard) = &guard
            && let Err(error) = guard.candidates(signed)
        {
            return Outcome::Reply(Answered::new(guard.clone().refusal(error)));
        }

        // A command for two clusters may so far carry only the other cluster's token. The refusal
        // then names the token that this cluster needs.
        let finish = move |reply: Reply| {
            let unknown = Error::QuorumTokenUnknown;
            let guard = guard.filter(|_| reply.answer == Some(Answer::Error(unknown.into())));
            finish(guard.map_or(reply, |guard| guard.refusal(unknown)))
        };

        let keyring = self.reader.keyring();
        Outcome::Propose(self.seal(change, &keyring, finish))
    }

    /// Replicates a rejection as the request's reply. If an earlier attempt has taken effect, its reply is returned
    /// instead.
    pub(crate) fn refuse(self, error: Error, needed_token: Option<Box<TokenRequest>>) -> Outcome {
        let keyring = self.reader.keyring();
        let finish = |reply| Answered::new(Reply { needed_token, ..reply }).settled();
        Outcome::Propose(self.seal(Change::Refused(error), &keyring, finish))
    }

    pub(crate) fn seal(
        self,
        change: Change,
        keyring: &Keyring,
        finish: impl FnOnce(Reply) -> Answered + Send + 'static,
    ) -> Proposal {
        let revokes = change.revokes();
        let command = Command {
            id: CommandId::from_bytes(random_bytes(self.reader.entropy())),
            proposer: self.reader.this().id,
            time: self.now,
            author: self.author,
            request: self.request,
            change,
        };
        let entry = command.seal(keyring);
        let reader = self.reader;

        let finish = move |applied: Result<&[u8], Error>| {
            let reply = applied.and_then(|bytes| {
                Reply::decode(bytes).map_err(|_error: prost::DecodeError| Error::Internal)
            });
            let answered =
                finish(name_missing_token(reply.unwrap_or_else(Reply::error), &command, &reader));
            if revokes { answered.settled() } else { answered }
        };
        Proposal { entry, persist: None, finish: Box::new(finish) }
    }
}

/// Completes the refusal of a command whose quorum took effect between its proposal and `apply`.
fn name_missing_token(reply: Reply, command: &Command, reader: &Reader) -> Reply {
    let Some(Answer::Error(error)) = reply.answer else { return reply };
    let error @ (Error::QuorumRequired | Error::QuorumTokenMismatch) = error.into() else {
        return reply;
    };
    let signed = command.request.as_ref().map_or(&[][..], |request| &request.approvals.signed);
    match Guard::of(&command.change, command.author.as_ref(), &reader.state()) {
        Some(guard) if guard.candidates(signed).is_err() => {
            Reply { needed_token: guard.refusal(error).needed_token, ..reply }
        }
        _ => reply,
    }
}

impl Reader {
    /// Proposes an internal command, which has no author.
    pub(crate) fn propose_internal(
        &self,
        change: Change,
        now: Time,
        finish: impl FnOnce(Reply) -> Answered + Send + 'static,
    ) -> Outcome {
        Outcome::Propose(self.own_authority(now).seal(change, &self.keyring(), finish))
    }

    /// Builds an internal command whose reply needs no post-processing.
    pub(crate) fn internal_proposal(&self, change: Change, now: Time) -> Proposal {
        self.own_authority(now).seal(change, &self.keyring(), Answered::new)
    }

    /// Returns the authority for an internal command.
    pub(crate) fn own_authority(&self, now: Time) -> Authority {
        let now = now.max(self.state().time);
        Authority { reader: self.clone(), author: None, request: None, now }
    }

    /// Returns the authority of a login that is not attached to a connection yet.
    pub(crate) fn authority(&self, author: Author, now: Time) -> Authority {
        let now = now.max(self.state().time);
        Authority { reader: self.clone(), author: Some(author), request: None, now }
    }
}
