//! What a signature and a decryption have in common.

use std::sync::Arc;

use crate::error::Result;
use crate::key::Key;
use crate::parameters::Value;

/// One use of a key, with its parameters.
pub(crate) trait Operation: Clone {
    fn new(key: Arc<Key>) -> Self;

    fn set(&mut self, name: &str, value: &Value) -> Result<()>;

    fn get(&self, name: &str) -> Result<Option<Value>>;

    fn output_bytes_max(&self) -> usize;
}
