//! Edits AWS's `cloudhsm-*.cfg`. A tool of AWS's name edits its own client's file, and
//! `casemate configure` those that name the cluster of its `casemate.toml`.

mod plan;

use std::path::{Path, PathBuf};

use casemate_client::cloudhsm::{CloudHsmFile, DIRECTORY, Edit, Notes, Settings};
use casemate_keyfile::read_certificates;
use casemate_sdk::{CloudHsmClient, Config};

pub(super) use self::plan::Change;
use self::plan::Standing;
use super::document::{Document, replace};
use super::settings::{Inherited, PIN};
use crate::error::{Result, failed, file_error};
use crate::invocation::{configures, is_configure_tool};
use crate::output::Output;

const CLIENTS: [CloudHsmClient; 3] =
    [CloudHsmClient::Cli, CloudHsmClient::Pkcs11, CloudHsmClient::Jce];

/// The files as they were before `configure` changed anything.
pub(super) struct CloudHsmFiles {
    /// The absolute path of `casemate.toml`.
    config: PathBuf,
    /// The addresses in that file.
    addresses: Vec<String>,
    notes: Notes,
    /// Empty if no tool of AWS's name has ever configured that file.
    files: Vec<(CloudHsmFile, Standing)>,
}

/// AWS's own client keeps its file, with which `casemate migrate` reaches the former cluster.
fn is_ours_to_write(client: CloudHsmClient) -> bool {
    let tool = Path::new(DIRECTORY).with_file_name(format!("bin/configure-{}", client.name()));
    let is_installed = tool.symlink_metadata().is_ok_and(|it| it.is_file());
    cfg!(unix) && Path::new(DIRECTORY).is_dir() && !is_installed
}

/// The file of the client whose tool this program runs as, if the tool may edit it.
pub(super) fn own_path() -> Option<PathBuf> {
    let client = CLIENTS.into_iter().find(|it| configures(*it) && is_ours_to_write(*it))?;
    Some(CloudHsmFile::read(client).path().to_owned())
}

fn write(file: &CloudHsmFile, edit: &Edit) -> Result {
    if !is_ours_to_write(file.client()) {
        return Err(file_error(file.path(), "it belongs to AWS's client, which is installed"));
    }
    let text = file.edited(edit);
    // A file that is mounted by itself, or lies in a read-only directory, cannot be replaced.
    let in_place = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Err(error),
        _ => std::fs::write(file.path(), &text),
    };
    let written = replace(file.path(), text.as_bytes()).or_else(in_place);
    written.map_err(|error| file_error(file.path(), error))
}

/// An edit cannot keep the members of an invalid file, among which may be another CA.
fn warn_if_replaced(file: &CloudHsmFile, output: Output) {
    let Err(error) = file.cluster() else { return };
    let copy = file.path().with_added_extension("bak");
    let advice = match copy.exists() {
        true => format!("compare it with {}", copy.display()),
        false => "check it".to_owned(),
    };
    output.warning(&format!(
        "{error}. It was rewritten, and may have lost settings such as `hsm_ca_file`: {advice}"
    ));
}

/// Replaces the servers of a file by other addresses of the same cluster.
pub(in crate::commands) fn set_servers(client: CloudHsmClient, addresses: Vec<String>) -> Result {
    let file = CloudHsmFile::read(client);
    let mut settings = Settings { pin: file.pin().cloned(), ..Settings::default() };
    settings.pin.iter_mut().for_each(|pin| pin.addresses.clone_from(&addresses));
    write(&file, &Edit { addresses: Some(addresses), settings, ..Edit::default() })
}

impl CloudHsmFiles {
    pub(super) fn read(main: &Document) -> Self {
        let config = std::path::absolute(&main.path).unwrap_or_default();
        let notes = Notes::read(&config);
        let with_standing = |client| {
            let file = CloudHsmFile::read(client);
            let standing = if file.decides(main.has_cluster().then_some((&config, &notes))) {
                Standing::Decides
            } else if file.entry().is_some_and(|it| it.addresses.is_empty()) {
                Standing::Template
            } else if matches!(file.cluster(), Ok(None))
                || (file.is_copy_of(&config) && file.settings().is_none())
            {
                Standing::Derived
            } else {
                Standing::Overruled
            };
            (file, standing)
        };

        let is_used = cfg!(unix) && (is_configure_tool() || Notes::path(&config).exists());
        let files = CLIENTS.into_iter().filter(|_| is_used).map(with_standing).collect();
        Self { config, addresses: main.addresses(), notes, files }
    }

