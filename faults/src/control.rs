//! The control: injects a lost key, errors and a stall, which the checker must detect.

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::applications::{Applications, Selection};
use crate::checker::{Stalls, Violation};
use crate::error::Error;
use crate::evidence::Evidence;
use crate::history::now;
use crate::inject::{Injected, Testbed};
use crate::schedule::{Kind, Target};

/// How far the stall exceeds the bound.
const BEYOND: Duration = Duration::from_secs(1);

/// Injects the violations, and returns those that the checker missed.
pub(crate) fn control(testbed: &mut Testbed, allowed: Stalls) -> Result<Vec<String>, Error> {
    println!("\nthe control: a stall, a lost key and errors are injected and must be detected");
    let applications = Applications::start(&testbed.cluster, Selection::One)?;
    let stall = stop_all(testbed, allowed.using + BEYOND)?;
    let lost = applications.delete_keys(&testbed.cluster)?;
    let evidence = Evidence::gather(&mut testbed.cluster, applications, vec![stall], Vec::new())?;
    let found = evidence.broken(allowed);
    found.iter().for_each(|finding| println!("found: {}", finding.text));
    let is_found = |violation, text: &str| {
        found.iter().any(|finding| finding.violation == violation && finding.text.contains(text))
    };
    let injected = [
        (Violation::Stall, "the use of a key took", "a stall of all HSMs"),
        (Violation::Loss, &format!("{lost} was acknowledged and is lost"), "a key that is gone"),
        (Violation::Error, ", P-256 failed", "errors of an application"),
    ];
    let overlooked = injected.iter().filter(|(violation, text, _)| !is_found(*violation, text));
    Ok(overlooked.map(|(_, _, what)| (*what).to_owned()).collect())
}

/// Pauses all HSMs for `longer` beyond the bound, and records it as a pause of one.
fn stop_all(testbed: &mut Testbed, longer: Duration) -> Result<Injected, Error> {
    let kind = Kind::Stop;
    let promised = kind.bounds().map_or(Duration::ZERO, |bounds| bounds.using);
    let began = now();
    for hsm in &testbed.cluster.hsms {
        hsm.signal(Signal::SIGSTOP)?;
    }
    std::thread::sleep(promised + longer);
    for hsm in &testbed.cluster.hsms {
        hsm.signal(Signal::SIGCONT)?;
    }
    let healed = now();
    testbed.cluster.wait_until_healthy()?;
    Ok(Injected { kind, target: Target::Leader, hsm: 1, began, healed, well: now(), led: now() })
}
