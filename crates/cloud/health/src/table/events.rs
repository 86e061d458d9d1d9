//! Findings about the event log, the trail, and the queues of scheduled work on keys.

use super::FAILED_CALLS;
use super::continuity::has_diverged;
use crate::finding::Findings;
use crate::observation::{Events, Observation};
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::No;
use crate::row::Claim::Served;
use crate::row::section;
use crate::units::{duration, size};

/// How long an event may wait in a queue. For the trail, its delivery interval is added to this.
const EVENT_WAIT_SECONDS: i64 = 300;
const OTHER_WAIT_SECONDS: i64 = 3600;
const FREE: &str = "Free or enlarge the disk of the events directory. To have old events pruned, \
    ship them to a backup store, or set `event_log.prune_unshipped`.";
const NEED_THE_LOG: &[&str] = &["event_relay_fails", "events_not_archived"];

section! {
    "Events and queues",
    EVENT_LOG_REFUSES("event_log_refuses", Unavailable, Page("EventLogFails", "1m")) {
        summary: "The service cannot write its event log.",
        action: FREE,
        denies: &[(Served, No, "calls cannot be logged")],
        explains: &[NEED_THE_LOG, FAILED_CALLS],
    } example { "events": { "log": { "failure": "full" }, "refuses_when_full": true } }
    EVENT_LOG_FAILS("event_log_fails", Critical, Page("EventLogFails", "1m")) {
        summary: "The service cannot write its event log.",
        action: FREE,
        explains: &[NEED_THE_LOG],
    } example { "events": { "log": { "failure": "full" } } }
    EVENTS_DROPPED("events_dropped", Warning, Ticket("EventsDropped", "1m")) {
        summary: "{Some} events were dropped since the start.",
        action: "Tell those who rely on the event log. The history may still have them.",
        alert_suffix: "unless on (job, instance) increase(casemate_cloud_events_dropped_total[1h]) == 0",
    } example { "events": { "log": { "dropped": 1 } } }
    EVENT_RELAY_FAILS("event_relay_fails", Warning, Ticket("QueueBehind", "15m")) {
        summary: "Changes do not reach the event log.",
        action: "Check the database and the disk of the events directory.",
    } example { "queues": { "event_relay": 301 } }
    TRAIL_BEHIND("trail_behind", Warning, Ticket("TrailBehind", "15m")) {
        summary: "The trail is not up to date.",
        action: "Check the store that `trail.url` names, and the first service cluster.",
    } example { "events": { "trail": { "delivery": { "waiting_since": 9_699 } } } }
    TRAIL_INCOMPLETE("trail_incomplete", Warning, Ticket("EventsDropped", "1m")) {
        summary: "The trail lacks {some} events.",
        action: "Tell those who rely on the trail. The backup store has the events. A restart ends \
            this finding.",
    } example { "events": { "trail": { "delivery": { "dropped": 1 } } } }
    EVENTS_NOT_ARCHIVED("events_not_archived", Warning, Ticket("EventsNotShipped", "15m")) {
        summary: "Events are not archived.",
        action: "Check the backup store and the disk of the events directory.",
    } example { "events": { "ships": true, "archive": { "bytes": 0, "unshipped_since": 0 } } }
    EVENTS_OVER_LIMIT("events_over_limit", Warning, Ticket("DiskLow", "1h")) {
        summary: "Events take {much space}, more than their limit.",
        action: FREE,
    } example { "events": { "archive": { "bytes": 1 } } }
    QUEUE_BEHIND("queue_behind", Warning, Ticket("QueueBehind", "15m")) {
        summary: "{Scheduled changes of keys} are behind.",
        action: "Search the front ends' logs for \"KMS maintenance failed\".",
    } example { "queues": { "key_disposals": 3_601 } }
}

fn overdue(age: i64, limit: i64) -> Option<String> {
    (age > limit).then(|| format!("the oldest has waited for {}", duration(age)))
}

fn judge(seen: &Observation, found: &mut Findings) {
    if let Some(events) = &seen.events {
        judge_events(seen, events, found);
    }

    // While deletions are paused, the queues of work on keys are expected to fall behind.
    let is_paused = seen.reconciler.iter().any(|it| {
        it.deletions_suspended.is_some() || it.clock_alarm.is_some() || has_diverged(seen)
    });
    let queues = seen.queue_ages();
    for (name, age) in [
        ("Scheduled rotations and deletions", queues.key_timers),
        ("Destructions of key material", queues.key_disposals),
    ] {
        if let Some(cause) = overdue(age, OTHER_WAIT_SECONDS).filter(|_| !is_paused) {
            found.add(&QUEUE_BEHIND, &[&name]).because(Some(cause));
        }
    }
}

fn judge_events(seen: &Observation, events: &Events, found: &mut Findings) {
    let (queues, archive) = (seen.queue_ages(), &events.archive);
    let log = if events.refuses_when_full { &EVENT_LOG_REFUSES } else { &EVENT_LOG_FAILS };
    found.add_failure(log, events.log.failure.as_ref());
    if events.log.dropped > 0 {
        found.add(&EVENTS_DROPPED, &[&events.log.dropped]);
    }

    let wait = overdue(queues.event_relay, EVENT_WAIT_SECONDS);
    found.add_failure(&EVENT_RELAY_FAILS, events.relay_failure.as_ref().or(wait.as_ref()));

    if let Some(trail) = &events.trail {
        let wait = overdue(queues.trail, events.segment_seconds + EVENT_WAIT_SECONDS)
            .or_else(|| overdue(queues.trail_digests, OTHER_WAIT_SECONDS));
        found.add_failure(&TRAIL_BEHIND, trail.failure().or(wait.as_ref()));
        if trail.delivery.dropped > 0 {
            found.add(&TRAIL_INCOMPLETE, &[&trail.delivery.dropped]);
        }
    }

    let wait = overdue(queues.event_archive, OTHER_WAIT_SECONDS);
    found.add_failure(&EVENTS_NOT_ARCHIVED, archive.failure.as_ref().or(wait.as_ref()));
    if archive.bytes > events.max_bytes {
        found.add(&EVENTS_OVER_LIMIT, &[&size(archive.bytes)]);
    }
}