    fn own(&self) -> Option<(&CloudHsmFile, Standing)> {
        let (file, standing) = self.files.iter().find(|(file, _)| configures(file.client()))?;
        Some((file, *standing))
    }

    /// The tool's own file, if it is the client's configuration and the tool may edit it.
    fn own_in_effect(&self) -> Option<&CloudHsmFile> {
        let (file, standing) = self.own()?;
        let is_in_effect = matches!(standing, Standing::Decides | Standing::Template);
        (is_in_effect && is_ours_to_write(file.client())).then_some(file)
    }

    /// Whether that file names a cluster.
    pub(super) fn own_has_cluster(&self) -> bool {
        self.own_in_effect().is_some_and(|it| matches!(it.cluster(), Ok(Some(_))))
    }

    /// Fails if that file is invalid, so that no option can be applied to it.
    pub(super) fn check_valid(&self) -> Result {
        let Some(Err(error)) = self.own_in_effect().map(CloudHsmFile::cluster) else {
            return Ok(());
        };
        Err(failed(format!("{error}. Nothing was changed. Correct it, or replace it with -a")))
    }

    /// Whether that file was written for `main`, and now pins another cluster's key than `main`.
    pub(super) fn pins_other_key(&self, main: &Document) -> bool {
        let own = self.own_in_effect().filter(|it| it.written_for() == Some(&self.config));
        let key = own.and_then(|it| it.pin()?.key_sha256.as_deref());
        key.zip(main.text("cluster", PIN)).is_some_and(|(own, shared)| own != shared)
    }

    /// Whether a tool has written `file` for the cluster that `casemate.toml` named.
    fn is_in_step(&self, file: &CloudHsmFile, standing: Standing) -> bool {
        match standing {
            Standing::Derived => file.is_copy_of(&self.config),
            Standing::Decides if file.settings().is_some() => {
                file.written_for() == Some(&self.config)
                    && file.entry().is_some_and(|it| it.shares_hsm(&self.addresses))
            }
            _ => false,
        }
    }

    /// Whether `file` takes a change of `casemate.toml` that another client's tool makes, or
    /// `casemate configure`. Once its own tool has edited it, only the latter changes it.
    fn follows(&self, file: &CloudHsmFile, standing: Standing) -> bool {
        self.is_in_step(file, standing) && (standing == Standing::Derived || !is_configure_tool())
    }

    /// The CA file that the tool's own file names, or else that of another client of this cluster.
    fn named_ca(&self) -> Option<&Path> {
        let (own, standing) = self.own().filter(|(file, _)| is_ours_to_write(file.client()))?;
        let own = (standing != Standing::Overruled).then_some((own, standing));
        let others = self.files.iter().map(|(file, standing)| (file, *standing));
        let others = others.filter(|(file, standing)| self.is_in_step(file, *standing));

        // A copy is outdated if the user has since pointed `casemate.toml` at another cluster.
        let entries = own.into_iter().chain(others).filter_map(|(file, standing)| {
            file.entry()
                .filter(|it| standing != Standing::Derived || it.shares_hsm(&self.addresses))
        });
        entries.map(|it| it.ca.as_path()).find(|ca| ca.exists())
    }

    /// What the tool's own file says, which takes precedence over `casemate.toml`.
    pub(super) fn inherited(&self) -> Inherited {
        let own = self.own_in_effect();
        Inherited {
            ca: self.named_ca().map(Path::to_owned),
            identity: own.and_then(CloudHsmFile::identity).cloned(),
            has_log_file: own.is_some_and(CloudHsmFile::has_log_file),
        }
    }

