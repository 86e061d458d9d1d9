//! `casemate configure`, which also runs under the names of AWS's tools, such as `configure-pkcs11`.

mod cloudhsm_files;
mod discovery;
mod document;
mod ignored;
mod openssl;
mod settings;

use std::path::{Path, PathBuf};

use casemate_sdk::ConfigFile;
use casemate_sdk::admin::Trust;
use clap::{Args, Parser, Subcommand};
use serde_json::json;

use self::cloudhsm_files::CloudHsmFiles;
use self::document::Document;
use self::openssl::OpensslConfig;
use self::settings::Settings;
use crate::clusters;
use crate::context::Context;
use crate::error::{Result, failed, usage};
use crate::invocation::configures_openssl;
use crate::output::Output;

/// Write or change the configuration that all Casemate clients share
#[derive(Debug, Parser)]
#[command(version, max_term_width = 100)]
pub(crate) struct ConfigureTool {
    /// The cluster's id in the cloudhsmv2 API; without -a, the AWS CLI (`aws`) must be installed to look it up
    #[arg(long, global = true, value_name = "ID")]
    cluster_id: Option<String>,
    #[command(flatten)]
    configure: Configure,
}

#[derive(Debug, Args)]
#[command(subcommand_precedence_over_arg = true)]
pub(crate) struct Configure {
    #[command(flatten)]
    settings: Settings,
    /// The file to write [default: $CASEMATE_CONFIG, or ~/.config/casemate/casemate.toml]
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    /// Also write an OpenSSL configuration that loads the module through pkcs11-provider
    #[arg(long, value_name = "FILE")]
    openssl_config: Option<PathBuf>,
    #[command(subcommand)]
    change: Option<Change>,
}

#[derive(Debug, Subcommand)]
enum Change {
    /// Configure a further cluster, which --cluster-id then selects
    AddCluster(Box<Settings>),
    /// Remove the cluster that --cluster-id names from the configuration
    RemoveCluster,
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).map(PathBuf::from)
}

fn user_file() -> Option<PathBuf> {
    if cfg!(windows) {
        return Some(variable("APPDATA")?.join("Casemate/casemate.toml"));
    }
    Some(variable("HOME")?.join(".config/casemate/casemate.toml"))
}

#[cfg(unix)]
fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

#[cfg(not(unix))]
const fn is_root() -> bool {
    false
}

#[cfg(unix)]
fn belongs_to_dev_cluster(path: &Path) -> bool {
    path.canonicalize().is_ok_and(|path| {
        let cluster = casemate_local::LocalCluster::at(path.with_file_name(""));
        cluster.config_path() == path && cluster.daemons().is_ok()
    })
}

#[cfg(not(unix))]
const fn belongs_to_dev_cluster(_path: &Path) -> bool {
    false
}

impl ConfigureTool {
    /// Like AWS's tools under `sudo`, this configures all users, unless root's own file hides that.
    pub(crate) fn run(self, output: Output) -> Result {
        let own = user_file().filter(|own| own.exists() || !is_root());
        let system = is_root().then(|| PathBuf::from("/etc/casemate/casemate.toml"));
        self.configure.write(own.or(system), self.cluster_id.as_deref(), output)
    }
}

impl Configure {
    pub(super) fn run(self, context: &Context) -> Result {
        self.write(user_file(), context.cluster_id(), context.output)
    }

    fn write(self, default: Option<PathBuf>, id: Option<&str>, output: Output) -> Result {
        if self.change.is_some() && !self.settings.is_empty() {
            return Err(usage("put the options after the subcommand"));
        }
        let is_named = self.config.is_some();
        let path = self.config.or_else(|| variable("CASEMATE_CONFIG")).or(default);
        let mut main = Document::open(&path.ok_or_else(|| usage("pass --config"))?)?;
        main.is_protected = !is_named && belongs_to_dev_cluster(&main.path);
        let is_openssl_only = self.change.is_none() && self.settings.is_empty() && id.is_none();
        let implied = configures_openssl().then(|| main.path.with_file_name(openssl::FILE));
        let openssl = self.openssl_config.or(implied).map(OpensslConfig::prepare).transpose()?;
        let required = || id.ok_or_else(|| usage("pass --cluster-id"));
        let (main_path, cloudhsm_files) = (main.path.clone(), CloudHsmFiles::read(&main));
        let mut has_set_cluster = false;
        let mut report = match &self.change {
            None if is_openssl_only
                && openssl.is_some()
                && (main.has_cluster() || !configures_openssl()) =>
            {
                (String::new(), json!({}))
            }
            None => {
                let configured = id.map(|id| find(&main, id)).transpose()?.flatten();
                let document = configured.unwrap_or(main);
                has_set_cluster =
                    document.path == main_path && (id.is_some() || self.settings.has_addresses());
                save(document, &main_path, &self.settings, id, output)?
            }
            Some(Change::AddCluster(settings)) => {
                cloudhsm_files.iter().try_for_each(|it| it.check_room_for_cluster(&main))?;
                add(main, settings, required()?, output)?
            }
            Some(Change::RemoveCluster) => remove(main, required()?)?,
        };
        if let Some(files) = cloudhsm_files {
            files.update(has_set_cluster, output)?;
        }
        if let Some(openssl) = openssl {
            openssl.write(&mut report, output)?;
        }
        output.result(report.0.trim_start(), report.1);
        Ok(())
    }
}

