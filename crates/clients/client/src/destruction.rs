//! Destroys objects. For a session object, that normally takes no write and only the nearest HSM.
//!
//! That HSM commits the revocation within a second. It could fail first, while this process idles or has been killed, so
//! a second HSM gets a copy of the request, for whose reply nobody waits. Until the other HSMs have the revocation, this
//! client refuses the object itself.

use std::collections::HashSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use casemate_crypto::digest;
use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, Ask, FollowUp, ObjectReference, Request};

use crate::calls::Answered;
use crate::client::Client;
use crate::error::ClientError;
use crate::sync::lock;

/// How many of the latest destroyed objects are refused at least: more than a client destroys in a second.
const REMEMBERED: usize = 65_536;

/// A connection that has been silent for longer has missed a health check, and a firewall may have dropped it.
const SILENCE_MAX: Duration = Duration::from_secs(20);

type Fingerprint = [u8; 16];

fn fingerprint(object: &ObjectReference) -> Fingerprint {
    digest::sha256(&[&object.session]).first_chunk().copied().unwrap_or_default()
}

/// The session objects that this client has destroyed lately.
#[derive(Default)]
pub(crate) struct Destroyed(Mutex<Latest>);

#[derive(Default)]
struct Latest {
    recent: HashSet<Fingerprint>,
    earlier: HashSet<Fingerprint>,
}

impl Destroyed {
    fn insert(&self, object: &ObjectReference) {
        let fingerprint = fingerprint(object);
        let mut latest = lock(&self.0);
        if latest.recent.len() >= REMEMBERED {
            latest.earlier = std::mem::take(&mut latest.recent);
        }
        latest.recent.insert(fingerprint);
    }

    /// Whether a request names one of these objects.
    pub(crate) fn is_named_in(&self, ask: &mut Ask) -> bool {
        let references = ask.references().into_iter().flatten();
        references.filter(|object| object.number == 0).any(|object| {
            let fingerprint = fingerprint(object);
            let latest = lock(&self.0);
            latest.recent.contains(&fingerprint) || latest.earlier.contains(&fingerprint)
        })
    }
}

impl Client {
    /// Destroys an object. This client cannot use it afterwards. Every HSM in contact refuses a token object when this
    /// returns, and a session object a second later.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn destroy(&self, object: ObjectReference) -> Result<(), ClientError> {
        if object.number != 0 {
            return self.call(Ask::DestroyObject(object)).map(drop);
        }
        self.revoke(&object)?;
        self.destroyed.insert(&object);
        Ok(())
    }

    fn revoke(&self, object: &ObjectReference) -> Result<(), ClientError> {
        let discard = || self.ask(Ask::DiscardObject(object.clone()), self.config.deadline);
        let write = || self.call(Ask::DestroyObject(object.clone())).map(drop);

        let (follow_up, hsm) = match discard() {
            Ok(Answered { answer: Answer::Number(number), hsm, .. }) => {
                (FollowUp::from_number(number), hsm)
            }
            Ok(_) => return Err(ClientError::Unexpected),
            // An HSM of release 0.10 does not know the request.
            Err(ClientError::Refused(Error::UnknownRequest)) => return write(),
            Err(error) => return Err(error),
        };

        match follow_up {
            FollowUp::Nothing => Ok(()),
            FollowUp::Copy if self.send_copy(object, hsm) => Ok(()),
            FollowUp::Copy | FollowUp::Write => match write() {
                // The first HSM may have committed the revocation meanwhile. It then confirms that.
                Err(ClientError::Refused(Error::SessionKeyVoid)) => discard().map(drop),
                outcome => outcome,
            },
        }
    }

    /// Tells another HSM than `first` of a destroyed object. Returns whether the request has left.
    fn send_copy(&self, object: &ObjectReference, first: usize) -> bool {
        let link = self.hsms.choose_second(first).and_then(|hsm| self.link(hsm, Instant::now()));
        let ask = Some(Ask::DiscardObject(object.clone()));
        link.is_some_and(|link| {
            link.is_alive(SILENCE_MAX)
                && link.tell(self.next_sequence(), &Request { ask, ..Request::default() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(number: usize) -> ObjectReference {
        ObjectReference { number: 0, session: number.to_be_bytes().to_vec().into() }
    }

    #[test]
    fn the_latest_destroyed_objects_are_refused_and_older_ones_forgotten() {
        let destroyed = Destroyed::default();
        let is_refused = |number| destroyed.is_named_in(&mut Ask::ObjectSize(object(number)));
        (0..=2 * REMEMBERED).for_each(|number| destroyed.insert(&object(number)));

        assert!(is_refused(REMEMBERED) && is_refused(2 * REMEMBERED));
        assert!(!is_refused(REMEMBERED - 1) && !is_refused(2 * REMEMBERED + 1));
    }
}
