//! OpenSSL's ASYNC jobs: a job pauses while another thread waits for the HSM.
//!
//! A program may free a paused job without resuming it, and then nothing on the job's stack is dropped. So the job's
//! wait context owns the [`Mailbox`], and the stack only borrows it.

use std::ffi::{c_int, c_void};
use std::os::fd::AsRawFd as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::sync::{Arc, Mutex, Weak};

use casemate_sdk::Buffer;
use corosensei::stack::DefaultStack;
use nix::sys::eventfd::{EfdFlags, EventFd};

use super::libcrypto::Library;
use crate::account::lock;
use crate::error::{Error, Result};
use crate::workers;

/// A job's own stack has 32 KiB and no guard page, which is too little for a TLS handshake with an HSM.
const STACK_BYTES: usize = 2 << 20;

/// Its address identifies our entry in a wait context.
static KEY: u8 = 0;

/// `ASYNC_JOB` or `ASYNC_WAIT_CTX`.
type Opaque = *mut c_void;
type Cleanup = unsafe extern "C" fn(Opaque, *const u8, c_int, *const Mailbox);

/// The descriptor is readable exactly while there is an answer. It stays open as long as the wait context, because
/// HAProxy keeps it in its tables until then, and no longer, because other programs rely on its closing.
struct Mailbox {
    event: EventFd,
    latest: Mutex<Latest>,
}

/// A program can start a job with the wait context of one that it has abandoned. Requests are therefore numbered, so
/// that no job gets another's signature or plaintext.
#[derive(Default)]
struct Latest {
    number: u64,
    answer: Option<Result<Buffer>>,
}

impl Mailbox {
    /// Returns the number of a new request, which replaces the previous one.
    fn begin(&self) -> u64 {
        let mut latest = lock(&self.latest);
        drop(self.empty(&mut latest));
        latest.number += 1;
        latest.number
    }

    fn put(&self, number: u64, answer: Result<Buffer>) {
        let mut latest = lock(&self.latest);
        if latest.number != number {
            return;
        }

        latest.answer = Some(answer);
        if let Err(cause) = self.event.write(1) {
            tracing::error!(%cause, "cannot wake an ASYNC job");
        }
    }

    fn take(&self, number: u64) -> Option<Result<Buffer>> {
        let mut latest = lock(&self.latest);
        if latest.number != number {
            return Some(Err(Error::Argument("another ASYNC job has taken over the wait context")));
        }
        self.empty(&mut latest)
    }

    fn empty(&self, latest: &mut Latest) -> Option<Result<Buffer>> {
        let answer = latest.answer.take()?;
        // This fails only if the program has read the descriptor itself.
        let _events = self.event.read();
        Some(answer)
    }
}

unsafe extern "C" fn release(
    _context: Opaque,
    _key: *const u8,
    _descriptor: c_int,
    mailbox: *const Mailbox,
) {
    // SAFETY: this is the reference that `mailbox` has given to the wait context, which releases it once.
    drop(unsafe { Arc::from_raw(mailbox) });
}

macro_rules! function {
    ($library:ident, $name:literal) => {
        // SAFETY: each field of `Jobs` has its function's type.
        unsafe { $library.function($name) }?
    };
}

/// The functions of `openssl/async.h`.
pub(super) struct Jobs {
    current: extern "C" fn() -> Opaque,
    pause: extern "C" fn() -> c_int,
    wait_context: unsafe extern "C" fn(Opaque) -> Opaque,
    entry: unsafe extern "C" fn(Opaque, *const u8, &mut c_int, &mut *const Mailbox) -> c_int,
    set_entry: unsafe extern "C" fn(Opaque, *const u8, c_int, *const Mailbox, Cleanup) -> c_int,
}

impl Jobs {
    pub(super) fn of(libcrypto: Library) -> Option<Self> {
        Some(Self {
            current: function!(libcrypto, c"ASYNC_get_current_job"),
            pause: function!(libcrypto, c"ASYNC_pause_job"),
            wait_context: function!(libcrypto, c"ASYNC_get_wait_ctx"),
            entry: function!(libcrypto, c"ASYNC_WAIT_CTX_get_fd"),
            set_entry: function!(libcrypto, c"ASYNC_WAIT_CTX_set_wait_fd"),
        })
    }

