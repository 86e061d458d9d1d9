//! A run, from the first HSM to the verdict.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::Arguments;
use crate::applications::{Applications, Selection};
use crate::checker::{Finding, Stalls, is_latency_only};
use crate::cluster::Cluster;
use crate::control::control;
use crate::error::{Error, run as run_program};
use crate::evidence::Evidence;
use crate::history::now;
use crate::inject::{Injected, Testbed};
use crate::network::Network;
use crate::pauses::Pauses;
use crate::report::{self, Circumstances, calls_table, faults_table, shown};
use crate::schedule::{Kind, Schedule, main_kinds};
use crate::waiting::until;

const HSMS: u8 = 3;
const RELAY: &str = include_str!("../../faults/relay");
/// Lines of each HSM's log that are shown when the cluster does not recover.
const LAST_LINES: usize = 12;
/// The exit code of a run that only missed latency bounds, and may be repeated.
const SLOW: u8 = 3;
/// How long a run may be extended to cover the main faults, which take a minute on an idle machine.
const OVERTIME: Duration = Duration::from_secs(180);

/// Runs inside the namespaces. An error means that there is no verdict.
pub(crate) fn run(arguments: &Arguments, work: &Path) -> Result<ExitCode, Error> {
    let program = std::env::current_exe().map_err(Error::io("this program"))?;
    let programs = program.parent().unwrap_or_else(|| Path::new("."));
    let seed = arguments.seed.unwrap_or_else(|| u64::from(now().subsec_micros()));
    println!("seed {seed}: replay with --seed {seed}");
    let relay = work.join("relay");
    std::fs::write(&relay, RELAY).map_err(Error::io("the relay"))?;
    let network = Network::make(HSMS)?;
    let cluster = Cluster::make(work, programs, HSMS)?;
    let mut testbed = Testbed { network, cluster, relay };
    let outcome = observe(arguments, seed, programs, &mut testbed);
    outcome.inspect_err(|_error| show_logs(&testbed.cluster))
}

/// Runs the applications, injects the faults, and checks the results.
fn observe(
    arguments: &Arguments,
    seed: u64,
    programs: &Path,
    testbed: &mut Testbed,
) -> Result<ExitCode, Error> {
    let mut applications = Applications::start(&testbed.cluster, Selection::All)?;
    println!("{HSMS} HSMs and the applications are running");
    expect_balance(&testbed.cluster, &applications, arguments.busy)?;
    let (start, pauses) = (Instant::now(), Pauses::watch());
    let (faults, missing) = inject(arguments, seed, testbed, &mut applications)?;
    let (lasted, pause) = (start.elapsed(), pauses.longest());
    let evidence = Evidence::gather(&mut testbed.cluster, applications, faults, missing)?;
    println!("\n{}\n{}", faults_table(&evidence), calls_table(&evidence));
    if let Some(folder) = &arguments.report {
        let (versions, hsms) = (versions(programs)?, usize::from(HSMS));
        report::write(folder, &evidence, &Circumstances { seed, lasted, pause, hsms, versions })?;
    }
    let allowed = if arguments.busy { evidence.own(pause) } else { Stalls::default() };
    let broken = print_verdict(&evidence, pause, allowed);
    if !broken.is_empty() {
        return Ok(if is_latency_only(&broken) { ExitCode::from(SLOW) } else { ExitCode::FAILURE });
    }
    let overlooked = control(testbed, allowed)?;
    if overlooked.is_empty() {
        println!("the checker detected the control");
        return Ok(ExitCode::SUCCESS);
    }
    println!("BROKEN: the checker missed {}", overlooked.join(", "));
    Ok(ExitCode::FAILURE)
}

/// Fails unless a burst of signatures gives each HSM at least half of an even share. It must not cause an election
/// either, because Raft has its own threads.
fn expect_balance(cluster: &Cluster, applications: &Applications, busy: bool) -> Result<(), Error> {
    let look = || {
        until("a leader", || {
            let found = cluster.survey()?;
            let leader = found.leader().ok_or_else(|| Error::Machine("no HSM leads".to_owned()))?;
            let requests: Vec<u64> = found.hsms.iter().map(|hsm| hsm.said.requests).collect();
            Ok((requests, leader.said.term))
        })
    };
    let (before, term) = look()?;
    applications.burst(cluster)?;
    let (served, term_now) = look()?;
    let served = served.into_iter().zip(before);
    let served: Vec<u64> = served.map(|(now, before)| now.saturating_sub(before)).collect();
    println!("signatures per HSM in a burst: {served:?}");
    let least = served.iter().sum::<u64>() / u64::from(HSMS) / 2;
    if served.iter().any(|share| *share < least) {
        return Err(Error::Machine(format!("the load is not spread: {served:?}")));
    }
    // On a busy machine, an election proves nothing.
    if term_now != term && !busy {
        return Err(Error::Machine("the load made the HSMs elect another leader".to_owned()));
    }
    Ok(())
}

