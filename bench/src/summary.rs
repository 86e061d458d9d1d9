//! The short table of `docs/performance.md`.

use crate::goals::GOAL_THREADS;
use crate::operation::Operation;
use crate::results::Results;
use crate::systems::Name;

/// Renders one row per operation: each system's best rate, and Casemate's latency and CPU time.
pub(crate) fn table(results: &Results) -> String {
    let systems = Name::ALL.map(Name::text).join(" | ");
    let mut lines = vec![
        format!(
            "The figures are operations per second. The last columns are Casemate's \
             median latency with one thread, and its CPU time per operation with {GOAL_THREADS}.\n"
        ),
        "<!-- chart: pkcs11 4 -->\n".to_owned(),
        format!("| operation | {systems} | latency, µs | client + HSM CPU, µs |"),
        format!("| --- |{}", " ---: |".repeat(Name::ALL.len() + 2)),
    ];
    let whole = |value: Option<f64>| value.map_or_else(|| "–".to_owned(), |it| format!("{it:.0}"));
    for operation in Operation::ALL {
        let Some(loaded) = results.get(operation, GOAL_THREADS, Name::Casemate) else { continue };
        let rates = Name::ALL.map(|name| whole(results.best_rate(operation, name))).join(" | ");
        let latency = whole(results.get(operation, 1, Name::Casemate).map(|cell| cell.p50));
        let (name, client, server) = (operation.name(), loaded.client_cpu, loaded.server_cpu);
        lines.push(format!("| {name} | {rates} | {latency} | {client:.1} + {server:.1} |"));
    }
    lines.join("\n") + "\n\n"
}
