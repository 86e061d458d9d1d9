//! The fixed limits of KMIP. `docs/reference/limits.md` is generated from this file.

/// Bytes of a request, header included. A longer one is refused from its header.
pub const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Bytes of a response: about 340,000 located objects. A client may ask for less.
pub const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Levels of nested structures in a request.
pub const DEPTH_MAX: usize = 16;
/// Operations in one batch.
pub const BATCH_ITEMS_MAX: usize = 64;
/// Bytes of Secret Data, a certificate, an opaque object or a template.
pub const DATA_BYTES_MAX: usize = 64 << 10;
/// Bytes of a wrapped key together with its Key Wrapping Data.
pub const WRAPPED_BYTES_MAX: usize = 16 << 10;
/// Milliseconds that the first Get of a key waits for the write that clears its attribute Fresh.
pub const FRESH_WAIT_MS: u64 = 500;
/// Such writes of one user that may be in progress. Beyond that, Get leaves a key Fresh.
pub const FRESH_WRITES_MAX: usize = 256;
/// Attributes of one object, and in one request.
pub const ATTRIBUTES_MAX: usize = 256;
/// Bytes of all encoded attributes of one object.
pub const ATTRIBUTES_BYTES_MAX: usize = 32 << 10;
/// Names, alternative names, groups and application-specific entries of one object. Each is an index entry.
pub const INDEXED_ATTRIBUTES_MAX: usize = 32;
/// Template objects that a request names for one new object.
pub const TEMPLATES_MAX: usize = 8;
/// Bytes of a revocation message.
pub const REVOCATION_MESSAGE_BYTES_MAX: usize = 4 << 10;
/// Seconds of a lease, after which a client that honors leases asks again whether it may use a key.
pub const LEASE_SECONDS: u32 = 3_600;
/// Attempts at a write that competes with others for the same object or name.
pub const ATTEMPTS_MAX: u32 = 64;
