//! The options that change one configuration file.

use std::path::PathBuf;

use casemate_client::cloudhsm::Edit;
use casemate_keyfile::read_certificates;
use casemate_sdk::admin::{ClusterIdentity, Trust};
use casemate_sdk::{ClientIdentity, ClusterId, ConfigFile};
use casemate_usage::spelled;
use clap::{Args, ValueEnum};

use super::ca::Ca;
use super::discovery::{Api, identify, is_reachable, with_port};
use super::document::Document;
use super::ignored::Ignored;
use crate::error::{Result, failed, file_error, usage};
use crate::input::prompt::key_reader;
use crate::output::Output;
use crate::pin::ExpectedKey;

pub(super) const PIN: &str = "cluster_key_sha256";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogType {
    /// Standard error
    Term,
    /// The file that --log-file names
    File,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum UnstoredKeys {
    /// A token key at once
    Token,
    /// A session key, as at AWS
    Session,
}

#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Addresses of HSMs; by default the AWS CLI looks them up by cluster id
    #[arg(short, long, value_name = "IP", num_args = 1..)]
    address: Vec<String>,
    /// The customer's root CA certificate [default: the configured one, or AWS's customerCA.crt]
    #[arg(long, value_name = "FILE")]
    hsm_ca_cert: Option<PathBuf>,
    #[command(flatten)]
    key: ExpectedKey,
    #[command(flatten)]
    api: Api,
    /// The client's certificate chain, for mutual TLS
    #[arg(long, value_name = "FILE", requires = "client_key_hsm_tls_file")]
    client_cert_hsm_tls_file: Option<PathBuf>,
    /// The client's private key, for mutual TLS
    #[arg(long, value_name = "FILE")]
    client_key_hsm_tls_file: Option<PathBuf>,
    /// Where the client libraries write their log
    #[arg(long, value_parser = spelled::<LogType>())]
    log_type: Option<LogType>,
    /// The log file of the client libraries
    #[arg(long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    /// The label of the cluster's PKCS#11 token, up to 32 bytes [default: casemate]
    #[arg(long, value_name = "LABEL", value_parser = token_label)]
    token_label: Option<String>,
    /// The id of the cluster's PKCS#11 slot, in decimal or as 0x… [default: 0]
    #[arg(long, value_name = "ID", value_parser = slot_id)]
    pub(super) slot: Option<i64>,
    /// What the CloudHSM JCE provider makes of a key that setKeyEntry imports, until store()
    #[arg(long, value_parser = spelled::<UnstoredKeys>())]
    unstored_keys: Option<UnstoredKeys>,
    /// Let the CloudHSM JCE provider return extractable keys in plaintext
    #[arg(long, conflicts_with = "disable_clear_key_extraction_in_software")]
    enable_clear_key_extraction_in_software: bool,
    /// Undo --enable-clear-key-extraction-in-software
    #[arg(long)]
    disable_clear_key_extraction_in_software: bool,
    #[command(flatten)]
    ignored: Ignored,
}

fn token_label(label: &str) -> std::result::Result<String, &'static str> {
    ConfigFile::check_token_label(label).map(|()| label.to_owned())
}

/// TOML's integers are signed.
fn slot_id(text: &str) -> std::result::Result<i64, &'static str> {
    let id =
        text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| i64::from_str_radix(hex, 16));
    id.ok().filter(|id| *id >= 0).ok_or("a slot id is a number from 0 to 0x7fffffffffffffff")
}

fn client_identity(document: &Document) -> Result<Option<ClientIdentity>> {
    let file = |key| document.file("client", key);
    let Some(key) = file("key") else { return Ok(None) };

    let (certificate, passphrase) =
        (file("certificate").unwrap_or_else(|| key.clone()), file("passphrase_file"));
    Ok(Some(key_reader(passphrase.as_deref()).identity(&key, &certificate)?.into()))
}

impl Settings {
    pub(super) fn is_empty(&self) -> bool {
        let cluster = !self.address.is_empty() || self.hsm_ca_cert.is_some() || self.api.is_given();
        !cluster && self.key.cluster_key_sha256.is_none() && !self.has_client_options()
    }

