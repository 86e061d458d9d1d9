//! The rule for every command that writes `cluster.cluster_key_sha256`: only the user replaces a pinned key.

use std::path::Path;

use clap::Args;

use crate::error::{Result, failed, file_error};
use crate::input::hex_values;

/// The key that the user expects.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct ExpectedKey {
    /// The cluster key's SHA-256, from `cluster verify-hsm` or the admin; required to replace a pinned key
    #[arg(long, value_name = "HEX", value_parser = hex_values::sha256)]
    pub(crate) cluster_key_sha256: Option<[u8; 32]>,
}

impl ExpectedKey {
    /// Checks that the key `found` may be pinned in the configuration at `path`, which pins `pinned` so far.
    pub(crate) fn check(self, path: &Path, pinned: Option<&str>, found: [u8; 32]) -> Result {
        let found_text = hex::encode(found);
        match (self.cluster_key_sha256, pinned) {
            (Some(expected), _) if expected != found => Err(failed(format!(
                "the cluster has the key {found_text}, not {}: nothing was changed",
                hex::encode(expected)
            ))),
            (None, Some(pinned)) if hex_values::sha256(pinned) != Ok(found) => Err(file_error(
                path,
                format!(
                    "it pins the cluster key {pinned}, but this cluster has another one, {found_text}. Nothing was changed. If you mean to use another cluster, get its key from a source that you trust and pass it with --cluster-key-sha256"
                ),
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the key that a configuration file pins, if the file exists.
pub(crate) fn pinned_in(path: &Path) -> Result<Option<String>> {
    if !path.is_file() {
        return Ok(None);
    }
    let table = casemate_config::parse::<toml::Table>(&casemate_keyfile::read_text(path)?);
    let table = table.map_err(|error| file_error(path, error))?;
    let pin = table.get("cluster").and_then(|cluster| cluster.get("cluster_key_sha256"));
    Ok(pin.and_then(toml::Value::as_str).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_changes_only_to_the_key_that_the_user_names() {
        let (old, new) = ([0xab; 32], [2; 32]);
        let pinned = hex::encode_upper(old);
        for (expected, pinned, found, allowed) in [
            (None, None, new, true),
            (None, Some(pinned.as_str()), old, true),
            (None, Some(&pinned), new, false),
            (None, Some("mistyped"), new, false),
            (Some(new), Some(&pinned), new, true),
            (Some(new), Some(&pinned), old, false),
            (Some(old), None, new, false),
        ] {
            let checked =
                ExpectedKey { cluster_key_sha256: expected }.check(Path::new("c"), pinned, found);
            assert_eq!(checked.is_ok(), allowed, "{expected:?} {pinned:?} {found:?}");
        }
    }
}
