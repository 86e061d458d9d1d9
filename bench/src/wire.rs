//! What the scenarios ask on a bare connection ([`casemate_raw_client`]): for thousands of connections from one process, which the client
//! library rightly avoids, and for the empty call without PKCS#11.

use casemate_protocol::messages::{Answer, Ask, Empty, HsmStatus};
use casemate_raw_client::RawClient;

use crate::error::Error;

/// A connection after both hellos.
pub(crate) struct Connection(RawClient);

/// What a log-in leaves to come back with.
pub(crate) struct Ticket {
    ticket: Vec<u8>,
    secret: Vec<u8>,
}

impl Connection {
    /// Connects, and exchanges hellos.
    ///
    /// # Errors
    /// [`Error::Wire`] with what went wrong.
    pub(crate) fn open(address: &str) -> Result<Self, Error> {
        let wire = RawClient::open(address).map_err(failed)?;
        match &wire.hello.error {
            None => Ok(Self(wire)),
            Some(error) => Err(failed(format!("refused with code {}", error.code))),
        }
    }

    /// Sends the empty request and waits for its answer.
    ///
    /// # Errors
    /// [`Error::Wire`] with what went wrong.
    pub(crate) fn ping(&mut self) -> Result<(), Error> {
        match self.0.ask(Ask::Ping(Empty {})).map_err(failed)? {
            Answer::Done(_) => Ok(()),
            _ => Err(failed("a ping was not answered by Done")),
        }
    }

    /// Asks the HSM how it is.
    ///
    /// # Errors
    /// [`Error::Wire`] with what went wrong.
    pub(crate) fn status(&mut self) -> Result<HsmStatus, Error> {
        let answer = self.0.ask(Ask::Status(Empty {})).map_err(failed)?;
        let Answer::Status(status) = answer else {
            return Err(failed("a status was not answered by one"));
        };
        let this = status.hsms.into_iter().find(|hsm| hsm.this);
        this.ok_or_else(|| failed("the HSM does not know itself"))
    }

    /// Logs in by password and returns the ticket.
    ///
    /// # Errors
    /// [`Error::Wire`] with what went wrong.
    pub(crate) fn log_in(&mut self, user: &str, password: &str) -> Result<Ticket, Error> {
        ticket(self.0.log_in(user, password, 0).map_err(failed)?)
    }

    /// Logs in by ticket and returns the renewed one.
    ///
    /// # Errors
    /// [`Error::Wire`] with what went wrong.
    pub(crate) fn use_ticket(&mut self, old: &Ticket) -> Result<Ticket, Error> {
        let exporter = self.0.exporter().map_err(failed)?;
        ticket(self.0.use_ticket(&old.ticket, &old.secret, &exporter).map_err(failed)?)
    }
}

fn ticket(answer: Answer) -> Result<Ticket, Error> {
    match answer {
        Answer::LoggedIn(it) => Ok(Ticket { ticket: it.ticket, secret: it.secret }),
        Answer::Error(error) => Err(failed(format!("log-in refused, code {}", error.code))),
        _ => Err(failed("a log-in was answered by something else")),
    }
}

fn failed(cause: impl ToString) -> Error {
    Error::Wire(cause.to_string())
}
