//! Writes the run's report.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use crate::checker::Stalls;
use crate::error::Error;
use crate::evidence::Evidence;
use crate::histogram::draw;
use crate::history::OPERATIONS;
use crate::schedule::Kind;

const PAGE: &str = "cluster.md";

/// The conditions of the run.
#[derive(Debug)]
pub(crate) struct Circumstances {
    pub(crate) seed: u64,
    pub(crate) lasted: Duration,
    /// The longest scheduling delay.
    pub(crate) pause: Duration,
    pub(crate) hsms: usize,
    /// Programs and their versions.
    pub(crate) versions: Vec<String>,
}

/// The combined results of one kind of fault.
#[derive(Debug, Default)]
struct Summary {
    times: usize,
    stalls: Stalls,
    /// The longest time from healing until all HSMs were healthy.
    recovery: Duration,
}

fn summarize(evidence: &Evidence) -> BTreeMap<Kind, Summary> {
    let mut kinds: BTreeMap<Kind, Summary> = BTreeMap::new();
    for (fault, stalls) in evidence.faults.iter().zip(evidence.stalls()) {
        let kind = kinds.entry(fault.kind).or_default();
        kind.times += 1;
        kind.stalls.using = kind.stalls.using.max(stalls.using);
        kind.stalls.changing = kind.stalls.changing.max(stalls.changing);
        kind.recovery = kind.recovery.max(fault.well.saturating_sub(fault.healed));
    }
    kinds
}

/// Formats a duration with two or three significant digits.
pub(crate) fn shown(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    if seconds >= 1.0 {
        format!("{seconds:.2} s")
    } else if seconds >= 0.01 {
        format!("{:.0} ms", seconds * 1e3)
    } else {
        format!("{:.1} ms", seconds * 1e3)
    }
}

/// Returns the percentile that `of_ten_thousand` calls in 10,000 exceed.
fn all_but(sorted: &[Duration], of_ten_thousand: usize) -> Duration {
    let beyond = sorted.len() * of_ten_thousand / 10_000;
    sorted.iter().rev().nth(beyond).copied().unwrap_or_default()
}

pub(crate) fn faults_table(evidence: &Evidence) -> String {
    let mut table = String::from(
        "| fault | count | longest key use | bound | longest write | bound | healthy after |\n\
         | --- | --- | --- | --- | --- | --- | --- |\n",
    );
    for (kind, seen) in summarize(evidence) {
        let promised = kind.bounds().map(|bounds| (bounds.using, bounds.changing));
        let below = |time: Duration| format!("< {} s", time.as_secs());
        let (using, changing) = promised.map_or_else(
            || ("–".to_owned(), "–".to_owned()),
            |(using, changing)| (below(using), below(changing)),
        );
        let Stalls { using: longest, changing: longest_change } = seen.stalls;
        let (longest, longest_change) = (shown(longest), shown(longest_change));
        let (text, times, recovery) = (kind.text(), seen.times, shown(seen.recovery));
        let row = format!(
            "| {text} | {times} | {longest} | {using} | {longest_change} | {changing} | {recovery} |"
        );
        let _written = writeln!(table, "{row}").is_ok();
    }
    table
}

pub(crate) fn calls_table(evidence: &Evidence) -> String {
    let mut table = String::from(
        "| call | count | errors | p50 | p99 | p99.9 | max |\n| --- | --- | --- | --- | --- | --- | --- |\n",
    );
    let errors = evidence.errors();
    for (place, operation) in OPERATIONS.iter().enumerate() {
        let calls = evidence.calls.iter().filter(|call| call.operation == place);
        let mut took: Vec<Duration> = calls.map(|call| call.took).collect();
        if took.is_empty() {
            continue;
        }
        took.sort_unstable();
        let failed = errors.iter().filter(|call| call.operation == place).count();
        let times = [5_000, 100, 10, 0].map(|rest| shown(all_but(&took, rest))).join(" | ");
        let row = format!("| {} | {} | {failed} | {times} |", operation.text, took.len());
        let _written = writeln!(table, "{row}").is_ok();
    }
    table
}

fn verdict(evidence: &Evidence, hsms: usize) -> String {
    let (keys, wrong) = (evidence.keys, evidence.wrong.len());
    let broken = evidence.broken(Stalls::default());
    let states = if evidence.equal { "the same" } else { "**different**" };
    let mut text = format!(
        "- Acknowledged writes lost: **{wrong}**. Each of {keys} keys was looked up and used through each of {hsms} HSMs at the end; \
         no deleted key reappeared.\n\
         - Application errors while a majority was up: **{}**, in {} calls.\n\
         - State hashes of all HSMs at the end: {states}.\n",
        evidence.errors().len(),
        evidence.calls.len()
    );
    if broken.is_empty() {
        text.push_str("- No call exceeded its bound.\n");
    } else {
        text.push_str("\nViolations in this run:\n\n");
        for broken in broken {
            let _written = writeln!(text, "- {}", broken.text).is_ok();
        }
    }
    text
}

pub(crate) fn write(folder: &Path, evidence: &Evidence, how: &Circumstances) -> Result<(), Error> {
    let Circumstances { seed, lasted, pause, hsms, versions } = how;
    let faults = evidence.faults.iter().filter(|fault| fault.kind != Kind::Calm).count();
    let minutes = (lasted.as_secs() + 30) / 60;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let text = format!(
        "# Fault run of a cluster

{faults} faults in {minutes} minutes, one at a time, on {hsms} HSMs.

{}
## Faults

{}
\"Longest\" is the longest single call between the start of a fault and the start of the next. While all HSMs
are down, only durability is guaranteed. With low bandwidth or high latency no call may fail, but there is no time bound.

## Calls

{}
Latency histogram, on a logarithmic scale of four characters per factor of ten:

```text
{}```

## Method

On {cores} cores shared by HSMs and applications, with scheduling delays of up to {}, using debug builds.
The fault schedule has the seed {seed}. It ran with {}.
",
        verdict(evidence, *hsms),
        faults_table(evidence),
        calls_table(evidence),
        draw(&evidence.calls),
        shown(*pause),
        versions.join(", "),
    );
    std::fs::create_dir_all(folder).map_err(Error::io(PAGE))?;
    std::fs::write(folder.join(PAGE), text).map_err(Error::io(PAGE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_two_or_three_significant_digits() {
        for (us, text) in
            [(1_234, "1.2 ms"), (12_345, "12 ms"), (999_000, "999 ms"), (1_234_000, "1.23 s")]
        {
            assert_eq!(shown(Duration::from_micros(us)), text);
        }
    }

    #[test]
    fn percentiles_are_those_of_the_calls() {
        let sorted: Vec<Duration> = (1..=1_000).map(Duration::from_millis).collect();
        let [half, most, all] = [5_000, 100, 0].map(|rest| all_but(&sorted, rest).as_millis());
        assert_eq!((half, most, all), (500, 990, 1_000));
    }
}
