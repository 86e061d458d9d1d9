//! The options that change one configuration file.

use std::path::{Path, PathBuf};

use casemate_client::cloudhsm::Edit;
use casemate_keyfile::read_certificates;
use casemate_sdk::admin::Trust;
use casemate_sdk::{ClientIdentity, ClusterId, ConfigFile};
use casemate_usage::spelled;
use clap::{Args, ValueEnum};

use super::discovery::{Api, identify, is_reachable, with_port};
use super::document::Document;
use super::ignored::Ignored;
use crate::error::{CliError, Result, failed, file_error, usage};
use crate::input::prompt::key_reader;
use crate::output::Output;
use crate::pin::ExpectedKey;

pub(super) const PIN: &str = "cluster_key_sha256";

/// Where AWS's instructions put the CA certificate.
pub(super) const AWS_CA: &str = if cfg!(windows) {
    r"C:\ProgramData\Amazon\CloudHSM\customerCA.crt"
} else {
    "/opt/cloudhsm/etc/customerCA.crt"
};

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

/// What the tool's `.cfg` says. The options take precedence over it, and it over `casemate.toml`.
#[derive(Default)]
pub(super) struct Inherited {
    pub(super) ca: Option<PathBuf>,
    /// The client's certificate and key.
    pub(super) identity: Option<[Option<PathBuf>; 2]>,
    pub(super) has_log_file: bool,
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

fn client_identity(
    document: &Document,
    inherited: Option<[Option<PathBuf>; 2]>,
) -> Result<Option<ClientIdentity>> {
    let file = |key| document.file("client", key);
    let [certificate, key] = inherited.unwrap_or_else(|| [file("certificate"), file("key")]);
    let Some(key) = key else { return Ok(None) };

    let (certificate, passphrase) =
        (certificate.unwrap_or_else(|| key.clone()), file("passphrase_file"));
    Ok(Some(key_reader(passphrase.as_deref()).identity(&key, &certificate)?.into()))
}

/// The CA can come from an option, from either kind of file, or from AWS's default.
fn with_ca(error: CliError, ca: &Path) -> CliError {
    if !error.to_string().contains("not signed by the CA") {
        return error;
    }
    error.with_hint(format!(
        "the CA was read from {}; name another with --hsm-ca-cert",
        ca.display()
    ))
}

impl Settings {
    pub(super) fn is_empty(&self) -> bool {
        let cluster = !self.address.is_empty() || self.hsm_ca_cert.is_some() || self.api.is_given();
        !cluster && self.key.cluster_key_sha256.is_none() && !self.has_client_options()
    }

    pub(super) const fn has_addresses(&self) -> bool {
        !self.address.is_empty()
    }

    pub(super) const fn has_key(&self) -> bool {
        self.key.cluster_key_sha256.is_some()
    }