/// Whether to stop injecting. Without overtime, a slow machine would always skip a seed's last kind of fault.
fn is_over(elapsed: Duration, time: Duration, missing: &[Kind]) -> bool {
    let overtime = if missing.is_empty() { Duration::ZERO } else { OVERTIME };
    elapsed >= time.saturating_add(overtime)
}

/// Injects faults until the time is up. Returns them, and the main kinds that never ran.
fn inject(
    arguments: &Arguments,
    seed: u64,
    testbed: &mut Testbed,
    applications: &mut Applications,
) -> Result<(Vec<Injected>, Vec<Kind>), Error> {
    let time = Duration::try_from_secs_f64(arguments.minutes * 60.0).unwrap_or_default();
    let start = Instant::now();
    let (mut faults, mut missing) = (Vec::new(), main_kinds(&arguments.kinds));
    for planned in Schedule::new(seed, &arguments.kinds) {
        if is_over(start.elapsed(), time, &missing) {
            break;
        }
        let (target, text, lasts) = (planned.target, planned.kind.text(), planned.lasts);
        println!("{:6.1} s  {target}: {text}, for {lasts:.1?}", start.elapsed().as_secs_f64());
        let injected = testbed.inject(&planned)?;
        let recovery = injected.well.saturating_sub(injected.healed);
        println!("          it was HSM {}; healthy after {recovery:.1?}", injected.hsm);
        applications.expect_alive()?;
        missing.retain(|kind| *kind != injected.kind);
        faults.push(injected);
    }
    Ok((faults, missing))
}

fn show_logs(cluster: &Cluster) {
    for hsm in &cluster.hsms {
        let log = hsm.log();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines.iter().skip(lines.len().saturating_sub(LAST_LINES));
        println!("--- the last lines of HSM {}", hsm.number);
        last.for_each(|line| println!("{line}"));
    }
}

/// Prints the verdict, and returns the violations.
fn print_verdict(evidence: &Evidence, pause: Duration, allowed: Stalls) -> Vec<Finding> {
    let calm = evidence.calm();
    println!(
        "baseline: longest scheduling delay {}, key use {}, write {}",
        shown(pause),
        shown(calm.using),
        shown(calm.changing)
    );
    if allowed != Stalls::default() {
        let (using, changing) = (shown(allowed.using), shown(allowed.changing));
        println!("bounds are extended by {using} for key use and {changing} for writes");
    }
    let broken = evidence.broken(allowed);
    for late in evidence.broken(Stalls::default()) {
        if !broken.contains(&late) {
            println!("allowed here: {}", late.text);
        }
    }
    println!(
        "{} faults, {} calls, {} errors, {} keys, {} wrong",
        evidence.faults.len(),
        evidence.calls.len(),
        evidence.errors().len(),
        evidence.keys,
        evidence.wrong.len()
    );
    broken.iter().for_each(|finding| println!("BROKEN: {}", finding.text));
    if broken.is_empty() {
        println!("all guarantees held");
    }
    broken
}

/// Returns the versions of the programs and the kernel.
fn versions(programs: &Path) -> Result<Vec<String>, Error> {
    let first = |said: String| said.lines().next().unwrap_or_default().trim().to_owned();
    let mut own = std::process::Command::new(programs.join("casemate-hsmd"));
    let own = first(run_program(own.arg("--version"))?);
    let java = first(run_program(std::process::Command::new("java").arg("--version"))?);
    // nginx prints its version on standard error.
    let nginx = first(run_program(std::process::Command::new("sh").args(["-c", "nginx -v 2>&1"]))?);
    let nginx = nginx.trim_start_matches("nginx version: ").to_owned();
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let kernel = kernel.split('.').take(2).collect::<Vec<_>>().join(".");
    Ok(vec![own, java, nginx, format!("Linux {kernel}")])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overtime_for_a_missing_kind_is_bounded() {
        let (time, moment) = (Duration::from_secs(60), Duration::from_millis(1));
        assert!(!is_over(time - moment, time, &[]));
        assert!(is_over(time, time, &[]));
        assert!(!is_over(time + OVERTIME - moment, time, &[Kind::FullDisk]));
        assert!(is_over(time + OVERTIME, time, &[Kind::FullDisk]));
    }
}
