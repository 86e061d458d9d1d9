//! Limits of IAM, STS and events. `docs/reference/limits.md` is generated from this file.

/// Users, groups, roles, managed policies or instance profiles per account, by default.
pub const ENTITIES_PER_KIND: usize = 1000;
/// Access keys per user.
pub const KEYS_PER_USER: usize = 2;
/// Groups per user.
pub const GROUPS_PER_USER: usize = 10;
/// Managed policies attached to a user, group or role.
pub const ATTACHED_PER_IDENTITY: usize = 20;
/// Versions of a managed policy.
pub const VERSIONS_PER_POLICY: usize = 5;
/// Characters of a managed policy. White space does not count, up to eight times as many bytes.
pub const POLICY_SIZE: usize = 6144;
/// Characters of all inline policies of a user, group or role.
pub const INLINE_SIZE: usize = 10_240;
/// Characters of a trust policy.
pub const TRUST_POLICY_SIZE: usize = 4096;
/// Characters of a session policy.
pub const SESSION_POLICY_SIZE: usize = 2048;
/// Unexpired sessions of one role or user, by default.
pub const SESSIONS_PER_PRINCIPAL: usize = 100_000;
/// Unexpired sessions per account, by default.
pub const SESSIONS_PER_ACCOUNT: usize = 200_000;
/// Minutes after a recorded use of an access key or session during which a front end records no
/// further one.
pub const LAST_USE_MINUTES: i64 = 15;
/// Days after `account resume` during which the account's scheduled deletions still wait.
pub const RESUMED_ACCOUNT_GRACE_DAYS: u16 = 7;
/// Bytes of the users, groups, roles or policies on one page of a list, approximately. A page of
/// large ones has fewer items than `MaxItems`.
pub const PAGE_BYTES: usize = 768 * 1024;
/// Microseconds of a front end's CPU time that a call may use without being charged against its
/// account's share, `limits.cpu_percent`.
pub const CPU_ALLOWANCE_MICROS: u64 = 250;
/// Milliseconds of CPU time by which an account may exceed that share. Then its expensive
/// operations wait, and are throttled if they would wait more than 5 seconds.
pub const CPU_BURST_MILLIS: u64 = 500;
/// Bytes of a call's recorded parameters and user agent that do not count against
/// `limits.kib_per_second`.
pub const PARAMETER_ALLOWANCE_BYTES: usize = 1024;
/// Bytes of the records that a call writes that do not count against it either.
pub const RECORD_ALLOWANCE_BYTES: usize = 4096;
/// Lookups of uncached access keys per second and client address, which bounds the queries that
/// unauthenticated requests cause.
pub const LOOKUPS_PER_SECOND: u32 = 200;
/// Access keys and sessions that a front end caches at their first use, if they did not fit in
/// `limits.preload_mib`. `limits.on_use_mib` also bounds this cache.
pub const CREDENTIALS_CACHED: usize = 65_536;
/// Accounts whose users, roles and policies a front end caches at their first use, if they did not
/// fit in `limits.preload_mib`. `limits.on_use_mib` also bounds this cache.
pub const ACCOUNTS_CACHED: usize = 10_000;
/// Client ids of an OIDC provider.
pub const CLIENT_IDS_PER_PROVIDER: usize = 100;
/// Thumbprints of an OIDC provider.
pub const THUMBPRINTS_PER_PROVIDER: usize = 5;
/// Web identity tokens verified per second and client address.
pub const TOKENS_PER_SECOND: u32 = 200;
/// Events per second for the rejected tokens of a client address, and for the tokens that an
/// account's roles refuse.
pub const TOKEN_REFUSALS_RECORDED_PER_SECOND: u32 = 10;
/// Steps of policy evaluation per request, each about one character compared. A request that
/// needs more is denied. The filters of an EC2 request have as many again.
pub const POLICY_STEPS: usize = 2_000_000;
/// Bytes of `requestParameters` in the event of a successful change. Longer values are shortened.
pub const EVENT_CHANGE_BYTES: usize = 48 * 1024;
/// Bytes of `requestParameters` for a successful read or cryptographic operation, and of
/// `responseElements`. Encryption contexts are recorded whole, and do not count.
pub const EVENT_READ_BYTES: usize = 10 * 1024;
/// Bytes of `requestParameters` for a failed call.
pub const EVENT_FAILURE_BYTES: usize = 2 * 1024;
/// Bytes of an event's error message, user agent or resource name.
pub const EVENT_TEXT_BYTES: usize = 1024;
/// Resources in one event.
pub const EVENT_RESOURCES: usize = 100;
/// Deleted access keys per account whose later use still reaches the account's events, at least.
pub const DELETED_KEYS_REMEMBERED: usize = 1000;
