//! Reads the JSON of `cloudhsm-*.cfg`. Members that Casemate has no use for are ignored.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const DEFAULT_PORT: u16 = 2223;
const DEFAULT_CA: &str = "/opt/cloudhsm/etc/customerCA.crt";

/// How a placeholder begins in AWS's template, in a shell's, in Jinja's and in a manual's.
const PLACEHOLDER_STARTS: [char; 4] = ['%', '$', '{', '<'];

/// The members for the client's certificate and key, as AWS's tools name them.
pub(super) const IDENTITY: [&str; 2] = ["client_cert_hsm_tls_path", "client_key_hsm_tls_path"];

/// What the tools of release 0.10 and earlier recorded, which kept a `casemate.toml` in step.
#[derive(Clone, Debug)]
pub(in crate::config) struct Origin {
    /// That `casemate.toml`.
    pub(in crate::config) config: PathBuf,
    /// The cluster that they last wrote, in the form of their notes.
    pub(in crate::config) cluster: Value,
}

/// The cluster that `configure` found at some addresses.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// As `cluster.id`.
    pub id: String,
    /// As `cluster.cluster_key_sha256`.
    pub key_sha256: Option<String>,
    /// The pin applies while the file names one of these.
    pub addresses: Vec<String>,
}

/// `casemate.settings`: what the tools were told, and AWS's format has no member for.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The cluster's identity.
    pub pin: Option<Pin>,
    /// As `cluster.token_label`.
    pub token_label: Option<String>,
    /// As `cluster.slot`.
    pub slot: Option<u64>,
    /// Whether `client.unstored_keys` is `session`.
    pub unstored_session_keys: Option<bool>,
    /// As `client.clear_key_extraction`.
    pub clear_key_extraction: Option<bool>,
    /// Whether a tool has said where to log. AWS's template has a `logging` that nobody chose.
    pub owns_logging: bool,
}

/// One element of `clusters`, which may still lack its servers.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// Its position in `clusters`.
    pub(super) index: usize,
    /// The usable servers.
    pub addresses: Vec<String>,
    /// Whether `servers` is missing, as after a misspelling, or has a disabled server.
    pub(super) hides_servers: bool,
    /// `cluster_id`.
    pub id: Option<String>,
    /// `hsm_ca_file`, or AWS's default.
    pub ca: PathBuf,
    /// The client's certificate chain and key.
    pub identity: [Option<PathBuf>; 2],
}

/// Everything that Casemate reads from a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Parsed {
    /// The element with servers, or else the first.
    pub(super) entry: Option<Entry>,
    pub(super) origin: Option<Origin>,
    pub(super) is_standalone: bool,
    pub(super) settings: Option<Settings>,
    pub(super) logs_to_terminal: bool,
    pub(super) log_file: Option<PathBuf>,
}

/// A JSON value, with the key by which errors name it.
struct Node<'a> {
    value: &'a Value,
    key: String,
}

impl<'a> Node<'a> {
    fn member(&self, name: &str) -> Self {
        let key = if self.key.is_empty() { name.into() } else { format!("{}.{name}", self.key) };
        Self { value: &self.value[name], key }
    }

    fn wrong(&self, form: &str) -> String {
        match self.value {
            Value::Null => format!("`{}` is missing: it must be {form}", self.key),
            Value::Array(_) | Value::Object(_) => format!("`{}` must be {form}", self.key),
            found => format!("`{}` must be {form}, not {found}", self.key),
        }
    }

    fn optional<T: DeserializeOwned>(&self, form: &str) -> Result<Option<T>, String> {
        Option::deserialize(self.value).map_err(|_mismatch| self.wrong(form))
    }

    fn flag(&self) -> Result<Option<bool>, String> {
        self.optional("true or false")
    }

    /// An empty text names no file.
    fn file(&self, directory: &Path) -> Result<Option<PathBuf>, String> {
        let path: Option<String> = self.optional("a file's path")?;
        Ok(path.filter(|it| !it.is_empty()).map(|it| directory.join(it)))
    }

    fn elements(&self) -> Result<Vec<Self>, String> {
        let list: &'a [Value] = self.value.as_array().ok_or_else(|| self.wrong("a list"))?;
        let element = |(index, value)| Self { value, key: format!("{}[{index}]", self.key) };
        Ok(list.iter().enumerate().map(element).collect())
    }
}

/// `None` for a disabled server, and for a placeholder that a script has yet to replace.
fn address(server: &Node<'_>) -> Result<Option<String>, String> {
    let name = server.member("hostname");
    let host = name.value.as_str().ok_or_else(|| name.wrong("an address or a host name"))?.trim();
    let port = server.member("port").optional("a number such as 2223")?.unwrap_or(DEFAULT_PORT);
    let is_enabled = server.member("enable").flag()? != Some(false);

    let is_usable = is_enabled && !host.is_empty() && !host.starts_with(PLACEHOLDER_STARTS);
    if is_usable && host.matches(':').count() == 1 {
        return Err(name.wrong("an address or a host name alone, with its port in `port`"));
    }

    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    Ok(is_usable.then(|| match is_bare_ipv6 {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }))
}

