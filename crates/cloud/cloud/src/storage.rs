//! Periodically measures each account's records, to correct its count of stored bytes. A lease lets
//! only one front end do this.

use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_aws_wire::Result;
use casemate_database::Database;
use casemate_events::tasks;
use casemate_iam::Iam;

const LEASE: &str = "stored-bytes";
const PAUSE: Duration = Duration::from_secs(600);
/// After each account, the task sleeps this many times as long as it has worked, which leaves the
/// database's capacity to API calls.
const REST_FACTOR: u32 = 9;

async fn measure_all(iam: &Iam, database: &Database, holder: &str) -> Result<()> {
    if !database.acquire_lease(LEASE, holder, PAUSE).await? {
        return Ok(());
    }

    let mut result = Ok(());
    for account in iam.accounts().await? {
        let began = Instant::now();
        result = result.and(Box::pin(iam.measure_storage(&account.id)).await);
        tokio::time::sleep(began.elapsed() * REST_FACTOR).await;
    }
    result
}

pub(crate) async fn keep_measuring(iam: Arc<Iam>, database: Database, holder: String) {
    loop {
        let measured = measure_all(&iam, &database, &holder).await;
        tasks::note("measure the accounts' records", &measured);
        tokio::time::sleep(tasks::pause(&measured, PAUSE)).await;
    }
}
