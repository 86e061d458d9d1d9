//! Checks that a restored database is complete: by following the references between its records,
//! and by comparing it with the running installation's database.

use casemate_database::{Database, Gap, Position};
use casemate_installation::Backend;
use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_restore_rules::Fact;
use tokio::runtime::Runtime;

use casemate_installation::report::Report;

fn show(gaps: &[Gap], report: &Report) {
    gaps.iter().for_each(|Gap { table, id, what }| report.add(Fact::Gap { table, id, what }));
}

/// Reports each record that refers to something that does not exist. No front end may be using the
/// database yet.
pub(crate) fn check_references(backend: &Backend, report: &Report) -> Result<()> {
    let Backend { database, installation, runtime, .. } = backend;
    report.note("Checking that everything exists which the records name.");
    show(&runtime.block_on(Box::pin(casemate_iam::gaps(database)))?, report);
    show(&runtime.block_on(Box::pin(casemate_kms::gaps(database)))?, report);
    show(&installation.backups.review_contents()?, report);
    Ok(())
}

/// Reports the differences between a drill's restored database and the production database.
///
/// `restored` must hold exactly the backup up to `position`. A failure to compare is only reported,
/// because a drill must also work while the production database is down.
pub(crate) fn compare(
    production: &Config,
    (restored, position): (&Database, &Position),
    runtime: &Runtime,
    report: &Report,
) {
    report.note("Comparing the records with the installation's database.");
    let compared = runtime.block_on(Box::pin(async {
        let live = Database::open(&production.prepare_database_url()?).await?;
        Result::Ok(live.compare(restored, position).await?)
    }));

    match compared {
        Ok(Some(gaps)) if gaps.is_empty() => {}
        Ok(Some(gaps)) => {
            show(&gaps, report);
            report.note(
                "Something other than a front end has changed the database, or the backup has \
                 missed changes. If the database is right, start new backups with \
                 `casemate-cloud backup claim`, and repeat the drill.",
            );
        }
        Ok(None) => report.advise("Not compared: its journal does not continue from this backup."),
        Err(error) => report.advise(format!("Not compared: {error}.")),
    }
}
