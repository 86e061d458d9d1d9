//! `check records`: verifies the MAC of every record in the database, and lets the operator accept
//! records that fail.

use std::path::Path;

use casemate_database::{Review, Trust};
use casemate_installation::Backend;
use casemate_installation::error::Result;

#[derive(clap::Args)]
pub(crate) struct CheckRecords {
    /// First authenticate this refused record as it is; review its content before
    #[arg(long, num_args = 2, value_names = ["TABLE", "ID"], conflicts_with = "accept_all")]
    accept: Vec<String>,
    /// Authenticate every record as it is, which trusts whoever could write to the database
    #[arg(long)]
    accept_all: bool,
}

impl CheckRecords {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let Backend { database, runtime, .. } = &Backend::open(config_file)?;
        if !database.verifies_records() {
            return Err("this installation does not authenticate its records yet: run \
                `casemate-cloud rotate credentials --new-key /dev/shm/recovery-new.key`"
                .into());
        }

        for [table, id] in self.accept.as_chunks().0 {
            if !runtime.block_on(database.accept_record(table, id))? {
                return Err(format!("{table} has no refused record {id} to accept").into());
            }
            println!("accepted {table} {id}");
        }

        let Review { examined, rewritten, refused_count, refused } = if self.accept_all {
            runtime.block_on(database.authenticate_records(Trust::Everything))?
        } else {
            runtime.block_on(database.check_records())?
        };
        if self.accept_all {
            println!("Accepted {rewritten} records.");
        }

        refused.iter().for_each(|refusal| println!("refused {refusal}"));
        if refused_count > 0 {
            let listed = refused.len();
            return Err(format!(
                "{refused_count} of {examined} records are not authentic, and {listed} are listed above"
            )
            .into());
        }
        println!("All {examined} records are authentic.");
        Ok(())
    }
}