    /// Fails if the own file names an unusable CA, for which no copy may stand in.
    pub(super) fn check_ca(&self) -> Result {
        let own = self.own_in_effect();
        let own = own.filter(|it| it.settings().is_some() && matches!(it.cluster(), Ok(Some(_))));
        let Some((file, entry)) = own.and_then(|file| Some((file, file.entry()?))) else {
            return Ok(());
        };
        read_certificates(&entry.ca).map(drop).map_err(|error| {
            let key = entry.key("hsm_ca_file");
            file_error(file.path(), format!("{key}: {error}; correct it, or pass --hsm-ca-cert"))
        })
    }

    /// Gives `main` the own file's pin if it has none, so that the same rules guard that pin.
    pub(super) fn lend_pin(&self, main: &mut Document) -> Result {
        let Some(file) = self.own_in_effect() else { return Ok(()) };
        let is_for_other = file.written_for().is_some_and(|it| it != self.config && it.exists());
        let Some((pin, entry)) = file.pin().zip(file.entry()) else { return Ok(()) };
        if is_for_other || main.text("cluster", PIN).is_some() {
            return Ok(());
        }

        main.set("cluster", "id", Some(pin.id.as_str()));
        main.set("cluster", "api_id", entry.id.as_deref());
        main.set("cluster", PIN, pin.key_sha256.as_deref());
        main.pinned_in = file.path().to_owned();
        main.set_file("cluster", "ca", Some(&entry.ca))
    }

    /// Points `main` at the CA that the files name, if its own CA file is gone.
    pub(super) fn lend_ca(&self, main: &mut Document) -> Result {
        let is_gone = main.file("cluster", "ca").is_some_and(|it| !it.exists());
        let entry = self.own_in_effect().and_then(CloudHsmFile::entry);
        match entry.filter(|it| is_gone && it.shares_hsm(&self.addresses) && it.ca.exists()) {
            Some(entry) => main.set_file("cluster", "ca", Some(&entry.ca)),
            None => Ok(()),
        }
    }

    /// Fails if an added cluster would become the default one, which this tool's file hides.
    pub(super) fn check_room_for_cluster(&self, main: &Document) -> Result {
        match self.own() {
            Some((file, Standing::Decides)) if !main.has_cluster() => Err(failed(format!(
                "only {} names the first cluster, and further ones need a casemate.toml: configure the first with -a where that file can be written, and then add this one",
                file.path().display()
            ))),
            _ => Ok(()),
        }
    }

    /// Edits only the tool's own file, because `casemate.toml` cannot be written, and returns its path.
    pub(super) fn update_own(&self, change: &Change<'_>, output: Output) -> Result<PathBuf> {
        let (file, standing) = self.own().ok_or_else(|| failed("this tool has no other file"))?;
        let Some(mut edit) = change.for_own(file, standing, self.named_ca()) else {
            file.cluster().map_err(casemate_sdk::Error::from)?;
            return Err(file_error(file.path(), "clients ignore it until you pass -a"));
        };

        // The file is to win over the `casemate.toml` that clients find, if there is one.
        let found = Config::path().ok().and_then(|it| std::path::absolute(it).ok());
        edit.config = match edit.addresses {
            Some(_) => Some(found.unwrap_or_default()),
            None => file.written_for().is_none().then(PathBuf::new),
        };
        write(file, &edit)?;
        warn_if_replaced(file, output);
        Ok(file.path().to_owned())
    }

    /// Edits the files after `casemate.toml` has been saved, and returns those that it wrote.
    pub(super) fn update(self, change: &Change<'_>, output: Output) -> Result<Vec<PathBuf>> {
        let has_shared_option = !change.options.settings.is_empty();
        let edit_of = |file: &CloudHsmFile, standing| {
            if configures(file.client()) {
                let edit = change.for_own(file, standing, self.named_ca());
                let is_bound = edit.as_ref().is_some_and(|it| it.addresses.is_some())
                    || file.written_for().is_none();
                edit.map(|edit| Edit { config: is_bound.then(|| self.config.clone()), ..edit })
            } else if self.follows(file, standing) {
                Some(change.for_follower(file))
            } else {
                let is_ours = file.settings().is_some() && file.written_for() == Some(&self.config);
                (is_ours && has_shared_option).then(|| change.for_other())
            }
        };

        let edits = Vec::from_iter(self.files.iter().map(|(file, it)| edit_of(file, *it)));
        self.finish(edits, change.verified_with.is_some(), output)
    }

