//! `deletions`.

use super::arguments::Configured;
use crate::backend::Backend;
use crate::error::Result;
use crate::recovery::keys;

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Say whether scheduled deletions run, and why not
    Status,
    /// Hold back the deletion of keys, key material and backups
    Suspend {
        /// Shown by `status`
        #[arg(long, default_value = "the operator suspended them")]
        reason: String,
    },
    /// Let them run again, and accept a jump of the clocks; what is overdue is deleted at once
    Resume {
        /// Give up the writes that the database or a cluster has lost, instead of `restore --merge`
        #[arg(long)]
        accept_loss: bool,
    },
}

impl Configured<Action> {
    pub(super) fn run(self) -> Result<()> {
        let backend = Backend::open(&self.config.path)?;
        let installation = &backend.installation;
        let is_giving_up = matches!(self.action, Action::Resume { accept_loss: true });
        match self.action {
            Action::Status => {}
            Action::Suspend { reason } => installation.suspend_deletions(&reason)?,
            Action::Resume { accept_loss } => installation.resume_deletions(accept_loss)?,
        }
        if is_giving_up {
            let found = keys::acknowledge(&backend)?;
            let examined = found.iter().filter(|it| it.failure.is_none());
            examined.flat_map(keys::differences).for_each(|line| println!("{line}"));
        }
        let state = installation.deletion_state()?;
        state.lost_writes.iter().for_each(|it| println!("The database has lost writes: {it}."));
        state
            .abandoned
            .iter()
            .for_each(|it| println!("{} has lost the writes in {}.", it.stream, it.folder));
        state.suspended.iter().for_each(|reason| println!("Deletions are suspended: {reason}."));
        state.clock_alarm.iter().for_each(|cause| println!("Deletions are paused: {cause}."));
        match installation.deletion_time()? {
            Some(_) => println!("Deletions run as scheduled."),
            None if state.suspended.or(state.clock_alarm).is_some()
                || !state.abandoned.is_empty() => {}
            None => println!("Deletions wait until a service HSM confirms the time."),
        }
        Ok(())
    }
}
