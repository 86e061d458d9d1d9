//! Findings about the certificates that the installation presents, trusts or receives from other
//! servers.

use super::machines::NO_DATABASE;
use crate::finding::{Findings, Subject};
use crate::observation::{Observation, Validity};
use crate::row::Alert::{Page, Ticket};
use crate::row::Answer::{No, Unknown};
use crate::row::Claim::Served;
use crate::row::section;
use crate::units::duration;

/// An HSM's certificate lasts 30 days and is renewed well before this much is left, so less means
/// that the renewal fails.
const HSM_NOTICE_SECONDS: i64 = 3 * 86_400;
const REPLACE: &str = "Replace `tls.certificate`, and run `systemctl reload casemate-cloud`. For a \
    generated one, see \"Front ends\" in the manual.";
const RENEWAL_FAILS: &str = "Automatic renewal fails; see the log of its HSMs.";
const RUN_PLAYBOOK: &str = "Run `ansible-playbook -i inventory.yml ansible/install.yml` on the \
    operator's machine, which renews the playbook's certificates.";
const OWN_IDENTITY: &str = "If you have set `casemate_api_identity`, renew that file beforehand.";

section! {
    "Certificates",
    // The playbook issues a machine's certificates for etcd and Patroni together with those for
    // PostgreSQL, so they expire together.
    PLAYBOOK_EXPIRED("playbook_certificates_expired", Warning, Ticket("CertificateExpires", "1m")) {
        summary: "The certificates that the playbook issued have expired.",
        action: RUN_PLAYBOOK,
        explains: &[NO_DATABASE, &["machines_lost", "no_primary", "etcd_no_majority", "machine_fault",
            "api_certificate_invalid", "api_certificate_expires", "certificate_expires"]],
    } example { "is_from_playbook": true,
        "other_certificates": { "database.sslcert": { "start": 0, "end": 9_999 } } }
    API_INVALID("api_certificate_invalid", Critical, Page("CertificateExpires", "1m")) {
        summary: "The api certificate {is not valid now}.",
        action: REPLACE,
        denies: &[(Served, No, "clients reject the API's certificate")],
    } example { "certificates": { "api": 9_999 } }
    API_EXPIRES("api_certificate_expires", Warning, Ticket("CertificateExpires", "1m")) {
        summary: "The api certificate {expires soon}.",
        action: REPLACE,
    } example { "certificates": { "api": 12_000 } }
    API_LACKS_NAME("api_certificate_lacks_name", Warning, Ticket("CertificateLacksName", "30m")) {
        summary: "The api certificate is not valid for {a configured name}.",
        action: "Replace it. See \"Front ends\" in the manual.",
        denies: &[(Served, Unknown, "the API's certificate lacks a name")],
    } example { "missing_names": ["kms.example"] }
    AUTHORITIES_DIFFER("authorities_differ", Warning, Ticket("AuthoritiesDiffer", "30m")) {
        summary: "The front ends' certificates have different CAs, so clients may reject some.",
        action: "Issue them under one CA, or copy api.pem and api-ca.crt from one front end to the \
            others. Then run `systemctl reload casemate-cloud`.",
    } example { "front_ends": { "a/1": { "authority": "another" } } }
    HSM_EXPIRED("hsm_certificate_expired", Critical, Page("HsmCertificateExpires", "5m")) {
        summary: "The {service cluster's} certificate {has expired}.",
        action: RENEWAL_FAILS,
    } example { "certificates": { "service-1": 9_999 } }
    HSM_EXPIRES("hsm_certificate_expires", Warning, Ticket("HsmCertificateExpires", "1h")) {
        summary: "The {service cluster's} certificate {expires within 3 days}.",
        action: RENEWAL_FAILS,
    } example { "certificates": { "service-1": 20_000 } }
    OTHER_EXPIRES("certificate_expires", Warning, Ticket("CertificateExpires", "1h")) {
        summary: "The certificate of {a server or a CA} {expires soon, or has expired}.",
        action: "Renew it, or ask its owner to. After you replace a file, restart the front ends.",
    } example { "other_certificates": { "backup.ca_file": { "start": 0, "end": 11_000 } } }
}

fn expiry(left: i64) -> String {
    if left > 0 { format!("expires in {}", duration(left)) } else { "has expired".into() }
}

/// Whether `name` is a database certificate that the playbook has issued. If the operator brings
/// their own database, the playbook issues only the API's certificate.
fn is_of_playbooks_database(seen: &Observation, name: &str) -> bool {
    let is_issued = name == "database.sslcert" || name.starts_with("database.host.");
    is_issued && seen.is_from_playbook && seen.database_machines.is_some()
}

fn judge_api(seen: &Observation, validity: Validity, found: &mut Findings) {
    let left = validity.end.seconds_since(seen.time);
    let finding = if left <= 0 {
        found.add(&API_INVALID, &[&expiry(left)])
    } else if validity.start > seen.time {
        found.add(&API_INVALID, &[&"is not valid yet"])
    } else if validity.is_due(seen.time) {
        found.add(&API_EXPIRES, &[&expiry(left)])
    } else {
        return;
    };

    if seen.is_from_playbook {
        finding.advise(format!("{RUN_PLAYBOOK} {OWN_IDENTITY}"));
    }
}

fn judge_others(seen: &Observation, found: &mut Findings) {
    let mut has_expired = false;
    for (name, validity) in seen.other_certificates.iter().filter(|(_, it)| it.is_due(seen.time)) {
        let finding =
            found.add(&OTHER_EXPIRES, &[name, &expiry(validity.end.seconds_since(seen.time))]);
        if is_of_playbooks_database(seen, name) {
            finding.advise(RUN_PLAYBOOK).about(Subject::Playbook);
            has_expired |= validity.end <= seen.time;
        }
    }

    if has_expired {
        found.add(&PLAYBOOK_EXPIRED, &[]).about(Subject::Playbook);
    }
}

fn judge(seen: &Observation, found: &mut Findings) {
    for (name, &end) in &seen.certificates {
        let left = end.seconds_since(seen.time);
        if name == "api" {
            judge_api(seen, Validity { start: seen.api_certificate_start, end }, found);
        } else if left < HSM_NOTICE_SECONDS {
            found.add(if left <= 0 { &HSM_EXPIRED } else { &HSM_EXPIRES }, &[name, &expiry(left)]);
        }
    }

    judge_others(seen, found);
    if !seen.missing_names.is_empty() {
        found.add(&API_LACKS_NAME, &[&seen.missing_names.join(", ")]);
    }

    let authorities = seen.authorities();
    if authorities.len() > 1 {
        let each = authorities.iter().map(|(ca, names)| format!("{ca} on {}", names.join(", ")));
        found.add(&AUTHORITIES_DIFFER, &[]).because(Some(Vec::from_iter(each).join("; ")));
    }
}
