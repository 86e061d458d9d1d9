//! Creating, finding, reading and modifying objects.

use bytes::Bytes;
use prost::Message;

use super::WireError;
use super::parameters::MechanismUse;
use crate::template::Template;

/// A token object or a session object.
#[derive(Clone, PartialEq, Message)]
pub struct ObjectReference {
    /// The number of a token object; 0 for a session object.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The sealed form of a session object. For a token object it is empty, or a [`Pin`](super::Pin).
    #[prost(bytes = "bytes", tag = "2")]
    pub session: Bytes,
}

/// A key to generate.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct GenerateKey {
    /// The mechanism.
    #[prost(message, optional, tag = "1")]
    pub mechanism: Option<MechanismUse>,
    /// The attributes of the key.
    #[prost(message, optional, tag = "2")]
    pub template: Option<Template>,
}

/// A key pair to generate.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct GenerateKeyPair {
    /// The mechanism.
    #[prost(message, optional, tag = "1")]
    pub mechanism: Option<MechanismUse>,
    /// The attributes of the public key.
    #[prost(message, optional, tag = "2")]
    pub public: Option<Template>,
    /// The attributes of the private key.
    #[prost(message, optional, tag = "3")]
    pub private: Option<Template>,
}

/// An object and attributes for it.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct ObjectAndTemplate {
    /// The object.
    #[prost(message, optional, tag = "1")]
    pub object: Option<ObjectReference>,
    /// The attributes.
    #[prost(message, optional, tag = "2")]
    pub template: Option<Template>,
}

/// Attributes to read.
#[derive(Clone, PartialEq, Message)]
pub struct GetAttributes {
    /// The object.
    #[prost(message, optional, tag = "1")]
    pub object: Option<ObjectReference>,
    /// The `CKA_*` numbers; empty for all readable attributes.
    #[prost(uint64, repeated, tag = "2")]
    pub attributes: Vec<u64>,
}

/// A search among token objects, in order of their numbers.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct FindObjects {
    /// The attributes to match; empty for all objects.
    #[prost(message, optional, tag = "1")]
    pub template: Option<Template>,
    /// The last object number of the previous page.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    /// The most results; 0 for a full page.
    #[prost(uint64, tag = "3")]
    pub limit: u64,
    /// The `CKA_*` numbers to return with each; empty for none.
    #[prost(uint64, repeated, tag = "4")]
    pub attributes: Vec<u64>,
    /// Whether to return [`Found::stamp`].
    #[prost(bool, tag = "5")]
    pub stamped: bool,
}

/// A new object.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct MadeObject {
    /// The token object's number, or the session object's sealed form.
    #[prost(message, optional, tag = "1")]
    pub object: Option<ObjectReference>,
    /// The readable attributes of a session object, for searches in the client, and of both halves of a key pair.
    #[prost(message, optional, tag = "2")]
    pub attributes: Option<Template>,
    /// A token object's [`Pin::Fingerprint`](super::Pin::Fingerprint), or 0.
    #[prost(fixed64, tag = "3")]
    pub fingerprint: u64,
}

/// What a client must still do after [`super::Ask::DiscardObject`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowUp {
    /// Nothing.
    Nothing = 0,
    /// Send the request to a second HSM, because the first has the revocation only in its memory.
    Copy = 1,
    /// Send [`super::Ask::DestroyObject`], which waits for a write.
    Write = 2,
}

impl FollowUp {
    /// Reads the number on the wire. A number from a newer version takes the safe way.
    #[must_use]
    pub const fn from_number(number: u64) -> Self {
        match number {
            0 => Self::Nothing,
            1 => Self::Copy,
            _ => Self::Write,
        }
    }
}

/// A new key pair.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct MadePair {
    /// The public key.
    #[prost(message, optional, tag = "1")]
    pub public: Option<MadeObject>,
    /// The private key.
    #[prost(message, optional, tag = "2")]
    pub private: Option<MadeObject>,
}

/// One attribute that was asked for.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct AttributeAnswer {
    /// The `CKA_*` number.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The value in wire form.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    /// Why there is no value: [`Error::AttributeSensitive`](crate::Error::AttributeSensitive) or [`Error::AttributeTypeInvalid`](crate::Error::AttributeTypeInvalid).
    #[prost(message, optional, tag = "3")]
    pub error: Option<WireError>,
}

/// The requested attributes, in the order of the request.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Attributes {
    /// The attributes.
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<AttributeAnswer>,
    /// The object's [`Pin::Fingerprint`](super::Pin::Fingerprint), or 0.
    #[prost(fixed64, tag = "2")]
    pub fingerprint: u64,
}

/// One object that was found.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct FoundObject {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Those requested attributes that it has and that are readable.
    #[prost(message, optional, tag = "2")]
    pub attributes: Option<Template>,
    /// The owner's name; only if attributes were asked for.
    #[prost(string, tag = "3")]
    pub owner: String,
}

/// A page of a search.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Found {
    /// Numbers, when no attributes were asked for.
    #[prost(uint64, repeated, tag = "1")]
    pub numbers: Vec<u64>,
    /// Objects, when attributes were asked for.
    #[prost(message, repeated, tag = "2")]
    pub objects: Vec<FoundObject>,
    /// Whether more follow.
    #[prost(bool, tag = "3")]
    pub more: bool,
    /// The [`Pin::Fingerprint`](super::Pin::Fingerprint) of each, in the same order.
    #[prost(fixed64, repeated, tag = "4")]
    pub fingerprints: Vec<u64>,
    /// Equal for two pages only if every search of the user finds the same in both their states. Empty unless it was
    /// asked for, without a login, and from an older HSM.
    #[prost(bytes = "vec", tag = "5")]
    pub stamp: Vec<u8>,
}