impl Entry {
    fn parse(index: usize, members: &Node<'_>, directory: &Path) -> Result<Self, String> {
        if !members.value.is_object() {
            return Err(members.wrong("an object with `servers`"));
        }
        let servers = members.member("servers");
        let is_missing = servers.value.is_null();
        let servers = if is_missing { Vec::new() } else { servers.elements()? };
        let addresses = servers.iter().filter_map(|it| address(it).transpose());

        let file = |name: &str| members.member(name).file(directory);
        let [certificate, key] = IDENTITY;
        let id = members.value["cluster_id"].as_str().map(str::trim);
        Ok(Self {
            index,
            addresses: addresses.collect::<Result<_, _>>()?,
            hides_servers: is_missing || servers.iter().any(|it| it.value["enable"] == false),
            id: id.filter(|it| !it.is_empty()).map(str::to_owned),
            ca: file("hsm_ca_file")?.unwrap_or_else(|| DEFAULT_CA.into()),
            identity: [file(certificate)?, file(key)?],
        })
    }

    /// How messages name one of its members.
    #[must_use]
    pub fn key(&self, member: &str) -> String {
        format!("`clusters[{}].cluster.{member}`", self.index)
    }

    /// How messages name the members for the client's certificate and key.
    #[must_use]
    pub fn identity_keys(&self) -> String {
        let [certificate, key] = IDENTITY;
        format!("{} and `{key}`", self.key(certificate))
    }

    /// Whether one of its servers is among `addresses`.
    #[must_use]
    pub fn shares_hsm(&self, addresses: &[String]) -> bool {
        self.addresses.iter().any(|it| addresses.contains(it))
    }
}

fn settings(node: &Node<'_>) -> Result<Settings, String> {
    let flag = |name| node.member(name).flag();
    Ok(Settings {
        pin: node.member("pin").optional("an object with `id`, `key_sha256` and `addresses`")?,
        token_label: node.member("token_label").optional("a text")?,
        slot: node.member("slot").optional("a number")?,
        unstored_session_keys: flag("unstored_session_keys")?,
        clear_key_extraction: flag("clear_key_extraction")?,
        owns_logging: flag("owns_logging")? == Some(true),
    })
}

/// Reads a file in `directory`. An error names the key.
pub(super) fn parse(file: &Value, directory: &Path) -> Result<Parsed, String> {
    let root = Node { value: file, key: String::new() };
    let mut entries = Vec::new();
    for (index, element) in root.member("clusters").elements()?.iter().enumerate() {
        entries.push(Entry::parse(index, &element.member("cluster"), directory)?);
    }
    let mut usable = entries.iter().filter(|it| !it.addresses.is_empty());
    let entry = usable.next().or_else(|| entries.first()).cloned();
    if usable.next().is_some() {
        let cause = "`clusters` names several clusters: configure each with `add-cluster` instead";
        return Err(cause.into());
    }

    let own = root.member("casemate");
    let config = own.member("config").optional("a file's path")?;
    let is_standalone = own.member("standalone").flag()? == Some(true);
    let own_settings = Some(own.member("settings")).filter(|it| !it.value.is_null());
    let logging = &file["logging"];
    let log_file = logging["log_file"].as_str().filter(|it| !it.is_empty());
    Ok(Parsed {
        entry,
        origin: config.map(|config| Origin { config, cluster: own.value["cluster"].clone() }),
        is_standalone,
        settings: own_settings.as_ref().map(settings).transpose()?,
        logs_to_terminal: logging["log_type"] == "term",
        log_file: log_file.map(|it| directory.join(it)),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(entries: &[&Value]) -> Result<Parsed, String> {
        parse(&json!({ "clusters": entries }), Path::new("/etc"))
    }

    fn with_servers(servers: &Value) -> Value {
        json!({ "type": "hsm1", "cluster": { "hsm_ca_file": "ca.crt", "servers": servers } })
    }

    #[test]
    fn only_enabled_servers_without_a_placeholder_count() {
        let servers = json!([
            { "hostname": " 192.0.2.1", "port": 2224, "enable": true },
            { "hostname": "2001:db8::1" },
            { "hostname": "192.0.2.2", "enable": false },
            { "hostname": "${HSM_IP:-a}" },
            { "hostname": "{{ hsm_ip }}" },
        ]);
        let template = with_servers(&json!([{ "hostname": "%%HSM_IP_ADDRESS%%" }]));

        let cluster = read(&[&template, &with_servers(&servers)]).unwrap().entry.unwrap();

        assert_eq!(cluster.addresses, ["192.0.2.1:2224", "[2001:db8::1]:2223"]);
        assert_eq!(cluster.ca, Path::new("/etc/ca.crt"));
        assert!(read(&[&template]).unwrap().entry.unwrap().addresses.is_empty());
        assert!(read(&[&with_servers(&servers); 2]).unwrap_err().contains("several clusters"));
    }

    #[test]
    fn an_error_names_the_key() {
        let second = |server| with_servers(&json!([{ "hostname": "a" }, server]));
        for (entry, cause) in [
            (json!({}), "`clusters[0].cluster` is missing"),
            (with_servers(&json!("a")), "`clusters[0].cluster.servers` must be a list, not \"a\""),
            (second(json!({ "host": "b" })), "servers[1].hostname` is missing"),
            (second(json!({ "hostname": "b:2223" })), "servers[1].hostname` must be an address"),
            (second(json!({ "hostname": "b", "port": 70_000 })), "servers[1].port` must be a"),
            (second(json!({ "hostname": "b", "enable": "no" })), "servers[1].enable` must be true"),
            (json!({ "cluster": { "hsm_ca_file": 1 } }), "cluster.hsm_ca_file` must be a file"),
        ] {
            let error = read(&[&entry]).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
