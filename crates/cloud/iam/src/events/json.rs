//! Writes the JSON of events. Every call has one, so this allocates nothing for a usual event.

use std::cell::Cell;

use casemate_aws_wire::SmallString;
use serde::Serialize;

/// A thread keeps no larger buffer than this.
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

/// `None` if JSON cannot express the value.
pub(super) fn serialize(value: &impl Serialize) -> Option<Json> {
    with_buffer(|buffer| {
        serde_json::to_writer(&mut *buffer, value).ok()?;
        str::from_utf8(buffer).ok().map(Json::from)
    })
}

/// Appends the members of an object. Unlike serde, it takes serialized values without parsing them
/// again, and does not search the names for characters to escape.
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

    /// JSON must be able to express `value`.
    pub(super) fn member(&mut self, name: &'static str, value: &impl Serialize) {
        self.name(name);
        serde_json::to_writer(&mut *self.line, value).unwrap_or_default();
    }

    /// Omits a member that has no value.
    pub(super) fn optional(&mut self, name: &'static str, value: Option<&impl Serialize>) {
        if let Some(value) = value {
            self.member(name, value);
        }
    }

    /// Writes `null` for `None`.
    pub(super) fn serialized(&mut self, name: &'static str, json: Option<&str>) {
        self.name(name);
        self.line.extend_from_slice(json.unwrap_or("null").as_bytes());
    }

    /// The object must have a member.
    pub(super) fn end(self) {
        self.line.push(b'}');
    }
}