/// The command's result, as text and as JSON.
type Report = (String, serde_json::Value);

/// Refuses a slot id that another cluster's file claims. A file that cannot be parsed gets no slot.
fn check_slot(main: &Path, document: &Document, slot: i64) -> Result {
    let all = [main.to_owned()].into_iter().chain(ConfigFile::further_paths(main));
    let mut others = all.filter(|path| *path != document.path);
    match others.find(|path| Document::open(path).is_ok_and(|other| other.slot() == Some(slot))) {
        Some(path) => Err(failed(format!("slot {slot} is taken by {}", path.display()))),
        None => Ok(()),
    }
}

/// The file of a configured cluster, in the order of [`clusters::choose`].
fn find(main: &Document, id: &str) -> Result<Option<Document>> {
    let others = ConfigFile::further_paths(&main.path);
    if let Some(path) = clusters::named(&others, id) {
        return Document::open(path).map(Some);
    }
    if main.has_id(id) {
        return Ok(Some(main.clone()));
    }
    for path in &others {
        let document = Document::open(path)?;
        if document.has_id(id) {
            return Ok(Some(document));
        }
    }
    Ok(None)
}

fn save(
    mut document: Document,
    main: &Path,
    settings: &Settings,
    id: Option<&str>,
    output: Output,
) -> Result<Report> {
    settings.slot.map_or(Ok(()), |slot| check_slot(main, &document, slot))?;
    let addresses = settings.apply(&mut document, id, output)?;
    document.save()?;
    let (cluster, path) = (document.text("cluster", "id"), document.path.display().to_string());
    let text = match document.text("cluster", "api_id").or(cluster) {
        Some(Trust::ANY) => format!("wrote {path}"),
        Some(name) => format!("wrote the configuration for {name} to {path}"),
        None => format!("wrote {path}; it names no cluster yet: pass --cluster-id or -a"),
    };
    let mut data = json!({ "cluster-id": cluster, "config": path });
    if !addresses.is_empty() {
        data["addresses"] = addresses.into();
    }
    Ok((text, data))
}

fn add(main: Document, settings: &Settings, id: &str, output: Output) -> Result<Report> {
    if id.is_empty() || !id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
        return Err(usage("a cluster id consists of letters, digits, - and _"));
    }
    let main_path = main.path.clone();
    let document = match find(&main, id)? {
        Some(configured) => configured,
        None if !main.has_cluster() => main,
        None => {
            let mut new = Document::open(
                &ConfigFile::further_directory(&main.path).join(format!("{id}.toml")),
            )?;
            // Clones share their CA, and the profile is the machine's.
            new.set_file("cluster", "ca", main.file("cluster", "ca").as_deref())?;
            new.set("client", "profile", main.text("client", "profile"));
            new
        }
    };
    save(document, &main_path, settings, Some(id), output)
}

/// If the default cluster goes, the first of the others takes its place.
fn remove(mut main: Document, id: &str) -> Result<Report> {
    let removed = find(&main, id)?.ok_or_else(|| failed(format!("{id} is not configured")))?;
    removed.ensure_replaceable()?;
    match ConfigFile::further_paths(&main.path).first().filter(|_| removed.path == main.path) {
        Some(successor) => {
            let successor = Document::open(successor)?;
            main.adopt(&successor)?;
            let name = successor.path.file_stem().and_then(|name| name.to_str());
            if name.is_some_and(|name| !main.has_id(name))
                && main.text("cluster", "api_id").is_none()
            {
                main.set("cluster", "api_id", name);
            }
            main.save()?;
            successor.retire()?;
        }
        None => removed.retire()?,
    }
    Ok((format!("removed {id} from the configuration"), json!({ "cluster-id": id })))
}
