//! Finds the secret files, other than the credentials, that a configuration refers to.

use std::path::PathBuf;

use casemate_installation::config::Config;
use casemate_secrets::disks::is_in_memory;
use percent_encoding::percent_decode_str;

/// Returns the path of the client's TLS key in a PostgreSQL URL.
fn key_in(url: &str) -> Option<PathBuf> {
    let mut parameters = url.split_once('?')?.1.split('&');
    let value = parameters.find_map(|it| it.strip_prefix("sslkey="))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned().into())
}

/// Returns the configuration's secret files that are stored on a disk in plaintext. The credentials
/// are not included.
pub fn plaintext_secrets(config: &Config) -> Vec<PathBuf> {
    let stores = config.backup.iter().chain(config.trail.iter().map(|it| it.store()));
    let url = config.sqlite_file().is_none().then(|| config.prepare_database_url().ok()).flatten();

    let mut all = Vec::from_iter(stores.filter_map(|it| it.credentials_file.clone()));
    all.extend([config.tls.key.clone(), config.database_file.clone()].into_iter().flatten());
    all.extend(url.as_deref().and_then(key_in));
    all.push(config.generated_identity());

    all.retain(|it| it.exists() && !is_in_memory(it) && !casemate_secrets::is_under_host_seal(it));
    all.sort();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_database_url_is_found() {
        assert_eq!(key_in("postgres://a/b?sslcert=/c&sslkey=%2Fk%20y&x=1"), Some("/k y".into()));
        assert_eq!(key_in("postgres://sslkey=a@b/c?sslmode=require"), None);
    }
}
