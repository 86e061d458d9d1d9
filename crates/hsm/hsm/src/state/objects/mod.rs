//! Keys, certificates and data objects: their stored form, attribute rules and indexes.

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
pub(crate) mod session_floors;
pub(crate) mod store;
pub(crate) mod sum;
