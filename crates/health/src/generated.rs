//! Generates the alert rules and the reference page from the table. `UPDATE=1` writes them.

use serde_json::json;

use crate::finding::fill;
use crate::table::SECTIONS;
use crate::{Alert, Row, evidence, rows};

const RULES_HEAD: &str = r#"# Alerts on the front ends of the cloud. A `page` needs action now, a `ticket` within days. See docs/operate/monitoring.md.
# Generated from crates/health/src/table.
groups:
  - name: casemate-cloud
    rules:
      - alert: CasemateCloudDown
        expr: up{job="casemate-cloud"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end does not answer.
          description: Run `casemate-cloud status` on its machine, and see `journalctl -u casemate-cloud` or the pod.
      - alert: CasemateCloudUnavailable
        expr: casemate_cloud_healthy == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end cannot serve KMS.
          description: "`casemate-cloud status` names the cause."
"#;

const PAGE_HEAD: &str = "# Findings of `casemate-cloud status`

This page is generated from `crates/health/src/table`. [Monitor](../operate/monitoring.md#status) explains the claims and the severities.
An id is stable. It is the `id` in `status --json`, and a label of `casemate_cloud_finding` and of the finding's alert. The alerts' names begin with `CasemateCloud`.

## Evidence

A claim is unknown once any of its evidence is older than this.

| id | the latest | claims | age |
| --- | --- | --- | --- |
";

fn check(path: &str, content: &str) {
    let path = format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, content).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == content, "run this test with UPDATE=1");
}

/// Its name, its route and its delay.
const fn alert(row: &Row) -> [&'static str; 3] {
    match row.alert {
        Alert::Down => ["Down", "page", "1m"],
        Alert::Unhealthy => ["Unavailable", "page", "1m"],
        Alert::Page(name, delay) => [name, "page", delay],
        Alert::Ticket(name, delay) => [name, "ticket", delay],
    }
}

fn rule(row: &Row) -> String {
    let ([name, route, delay], Row { id, action, alert_suffix, .. }) = (alert(row), row);
    let condition = format!("casemate_cloud_finding{{id=\"{id}\"}} > 0 {alert_suffix}");
    let summary = json!(fill(row.summary, &[]));
    let description = json!(format!("{action} `casemate-cloud status` has the details."));
    format!(
        "      - alert: CasemateCloud{name}
        expr: {}
        for: {delay}
        labels: {{severity: {route}, id: {id}}}
        annotations: {{summary: {summary}, description: {description}}}\n",
        condition.trim_end()
    )
}

fn line(row: &Row) -> String {
    let ([name, route, delay], Row { id, action, .. }) = (alert(row), row);
    let denies =
        row.denies.iter().map(|(claim, it, _)| format!("{}: {}", claim.name(), it.words()));
    let (summary, denies) = (fill(row.summary, &[]), Vec::from_iter(denies).join("; "));
    let severity = row.severity.name();
    format!(
        "| `{id}` | {severity} | **{summary}** {action} | {denies} | `{name}`, a {route} after {delay} |\n"
    )
}

#[test]
fn the_alert_rules_are_current() {
    let own = rows().filter(|row| matches!(row.alert, Alert::Page(..) | Alert::Ticket(..)));
    let rules = RULES_HEAD.to_owned() + &String::from_iter(own.map(rule));
    check("packaging/prometheus/casemate-cloud.rules.yml", &rules);
}

#[test]
fn the_reference_page_is_current() {
    let mut page = PAGE_HEAD.to_owned();
    for it in evidence::ALL {
        let claims = Vec::from_iter(it.claims.iter().map(|it| it.name())).join(", ");
        page += &format!("| `{}` | {} | {claims} | {} s |\n", it.id, it.what, it.age_seconds_max);
    }
    for section in SECTIONS {
        page += &format!("\n## {}\n\n", section.title);
        page += "| id | severity | finding and action | claims | alert |\n| --- | --- | --- | --- | --- |\n";
        page.extend(section.rows.iter().copied().map(line));
    }
    check("docs/reference/findings.md", &page);
}
