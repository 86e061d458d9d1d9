//! Messages between members: their encoding, their validation, and the transport interface.

pub(crate) mod interface;
pub(crate) mod message;
pub(crate) mod snapshot_receiver;
pub(crate) mod validation;
