//! The configured clusters: `casemate.toml`, and one file for each further cluster in `casemate.d`.

use std::path::{Path, PathBuf};

use casemate_sdk::ConfigFile;
use casemate_sdk::admin::Trust;

use crate::error::{Result, failed};

pub(crate) fn named<'a>(others: &'a [PathBuf], id: &str) -> Option<&'a PathBuf> {
    others.iter().find(|path| path.file_stem().is_some_and(|stem| stem == id))
}

fn has_id(file: &ConfigFile, id: &str) -> bool {
    file.api_id.as_deref() == Some(id)
        || file.config.trust.as_ref().is_none_or(|trust| trust.cluster.to_string() == id)
}

/// The values of `--cluster-id` that select each cluster, for messages.
pub(crate) fn names(main: &ConfigFile) -> String {
    let own = main.config.trust.as_ref().and_then(Trust::cluster_id).map(|id| id.to_string());
    let others = ConfigFile::further_paths(&main.settings_path);
    let stems = others.iter().filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned()));
    Vec::from_iter(main.api_id.clone().or(own).into_iter().chain(stems)).join(", ")
}

/// Finds a cluster by file name, API id or cluster id. Clones share only the last.
pub(crate) fn choose(main: ConfigFile, id: &str) -> Result<ConfigFile> {
    let load = |path: &Path| ConfigFile::load(path).map_err(casemate_sdk::Error::from);
    let others = ConfigFile::further_paths(&main.settings_path);
    if let Some(path) = named(&others, id) {
        return Ok(load(path)?);
    }
    if has_id(&main, id) {
        return Ok(main);
    }
    for path in &others {
        let file = load(path)?;
        if has_id(&file, id) {
            return Ok(file);
        }
    }

    let names = Some(names(&main)).filter(|it| !it.is_empty());
    let names = names.unwrap_or_else(|| format!("the cluster in {}", main.path.display()));
    Err(failed(format!("the configuration is for {names}, not for {id}")))
}
