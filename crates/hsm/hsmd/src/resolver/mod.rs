//! Resolves peers' host names in a child process.
//!
//! The C library's resolver loads code, reads `/etc` and parses DNS replies. None of that belongs
//! in the process that holds the keys, and its sandbox forbids it. A wrong answer is harmless,
//! because a peer is authenticated by its key.
//!
//! A request is the line `NAME:PORT`. A reply is that line, a space, and either addresses
//! separated by spaces or an error message. Replies come in any order.

pub(crate) mod child;

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::unistd::User;
use tokio::sync::oneshot;

const REPLY_BYTES_MAX: u64 = 4_096;
/// How long a lookup may take before the previous answer is used.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Name {
    /// The last successful answer, which outlives a DNS outage.
    addresses: Vec<SocketAddr>,
    error: String,
    /// Not empty while a lookup is under way.
    waiting: Vec<oneshot::Sender<()>>,
    lookups: usize,
}

struct State {
    requests: Option<ChildStdin>,
    exited: bool,
    names: BTreeMap<String, Name>,
}

fn state() -> MutexGuard<'static, State> {
    static STATE: Mutex<State> =
        Mutex::new(State { requests: None, exited: false, names: BTreeMap::new() });
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A started child process. It exits when the daemon does.
pub(crate) struct Resolver(Child);

impl Resolver {
    /// Must run before any secret is read and before the sandbox closes.
    pub(crate) fn spawn(user: Option<&User>) -> Option<Self> {
        let spawn = |program| {
            let mut command = Command::new(program);
            command.arg0("casemate-hsmd").arg(child::FLAG).args(user.map(|user| &user.name));
            command.current_dir("/");
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
        };
        let spawned = std::env::current_exe().and_then(spawn);
        let warn = |error: &io::Error| tracing::warn!(%error, "cannot start the resolver process");
        spawned.inspect_err(warn).ok().map(Self)
    }

    /// Starts a thread, so it must run after the sandbox has closed.
    pub(crate) fn connect(mut self) -> io::Result<()> {
        let replies = self.0.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        state().requests = self.0.stdin.take();
        let thread = std::thread::Builder::new().name("casemate-names".to_owned());
        thread.spawn(|| read_replies(replies)).map(drop)
    }
}

fn read_replies(replies: impl Read) {
    let (mut replies, mut line) = (BufReader::new(replies), String::new());
    while replies.by_ref().take(REPLY_BYTES_MAX).read_line(&mut line).is_ok() {
        let Some((address, answer)) = parse_reply(&line) else { break };
        if let Some(name) = state().names.get_mut(address) {
            match answer {
                Ok(addresses) => name.addresses = addresses,
                Err(error) => name.error = error,
            }
            // Dropping the senders wakes the callers.
            name.waiting.clear();
        }
        line.clear();
    }
    tracing::error!("the resolver process exited");
    let mut state = state();
    (state.requests, state.exited) = (None, true);
    state.names.values_mut().for_each(|name| name.waiting.clear());
}

fn parse_reply(line: &str) -> Option<(&str, Result<Vec<SocketAddr>, String>)> {
    let (address, answer) = line.strip_suffix('\n')?.split_once(' ')?;
    let addresses: Result<_, _> = answer.split(' ').map(str::parse).collect();
    Some((address, addresses.map_err(|_not_an_address| answer.escape_debug().to_string())))
}

/// Whether names can no longer be resolved until the daemon restarts.
pub(crate) fn has_exited() -> bool {
    state().exited
}

/// Starts a lookup unless one is in progress. Returns its completion signal, and whether an earlier answer exists.
fn request(address: &str) -> (oneshot::Receiver<()>, bool) {
    let State { requests, names, .. } = &mut *state();
    let (name, (sender, done)) = (names.entry(address.to_owned()).or_default(), oneshot::channel());
    let under_way = !name.waiting.is_empty();
    let send = |pipe: &mut ChildStdin| pipe.write_all(format!("{address}\n").as_bytes()).is_ok();
    if under_way || requests.as_mut().is_some_and(send) {
        name.waiting.retain(|caller| !caller.is_closed());
        name.waiting.push(sender);
    } else {
        "the resolver process is not running".clone_into(&mut name.error);
    }
    (done, !name.addresses.is_empty())
}

/// Resolves `ip:port` or `name:port`. The addresses are rotated on each call, because one may be unresponsive.
pub(crate) async fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    if !casemate_hsm::is_valid_address(address) {
        return Err("invalid address".to_owned());
    }
    match request(address) {
        (done, true) => drop(tokio::time::timeout(REFRESH_TIMEOUT, done).await),
        (done, false) => drop(done.await),
    }
    let mut state = state();
    let name = state.names.entry(address.to_owned()).or_default();
    let first = name.lookups.checked_rem(name.addresses.len()).ok_or_else(|| name.error.clone())?;
    name.lookups = name.lookups.wrapping_add(1);
    let mut addresses = name.addresses.clone();
    addresses.rotate_left(first);
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_holds_addresses_or_a_printable_error() {
        let line = "a:1 192.0.2.1:1 [2001:db8::1]:1\n";
        assert_eq!(parse_reply(line).unwrap().1.unwrap().len(), 2);
        for length in 0..line.len() {
            assert_eq!(parse_reply(&line[..length]), None);
        }
        assert_eq!(parse_reply("a:1 not\rfound\n"), Some(("a:1", Err("not\\rfound".into()))));
        assert_eq!(parse_reply("a:1 \n"), Some(("a:1", Err(String::new()))));
    }
}
