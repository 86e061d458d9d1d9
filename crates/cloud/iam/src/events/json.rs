//! A small JSON writer for events. Every API call produces an event, so writing a typical one
//! allocates nothing.

use std::cell::Cell;

use casemate_aws_wire::SmallString;
use serde::Serialize;

/// The largest buffer that a thread keeps for reuse.
const BUFFER_BYTES_MAX: usize = 16 << 10;

/// One serialized JSON value.
pub(super) type Json = SmallString<256>;

/// Lends `write` an empty buffer that this thread reuses.
pub(super) fn with_buffer<T>(write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    thread_local!(static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) });
    let mut buffer = BUFFER.take();
    let result = write(&mut buffer);
    if buffer.capacity() <= BUFFER_BYTES_MAX {
        buffer.clear();
        BUFFER.set(buffer);
    }
    result
}

/// Serializes `value`. Returns `None` if JSON cannot express it.
pub(super) fn serialize(value: &impl Serialize) -> Option<Json> {
    with_buffer(|buffer| {
        serde_json::to_writer(&mut *buffer, value).ok()?;
        str::from_utf8(buffer).ok().map(Json::from)
    })
}

/// Writes a JSON object member by member. Unlike serde, it accepts already serialized values
/// without parsing them again, and does not escape member names.
pub(super) struct Object<'a> {
    line: &'a mut Vec<u8>,
    separator: u8,
}

impl<'a> Object<'a> {
    pub(super) fn new(line: &'a mut Vec<u8>) -> Self {
        Self { line, separator: b'{' }
    }

    fn name(&mut self, name: &'static str) {
        self.line.extend_from_slice(&[std::mem::replace(&mut self.separator, b','), b'"']);
        self.line.extend_from_slice(name.as_bytes());
        self.line.extend_from_slice(b"\":");
    }

    /// Writes a member. Serialization errors are ignored, so `value` must be expressible in JSON.
    pub(super) fn member(&mut self, name: &'static str, value: &impl Serialize) {
        self.name(name);
        serde_json::to_writer(&mut *self.line, value).unwrap_or_default();
    }

    /// Writes a member if `value` is set, and nothing otherwise.
    pub(super) fn optional(&mut self, name: &'static str, value: Option<&impl Serialize>) {
        if let Some(value) = value {
            self.member(name, value);
        }
    }

    /// Writes a member whose value is already serialized. `None` is written as `null`.
    pub(super) fn serialized(&mut self, name: &'static str, json: Option<&str>) {
        self.name(name);
        self.line.extend_from_slice(json.unwrap_or("null").as_bytes());
    }

    /// Closes the object. At least one member must have been written, because the first member
    /// writes the opening brace.
    pub(super) fn end(self) {
        self.line.push(b'}');
    }
}
