//! Inputs that several commands take.

pub(crate) mod algorithms;
pub(crate) mod credentials;
pub(crate) mod customer;
pub(crate) mod duration;
pub(crate) mod files;
pub(crate) mod hex_values;
pub(crate) mod key_filter;
pub(crate) mod names;
pub(crate) mod prompt;
pub(crate) mod recovery;
pub(crate) mod script;
pub(crate) mod token_signing;
