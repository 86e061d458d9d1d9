//! Raft, network and disk status, as reported by the daemon.

/// The status of Raft, the network and the disk, which the module cannot observe itself. Members are Raft node ids.
#[derive(Clone, Debug, Default)]
pub struct DaemonStatus {
    /// The leader, if known.
    pub leader: Option<u64>,
    /// Members that this HSM considers unreachable.
    pub away: Vec<u64>,
    /// Fenced members, each with the reason.
    pub kept_out: Vec<(u64, &'static str)>,
    /// The voting members.
    pub voters: Vec<u64>,
    /// Whether a change of the voters is in progress.
    pub voters_change: bool,
    /// Each member's replicated log index, as far as known. Only the leader knows all of them.
    pub reached: Vec<(u64, u64)>,
    /// Raft's term.
    pub term: u64,
    /// Whether this HSM's disk accepts writes.
    pub writes: Writes,
    /// The disk's free and total bytes, if known.
    pub disk: Option<(u64, u64)>,
    /// The number of disk syncs so far.
    pub syncs: u64,
    /// Whether the process failed to lock its memory.
    pub memory_unlocked: bool,
    /// How far each HSM's clock is ahead of cluster time, in milliseconds, where known.
    pub clocks: Vec<(u64, i64)>,
}

/// Whether an HSM's disk accepts writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writes {
    /// The disk is healthy.
    #[default]
    Possible,
    /// The disk is full.
    NoRoom,
    /// The disk failed.
    Failed,
}
