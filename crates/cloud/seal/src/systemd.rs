//! Runs `systemctl`.

use casemate_installation::error::Result;
use casemate_local::program;

const SECONDS: u32 = 300;

pub(crate) fn systemctl(arguments: &[&str]) -> Result<()> {
    program::run(SECONDS, &[&["systemctl"], arguments].concat(), &[])?;
    Ok(())
}
