//! Checks the cluster's own state, as its HSMs report it.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use casemate_sdk::Config;
use casemate_sdk::admin::{Admin, AdminError, Health, Lifecycle, Member, Survey};

use super::finding::{Check, Finding};
use super::validity::{RENEW, lifetime};

const TROUBLESHOOT: &str = "run `casemate cluster status`; docs/operate/several-hsms.md#troubleshooting has the action for each state";

/// `listed` are all addresses of the configuration, reachable or not.
pub(super) fn examine(config: &Config, listed: &[String]) -> Vec<Finding> {
    let survey = match settled_survey(&Admin::connect(config.clone())) {
        Ok(survey) => survey,
        Err(error) => return vec![Check::Cluster.failed(error.to_string(), TROUBLESHOOT)],
    };
    let status = &survey.cluster;
    let mut findings = Vec::new();
    for (what, expiry) in [
        ("the cluster certificate", status.certificate_expiry),
        ("the customer CA", status.trust_anchor_expiry),
    ] {
        if let Ok(expiry @ 1..) = i64::try_from(expiry) {
            findings.push(lifetime(what, expiry, RENEW));
        }
    }
    if status.lifecycle == Some(Lifecycle::Initialized) {
        let fix = "the customer runs `casemate cluster activate --customer-key FILE --customer-cert FILE`";
        findings.push(Check::Cluster.failed("the cluster is not activated", fix));
        return findings;
    }
    findings.push(health(&survey));
    // Development clusters are unsealed by design.
    let notes = survey.notes.iter().filter(|_| !status.dev);
    let others = status.warnings.iter().chain(notes).filter(|text| **text != survey.reason);
    findings.extend(others.map(|text| Check::Cluster.warning(text, TROUBLESHOOT)));
    if status.backup_recipients.is_empty() {
        findings.push(Check::Cluster.warning(
            "no recovery key is named, so the cluster makes no backups for you",
            "run `casemate cluster backup-key generate` and `casemate cluster name-recipients recovery.pub --customer-key FILE --customer-cert FILE`",
        ));
    }
    let missing = unlisted(status.hsms(), listed);
    if !missing.is_empty() {
        findings.push(Check::Configuration.warning(
            format!("programs cannot start through these unlisted HSMs: {}", missing.join(", ")),
            "run `casemate cluster update-config`",
        ));
    }
    findings
}

/// Waits out an election, which is not a fault.
fn settled_survey(cluster: &Admin) -> Result<Survey, AdminError> {
    for _ in 0..3 {
        match cluster.survey() {
            Ok(survey) if survey.health != Health::ReadOnly => return Ok(survey),
            _ => std::thread::sleep(Duration::from_secs(1)),
        }
    }
    cluster.survey()
}

fn health(survey: &Survey) -> Finding {
    let Survey { health, reason, cluster, .. } = survey;
    let message = format!("the cluster is {}: {reason}", health.name());
    match health {
        Health::Ok => {
            Check::Cluster.ok(format!("the cluster is healthy; HSMs: {}", cluster.hsms().count()))
        }
        Health::Degraded => Check::Cluster.warning(message, TROUBLESHOOT),
        Health::ReadOnly => Check::Cluster
            .failed(message, "start the unreachable HSMs, or repair the network between them"),
    }
}

fn unlisted<'a>(hsms: impl Iterator<Item = &'a Member>, listed: &[String]) -> Vec<&'a str> {
    let known: Vec<SocketAddr> =
        listed.iter().flat_map(|address| address.to_socket_addrs()).flatten().collect();
    let is_unlisted =
        |address: SocketAddr| !address.ip().is_unspecified() && !known.contains(&address);
    hsms.map(|hsm| hsm.address.as_str())
        .filter(|address| address.parse().is_ok_and(is_unlisted))
        .collect()
}