    /// Those of `-a`, each with its port.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.address.iter().map(|address| with_port(address)).collect()
    }

    /// The options as changes of a `.cfg`, apart from the cluster's addresses and identity.
    pub(super) fn as_edit(&self) -> Result<Edit> {
        let absolute = |file: &Option<PathBuf>| file.as_ref().map(std::path::absolute).transpose();
        let mut edit = Edit { ca: absolute(&self.hsm_ca_cert)?, ..Edit::clone(&self.ignored.edit) };
        if let Some(key) = absolute(&self.client_key_hsm_tls_file)? {
            edit.identity = Some([absolute(&self.client_cert_hsm_tls_file)?, Some(key)]);
        }

        let log_file = absolute(&self.log_file)?.map(|it| it.to_string_lossy().into_owned());
        if self.log_type.is_some() || log_file.is_some() {
            let kind = if self.log_type == Some(LogType::Term) { "term" } else { "file" };
            edit.logging.push(("log_type", kind.into()));
        }
        edit.logging.extend(log_file.map(|it| ("log_file", it)));

        let enable = self.enable_clear_key_extraction_in_software;
        let settings = &mut edit.settings;
        settings.token_label.clone_from(&self.token_label);
        settings.slot = self.slot.map(i64::unsigned_abs);
        settings.unstored_session_keys = self.unstored_keys.map(|it| it == UnstoredKeys::Session);
        settings.clear_key_extraction =
            (enable || self.disable_clear_key_extraction_in_software).then_some(enable);
        Ok(edit)
    }

    fn has_client_options(&self) -> bool {
        let files = self.client_key_hsm_tls_file.is_some() || self.log_file.is_some();
        let extraction = self.enable_clear_key_extraction_in_software
            || self.disable_clear_key_extraction_in_software;
        files
            || extraction
            || self.token_label.is_some()
            || self.slot.is_some()
            || self.unstored_keys.is_some()
            || self.log_type.is_some()
            || !self.ignored.warnings.is_empty()
    }

    /// Edits the document. `id` names the cluster to look up or, with addresses, to expect there.
    /// Returns the CA's file, if the cluster was set.
    pub(super) fn apply(
        &self,
        document: &mut Document,
        id: Option<&str>,
        output: Output,
    ) -> Result<Option<PathBuf>> {
        self.ignored.warnings.iter().flatten().for_each(|warning| output.warning(warning));
        self.apply_to_client(document, output)?;

        let given = self.addresses();
        match (id, &self.hsm_ca_cert) {
            (None, _) if given.is_empty() && self.key.cluster_key_sha256.is_some() => {
                return Err(usage("--cluster-key-sha256 needs either --cluster-id or -a"));
            }
            (None, Some(ca)) if given.is_empty() => {
                document.ensure_replaceable()?;
                read_certificates(ca)?;
                document.set_file("cluster", "ca", Some(ca))?;
                return Ok(None);
            }
            (None, None) if given.is_empty() && self.has_client_options() => return Ok(None),
            (None, None) if given.is_empty() => {
                return Err(usage("pass either --cluster-id or -a"));
            }
            _ => {}
        }

        let ca = Ca::choose(self.hsm_ca_cert.as_deref(), document)?;
        let (identity, addresses) = match (id, ca.anchors()) {
            (Some(id), _) if given.is_empty() => self.api.look_up(id, &ca)?,
            (_, Some(_)) if is_reachable(&given) => {
                let client = client_identity(document)?;
                let found =
                    output.waiting("waiting for the cluster", || identify(&given, &ca, client));
                (Some(found?), given)
            }
            _ => (None, given),
        };

        if let Some(identity) = identity {
            self.set_verified_cluster(document, (id, &identity), &addresses, &ca)?;
        } else {
            document.ensure_replaceable()?;
            set_unverified_cluster(document, (id, self.key), &addresses, &ca, output)?;
        }
        Ok(Some(ca.into_path()))
    }

    fn set_verified_cluster(
        &self,
        document: &mut Document,
        (id, identity): (Option<&str>, &ClusterIdentity),
        addresses: &[String],
        ca: &Ca,
    ) -> Result {
        if let Some(expected) = id.and_then(|id| id.parse::<ClusterId>().ok())
            && !self.address.is_empty()
            && expected != identity.cluster
        {
            return Err(failed(format!(
                "the HSMs belong to {}, not to {expected}",
                identity.cluster
            )));
        }

        let cluster = identity.cluster.to_string();
        if !document.has_id(&cluster) {
            document.ensure_replaceable()?;
        }
        self.key.check(&document.pinned_in, document.text("cluster", PIN), identity.key_sha256)?;

        set_cluster(document, &cluster, id, addresses, ca)?;
        document.set("cluster", PIN, Some(hex::encode(identity.key_sha256)));
        Ok(())
    }

    fn apply_to_client(&self, document: &mut Document, output: Output) -> Result {
        if let Some(key) = &self.client_key_hsm_tls_file {
            document.set_file("client", "key", Some(key))?;
            document.set_file("client", "certificate", self.client_cert_hsm_tls_file.as_deref())?;
        }
        if let Some(label) = &self.token_label {
            document.set("cluster", "token_label", Some(label.as_str()));
        }
        if self.slot.is_some() {
            document.set("cluster", "slot", self.slot);
        }
        if let Some(kind) = self.unstored_keys {
            let value = (kind == UnstoredKeys::Session).then_some("session");
            document.set("client", "unstored_keys", value);
        }
        let enable = self.enable_clear_key_extraction_in_software;
        if enable || self.disable_clear_key_extraction_in_software {
            document.set("client", "clear_key_extraction", enable.then_some(true));
        }
        match (self.log_type, &self.log_file) {
            (Some(LogType::Term), _) => document.set_file("client", "log_file", None)?,
            (_, Some(file)) => document.set_file("client", "log_file", Some(file))?,
            (Some(LogType::File), None) if document.text("client", "log_file").is_none() => {
                output.warning("--log-type file has no effect without --log-file");
            }
            _ => {}
        }
        Ok(())
    }
}

