//! Loads a PKCS#11 module as an application does, for the tests and the benchmark. It uses `unsafe` to call C.
//!
//! It uses only the standard's structures and none of Casemate's types, so that a bug in Casemate's encoding cannot cancel
//! itself out. A module is loaded once per process and never unloaded.

mod call;
mod code;
mod module;
mod parameter;
mod session;
mod template;

pub use code::Code;
pub use cryptoki_sys as ck;
pub use module::{LoadError, Module};
pub use parameter::{Mechanism, Parameter};
pub use session::{Handle, Session};
pub use template::Attribute;
