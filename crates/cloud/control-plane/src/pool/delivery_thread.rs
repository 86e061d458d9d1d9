//! A thread that delivers messages to one host or relay. Each receiver has its own thread, so that
//! a silent receiver does not delay the others.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

/// An unchanged message is sent again after this time, because the receiver may have been rolled
/// back.
const REPETITION: Duration = Duration::from_secs(2);
/// How long a delivery may stay unconfirmed before that is reported. A restart takes less time.
const TOLERATED: Duration = Duration::from_secs(4);

/// The handle of a delivery thread. The thread ends when the handle is dropped.
pub(super) struct DeliveryThread<Message, Answer> {
    messages: SyncSender<Message>,
    results: Receiver<io::Result<Answer>>,
    sent: Option<(Message, Instant)>,
    is_busy: bool,
    answer: Answer,
    /// When the first delivery since the last success began.
    unconfirmed_since: Option<Instant>,
    error: Option<String>,
}

impl<Message: Clone + PartialEq + Send + 'static, Answer: Default + Send + 'static>
    DeliveryThread<Message, Answer>
{
    pub(super) fn start(
        mut deliver: impl FnMut(&Message) -> io::Result<Answer> + Send + 'static,
    ) -> io::Result<Self> {
        let ((messages, inbox), (outbox, results)) = (sync_channel(1), channel());
        let work = move || inbox.iter().for_each(|message| drop(outbox.send(deliver(&message))));
        std::thread::Builder::new().name("delivery".into()).spawn(work)?;

        Ok(Self {
            messages,
            results,
            sent: None,
            is_busy: false,
            answer: Answer::default(),
            unconfirmed_since: None,
            error: None,
        })
    }

    /// Hands `message` to the thread if it is new or due again, without waiting. Returns the
    /// receiver's last answer, or an error if no delivery has succeeded for a while.
    pub(super) fn offer(&mut self, message: &Message) -> Result<&Answer, String> {
        if let Ok(result) = self.results.try_recv() {
            self.is_busy = false;
            match result {
                Ok(answer) => {
                    (self.answer, self.unconfirmed_since, self.error) = (answer, None, None);
                }
                Err(error) => (self.sent, self.error) = (None, Some(error.to_string())),
            }
        }

        let is_due =
            self.sent.as_ref().is_none_or(|(it, at)| it != message || at.elapsed() >= REPETITION);
        if is_due && !self.is_busy {
            self.is_busy = self.messages.try_send(message.clone()).is_ok();
            self.sent = Some((message.clone(), Instant::now()));
            self.unconfirmed_since.get_or_insert_with(Instant::now);
        }

        if self.unconfirmed_since.is_some_and(|since| since.elapsed() > TOLERATED) {
            return Err(self.error.clone().unwrap_or_else(|| "it does not answer".into()));
        }
        Ok(&self.answer)
    }
}
