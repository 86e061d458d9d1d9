//! Keys, certificates and data objects: their stored form, attribute rules and indexes.
//!
//! An [`object::Object`] is a header with every non-secret attribute and, for a secret or private
//! key, sealed material. [`rules`] decides which attributes a caller may set or change,
//! [`material`] builds a new object, and [`key`] turns unsealed material into a usable key.
//!
//! Token objects are replicated, and [`store`] holds and indexes them. Session objects are sealed
//! blobs that the client holds, so the state has only their revocations ([`session_floors`]).

pub(crate) mod curve;
pub(crate) mod dual_control;
pub(crate) mod flags;
pub(crate) mod form;
pub(crate) mod gcm_usage;
pub(crate) mod journal;
pub(crate) mod key;
pub(crate) mod legacy_form;
pub(crate) mod material;
pub(crate) mod object;
pub(crate) mod public_key;
pub(crate) mod rules;
pub(crate) mod sequence;
pub(crate) mod session_floors;
pub(crate) mod store;
pub(crate) mod sum;
