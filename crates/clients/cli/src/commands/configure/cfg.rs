//! The `cloudhsm-*.cfg` that a tool of AWS's name edits instead of `casemate.toml`.
//!
//! The options are applied to a [`Document`] with the file's settings, so that the same rules guard
//! a pinned key in both formats. Only the members that the options name are then written back.

use std::io::ErrorKind;
use std::path::PathBuf;

use casemate_client::cloudhsm::{self, CloudHsmFile, Edit, Pin};
use casemate_sdk::admin::Trust;
use casemate_sdk::{CloudHsmClient, ConfigError, ConfigFile, Error as SdkError};

use super::document::{Document, replace};
use super::settings::{PIN, Settings};
use crate::error::{Result, failed, file_error};
use crate::invocation::configured_client;
use crate::output::Output;

pub(super) struct Cfg {
    /// The file as it was before the command.
    file: CloudHsmFile,
    /// The `casemate.toml` that the client finds, which is only read.
    toml: Option<Document>,
}

fn write(file: &CloudHsmFile) -> Result {
    // A file that is mounted by itself, or lies in a read-only directory, cannot be replaced.
    let in_place = |error: std::io::Error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Err(error),
        _ => std::fs::write(file.path(), file.text()),
    };

    replace(file.path(), file.text()).or_else(in_place).map_err(|error| {
        let hint = "run this as a user who may write that file, or set CASEMATE_CONFIG to another file for both the tool and its client";
        file_error(file.path(), error).with_hint(hint)
    })
}

/// Replaces the servers of a file by other addresses of the same cluster.
pub(in crate::commands) fn set_servers(client: CloudHsmClient, addresses: Vec<String>) -> Result {
    let file = CloudHsmFile::read(client);
    let pin = file.pin().map(|pin| Pin { addresses: addresses.clone(), ..pin.clone() });
    let settings = cloudhsm::Settings { pin, ..cloudhsm::Settings::default() };
    write(&file.edited(&Edit { addresses: Some(addresses), settings, ..Edit::default() }))
}

fn pin(document: &Document) -> Option<Pin> {
    Some(Pin {
        id: document.text("cluster", "id").filter(|id| *id != Trust::ANY)?.to_owned(),
        key_sha256: document.text("cluster", PIN).map(str::to_owned),
        addresses: document.addresses(),
    })
}

impl Cfg {
    /// `None` if this program is no tool of AWS's name, or is to edit `casemate.toml`.
    pub(super) fn of_this_tool() -> Option<Self> {
        let file = CloudHsmFile::for_tool(configured_client()?)?;
        // An unusable `casemate.toml` is reported when the result is checked, as the client would.
        let toml = file.client().toml_path().ok().flatten().and_then(|it| Document::open(&it).ok());
        Some(Self { file, toml })
    }

    /// The file's settings, under the keys of `casemate.toml`.
    pub(super) fn document(&self) -> Result<Document> {
        let (file, mut document) = (&self.file, Document::empty(self.file.path()));
        if let Some(entry) = file.entry() {
            let [certificate, key] = &entry.identity;
            document.set_file("cluster", "ca", Some(&entry.ca))?;
            document.set_file("client", "certificate", certificate.as_deref())?;
            document.set_file("client", "key", key.as_deref())?;
        }
        if let Some(entry) = file.cluster() {
            document.set("cluster", "addresses", Some(entry.addresses.clone()));
            document.set("cluster", "api_id", entry.id.as_deref());
            document.set("cluster", "id", Some(file.pin().map_or(Trust::ANY, |it| &it.id)));
            document.set("cluster", PIN, file.pin().and_then(|it| it.key_sha256.as_deref()));
        }

        let slot = file.settings().and_then(|it| i64::try_from(it.slot?).ok());
        let passphrase = self.toml.as_ref().and_then(|it| it.file("client", "passphrase_file"));
        document.set("cluster", "slot", slot);
        document.set_file("client", "passphrase_file", passphrase.as_deref())?;
        document.set_file("client", "log_file", file.log_file())?;
        Ok(document)
    }

    /// The `casemate.toml` that the client uses while this file names no server.
    fn fallback(&self) -> Option<&Document> {
        self.toml.as_ref().filter(|it| it.has_cluster())
    }

    /// Fails if the added cluster `id` would take the place of the one that the client uses now.
    pub(super) fn check_room_for(&self, id: &str) -> Result {
        let hidden = self.fallback().filter(|it| self.file.cluster().is_none() && !it.has_id(id));
        let Some(toml) = hidden else { return Ok(()) };
        Err(failed(format!(
            "{} would hide the cluster of {}, which the client uses now: run `configure-{} -a ADDRESS` for the first cluster, and then add the others",
            self.file.path().display(),
            toml.path.display(),
            self.file.client().name()
        )))
    }

