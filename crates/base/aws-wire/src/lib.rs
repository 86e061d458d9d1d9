//! The wire formats of AWS APIs: SigV4, JSON 1.1, RPC v2 CBOR and Query, with ARNs, errors,
//! pagination and input limits. This crate does no I/O.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every failure is the `Error` sent to the client")]

#[cfg(test)]
extern crate self as casemate_aws_wire;

mod arn;
mod blob;
mod code;
mod error;
pub mod ids;
mod input;
pub mod limits;
mod names;
mod page;
mod params;
mod protocol;
mod query_json;
pub mod sigv4;
mod small_string;
mod tags;
mod timestamp;
mod unix_time;
pub mod validate;
mod wiping_writer;
mod xml;

pub use arn::Arn;
pub use blob::Blob;
pub use code::Code;
pub use error::{Error, Result};
pub use input::{Data, Hidden, Member, Node, Number, Path, SmallText, Text};
pub use names::{AccountId, Region};
pub use page::PageRequest;
pub use params::Params;
pub use protocol::{Input, Output, Protocol};
pub use small_string::SmallString;
pub use tags::{Tags, add_tags, is_tag_text};
pub use timestamp::Timestamp;
pub use unix_time::{UnixMillis, UnixSeconds};
pub use xml::xml_map;
