//! One HSM's address, connections and [maintenance](crate::maintenance) state.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use casemate_protocol::Error;
use casemate_protocol::messages::Member;

use crate::error::AttemptError;
use crate::link::Link;
use crate::sync::lock;
use crate::task::Maintenance;

/// The most connections from one client to one HSM.
const LINKS_MAX: usize = 16;

/// How long a client opens no further connection after the HSM refused one.
const SATURATED_FOR: Duration = Duration::from_secs(10);

/// One HSM, or an unused index.
#[derive(Default)]
pub(crate) struct Endpoint {
    connections: Mutex<Connections>,
    /// Held by the thread that maintains this HSM.
    pub(crate) maintenance: Mutex<Maintenance>,
}

#[derive(Default)]
struct Connections {
    /// `host:port`; empty if the index is unused.
    address: String,
    /// Whether the address comes from the configuration.
    configured: bool,
    /// The HSM's id; empty until its first hello.
    hsm: Vec<u8>,
    links: Vec<Arc<Link>>,
    saturated_until: Option<Instant>,
    /// Why the last attempt to reach it failed.
    failure: Option<AttemptError>,
    /// Whether its outage has been logged.
    outage_logged: bool,
    /// When this client last closed the connections itself.
    dropped: Option<Instant>,
}

/// The state of an HSM's connections, from which maintenance picks its next task.
pub(crate) struct LinkSummary {
    /// A usable connection.
    pub(crate) link: Option<Arc<Link>>,
    /// A connection that lacks the client's login, or must renew it.
    pub(crate) log_in: Option<Arc<Link>>,
    /// The number of open connections.
    pub(crate) links: usize,
    /// The number that the HSM can use in parallel.
    pub(crate) wanted: usize,
    /// Whether no further connection may be opened for now.
    pub(crate) saturated: bool,
}

impl Endpoint {
    /// Assigns this index to an address.
    pub(crate) fn take(&self, address: &str, configured: bool) {
        let address = address.to_owned();
        *lock(&self.connections) = Connections { address, configured, ..Connections::default() };
    }

    /// Returns `None` if the index is unused.
    pub(crate) fn address(&self) -> Option<String> {
        Some(lock(&self.connections).address.clone()).filter(|address| !address.is_empty())
    }

    /// Whether this is the member with the given id or address.
    pub(crate) fn is(&self, hsm: &[u8], address: &str) -> bool {
        let connections = lock(&self.connections);
        !connections.address.is_empty()
            && (connections.address == address || connections.hsm == hsm)
    }

    /// Returns a thread's connection with the given login, and whether more connections would help.
    pub(crate) fn link(
        &self,
        thread: usize,
        log_in: u64,
        waiting: u32,
        now: Instant,
    ) -> Option<(Arc<Link>, bool)> {
        let connections = lock(&self.connections);
        let links = &connections.links;
        let own = thread % links.len().max(1);
        let (before, after) = links.split_at_checked(own)?;
        let mut usable = after.iter().chain(before).enumerate();
        let (place, link) = usable.find(|(_, link)| is_usable(link, log_in))?;
        let few = links.len() < wanted(link) && waiting as usize > links.len();
        let needs_more = (few || place > 0) && !connections.is_saturated(now);
        Some((Arc::clone(link), needs_more))
    }

    pub(crate) fn add(&self, link: Arc<Link>) {
        let mut connections = lock(&self.connections);
        connections.hsm.clone_from(&link.hello().hsm);
        connections.links.push(link);
    }

    /// Closes the connections that have been silent since then. Their callers retry on another.
    pub(crate) fn close_silent(&self, since: Instant) {
        let connections = lock(&self.connections);
        connections.links.iter().filter(|it| it.heard() < since).for_each(|it| it.close());
    }

    /// Makes every connection except one renew its login now.
    pub(crate) fn renew_log_ins(&self, except: &Arc<Link>, now: Instant) {
        let connections = lock(&self.connections);
        let others = connections.links.iter().filter(|link| !Arc::ptr_eq(link, except));
        others.for_each(|link| link.set_login(link.log_in_number(), now));
    }