/// Configures a cluster that cannot prove its identity, as while an image is built.
fn set_unverified_cluster(
    document: &mut Document,
    (id, key): (Option<&str>, ExpectedKey),
    addresses: &[String],
    ca: &Ca,
    output: Output,
) -> Result {
    let obstacle = match ca.anchors() {
        Some(_) => format!("no HSM is reachable at {}", addresses.join(", ")),
        None => format!("the CA certificate {} is not there yet", ca.path().display()),
    };
    let named = id.filter(|id| id.parse::<ClusterId>().is_ok());
    let is_same_id = id.is_none_or(|id| document.has_id(id));
    let configured = document.file("cluster", "ca").and_then(|ca| read_certificates(&ca).ok());
    let is_same_ca = configured.as_deref() == ca.anchors();
    let [cluster, api_id, pinned] =
        ["id", "api_id", PIN].map(|name| document.text("cluster", name).map(str::to_owned));

    // An outage must not remove the cluster id and the pinned key.
    let cluster = match (key.cluster_key_sha256, cluster) {
        (Some(key), _) => {
            let cluster = ClusterId::of_digest(&key).to_string();
            if let Some(named) = named.filter(|named| *named != cluster) {
                return Err(failed(format!("that key belongs to {cluster}, not to {named}")));
            }
            let api_id = id.or_else(|| api_id.as_deref().filter(|_| document.has_id(&cluster)));
            set_cluster(document, &cluster, api_id, addresses, ca)?;
            document.set("cluster", PIN, Some(hex::encode(key)));
            cluster
        }
        (None, Some(cluster)) if is_same_id && is_same_ca => {
            document.set("cluster", "addresses", Some(addresses.to_vec()));
            cluster
        }
        (None, Some(cluster)) if is_same_id && pinned.is_some() => {
            set_cluster(document, &cluster, api_id.as_deref(), addresses, ca)?;
            document.set("cluster", PIN, pinned);
            cluster
        }
        (None, _) if pinned.is_some() => {
            let cause = format!(
                "it pins the key of another cluster, and {obstacle}. Nothing was changed. Pass the new cluster's key with --cluster-key-sha256"
            );
            return Err(file_error(&document.pinned_in, cause));
        }
        (None, _) => {
            let cluster = named.unwrap_or(Trust::ANY);
            set_cluster(document, cluster, id, addresses, ca)?;
            cluster.to_owned()
        }
    };

    output.warning(&format!(
        "{obstacle}; clients will accept {cluster}{} under the CA",
        if cluster == Trust::ANY { " cluster" } else { "" }
    ));
    Ok(())
}

/// Replaces the `[cluster]` table, which then names a copy of the CA certificate if that exists.
fn set_cluster(
    document: &mut Document,
    cluster: &str,
    id: Option<&str>,
    addresses: &[String],
    ca: &Ca,
) -> Result {
    document.clear_cluster();
    document.set("cluster", "api_id", id.filter(|id| *id != cluster));
    document.set("cluster", "id", Some(cluster));
    document.set("cluster", "addresses", Some(addresses.to_vec()));
    let Some(anchors) = ca.anchors() else {
        return document.set_file("cluster", "ca", Some(ca.path()));
    };

    // Files in one directory must not share a CA file, unless it is the same cluster's.
    let stem = document.path.file_stem().unwrap_or_default().to_string_lossy();
    let name = format!("{}-ca.crt", if cluster == Trust::ANY { &stem } else { cluster });
    document.set_ca_copy(name, anchors);
    Ok(())
}
