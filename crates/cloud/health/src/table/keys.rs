//! Findings about keys whose material is missing or at risk, and about custom key stores that fail.

use casemate_kms::{KeyCheck, KeysAtRisk, LocationCheck, StoreHealth};

use super::continuity::{MERGE, has_diverged};
use crate::finding::Findings;
use crate::observation::{Observation, Validity};
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::{No, NotAll, Unknown};
use crate::row::Claim::{Safe, Served};
use crate::row::Step::{self, Run};
use crate::row::section;
use crate::units::duration;

const ACKNOWLEDGE: Step = Run("check keys --acknowledge");
const MISSING: &str = "key material is missing";
const NOT_IN_ANY_BACKUP: &str = "No backup has them. Tell the owners of the keys that \
    `casemate-cloud check keys` lists, then run `casemate-cloud check keys --acknowledge`.";
const NO_RECORD: &str = "No backup has their records, so a front end has probably crashed while it \
    created them. `casemate-cloud check keys` lists them. Keep them with --acknowledge, or destroy \
    them with --release.";
const RENEW: &str =
    "Ask its owner to renew it with `casemate cluster renew-certificate --csr FILE`.";

section! {
    "Keys and key stores",
    KEY_CHECK_OVERDUE("key_check_overdue", Critical, Page("CheckOverdue", "15m")) {
        summary: "The check of the keys is overdue.",
        action: "Fix the cause, which `casemate-cloud check keys` shows too. Until then, no backup expires.",
        denies: &[(Safe, Unknown, "there is no recent check of the keys")],
    } example { "checks": { "keys": { "completed": 9_000_000 } } }
    MATERIAL_MISSING("material_missing", Critical, Page("KeyMaterialMissing", "0s")) {
        summary: "{A service cluster} lacks {some} key materials, so their keys fail.",
        action: "`casemate-cloud check keys` lists them, and `casemate-cloud restore merge` searches \
            the backups. Until then, no backup expires.",
        denies: &[(Served, NotAll, MISSING), (Safe, No, MISSING)],
        explains: &[super::FAILED_CALLS],
    } example { "checks": { "keys": { "locations": [{ "is_service": true, "missing": 1 }] } } }
    STORE_MATERIAL_MISSING("store_material_missing", Warning, Ticket("KeysDiffer", "15m")) {
        summary: "{A custom key store} lacks {some} key materials, so their keys fail.",
        action: "Tell the store's owner, who can replicate them from a clone of a backup. Then run \
            `casemate-cloud check keys --acknowledge`.",
        denies: &[(Served, NotAll, MISSING), (Safe, NotAll, MISSING)],
        by_hand: Some("let the store's owner bring the material back, or give it up"),
    } example { "checks": { "keys": { "locations": [{ "missing": 1 }] } } }
    MATERIAL_UNKNOWN("material_unknown", Warning, Ticket("KeysDiffer", "15m")) {
        summary: "{A cluster} has {some} key materials without a record.",
        action: "The database lost their records, or a front end crashed while it created them. \
            `casemate-cloud restore merge` searches the backups for the records. \
            `casemate-cloud check keys` lists the rest: keep them with --acknowledge, or destroy them \
            with --release.",
    } example { "checks": { "keys": { "locations": [{ "unknown": 1 }] } } }
    KEYS_UNCHECKED("keys_unchecked", Warning, Ticket("KeyStoreFails", "1h")) {
        summary: "The keys of {a custom key store} cannot be checked.",
        action: "Its owner must repair this custom key store, or disconnect it.",
        denies: &[(Safe, Unknown, "a custom key store cannot be checked")],
    } example { "checks": { "keys": { "locations": [{ "failure": "silent", "failed_before": true }] } } }
    KEY_STORE_DOWN("key_store_down", Critical, Page("KeyStoreDown", "5m")) {
        summary: "The custom key store {of a tenant} fails, because its HSMs do not answer.",
        action: "Check the network to the HSMs of its cluster, and bring back those that are down.",
        denies: &[(Served, NotAll, "a custom key store fails")],
        explains: &[&["keys_unchecked"]],
    } example { "key_stores": [{ "cluster": "cluster-a", "is_connected": true, "failure": "silent" }],
        "stranded": [{ "cluster": "cluster-a", "daemon": "d", "zone": "a", "address": "10.0.0.9" }] }
    KEY_STORE_FAILS("key_store_fails", Warning, Ticket("KeyStoreFails", "15m")) {
        summary: "The custom key store {of a tenant} fails.",
        action: "Tell its owner, who must correct the cause. A store that is FAILED must then be \
            disconnected and connected again.",
        denies: &[(Served, NotAll, "a custom key store fails")],
        explains: &[&["keys_unchecked"]],
    } example { "key_stores": [{ "failure": "INVALID_CREDENTIALS" }] }
    KEY_STORE_EXPIRED("key_store_certificate_expired", Warning, Ticket("KeyStoreFails", "15m")) {
        summary: "The cluster certificate of the custom key store {of a tenant} has expired.",
        action: RENEW,
        denies: &[(Served, NotAll, "a custom key store fails")],
        explains: &[&["keys_unchecked"]],
    } example { "key_stores": [{ "certificate": [0, 9_999], "failure": "expired" }] }
    KEY_STORE_EXPIRES("key_store_certificate_expires", Warning, Ticket("CertificateExpires", "1h")) {
        summary: "The cluster certificate of the custom key store {of a tenant} expires {soon}.",
        action: RENEW,
    } example { "key_stores": [{ "certificate": [0, 11_000] }] }
    XKS_PROXY_FAILS("xks_proxy_fails", Warning, Ticket("XksProxyFails", "15m")) {
        summary: "The XKS proxy {of an endpoint} fails.",
        action: "Have its owner repair it, or remove it from `addresses` in `xks_endpoints`. Calls \
            go to the endpoint's other addresses, if it has any.",
    } example { "failing_proxies": { "p": "silent" } }
    PENDING_DELETION_CALLED("pending_deletion_called", Warning, Ticket("PendingDeletionCalled", "0s")) {
        summary: "{Some} keys that wait for deletion were called in the last 24 hours.",
        action: "Tell their owners, who can cancel the deletion or stop the caller. \
            `casemate-cloud deletions status` lists the keys and their callers.",
    } example { "keys_at_risk": { "called": 2 } }
    MATERIAL_EXPIRES("material_expires", Warning, Ticket("KeyMaterialExpires", "0s")) {
        summary: "The imported material of {some} keys expires within three days.",
        action: "Tell their owners, who can import it again with a later expiry. \
            `casemate-cloud deletions status` lists the keys.",
    } example { "keys_at_risk": { "expiring": 2 } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    if let Some(checks) = &seen.checks {
        key_check(seen, &checks.keys, found);
    }
    for store in &seen.key_stores {
        key_store(seen, store, found);
    }
    for (proxy, cause) in &seen.failing_proxies {
        found.add(&XKS_PROXY_FAILS, &[proxy]).because(Some(cause));
    }

    let KeysAtRisk { called, expiring } = seen.keys_at_risk;
    for (row, count) in [(&PENDING_DELETION_CALLED, called), (&MATERIAL_EXPIRES, expiring)] {
        if count > 0 {
            found.add(row, &[&count]);
        }
    }
}

fn key_check(seen: &Observation, keys: &KeyCheck, found: &mut Findings) {
    if seen.has_settled() && !seen.has_recent_key_check() {
        found.add(&KEY_CHECK_OVERDUE, &[]).because(keys.failure.as_ref());
    }

    // An acknowledgement covers all differences at once, so it is offered only when a merge can
    // resolve none of them.
    let is_unsearched = |it: &LocationCheck| it.is_service && it.missing > it.not_found;
    let may_list = !has_diverged(seen) && !keys.locations.iter().any(is_unsearched);
    let may_have_record =
        |it: &LocationCheck| seen.backup.is_some() && it.unknown > it.unknown_searched;
    let next = if keys.locations.iter().any(may_have_record) { MERGE } else { ACKNOWLEDGE };

    for check in &keys.locations {
        let LocationCheck { location, missing, unknown, .. } = check;
        let example = check.example.as_ref().map(|arn| format!("one of them belongs to {arn}"));
        if *missing > 0 {
            let row = if check.is_service { &MATERIAL_MISSING } else { &STORE_MATERIAL_MISSING };
            let finding =
                found.add(row, &[location, missing]).because(example).about_cluster(location);
            if check.is_service && !is_unsearched(check) {
                finding.advise(NOT_IN_ANY_BACKUP);
            }
            if may_list {
                finding.then(next);
            } else if is_unsearched(check) && !has_diverged(seen) {
                finding.then(MERGE);
            }
        } else if *unknown > 0 && may_list {
            let finding = found.add(&MATERIAL_UNKNOWN, &[location, unknown]).because(example);
            if !may_have_record(check) {
                finding.advise(NO_RECORD);
            }
            finding.then(next);
        }

        if let Some(cause) = check.failure.as_ref().filter(|_| check.failed_before) {
            let store = seen.key_stores.iter().find(|it| it.id == *location);
            let cluster = store.and_then(|it| it.cluster.as_ref()).unwrap_or(location);
            found.add(&KEYS_UNCHECKED, &[location]).because(Some(cause)).about_cluster(cluster);
        }
    }
}

fn key_store(seen: &Observation, store: &StoreHealth, found: &mut Findings) {
    let StoreHealth { id, account, failure, .. } = store;
    let (name, cluster) =
        (format!("{id} of account {account}"), store.cluster.as_ref().unwrap_or(id));
    let validity = store.certificate.map(|(start, end)| Validity { start, end });
    let is_providers = seen.stranded.iter().any(|it| it.cluster == *cluster)
        || seen.reconciler.iter().flat_map(|it| &it.blocked).any(|it| it.cluster == *cluster);

    let row = match validity {
        Some(it) if it.end <= seen.time => &KEY_STORE_EXPIRED,
        _ if failure.is_some() && store.is_connected && is_providers => &KEY_STORE_DOWN,
        _ if failure.is_some() => &KEY_STORE_FAILS,
        Some(it) if it.is_due(seen.time) => {
            found.add(
                &KEY_STORE_EXPIRES,
                &[&name, &format!("in {}", duration(it.end.seconds_since(seen.time)))],
            );
            return;
        }
        _ => return,
    };

    let reason = format!("a custom key store of account {account} fails");
    found
        .add(row, &[&name])
        .because(failure.as_ref())
        .about_cluster(cluster)
        .stops_only(&reason);
}
