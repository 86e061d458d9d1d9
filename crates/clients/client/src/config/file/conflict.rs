//! Refuses a `.cfg` and a `casemate.toml` that selected another cluster or key up to release 0.10.
//!
//! Those releases chose between the two files by their history. Nothing here chooses a file: the
//! checks only keep an upgrade from silently sending a password to another cluster.

use std::path::{Path, PathBuf};

use casemate_keyfile::read_certificates;
use serde_json::{Value, json};

use super::cloudhsm::cluster_section;
use super::{ClientSection, ClusterSection, ConfigFile, DEFAULT_TOKEN_LABEL};
use crate::config::cloudhsm::{CloudHsmClient, CloudHsmFile, Entry, Exclusion};
use crate::config::error::ConfigError;
use crate::config::settings::Trust;
use crate::config::text::read;

const OTHER_CLUSTER: &str = "they have no HSM in common";
const OTHER_PIN: &str = "they do not pin the same cluster key";
const OTHER_TOKEN: &str = "they give the token different labels or slots";

/// What a client would lose if it used the cluster `after` instead of `before`.
///
/// An equal pin does not show that the cluster is the same, because clones share their key.
fn loss(before: &ClusterSection, after: &ClusterSection) -> Option<&'static str> {
    if !before.addresses.iter().any(|it| after.addresses.contains(it)) {
        return Some(OTHER_CLUSTER);
    }

    let key = |it: &ClusterSection| it.cluster_key_sha256.as_deref().map(str::to_ascii_lowercase);
    let keeps_key = key(before).is_none() || key(before) == key(after);
    let keeps_id = before.id.as_deref().is_none_or(|it| it == Trust::ANY) || before.id == after.id;
    (!keeps_key || !keeps_id).then_some(OTHER_PIN)
}

/// Where the tools of release 0.10 noted what each `.cfg` named when they ran for `toml`.
fn notes_path(toml: &Path) -> PathBuf {
    toml.with_added_extension("cloudhsm")
}

/// Whether release 0.10 took the cluster of `cfg`, although `toml` named one too.
fn had_precedence(cfg: &CloudHsmFile, entry: &Entry, toml: &Path) -> bool {
    let notes = read(&notes_path(toml)).unwrap_or_default();
    let notes: Value = serde_json::from_slice(&notes).unwrap_or_default();
    let note = |suffix| notes.get(format!("{}{suffix}", cfg.client().name()));
    let is_current = |cluster: &Value| {
        cluster["addresses"] == json!(entry.addresses)
            && cluster["ca"].as_str() == entry.ca.to_str()
    };

    let toml = std::path::absolute(toml).unwrap_or_default();
    let own = cfg.origin().filter(|it| it.config == toml);
    let other = cfg.origin().filter(|it| it.config != toml && it.config.exists());
    if other.is_some_and(|it| is_current(&it.cluster)) {
        return false;
    }

    let is_by_own_tool = own.is_some() && cfg.settings().is_some() && note(".overruled").is_none();
    let is_by_user = note("").is_some_and(|it| !is_current(&it["Ok"]));
    is_by_own_tool || is_by_user || note(".preferred").is_some()
}

fn refusal(cfg: &CloudHsmFile, toml: &Path, cause: &'static str, remedy: String) -> ConfigError {
    let (cfg, toml) = (cfg.path().display().to_string(), toml.display().to_string());
    ConfigError::Conflict { cfg, toml, cause, remedy }
}

/// Checks a client that is about to use `toml`, because `cfg` has no usable server.
pub(super) fn check_fallback(cfg: &CloudHsmFile, toml: &ConfigFile) -> Result<(), ConfigError> {
    let id = toml.config.trust.as_ref().map(|it| it.cluster.to_string()).unwrap_or_default();
    if !cfg.claims_cluster(&id, &toml.config.addresses) {
        return Ok(());
    }

    let cause = "the first is for a cluster of its own, but its `servers` has no enabled HSM";
    Err(refusal(cfg, &toml.path, cause, choice_by_address(cfg)))
}

fn choice_by_address(cfg: &CloudHsmFile) -> String {
    format!(
        "To use the first, run `configure-{} -a ADDRESS`. To use the second, set CASEMATE_CONFIG to it, or delete the first",
        cfg.client().name()
    )
}

/// Whether programs would no longer find the token by the label or the slot that `toml` gave it.
/// If `cfg_counted`, the values of `cfg` already replaced those of `toml`.
fn moves_token(toml: &ClusterSection, cfg: &ClusterSection, cfg_counted: bool) -> bool {
    let label = cfg.token_label.as_deref().unwrap_or(DEFAULT_TOKEN_LABEL);
    let loses_label = toml.token_label.as_deref().is_some_and(|it| it != label);
    let loses_slot = toml.slot.is_some_and(|it| it != cfg.slot.unwrap_or_default());

    (loses_label && !(cfg_counted && cfg.token_label.is_some()))
        || (loses_slot && !(cfg_counted && cfg.slot.is_some()))
}

