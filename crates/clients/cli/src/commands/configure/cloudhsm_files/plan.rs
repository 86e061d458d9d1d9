//! Decides what a command changes in one of AWS's files.

use std::path::{Path, PathBuf};

use casemate_client::cloudhsm::{CloudHsmFile, Edit, Pin, Settings};
use casemate_keyfile::read_certificates;
use casemate_sdk::admin::Trust;

use crate::commands::configure::document::Document;
use crate::commands::configure::settings::{AWS_CA, PIN};

/// How a file stood to `casemate.toml` before the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It names the cluster of its client.
    Decides,
    /// It names no server yet.
    Template,
    /// It is missing, or is a copy of `casemate.toml` that a tool of 0.9 wrote.
    Derived,
    /// Its client ignores it.
    Overruled,
}

/// What a command has done to the default cluster's configuration.
pub(in super::super) struct Change<'a> {
    /// The settings that the options name.
    pub(in super::super) options: Edit,
    /// The CA file that was read, if the command has set the cluster.
    pub(in super::super) verified_with: Option<&'a Path>,
    /// `--cluster-id`.
    pub(in super::super) id: Option<&'a str>,
    /// The result, whether or not it could be saved.
    pub(in super::super) document: &'a Document,
}

fn absolute(document: &Document, section: &str, key: &str) -> Option<PathBuf> {
    std::path::absolute(document.file(section, key)?).ok()
}

fn has_same_certificates(one: &Path, other: &Path) -> bool {
    read_certificates(one).is_ok_and(|one| read_certificates(other).is_ok_and(|other| one == other))
}

/// Prefers AWS's place for the CA, because a deployment that mounts the file mounts that one too.
fn visible(ca: PathBuf) -> PathBuf {
    if has_same_certificates(Path::new(AWS_CA), &ca) { AWS_CA.into() } else { ca }
}

fn identity(document: &Document) -> [Option<PathBuf>; 2] {
    ["certificate", "key"].map(|key| absolute(document, "client", key))
}

fn pin(document: &Document) -> Option<Pin> {
    Some(Pin {
        id: document.text("cluster", "id").filter(|id| *id != Trust::ANY)?.to_owned(),
        key_sha256: document.text("cluster", PIN).map(str::to_owned),
        addresses: document.addresses(),
    })
}

/// Makes a file name the cluster of `document`, and changes nothing if that has none.
pub(super) fn copy_of(document: &Document) -> Edit {
    if !document.has_cluster() {
        return Edit::default();
    }
    Edit {
        addresses: Some(document.addresses()),
        cluster_id: Some(document.text("cluster", "api_id").map(str::to_owned)),
        ca: absolute(document, "cluster", "ca").map(visible),
        identity: Some(identity(document)),
        settings: Settings { pin: pin(document), ..Settings::default() },
        ..Edit::default()
    }
}

impl Change<'_> {
    /// The options, and the servers if the command has set them.
    fn edit(&self, file: &CloudHsmFile) -> Edit {
        let mut edit = self.options.clone();
        if self.verified_with.is_none() {
            return edit;
        }

        edit.addresses = Some(self.document.addresses());
        edit.settings.pin = pin(self.document);
        let id = self.id.or_else(|| self.document.text("cluster", "api_id"));
        let is_other_cluster =
            file.pin().zip(edit.settings.pin.as_ref()).is_some_and(|(old, new)| old.id != new.id);
        if id.is_some() || is_other_cluster {
            edit.cluster_id = Some(id.map(str::to_owned));
        }
        edit
    }

    /// The edit of the tool's own file, or `None` if an option would make an ignored file decide.
    /// `ca` is the CA file that this client has used so far, or else another client.
    pub(super) fn for_own(
        &self,
        file: &CloudHsmFile,
        standing: Standing,
        ca: Option<&Path>,
    ) -> Option<Edit> {
        let sets_cluster = self.verified_with.is_some();
        if !sets_cluster && (standing == Standing::Overruled || file.cluster().is_err()) {
            return None;
        }

        let mut edit = Edit { is_by_own_tool: true, ..self.edit(file) };
        let is_in_effect = matches!(standing, Standing::Decides | Standing::Template);
        if !is_in_effect && self.document.has_cluster() {
            // So far the client has used `casemate.toml`, and must not lose anything of it.
            let copy = copy_of(self.document);
            (edit.addresses, edit.settings.pin) = (copy.addresses, copy.settings.pin);
            edit.cluster_id = edit.cluster_id.or(copy.cluster_id);
            edit.identity = edit.identity.or(copy.identity);
        } else if sets_cluster && file.identity().is_none() {
            edit.identity = edit.identity.or_else(|| Some(identity(self.document)));
        }

        if edit.ca.is_none() && edit.addresses.is_some() {
            let read = self.verified_with.and_then(|it| std::path::absolute(it).ok());
            let configured = read.or_else(|| absolute(self.document, "cluster", "ca")).map(visible);
            let is_new = |ca: &PathBuf| file.entry().is_none_or(|it| it.ca != *ca);
            edit.ca = ca.map(Path::to_owned).or(configured).filter(is_new);
        }
        Some(edit)
    }

    /// The edit of a file that keeps in step with `casemate.toml`.
    pub(super) fn for_follower(&self, file: &CloudHsmFile) -> Edit {
        let mut edit = self.edit(file);
        let named = file.entry().map(|it| it.ca.as_path());
        let needs_ca = match (&edit.ca, named) {
            (Some(given), Some(named)) => !has_same_certificates(given, named),
            (given, None) => given.is_some() || edit.addresses.is_some(),
            (None, Some(_)) => false,
        };
        // The given file can be a temporary one, because `casemate.toml` gets a copy.
        edit.ca = absolute(self.document, "cluster", "ca").filter(|_| needs_ca).map(visible);
        edit
    }

    /// The edit of another client's file. Casemate's own options apply to all clients.
    pub(super) fn for_other(&self) -> Edit {
        Edit { settings: self.options.settings.clone(), ..Edit::default() }
    }
}