    /// Whether `id` selects the cluster of the tool's own file.
    pub(super) fn own_has_id(&self, id: &str) -> bool {
        self.own_in_effect().is_some_and(|file| {
            file.entry().is_some_and(|it| it.id.as_deref() == Some(id))
                || file.pin().is_some_and(|it| it.id == id)
        })
    }

    /// Removes the cluster of the tool's own file, which no `casemate.toml` names.
    pub(super) fn remove_own(&self) -> Result {
        let edit = Edit { removes_cluster: true, ..Edit::default() };
        self.own_in_effect().map_or(Ok(()), |file| write(file, &edit))
    }

    /// After `id` has been removed from `casemate.toml`, its files get the successor, if any.
    /// Returns the files that it wrote.
    pub(super) fn replace_cluster(self, id: &str, output: Output) -> Result<Vec<PathBuf>> {
        let successor = plan::copy_of(&Document::open(&self.config)?);
        // All clients share the further clusters, so each must follow one that has moved up.
        let has_successor = successor.addresses.is_some();
        let edit = Edit { removes_cluster: true, config: Some(self.config.clone()), ..successor };
        let edits = self.files.iter().map(|(file, standing)| {
            let is_own = configures(file.client()) && self.own_has_id(id);
            let follows = self.follows(file, *standing)
                || (has_successor && self.is_in_step(file, *standing));
            (is_own || follows).then(|| edit.clone())
        });

        let edits = Vec::from_iter(edits);
        self.finish(edits, true, output)
    }

    /// Only notes the files, after a command that has left the default cluster as it was.
    pub(super) fn keep(self, output: Output) -> Result {
        let edits = vec![None; self.files.len()];
        self.finish(edits, false, output).map(drop)
    }

    /// Writes one edit for each file, and the notes from which clients learn which file decides.
    /// Returns the files that it edited.
    fn finish(
        self,
        edits: Vec<Option<Edit>>,
        sets_cluster: bool,
        output: Output,
    ) -> Result<Vec<PathBuf>> {
        let Self { config, mut notes, files, .. } = self;
        let mut written = Vec::new();
        if files.is_empty() {
            return Ok(written);
        }

        for ((file, standing), edit) in files.iter().zip(edits) {
            let (path, decides) = (file.path().display(), *standing == Standing::Decides);
            match edit.map(|edit| (write(file, &edit), edit)) {
                Some((Ok(()), edit)) => {
                    warn_if_replaced(file, output);
                    written.push(file.path().to_owned());

                    let now = CloudHsmFile::read(file.client());
                    if now.is_copy_of(&config) && (!decides || edit.addresses.is_some()) {
                        notes.note(&now);
                    }
                    if edit.is_by_own_tool {
                        notes.prefer(&now, true);
                    }
                }
                Some((Err(error), edit))
                    if sets_cluster && (edit.addresses.is_some() || edit.removes_cluster) =>
                {
                    if is_ours_to_write(file.client()) {
                        output.warning(&format!(
                            "cannot write {error}; that file is now ignored in favor of {0}. To use it again, delete {0}, and run the tool as a user who may write it",
                            config.display()
                        ));
                    }
                    notes.note(file);
                    notes.prefer(file, false);
                }
                Some((Err(error), _)) if decides => output.warning(&format!(
                    "cannot write {error}; that file is unchanged, and still names the cluster and its certificates"
                )),
                None if decides && configures(file.client()) && file.cluster().is_err() => {
                    output
                        .warning(&format!("{path} is invalid: correct it, or replace it with -a"));
                }
                _ => {}
            }
            notes.follow(file, decides);
        }

        let path = Notes::path(&config);
        let text = serde_json::to_vec(&notes).map_err(|error| file_error(&path, error))?;
        std::fs::write(&path, text).map_err(|error| file_error(&path, error))?;
        Ok(written)
    }
}
