//! `casemate configure`, which also runs under the names of AWS's tools, such as `configure-pkcs11`.

mod ca;
mod cfg;
mod discovery;
mod document;
mod ignored;
mod openssl;
mod settings;
mod slots;

use std::path::{Path, PathBuf};

use casemate_sdk::admin::Trust;
use casemate_sdk::{CloudHsmClient, Config, ConfigFile};
use clap::{Args, Parser, Subcommand};
use serde_json::json;

use self::cfg::Cfg;
pub(super) use self::cfg::set_servers;
use self::document::Document;
use self::openssl::OpensslConfig;
use self::settings::Settings;
use self::slots::Slots;
use crate::clusters;
use crate::context::Context;
use crate::error::{Result, failed, usage};
use crate::invocation::configured_client;
use crate::output::Output;

/// Write or change the configuration of a client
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

/// `None` also if the variable is empty or relative, because clients would not read such a file.
fn user_file() -> Option<PathBuf> {
    let (base, file) = match cfg!(windows) {
        true => ("APPDATA", "Casemate/casemate.toml"),
        false => ("HOME", ".config/casemate/casemate.toml"),
    };
    Some(variable(base)?.join(file)).filter(|it| it.is_absolute())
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
    /// Without a `.cfg`, root configures all users as AWS's tools do, unless its own file hides that.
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
        let cfg = Cfg::of_this_tool().filter(|_| self.config.is_none());
        let main = match &cfg {
            Some(cfg) => cfg.document()?,
            None => open_main(self.config, default)?,
        };

        let is_openssl_only = self.change.is_none() && self.settings.is_empty() && id.is_none();
        let openssl = self.openssl_config.map(OpensslConfig::prepare).transpose()?;
        let required = || id.ok_or_else(|| usage("pass --cluster-id"));

        let mut report = match &self.change {
            None if is_openssl_only && openssl.is_some() => (String::new(), json!({})),
            None => {
                let configured = id.map(|id| find(&main, id)).transpose()?.flatten();
                let document = configured.unwrap_or_else(|| main.clone());
                save(document, (&main, cfg.as_ref()), &self.settings, id, output)?
            }
            Some(Change::AddCluster(settings)) => {
                let name = required()?;
                cfg.as_ref().map_or(Ok(()), |cfg| cfg.check_room_for(name))?;
                let slots = Slots::of(&main);
                let report =
                    save(added(&main, name)?, (&main, cfg.as_ref()), settings, id, output)?;
                slots.restore(&main)?;
                report
            }
            Some(Change::RemoveCluster) => remove(main, cfg.as_ref(), required()?, output)?,
        };

        if let Some(openssl) = openssl {
            openssl.write(&mut report, output)?;
        }
        if configured_client() == Some(CloudHsmClient::Dyn) {
            openssl::warn_of_missing_engine(output);
        }
        output.result(report.0.trim_start(), report.1);
        Ok(())
    }
}

/// Opens the default cluster's file: `--config`, `$CASEMATE_CONFIG` or `default`.
fn open_main(option: Option<PathBuf>, default: Option<PathBuf>) -> Result<Document> {
    let is_option = option.is_some();
    let path = match option {
        None if variable("CASEMATE_CONFIG").is_some() => {
            Some(Config::path().map_err(casemate_sdk::Error::from)?)
        }
        option => option.or(default),
    };

    let mut main = Document::open(&path.ok_or_else(|| usage("pass --config"))?)?;
    main.is_protected = !is_option && belongs_to_dev_cluster(&main.path);
    Ok(main)
}

/// The command's result, as text and as JSON.
type Report = (String, serde_json::Value);

/// Refuses a slot id that another cluster's file claims. A file that cannot be parsed gets no slot.
fn check_slot(main: &Document, document: &Document, slot: i64) -> Result {
    let further = ConfigFile::further_paths(&main.path);
    let mut all = further.iter().filter_map(|it| Document::open(it).ok()).chain([main.clone()]);
    match all.find(|it| it.path != document.path && it.slot() == Some(slot)) {
        Some(other) => Err(failed(format!("slot {slot} is taken by {}", other.path.display()))),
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

/// Applies the options to `document`, which is `main` or a further cluster's file. `cfg` holds `main`.
fn save(
    mut document: Document,
    (main, cfg): (&Document, Option<&Cfg>),
    settings: &Settings,
    id: Option<&str>,
    output: Output,
) -> Result<Report> {
    settings.slot.map_or(Ok(()), |slot| check_slot(main, &document, slot))?;

    let ca = if let Some(cfg) = cfg.filter(|_| document.path == main.path) {
        cfg.apply(&mut document, settings, id, output)?
    } else {
        let ca = settings.apply(&mut document, id, output)?;
        document.save()?;
        ca
    };
    Ok(report(&document, ca.is_some()))
}

fn report(document: &Document, has_set_cluster: bool) -> Report {
    let (cluster, path) = (document.text("cluster", "id"), document.path.display());
    let text = match document.text("cluster", "api_id").or(cluster) {
        Some(Trust::ANY) => format!("wrote {path}"),
        Some(name) => format!("wrote the configuration for {name} to {path}"),
        None => format!("wrote {path}; no cluster is named yet: pass --cluster-id or -a"),
    };
    let mut data = json!({ "cluster-id": cluster, "config": path.to_string() });
    if has_set_cluster {
        data["addresses"] = document.addresses().into();
    }
    (text, data)
}

/// The file that is to hold a further cluster.
fn added(main: &Document, id: &str) -> Result<Document> {
    if id.is_empty() || !id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
        return Err(usage("a cluster id consists of letters, digits, - and _"));
    }
    Ok(match find(main, id)? {
        Some(configured) => configured,
        None if !main.has_cluster() => main.clone(),
        None => {
            let mut new = Document::open(
                &ConfigFile::further_directory(&main.path).join(format!("{id}.toml")),
            )?;
            // Clones share their CA, and the profile is the machine's.
            new.set_file("cluster", "ca", main.file("cluster", "ca").as_deref())?;
            new.set("client", "profile", main.text("client", "profile"));
            new
        }
    })
}

/// If the default cluster goes, the first of the others takes its place.
fn remove(mut main: Document, cfg: Option<&Cfg>, id: &str, output: Output) -> Result<Report> {
    let removed = find(&main, id)?.ok_or_else(|| failed(format!("{id} is not configured")))?;
    removed.ensure_replaceable()?;

    let slots = Slots::of(&main);
    let is_main = removed.path == main.path;
    match (ConfigFile::further_paths(&main.path).first().filter(|_| is_main), cfg) {
        (Some(successor), _) => {
            let successor = Document::open(successor)?;
            main.adopt(&successor)?;
            main.set("cluster", "slot", slots.id(&successor.path));
            // Otherwise the successor would get the default label, by which programs may still
            // select the removed cluster.
            if main.text("cluster", "token_label").is_none() {
                let label = ConfigFile::further_token_label(&successor.path);
                main.set("cluster", "token_label", Some(label));
            }

            let name = successor.path.file_stem().and_then(|name| name.to_str());
            if name.is_some_and(|name| !main.has_id(name))
                && main.text("cluster", "api_id").is_none()
            {
                main.set("cluster", "api_id", name);
            }

            match cfg {
                Some(cfg) => cfg.replace_cluster(&main, output)?,
                None => main.save()?,
            }
            successor.retire()?;
        }
        (None, Some(cfg)) if is_main => cfg.remove_cluster(output)?,
        (None, _) => removed.retire()?,
    }

    slots.restore(&main)?;
    Ok((format!("removed {id} from the configuration"), json!({ "cluster-id": id })))
}
