//! Gives up lost writes, and undoes that.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};

use casemate_backend::Backend;
use casemate_backend::error::Result;
use casemate_backup::{Decision, Plan, Selection, StoredHistory};
use casemate_control_plane::copies::format_time;
use casemate_control_plane::{AbandonedChain, ChainState};
use casemate_recovery::histories::Verdict;
use casemate_shipping::histories;

use crate::report::Report;

/// `None` without a terminal.
fn ask(report: &Report) -> Result<Option<bool>> {
    if !stdin().is_terminal() {
        return Ok(None);
    }
    let (mut answer, mut read) = (String::new(), Ok(0));
    report.progress.above(|| {
        read = write!(stderr(), "Give up these writes? [y/N] ")
            .and_then(|()| stdin().read_line(&mut answer));
    });
    read?;
    Ok(Some(matches!(answer.trim(), "y" | "yes")))
}

fn note_undo(report: &Report, name: impl std::fmt::Display) {
    report.note(format!(
        "Until retention deletes it, `casemate-cloud restore reopen {name}` undoes that."
    ));
}

fn discard(backend: &Backend, chosen: &[StoredHistory], report: &Report) -> Result<()> {
    histories::record(backend, Some(Decision::Discard(chosen)))?;
    for generation in chosen.iter().map(|it| it.history.line.generation) {
        report.note(format!("Discarded what the database lacks of generation {generation}."));
        note_undo(report, generation);
    }
    Ok(())
}

/// Gives up one generation's history, or everything that is open.
pub fn accept_loss(
    backend: &Backend,
    generation: Option<u64>,
    is_confirmed: bool,
    report: &Report,
) -> Result<()> {
    let Backend { database, installation, runtime, .. } = backend;
    let mut chosen = histories::list(backend)?;
    chosen.retain(|it| match generation {
        Some(named) => it.history.line.generation == named && it.verdict != Verdict::Contained,
        None => it.verdict.is_open(),
    });
    if generation.is_some() && chosen.is_empty() {
        return Err("the database lacks nothing of such a generation: see `casemate-cloud restore histories`".into());
    }
    let (lost, chains) = match generation {
        Some(_) => (None, Vec::new()),
        None => (runtime.block_on(database.lost_writes())?, installation.open_chains()?),
    };
    let mut losses =
        Vec::from_iter(chosen.iter().map(|it| format!("what the database lacks of {it}")));
    let unstored = lost
        .as_ref()
        .and_then(|it| it.until())
        .filter(|time| chosen.iter().all(|it| it.head.time < *time));
    losses.extend(
        unstored.map(|it| {
            format!("the database's writes up to {}, which no store has", format_time(it))
        }),
    );
    losses.extend(chains.iter().map(|it| {
        format!("what {} lacks of {}, up to {}", it.stream, it.folder, format_time(it.time))
    }));
    losses.extend(generation.is_none().then(|| "any key material that the HSMs lack".into()));
    report.note(format!("This gives up:\n  {}", losses.join("\n  ")));
    report.note("Keys from those writes stay lost, and access that they revoked stays allowed.");
    if backend.config.backup.is_some() {
        report.note("`casemate-cloud restore merge --dry-run` lists the open ones.");
    }
    if !is_confirmed && ask(report)? == Some(false) {
        return Err("nothing was given up".into());
    }
    discard(backend, &chosen, report)?;
    lost.iter().try_for_each(|it| runtime.block_on(database.settle_lost_writes(it)))?;
    let given_up = Some(runtime.block_on(database.now())?);
    for chain in chains {
        let chain = AbandonedChain { given_up, ..chain };
        installation.settle_chain(&chain, ChainState::Settled)?;
        report.note(format!("Gave up {}.", chain.folder));
        note_undo(report, &chain.folder);
    }
    Ok(())
}

/// `name` is the number of a generation, or the folder of a chain.
pub fn reopen(backend: &Backend, name: &str) -> Result<()> {
    let installation = &backend.installation;
    let is_named = |it: &StoredHistory| {
        name.parse() == Ok(it.history.line.generation) && it.verdict != Verdict::Contained
    };
    let is_given_up = |it: &AbandonedChain| it.folder == name && it.given_up.is_some();
    if let Some(chain) = installation.abandoned_chains()?.into_iter().find(is_given_up) {
        installation.settle_chain(&AbandonedChain { given_up: None, ..chain }, ChainState::Open)?;
    } else {
        let found = histories::list(backend)?.into_iter().find(is_named);
        let found = found.ok_or("the store has no discarded history of that name: see `casemate-cloud restore histories`")?;
        histories::record(backend, Some(Decision::Reopen(&found.history.line)))?;
    }
    Ok(installation.suspend_deletions("a history was reopened")?)
}

/// Lists what a restore has left out, and discards it if the operator meant that. Without a
/// terminal, `--at` and `--partial` stand for that answer, for what follows the restored point.
pub(crate) fn after_restore(
    backend: &Backend,
    plan: &Plan,
    selection: Selection,
    report: &Report,
) -> Result<()> {
    let mut left = histories::list(backend)?;
    let restored =
        left.iter().map(|it| it.history.line.clone()).find(|it| it.generation == plan.generation);
    left.retain(|it| it.verdict.is_open());
    left.iter()
        .for_each(|it| report.note(format!("The restored database lacks writes of {it}.")));
    let is_earlier = selection.at.is_some() || selection.partial;
    if !left.is_empty() && (is_earlier || selection.generation.is_some()) {
        let follows = |it: &StoredHistory| {
            restored.iter().any(|line| it.history.ancestry.revision(line) >= plan.position.number)
        };
        let answer = ask(report)?;
        left.retain(|it| answer.unwrap_or_else(|| is_earlier && follows(it)));
        return discard(backend, &left, report);
    }
    histories::record(backend, None)
}