    /// Runs `action` on this thread, and on a larger stack if this is a job.
    pub(super) fn with_stack<T>(&self, action: impl FnOnce() -> Result<T>) -> Result<T> {
        if (self.current)().is_null() {
            return action();
        }
        corosensei::on_stack(DefaultStack::new(STACK_BYTES)?, action)
    }

    /// Runs `request`. A job pauses meanwhile, unless the process has no thread or descriptor to spare.
    pub(super) fn wait_for(
        &self,
        request: impl Fn() -> Result<Buffer> + Send + Sync + 'static,
    ) -> Result<Buffer> {
        let job = (self.current)();
        if job.is_null() {
            return request();
        }

        let request = Arc::new(request);
        let (mailbox, number) = match self.with_stack(|| self.start(job, Arc::clone(&request))) {
            Ok(started) => started,
            Err(cause) => {
                return self.with_stack(|| {
                    tracing::warn!(%cause, "an ASYNC job cannot pause, so its thread waits for the HSM. HAProxy allows threads only with `insecure-fork-wanted`");
                    request()
                });
            }
        };
        drop(request);

        // The first pause shows the program the descriptor. A program may resume a job at any time.
        loop {
            if (self.pause)() == 0 {
                return Err(Error::System(std::io::Error::other("the ASYNC job cannot pause")));
            }
            if let Some(answer) = mailbox.take(number) {
                return answer;
            }
        }
    }

    /// Has a worker run `request`, and returns where its answer will be, and under which number.
    fn start(
        &self,
        job: Opaque,
        request: Arc<impl Fn() -> Result<Buffer> + Send + Sync + 'static>,
    ) -> Result<(&Mailbox, u64)> {
        // SAFETY: the job is the running one.
        let context = unsafe { (self.wait_context)(job) };
        if context.is_null() {
            return Err(Error::Argument("the job has no wait context"));
        }
        let existing = self.mailbox(context);
        let mailbox = existing.clone().map_or_else(new_mailbox, Ok)?;

        let address = Arc::as_ptr(&mailbox);
        let number = mailbox.begin();
        let for_worker = Arc::downgrade(&mailbox);
        workers::run(move || answer(&for_worker, number, &*request))?;

        // Only now, because HAProxy must not find a descriptor at the end that no pause has shown it.
        if existing.is_none() {
            let descriptor = mailbox.event.as_raw_fd();
            // SAFETY: the context is the running job's, and `release` takes the reference that is passed here.
            if unsafe { (self.set_entry)(context, &raw const KEY, descriptor, address, release) }
                == 0
            {
                return Err(Error::System(std::io::ErrorKind::OutOfMemory.into()));
            }
            let _owned_by_context = Arc::into_raw(mailbox);
        }
        // SAFETY: the wait context holds a reference, and no job runs after its context has been freed.
        Ok((unsafe { &*address }, number))
    }

    fn mailbox(&self, context: Opaque) -> Option<Arc<Mailbox>> {
        let (mut descriptor, mut address) = (0, ptr::null());
        // SAFETY: the context is the running job's.
        if unsafe { (self.entry)(context, &raw const KEY, &mut descriptor, &mut address) } == 0 {
            return None;
        }
        // SAFETY: the entry under our key is a reference from `Arc::into_raw`, which the context keeps.
        unsafe { Arc::increment_strong_count(address) };
        // SAFETY: this takes the reference that was just added.
        Some(unsafe { Arc::from_raw(address) })
    }
}

/// Skips `request` if the program has freed the wait context, as for a client that has left.
fn answer(mailbox: &Weak<Mailbox>, number: u64, request: impl Fn() -> Result<Buffer>) {
    if mailbox.strong_count() == 0 {
        return;
    }

    let answer = catch_unwind(AssertUnwindSafe(request)).unwrap_or(Err(Error::Panic));
    if let Some(mailbox) = mailbox.upgrade() {
        mailbox.put(number, answer);
    }
}

fn new_mailbox() -> Result<Arc<Mailbox>> {
    let event = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK);
    Ok(Arc::new(Mailbox { event: event.map_err(std::io::Error::from)?, latest: Mutex::default() }))
}
