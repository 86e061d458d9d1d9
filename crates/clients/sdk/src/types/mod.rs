//! Values that the key API takes and returns. Nothing here contacts an HSM.

pub(crate) mod attributes;
pub(crate) mod buffer;
pub(crate) mod credentials;
pub(crate) mod key_info;
pub(crate) mod mechanism;
pub(crate) mod object;
pub(crate) mod parameters;
