//! What one cell of the table cannot show: start-up, many keys, many connections, mixed load.
//!
//! Each scenario starts a cluster of its own, prints nothing, and answers with rows of the goals.

mod audited;
pub(crate) mod baseline;
mod beside;
mod catching_up;
mod connections;
pub(crate) mod durable;
mod log_in;
mod lone;
mod loss;
mod many_keys;
mod quotas;
mod several;
mod start_up;

use crate::error::Error;
use crate::goals::Goal;

/// How large the scenarios are.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    /// Token keys of the scenario with many keys.
    pub(crate) keys: u32,
    /// Token keys of the scenario with very many.
    pub(crate) very_many_keys: u32,
    /// Connections of the scenario with many connections.
    pub(crate) connections: usize,
    /// Log-ins by ticket.
    pub(crate) log_ins: usize,
    /// Milliseconds of each measured load.
    pub(crate) milliseconds: u64,
}

impl Size {
    /// The size that the goals speak of.
    pub(crate) const FULL: Self = Self {
        keys: 100_000,
        very_many_keys: 1_000_000,
        connections: 5_000,
        log_ins: 500,
        milliseconds: 3_000,
    };
    /// Small, to show that they work.
    pub(crate) const QUICK: Self =
        Self { keys: 200, very_many_keys: 400, connections: 20, log_ins: 5, milliseconds: 100 };

    /// Returns how often something is repeated: once where it only has to work.
    pub(crate) const fn rounds(self, wanted: usize) -> usize {
        if self.milliseconds < Self::FULL.milliseconds { 1 } else { wanted }
    }
}

/// Which scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Scenario {
    /// From nothing to the first signature.
    StartUp,
    /// The empty call of one thread, with polling and without.
    Lone,
    /// Small operations beside RSA-4096.
    Beside,
    /// With an audit of key use.
    Audited,
    /// Log-in by ticket.
    LogIn,
    /// Many connections at once.
    Connections,
    /// Many keys: memory, searches, start.
    ManyKeys,
    /// A million keys: memory of each, searches.
    MillionKeys,
    /// Three HSMs beside one.
    Several,
    /// The same with CPU quotas. It needs root.
    Quotas,
    /// Keys that last, in a cluster of three.
    Durable,
    /// An HSM is killed.
    Loss,
    /// An HSM comes back to many keys.
    CatchingUp,
}

impl Scenario {
    /// All, in the order of the goals.
    pub(crate) const ALL: [Self; 13] = [
        Self::StartUp,
        Self::Lone,
        Self::Beside,
        Self::Audited,
        Self::LogIn,
        Self::Connections,
        Self::ManyKeys,
        Self::MillionKeys,
        Self::Several,
        Self::Quotas,
        Self::Durable,
        Self::Loss,
        Self::CatchingUp,
    ];

    /// Runs it: starts what it needs, answers with rows of the goals.
    ///
    /// # Errors
    /// If it could not run.
    pub(crate) fn run(self, size: Size) -> Result<Vec<Goal>, Error> {
        match self {
            Self::StartUp => start_up::run(size),
            Self::Lone => lone::run(size),
            Self::Beside => beside::run(size),
            Self::Audited => audited::run(size),
            Self::LogIn => log_in::run(size),
            Self::Connections => connections::run(size),
            Self::ManyKeys => many_keys::run(size),
            Self::MillionKeys => many_keys::run_with_very_many(size),
            Self::Several => several::run(size),
            Self::Quotas => quotas::run(size),
            Self::Durable => durable::run(size),
            Self::Loss => loss::run(size),
            Self::CatchingUp => catching_up::run(size),
        }
    }
}
