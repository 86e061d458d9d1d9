//! Continuous backup of a cloud installation to an object store.
#![forbid(unsafe_code)]
