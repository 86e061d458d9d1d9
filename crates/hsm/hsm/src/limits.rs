//! Every limit of the module, with its unit and its reason.

pub use casemate_protocol::limits::{HSMS_MAX, ISOLATION_SECONDS_MAX};

/// Objects per cluster: an HSM needs 1 KiB of memory per AES key, and 2 KiB while it catches up.
pub const OBJECTS_MAX: usize = 1_000_000;
/// Objects that a search examines (about 100 µs) before it moves to the thread pool.
pub const SEARCHED_IN_PLACE: usize = 128;
/// Pending join requests per HSM.
pub const JOINING_MAX: usize = 64;
/// Milliseconds after which a join request that is not repeated is dropped. A joining HSM repeats it every 200.
pub const JOINING_MS: u64 = 60_000;
/// Backup recipients. A key that is split into shares counts as one.
pub const RECIPIENTS_MAX: usize = 8;
/// Bytes of a recipient's name.
pub const RECIPIENT_NAME_BYTES_MAX: usize = 64;
/// Concurrent backups per HSM. Each pins a version of the state in memory.
pub const BACKUPS_MAX: usize = 4;
/// Milliseconds after which an idle backup may be abandoned in favor of a new one.
pub const BACKUP_IDLE_MS: u64 = 60_000;
/// Milliseconds after which an unread backup is dropped with its keys, even if no other backup begins.
pub const BACKUP_ABANDONED_MS: u64 = 3_600_000;
/// Log entries that an incremental backup can span: about 10 MiB of memory.
pub const JOURNAL_ENTRIES_MAX: usize = 200_000;
/// Rotations of a service cluster's escrow key. Earlier keys are kept for earlier backups.
pub const ESCROW_ROTATIONS_MAX: usize = 1_024;
/// Entries retained per audit log: about 20 MiB of memory each.
pub const AUDIT_ENTRIES_KEPT: usize = 100_000;

/// Percentage of an audit log that may be unexported before the status warns.
pub const AUDIT_WARNING_PERCENT: u64 = 80;

