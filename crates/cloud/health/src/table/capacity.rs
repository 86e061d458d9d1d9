//! The room for new keys in the service clusters.

use crate::finding::Findings;
use crate::observation::Observation;
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::NotAll;
use crate::row::Claim::Served;
use crate::row::section;

const NOTICE_PERCENT: u64 = 80;
const ADD: &str = "Add a service cluster: raise `hsms.service_clusters` in each cloud.toml, and \
    restart the front ends one by one. A pool needs a free host for each new HSM.";

section! {
    "Capacity",
    CLUSTERS_FULL("clusters_full", Critical, Page("ClustersFull", "1m")) {
        summary: "The service clusters are full, so no key can be created or rotated.",
        action: ADD,
        denies: &[(Served, NotAll, "there is no room for new keys")],
        explains: &[&["queue_behind"]],
    } example { "service_clusters": { "service-1": { "objects": 100, "objects_max": 100 } } }
    CLUSTERS_FILLING("clusters_filling", Warning, Ticket("ClustersFilling", "15m")) {
        summary: "The service clusters are {at least 80}% full.",
        action: ADD,
    } example { "service_clusters": { "service-1": { "objects": 80, "objects_max": 100 } } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    let clusters = || seen.service_clusters.values();
    let used: u64 = clusters().map(|it| it.objects.min(it.objects_max)).sum();
    let total: u64 = clusters().map(|it| it.objects_max).sum();
    let finding = match (100 * used).checked_div(total) {
        Some(100) => found.add(&CLUSTERS_FULL, &[]),
        Some(percent @ NOTICE_PERCENT..) => found.add(&CLUSTERS_FILLING, &[&percent]),
        _ => return,
    };
    finding.because(Some(format!("{} of {total} objects are free", total - used)));
}
