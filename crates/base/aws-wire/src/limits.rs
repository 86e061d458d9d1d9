//! Limits that apply to every request. `docs/reference/limits.md` is generated from this file.

/// Bytes of a request's body. A larger one gets HTTP 413.
pub const BODY_BYTES: usize = 256 * 1024;
/// Bytes of the request line and headers. Larger ones, or more than 100 headers, get HTTP 431.
pub const HEADER_BYTES: usize = 32 * 1024;
/// Levels of nesting in a JSON or CBOR body.
pub const NESTING: usize = 32;
/// Parameters of a Query request.
pub const QUERY_PARAMETERS: usize = 1000;
/// Items of a list in a request.
pub const LIST_ITEMS: usize = 1000;
/// Tags per resource.
pub const TAGS: usize = 50;
/// Seconds by which a signature's time may differ from the server's.
pub const CLOCK_SKEW_SECONDS: i64 = 15 * 60;