/// Days before a certificate expires from which the status warns.
pub const CERTIFICATE_WARNING_DAYS: u64 = 30;
/// Bytes of audit entries in one reply.
pub const AUDIT_PAGE_BYTES: usize = 512 << 10;
/// Milliseconds between commits of usage counters. A crash can lose this much.
pub const TALLIES_MS: u64 = 1_000;
/// Usage counters per command. A backlog is committed several times a second.
pub const TALLIES_AT_ONCE: usize = 1_000;
/// Milliseconds between entries for a continuing key use: one key on three HSMs gives 18 entries a minute.
pub const KEY_USE_AGAIN_MS: u64 = 10_000;
/// Bytes of one key-use entry, including names and a label.
pub const KEY_USE_ENTRY_BYTES_MAX: usize = 2_048;
/// Distinct key uses (address, key, operation, result) logged per user and HSM in ten seconds, so that one user cannot displace others.
pub const KEY_USE_KINDS_OF_USER_MAX: usize = 1_000;
/// Distinct rejected key uses logged per user and HSM in ten seconds.
pub const KEY_USE_REFUSALS_MAX: usize = 100;
/// Distinct key uses tracked for all users: 32 MiB, or twice that with the longest labels.
pub const KEY_USE_KINDS_MAX: usize = 65_536;
/// Removed HSMs that are remembered, so that their ids and keys cannot rejoin.
pub const REMOVED_HSMS_MAX: usize = 4_096;
/// Milliseconds for which a ticket is valid unless it is renewed.
pub const TICKET_MS: u64 = 3_600_000;
/// Milliseconds of clock skew tolerated when checking a ticket.
pub const CLOCK_TOLERANCE_MS: u64 = 60_000;
/// Milliseconds of clock skew beyond which an HSM uses the time of the majority.
pub const CLOCK_OFF_MS: u64 = 30_000;
/// Milliseconds for which a logout is remembered: longer than any earlier ticket is valid.
pub const REVOCATION_MS: u64 = TICKET_MS + 2 * CLOCK_TOLERANCE_MS;
/// Logouts that are remembered beyond that. An idle login keeps its session objects until this many others have logged out.
pub const LOGOUTS_KEPT: usize = 65_536;
/// Idle logins that have changed or destroyed a session object. The longest idle lose their session objects first.
pub const IDLE_LOG_INS_MAX: usize = 4_096;
/// Changed or destroyed session objects tracked for those logins: 16 MiB.
pub const IDLE_SESSION_FLOORS_MAX: u64 = 131_072;
/// Milliseconds for which a login's older tickets stay valid after it changes its own password.
pub const KEPT_LOG_IN_MS: u64 = 60_000;
/// Masking key versions, out of 512, reserved for rotations after an HSM is removed.
pub const MASKING_KEYS_KEPT: usize = 64;
/// Changed or destroyed session objects per login: 8 MiB. Destroyed objects of one kind that one HSM made in a row count as one. Beyond that, the oldest objects between them are destroyed too.
pub const SESSION_FLOORS_MAX: u64 = 65_536;
/// Changed or destroyed session objects tracked for all logins: 128 MiB.
pub const SESSION_FLOORS_TOTAL_MAX: usize = 1_048_576;
/// Destroyed session objects per HSM whose revocation is not committed yet. Further destructions wait for a write.
pub const DISCARDED_OBJECTS_MAX: usize = 16_384;
/// Destroyed session objects per command, so that `apply` does not stall.
pub const DISCARDED_OBJECTS_AT_ONCE: usize = 1_024;
/// Milliseconds for which a suspended login can resume. The rest of a second is left for committing its logout.
pub const SUSPENDED_LOG_IN_MS: u64 = 400;
/// Suspended logins per HSM. Further ones are logged out at once.
pub const SUSPENDED_LOG_INS_MAX: usize = 4_096;
/// Milliseconds for which the reply to a write is kept for a retry: twice the longest deadline.
pub const RETRY_WINDOW_MS: u64 = 600_000;
const _: () = assert!(RETRY_WINDOW_MS >= 2 * casemate_protocol::limits::DEADLINE_MS_MAX);
/// Milliseconds without a write after which a client's retry state is dropped.
pub const RETRY_CLIENT_MS: u64 = RETRY_WINDOW_MS + TICKET_MS;
/// Bytes of additional reply data kept for a retry, such as the session half of a key pair (at most 7 KiB).
pub const REST_BYTES_MAX: usize = 16 << 10;
/// Internal commands, such as user lockouts, that are remembered for deduplication.
pub const UNASKED_COMMANDS_MAX: usize = 16_384;
/// Wrong passwords of one user from one source before the next attempt is delayed.
pub const FREE_ATTEMPTS: u32 = 3;
/// The longest delay between two attempts, in milliseconds.
pub const ATTEMPT_DELAY_MS_MAX: u64 = 60_000;
/// Milliseconds after which failed logins are forgotten.
pub const ATTEMPT_MEMORY_MS: u64 = 3_600_000;
/// Failed logins with a client certificate after which a user is locked, as in AWS CloudHSM.
pub const LOCK_AFTER_FAILURES: u32 = 5;
/// Former passwords of a user that a client with their ticket can repeat without locking the user.
pub const FORMER_PASSWORDS_MAX: u64 = 3;
/// Locked users that the status names.
pub const LOCKED_USERS_NAMED: usize = 8;
/// Client certificates for which failed logins are counted per user.
pub const GUESS_SOURCES_MAX: usize = 16;
/// Passwords that are hashed at one time: each costs hundreds of milliseconds of one core.
pub const LOG_INS_IN_FLIGHT_MAX: usize = 8;
/// The same from one source, so that no source takes all of them.
pub const LOG_INS_IN_FLIGHT_PER_SOURCE_MAX: usize = 4;
/// Pairs of user name and source for which failed logins are remembered.
pub const ATTEMPT_SOURCES_MAX: usize = 4_096;
/// Milliseconds for which an attestation nonce is valid. A TPM needs less than a second.
pub const NONCE_MS: u64 = 60_000;
/// PBKDF2 rounds with HMAC-SHA-512 (OWASP's figure of 2023).
pub const PASSWORD_ROUNDS: u32 = 210_000;
/// Milliseconds for which an HSM's TLS certificate is valid.
pub const LEAF_MS: u64 = 30 * 24 * 3_600_000;
/// Bytes of plaintext in one chunk of a snapshot.
pub const SNAPSHOT_CHUNK_BYTES: usize = 512 << 10;
/// Default for how long an HSM serves without a majority, in seconds: one day.
pub const ISOLATION_SECONDS: u64 = 24 * 3_600;
/// Milliseconds without a majority after which an HSM assumes a partition and validates tickets locally.
pub const ISOLATED_MS: u64 = 2_000;
/// Milliseconds for which a lagging HSM waits to catch up with a client before the client fails over.
pub const INDEX_WAIT_MS: u64 = 1_000;
/// Milliseconds that a client is told to wait when the HSM is busy.
pub const BUSY_MS: u64 = 25;
/// Unsealed token keys cached per HSM: about 2 KiB each.
pub const OPEN_KEYS_MAX: usize = 16_384;
/// Unsealed AES token keys cached per HSM, in addition: about 1 KiB each.
pub const OPEN_AES_KEYS_MAX: usize = 131_072;
/// Unsealed session objects cached per HSM.
pub const OPEN_SESSION_OBJECTS_MAX: usize = 16_384;
/// AES-GCM encryptions per token key, across HSMs and restarts, before FIPS mode rejects more.
pub const GCM_INVOCATIONS_MAX: u64 = 1 << 31;
/// AES-GCM encryptions per token key that an HSM commits at a time.
pub const GCM_STEP: u64 = 1 << 20;
/// Uncommitted AES-GCM encryptions per token key on an HSM without a majority.
pub const GCM_NOT_ENTERED_MAX: u64 = 1 << 26;
/// AES-GCM encryptions per session key and HSM. These counts are not replicated.
pub const GCM_ALONE_MAX: u64 = 1 << 27;
/// The invocation limit for random IVs (SP 800-38D §8.3).
const GCM_BEARS: u64 = 1 << 32;
const _: () = assert!(GCM_INVOCATIONS_MAX + HSMS_MAX as u64 * GCM_NOT_ENTERED_MAX < GCM_BEARS);
const _: () = assert!(HSMS_MAX as u64 * GCM_ALONE_MAX < GCM_BEARS);

/// Milliseconds for which a clone can import a replicated key or user.
pub const REPLICA_MS: u64 = 600_000;

/// Exposed keys that the review of a user lists. With 128 shared users each, they still fit one frame.
pub(crate) const REVIEWED_KEYS_MAX: usize = 200;
/// Bytes of a label that the review of a user shows.
pub(crate) const REVIEWED_LABEL_BYTES_MAX: usize = 128;