    /// Drops broken connections and those with another login, and describes the rest.
    pub(crate) fn summary(&self, log_in: u64, now: Instant) -> LinkSummary {
        let mut connections = lock(&self.connections);
        connections.links.retain(|link| {
            let other = link.log_in_number();
            if other != 0 && other != log_in {
                link.close();
            }
            link.is_open()
        });
        let saturated = connections.is_saturated(now);
        let links = &connections.links;
        let needs = |link: &&Arc<Link>| link.log_in_number() != log_in || link.is_due(now);
        LinkSummary {
            link: links.iter().find(|link| is_usable(link, log_in)).cloned(),
            log_in: links.iter().find(needs).cloned(),
            links: links.len(),
            wanted: links.first().map_or(1, wanted),
            saturated,
        }
    }

    /// Records that the HSM accepts no further connection for now.
    pub(crate) fn mark_saturated(&self, now: Instant) {
        lock(&self.connections).saturated_until = Some(now + SATURATED_FOR);
    }

    /// Whether this HSM is missing from a complete list of members.
    pub(crate) fn is_missing_from(&self, members: &[Member]) -> bool {
        let Connections { address, configured, hsm, .. } = &*lock(&self.connections);
        let is = |member: &Member| member.address == *address || member.hsm == *hsm;
        // A configured name that was never reached cannot be matched to a member.
        let unknown = address.is_empty() || (*configured && hsm.is_empty());
        !unknown && !members.iter().any(is)
    }

    /// Closes all connections.
    pub(crate) fn drop_links(&self) {
        self.drop_links_opened_by(Instant::now());
    }

    /// Closes the connections that were opened at `time` or earlier.
    pub(crate) fn drop_links_opened_by(&self, time: Instant) {
        let mut connections = lock(&self.connections);
        connections.failure = None;
        connections.dropped = Some(Instant::now());
        let links = Vec::from_iter(connections.links.extract_if(.., |it| it.opened() <= time));
        drop(connections);
        links.iter().for_each(|link| link.close());
    }

    /// Disconnects a removed HSM. Returns whether its index was freed, which a configured address's never is.
    pub(crate) fn forget(&self) -> bool {
        self.drop_links();
        let mut connections = lock(&self.connections);
        if !connections.configured {
            *connections = Connections::default();
        }
        !connections.configured
    }

    pub(crate) fn was_dropped_since(&self, time: Instant) -> bool {
        lock(&self.connections).dropped >= Some(time)
    }

    /// Records a failure. It is logged once, if it is a `partial_outage`.
    pub(crate) fn record_failure(&self, failure: AttemptError, partial_outage: bool) {
        let mut connections = lock(&self.connections);
        // An HSM that rejects an expired ticket is reachable.
        let is_reachable = matches!(failure, AttemptError::Refused(Error::TicketInvalid));
        if partial_outage
            && !is_reachable
            && !connections.outage_logged
            && !connections.hsm.is_empty()
        {
            connections.outage_logged = true;
            tracing::warn!(cause = %failure, "an HSM is unreachable; using the others");
        }
        connections.failure = Some(failure);
    }

    pub(crate) fn mark_healthy(&self) {
        let mut connections = lock(&self.connections);
        connections.failure = None;
        if std::mem::take(&mut connections.outage_logged) {
            tracing::info!(address = connections.address, "an HSM is reachable again");
        }
    }

    pub(crate) fn failure(&self) -> Option<AttemptError> {
        lock(&self.connections).failure.clone()
    }

    /// Explains why the HSM is unavailable, if that is known. It has an unanswered request (`silent`), or is being
    /// dialed (`tried`).
    pub(crate) fn describe_failure(&self, silent: bool, tried: bool) -> Option<String> {
        let Connections { address, links, failure, .. } = &*lock(&self.connections);
        match failure {
            _ if address.is_empty() => None,
            Some(it @ (AttemptError::Refused(_) | AttemptError::Untrusted { .. })) => {
                Some(format!("{address}: {it}"))
            }
            Some(it) => Some(it.to_string()),
            None if silent || (tried && links.is_empty()) => {
                Some(AttemptError::Late { address: address.clone() }.to_string())
            }
            None => None,
        }
    }
}

impl Connections {
    fn is_saturated(&self, now: Instant) -> bool {
        self.saturated_until.is_some_and(|until| now < until)
    }
}

fn is_usable(link: &Link, log_in: u64) -> bool {
    link.is_open() && link.log_in_number() == log_in
}

/// The number of connections through which a busy client uses all of the HSM's workers.
fn wanted(link: &Arc<Link>) -> usize {
    usize::try_from(link.hello().connections).unwrap_or(1).clamp(1, LINKS_MAX)
}