/// Checks a client that is about to use `cfg`, and not the `cluster` of `toml`.
pub(super) fn check_cfg(
    cfg: &CloudHsmFile,
    entry: &Entry,
    toml: &Path,
    cluster: &ClusterSection,
) -> Result<(), ConfigError> {
    if cfg.is_standalone() {
        return Ok(());
    }

    let own = cluster_section(cfg, entry);
    let cfg_counted = cluster.addresses.is_empty() || had_precedence(cfg, entry, toml);

    // The pin of `toml` applied to any `.cfg` with one of its addresses.
    let pin_counted = !cfg_counted || entry.shares_hsm(&cluster.addresses);
    if let Some(cause) = loss(cluster, &own).filter(|_| pin_counted) {
        return Err(refusal(cfg, toml, cause, choice_by_address(cfg)));
    }
    if cfg.client() == CloudHsmClient::Pkcs11 && moves_token(cluster, &own, cfg_counted) {
        return Err(refusal(cfg, toml, OTHER_TOKEN, choice_by_address(cfg)));
    }

    let directory = ConfigFile::further_directory(cfg.path());
    if directory.exists() || ConfigFile::further_paths(toml).is_empty() {
        return Ok(());
    }
    let remedy = format!(
        "Copy {} to {}, or create that directory empty if this client needs none",
        ConfigFile::further_directory(toml).display(),
        directory.display()
    );
    Err(refusal(cfg, toml, "only the second has further clusters", remedy))
}

/// Checks a client that is about to use `toml` because of `exclusion`, and not `cfg`.
pub(super) fn check_toml(
    cfg: &CloudHsmFile,
    entry: &Entry,
    toml: &Path,
    (cluster, client): (&ClusterSection, &ClientSection),
    exclusion: &Exclusion,
) -> Result<(), ConfigError> {
    if !cluster.addresses.is_empty() && !had_precedence(cfg, entry, toml) {
        return Ok(());
    }

    // The CA of `toml` is a copy, which would keep a replaced CA trusted.
    let resolve = |path: &Option<PathBuf>| path.as_ref().map(|it| toml.with_file_name("").join(it));
    let anchors = |path: &Path| read_certificates(path).ok();
    let keeps_ca = anchors(&entry.ca) == resolve(&cluster.ca).and_then(|it| anchors(&it));
    let keeps_identity = entry.identity == [None, None]
        || entry.identity == [resolve(&client.certificate), resolve(&client.key)];

    let cause = match loss(&cluster_section(cfg, entry), cluster) {
        Some(cause) => cause,
        None if !keeps_ca => "they trust different CAs",
        None if !keeps_identity => "they name different client certificates",
        None => return Ok(()),
    };
    let remedy = match exclusion {
        Exclusion::Variable => {
            "To use the first, unset CASEMATE_CONFIG. To use the second, delete the first".into()
        }
        Exclusion::AwsTool(tool) => format!(
            "To use the first, replace {} with a link to Casemate's program. To use the second, name the cluster there, and delete {}",
            tool.display(),
            notes_path(toml).display()
        ),
    };
    Err(refusal(cfg, toml, cause, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::cloudhsm::tests::file;

    fn cluster(address: &str, id: &str, key: Option<&str>) -> ClusterSection {
        ClusterSection {
            id: Some(id.into()),
            addresses: vec![address.into()],
            cluster_key_sha256: key.map(str::to_owned),
            ..ClusterSection::default()
        }
    }

    #[test]
    fn only_a_shared_hsm_with_the_same_or_a_stricter_pin_loses_nothing() {
        let (pinned, open) = (cluster("a:1", "x", Some("ab")), cluster("a:1", Trust::ANY, None));

        assert_eq!(loss(&open, &pinned), None);
        assert_eq!(loss(&pinned, &cluster("a:1", "x", Some("AB"))), None);
        assert_eq!(loss(&pinned, &cluster("b:1", "x", Some("ab"))), Some(OTHER_CLUSTER));
        assert_eq!(loss(&pinned, &cluster("a:1", "x", None)), Some(OTHER_PIN));
        assert_eq!(loss(&cluster("a:1", "x", None), &open), Some(OTHER_PIN));
    }

    #[test]
    fn a_file_is_compared_until_its_tool_has_set_the_cluster() {
        for is_standalone in [false, true] {
            let content = json!({
                "clusters": [{ "cluster": { "servers": [{ "hostname": "a" }] } }],
                "casemate": { "standalone": is_standalone },
            });
            let cfg = file(&content.to_string());
            let (toml, other) = (Path::new("/absent/casemate.toml"), cluster("b:1", "x", None));

            let checked = check_cfg(&cfg, cfg.cluster().unwrap(), toml, &other);

            assert_eq!(checked.is_ok(), is_standalone);
        }
    }
}