    /// Applies the options to `document`, and saves them. Returns what [`Settings::apply`] does.
    pub(super) fn apply(
        &self,
        document: &mut Document,
        settings: &Settings,
        id: Option<&str>,
        output: Output,
    ) -> Result<Option<PathBuf>> {
        let given = settings.addresses();
        if id.is_none() && given.is_empty() {
            self.check_usable()?;
        } else {
            self.keep_pin_of_toml(document, id, &given);
        }
        let ca = settings.apply(document, id, output)?;

        let mut edit = settings.as_edit()?;
        if let Some(ca) = &ca {
            let pin = pin(document);
            let is_other = self.file.pin().zip(pin.as_ref()).is_some_and(|(a, b)| a.id != b.id);
            edit.cluster_id = (id.is_some() || is_other).then(|| id.map(str::to_owned));
            edit.ca = edit.ca.or_else(|| self.file.entry().is_none().then(|| ca.clone()));
            edit.addresses = Some(document.addresses());
            edit.settings.pin = pin;
            edit.makes_standalone = true;
            self.keep_token_of_toml(&mut edit.settings);
        }
        self.save(&edit, output)?;
        Ok(ca)
    }

    /// Fails if the client refuses the file whatever an option other than `-a` changes in it.
    fn check_usable(&self) -> Result {
        if let Err(error) = self.file.check() {
            return Err(failed(format!(
                "{error}. Nothing was changed. Correct it, or replace it with -a"
            )));
        }
        match ConfigFile::find_with(&self.file) {
            Err(conflict @ ConfigError::Conflict { .. }) => Err(SdkError::from(conflict).into()),
            _ => Ok(()),
        }
    }

    /// Takes over the key that `casemate.toml` pins for the same cluster, before the file becomes
    /// standalone. Otherwise the tool would pin whichever cluster answers, or none.
    fn keep_pin_of_toml(&self, document: &mut Document, id: Option<&str>, given: &[String]) {
        let Some(toml) = self.fallback().filter(|_| !self.file.is_standalone()) else { return };
        let Some(pin) = pin(toml) else { return };

        let is_same =
            given.iter().chain(&document.addresses()).any(|it| pin.addresses.contains(it))
                || id.is_some_and(|id| toml.has_id(id));
        let is_stricter =
            self.file.pin().is_none_or(|own| own.id == pin.id && own.key_sha256.is_none());
        if !is_same || !is_stricter {
            return;
        }

        if document.text("cluster", "api_id").is_none() {
            document.set("cluster", "api_id", toml.text("cluster", "api_id"));
        }
        document.set("cluster", "id", Some(pin.id));
        document.set("cluster", PIN, pin.key_sha256);
        document.pinned_in.clone_from(&toml.path);
    }

    /// Takes over the label and the slot by which programs have found the client's token so far,
    /// before the file becomes standalone.
    fn keep_token_of_toml(&self, new: &mut cloudhsm::Settings) {
        let Some(toml) = self.toml.as_ref().filter(|_| !self.file.is_standalone()) else { return };
        let own = self.file.settings().cloned().unwrap_or_default();

        let label = toml.text("cluster", "token_label").map(str::to_owned);
        new.token_label = new.token_label.take().or(own.token_label).or(label);
        new.slot = new.slot.or(own.slot).or_else(|| toml.slot().map(i64::unsigned_abs));
    }

    /// Puts the cluster of `successor`, whose paths are absolute, in the place of the file's own.
    pub(super) fn replace_cluster(&self, successor: &Document, output: Output) -> Result {
        let text = |key| successor.text("cluster", key).map(str::to_owned);
        let edit = Edit {
            removes_cluster: true,
            addresses: Some(successor.addresses()),
            cluster_id: Some(text("api_id")),
            ca: successor.file("cluster", "ca"),
            identity: Some(["certificate", "key"].map(|key| successor.file("client", key))),
            settings: cloudhsm::Settings {
                pin: pin(successor),
                token_label: text("token_label"),
                slot: successor.slot().map(i64::unsigned_abs),
                ..cloudhsm::Settings::default()
            },
            makes_standalone: true,
            ..Edit::default()
        };
        self.save(&edit, output)
    }

    pub(super) fn remove_cluster(&self, output: Output) -> Result {
        self.save(&Edit { removes_cluster: true, ..Edit::default() }, output)
    }

    /// Writes the edited file, if the client accepts it or only lacks a server or the CA so far.
    fn save(&self, edit: &Edit, output: Output) -> Result {
        let edited = self.file.edited(edit);
        if edited.cluster().is_some_and(|it| it.ca.exists()) {
            ConfigFile::find_with(&edited).map_err(SdkError::from)?;
        }
        write(&edited)?;

        // An edit cannot keep the members of an invalid file, among which may be another CA.
        if let Err(error) = self.file.check() {
            let copy = edited.path().with_added_extension("bak");
            let advice = match copy.exists() {
                true => format!("compare it with {}", copy.display()),
                false => "check it".to_owned(),
            };
            output.warning(&format!(
                "{error}. It was rewritten, and may have lost settings such as `hsm_ca_file`: {advice}"
            ));
        }
        if let Some(toml) = self.fallback().filter(|_| edited.cluster().is_none()) {
            output.warning(&format!(
                "{} names no server, so the client uses only {} until you pass -a",
                edited.path().display(),
                toml.path.display()
            ));
        }
        Ok(())
    }
}
