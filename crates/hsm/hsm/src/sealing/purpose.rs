//! What a sealed value is for. Each purpose has its own key.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(strum::VariantArray))]
pub(crate) enum Purpose {
    /// Commands in the replicated log.
    Log = 1,
    /// Token keys in the replicated state, and the cluster's private key.
    Token = 2,
    /// Chunks of snapshots.
    Snapshot = 3,
    /// Session keys, which the client holds.
    Session = 4,
    /// Tickets, which the client holds.
    Ticket = 5,
    /// Intermediate state of a multi-part operation, which the client holds.
    Chain = 6,
    /// Cursors of backup chains, which backup headers carry.
    Backup = 7,
}

impl Purpose {
    /// Whether the key derives from the incarnation root, which no backup contains, rather than from the masking key
    /// alone.
    pub(crate) const fn uses_incarnation_root(self) -> bool {
        matches!(self, Self::Session | Self::Ticket | Self::Chain | Self::Backup)
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        [
            Self::Log,
            Self::Token,
            Self::Snapshot,
            Self::Session,
            Self::Ticket,
            Self::Chain,
            Self::Backup,
        ]
        .into_iter()
        .find(|&purpose| purpose as u8 == number)
    }
}
