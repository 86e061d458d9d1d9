//! What goes with a change from the request to its command: on whose behalf it is made, and for which request.

use casemate_protocol::Error;
use casemate_protocol::identity::CommandId;
use casemate_protocol::messages::{Answer, Reply, TokenRequest};
use prost::Message as _;

use super::outcome::{Answered, Outcome, Proposal};
use super::reader::Reader;
use crate::commands::author::Author;
use crate::commands::quorum::approval::Guard;
use crate::commands::{Change, Command, Request};
use crate::entropy::{Time, draw};
use crate::permissions::{Action, Asker, permits};
use crate::sealing::keyring::Keyring;

/// What seals a command on behalf of the one who asked: goes with a job to a pool.
pub(crate) struct Authority {
    pub(crate) reader: Reader,
    pub(crate) author: Option<Author>,
    pub(crate) request: Option<Request>,
    pub(crate) now: Time,
}

impl Authority {
    /// Checks the table once more and makes the proposal.
    pub(crate) fn propose(self, action: Action, change: Change) -> Outcome {
        self.propose_with(action, change, Answered::new)
    }

    /// The same, with a last word on the reply.
    pub(crate) fn propose_with(
        self,
        action: Action,
        change: Change,
        finish: impl FnOnce(Reply) -> Answered + Send + 'static,
    ) -> Outcome {
        let asker = Asker::from(self.author.map(|author| author.role));
        let state = self.reader.state();
        if let Err(error) = permits(asker, action).and_then(|_| state.expect_known(&change)) {
            return Outcome::error(error);
        }
        // Only a missing token is refused here. `apply` judges the others, so their misuse is audited.
        let signed = self.request.as_ref().map_or(&[][..], |request| &request.approvals.signed);
        let guard = Guard::of(&change, self.author.as_ref(), &state);
        if let Some(guard) = &guard
            && let Err(error) = guard.candidates(signed)
        {
            return Outcome::Reply(Answered::new(guard.clone().refusal(error)));
        }
        // A command for two clusters may have only the other one's token so far.
        let finish = move |reply: Reply| {
            let unknown = Error::QuorumTokenUnknown;
            let guard = guard.filter(|_| reply.answer == Some(Answer::Error(unknown.into())));
            finish(guard.map_or(reply, |guard| guard.refusal(unknown)))
        };
        let keyring = self.reader.keyring();
        Outcome::Propose(self.seal(change, &keyring, finish))
    }

    /// Has a refusal written into the log, as the answer to the request. If an earlier attempt took effect after all, its answer comes.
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
            id: CommandId::from_bytes(draw(self.reader.entropy())),
            proposer: self.reader.this().id,
            time: self.now,
            author: self.author,
            request: self.request,
            change,
        };
        let finish = move |applied: Result<&[u8], Error>| {
            let reply = applied.and_then(|bytes| {
                Reply::decode(bytes).map_err(|_error: prost::DecodeError| Error::Internal)
            });
            let answered = finish(reply.unwrap_or_else(Reply::error));
            if revokes { answered.settled() } else { answered }
        };
        Proposal { entry: command.seal(keyring), persist: None, finish: Box::new(finish) }
    }
}

impl Reader {
    /// Proposes what the module does by itself, on nobody's behalf.
    pub(crate) fn propose_internal(
        &self,
        change: Change,
        now: Time,
        finish: impl FnOnce(Reply) -> Answered + Send + 'static,
    ) -> Outcome {
        Outcome::Propose(self.own_authority(now).seal(change, &self.keyring(), finish))
    }

    /// Makes the proposal of what the module does by itself, whose reply nobody waits for.
    pub(crate) fn internal_proposal(&self, change: Change, now: Time) -> Proposal {
        self.own_authority(now).seal(change, &self.keyring(), Answered::new)
    }

    fn own_authority(&self, now: Time) -> Authority {
        let now = now.max(self.state().time);
        Authority { reader: self.clone(), author: None, request: None, now }
    }

    /// Returns what seals a command of an author whose log-in is no connection's yet.
    pub(crate) fn authority(&self, author: Author, now: Time) -> Authority {
        let now = now.max(self.state().time);
        Authority { reader: self.clone(), author: Some(author), request: None, now }
    }
}