    pub(super) const fn has_ca(&self) -> bool {
        self.hsm_ca_cert.is_some()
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
    /// Returns the CA file that was read, if the cluster was set.
    pub(super) fn apply(
        &self,
        document: &mut Document,
        id: Option<&str>,
        inherited: Inherited,
        output: Output,
    ) -> Result<Option<PathBuf>> {
        self.ignored.warnings.iter().flatten().for_each(|warning| output.warning(warning));
        self.apply_to_client(document, &inherited, output)?;
        let given = Vec::from_iter(self.address.iter().map(|address| with_port(address)));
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

        let ca = self.ca(document, inherited.ca)?;
        let anchors = read_certificates(&ca)?;
        if !given.is_empty() && !is_reachable(&given) {
            document.ensure_replaceable()?;
            set_unreachable_cluster(document, (id, self.key), &given, &anchors, output)?;
            return Ok(Some(ca));
        }
        let (identity, addresses) = match id {
            Some(id) if given.is_empty() => {
                self.api.look_up(id, &anchors).map_err(|error| with_ca(error, &ca))?
            }
            _ => {
                let inherited =
                    inherited.identity.filter(|_| self.client_key_hsm_tls_file.is_none());
                let client = client_identity(document, inherited)?;
                let found = output
                    .waiting("waiting for the cluster", || identify(&given, &anchors, client));
                (found.map_err(|error| with_ca(error, &ca))?, given)
            }
        };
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
        set_cluster(document, &cluster, id, &addresses, &anchors);
        document.set("cluster", PIN, Some(hex::encode(identity.key_sha256)));
        Ok(Some(ca))
    }

    fn ca(&self, document: &Document, inherited: Option<PathBuf>) -> Result<PathBuf> {
        let aws = Some(PathBuf::from(AWS_CA)).filter(|path| path.exists());
        let ca = self
            .hsm_ca_cert
            .clone()
            .or(inherited)
            .or_else(|| document.file("cluster", "ca"))
            .or(aws);
        ca.ok_or_else(|| {
            usage(format!("pass --hsm-ca-cert, or copy the CA certificate to {AWS_CA}"))
        })
    }

    fn apply_to_client(
        &self,
        document: &mut Document,
        inherited: &Inherited,
        output: Output,
    ) -> Result {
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
        // A default is the absence of the key, which older clients do not know.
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
            (Some(LogType::File), None)
                if document.text("client", "log_file").is_none() && !inherited.has_log_file =>
            {
                output.warning("--log-type file has no effect without --log-file");
            }
            _ => {}
        }
        Ok(())
    }
}

/// Configures a cluster that cannot be asked for its identity, as while an image is built.
fn set_unreachable_cluster(
    document: &mut Document,
    (id, key): (Option<&str>, ExpectedKey),
    addresses: &[String],
    anchors: &[Vec<u8>],
    output: Output,
) -> Result {
    let named = id.filter(|id| id.parse::<ClusterId>().is_ok());
    let is_same_id = id.is_none_or(|id| document.has_id(id));
    let configured = document.file("cluster", "ca").and_then(|ca| read_certificates(&ca).ok());
    let is_same_ca = configured.is_some_and(|ca| ca == anchors);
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
            set_cluster(document, &cluster, api_id, addresses, anchors);
            document.set("cluster", PIN, Some(hex::encode(key)));
            cluster
        }
        (None, Some(cluster)) if is_same_id && is_same_ca => {
            document.set("cluster", "addresses", Some(addresses.to_vec()));
            cluster
        }
        (None, Some(cluster)) if is_same_id && pinned.is_some() => {
            set_cluster(document, &cluster, api_id.as_deref(), addresses, anchors);
            document.set("cluster", PIN, pinned);
            cluster
        }
        (None, _) if pinned.is_some() => {
            let cause = "it pins the key of another cluster, and no HSM is reachable. Nothing was changed. Pass the new cluster's key with --cluster-key-sha256";
            return Err(file_error(&document.pinned_in, cause));
        }
        (None, _) => {
            let cluster = named.unwrap_or(Trust::ANY);
            set_cluster(document, cluster, id, addresses, anchors);
            cluster.to_owned()
        }
    };
    output.warning(&format!(
        "no HSM is reachable at {}; clients will accept {cluster}{} under the CA",
        addresses.join(", "),
        if cluster == Trust::ANY { " cluster" } else { "" }
    ));
    Ok(())
}

/// Replaces the `[cluster]` table, which then names a copy of the CA certificate.
fn set_cluster(
    document: &mut Document,
    cluster: &str,
    id: Option<&str>,
    addresses: &[String],
    anchors: &[Vec<u8>],
) {
    // Files in one directory must not share a CA file, unless it is the same cluster's.
    let stem = document.path.file_stem().unwrap_or_default().to_string_lossy();
    let ca = format!("{}-ca.crt", if cluster == Trust::ANY { &stem } else { cluster });
    document.clear_cluster();
    document.set("cluster", "api_id", id.filter(|id| *id != cluster));
    document.set("cluster", "id", Some(cluster));
    document.set("cluster", "addresses", Some(addresses.to_vec()));
    document.set_ca_copy(ca, anchors);
}
