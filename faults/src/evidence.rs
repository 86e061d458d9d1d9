//! The checker's input: the faults, every call, and each acknowledged key's state on each HSM.

use std::path::Path;

use crate::applications::Applications;
use crate::check::END;
use crate::cluster::{Cluster, PIN};
use crate::error::{Error, run};
use crate::history::Call;
use crate::inject::Injected;
use crate::ledger;
use crate::network::{Network, Place};
use crate::schedule::Kind;

#[derive(Debug)]
pub(crate) struct Evidence {
    pub(crate) faults: Vec<Injected>,
    /// Required kinds of fault that never ran.
    pub(crate) missing: Vec<Kind>,
    /// Sorted by start time.
    pub(crate) calls: Vec<Call>,
    /// Keys in the ledger.
    pub(crate) keys: usize,
    /// Differences from the ledger, each with its HSM.
    pub(crate) wrong: Vec<String>,
    /// Whether all HSMs held the same state at the end.
    pub(crate) equal: bool,
}

impl Evidence {
    /// Stops the applications, and checks the cluster's final state.
    pub(crate) fn gather(
        cluster: &mut Cluster,
        applications: Applications,
        faults: Vec<Injected>,
        missing: Vec<Kind>,
    ) -> Result<Self, Error> {
        let ledger = applications.ledger();
        let calls = applications.end()?;
        let equal = cluster.states_are_equal()?;
        let keys = ledger::read(&ledger)?.len();
        let wrong = check(cluster, &ledger, keys)?;
        Ok(Self { faults, missing, calls, keys, wrong, equal })
    }
}

/// Checks the ledger against each HSM.
fn check(cluster: &Cluster, ledger: &Path, keys: usize) -> Result<Vec<String>, Error> {
    let found: Vec<Result<Vec<String>, Error>> = std::thread::scope(|scope| {
        let hsms = cluster.hsms.iter().map(|hsm| hsm.number);
        let check = |number| scope.spawn(move || check_through(number, cluster, ledger, keys));
        #[expect(clippy::needless_collect, reason = "all work before one is waited for")]
        let checks: Vec<_> = hsms.map(check).collect();
        let panicked = |_panic| Err(Error::Machine("a check panicked".to_owned()));
        checks.into_iter().map(|check| check.join().unwrap_or_else(panicked)).collect()
    });
    let found: Vec<Vec<String>> = found.into_iter().collect::<Result<_, _>>()?;
    Ok(found.into_iter().flatten().collect())
}

/// Checks the ledger against one HSM, from a namespace that reaches no other.
fn check_through(
    number: u8,
    cluster: &Cluster,
    ledger: &Path,
    keys: usize,
) -> Result<Vec<String>, Error> {
    let program = std::env::current_exe().map_err(Error::io("this program"))?;
    Network::confine(number)?;
    let mut command = Place::Hsm(number).command(&program);
    command.arg("check").arg(cluster.module()).arg(PIN).arg(ledger);
    let said = run(command.env("CASEMATE_CONFIG", cluster.config(Some(number))))?;
    Network::unfilter(number)?;
    let said = said.trim_end();
    let (wrong, end) = said.rsplit_once('\n').unwrap_or(("", said));
    if end != format!("{END}{keys}") {
        return Err(Error::Unreadable(format!("the check of HSM {number}"), said.to_owned()));
    }
    Ok(wrong.lines().map(|line| format!("{line} (through HSM {number})")).collect())
}
