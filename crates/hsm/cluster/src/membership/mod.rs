//! Voter selection and membership changes.

pub(crate) mod reconfiguration;
pub mod voters;
