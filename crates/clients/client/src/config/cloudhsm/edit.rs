//! Changes some settings of a `cloudhsm-*.cfg`, and keeps all others.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::format::{FORMER_IDENTITY, IDENTITY, Parsed, Settings, parse};
use super::{CloudHsmFile, DIRECTORY};

/// The settings to change. The default changes none.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Edit {
    /// Whether the cluster and its `casemate.settings` are removed first.
    pub removes_cluster: bool,
    /// Replaces the servers, and also the pin by that of `settings`.
    pub addresses: Option<Vec<String>>,
    /// Sets or removes `cluster_id`.
    pub cluster_id: Option<Option<String>>,
    /// `hsm_ca_file`.
    pub ca: Option<PathBuf>,
    /// Sets or removes the client's certificate chain and key.
    pub identity: Option<[Option<PathBuf>; 2]>,
    /// `options.disable_key_availability_check`.
    pub disables_availability_check: Option<bool>,
    /// Members of `logging`.
    pub logging: Vec<(&'static str, String)>,
    /// The values that it has replace those of the file.
    pub settings: Settings,
    /// The `casemate.toml` that the file belongs to from now on.
    pub config: Option<PathBuf>,
    /// Whether the file's own tool edits it. Only that gives a file `casemate.settings`.
    pub is_by_own_tool: bool,
}

/// Returns a member that is an object, which takes the place of any other value.
fn object<'a>(parent: &'a mut Value, name: &str) -> &'a mut Value {
    let member = &mut parent[name];
    if !member.is_object() {
        *member = json!({});
    }
    member
}

/// Sets a member, or removes it if `value` is `None`.
fn set(parent: &mut Value, name: &str, value: Option<impl Into<Value>>) {
    let Value::Object(members) = parent else { return };
    match value {
        Some(value) => members.insert(name.into(), value.into()),
        None => members.remove(name),
    };
}

fn server(address: &str) -> Option<Value> {
    let (host, port) = address.rsplit_once(':')?;
    let (host, port) = (host.trim_matches(['[', ']']), port.parse::<u16>().ok()?);
    Some(json!({ "hostname": host, "port": port, "enable": true }))
}

impl Edit {
    const fn touches_cluster(&self) -> bool {
        self.addresses.is_some()
            || self.cluster_id.is_some()
            || self.ca.is_some()
            || self.identity.is_some()
            || self.disables_availability_check.is_some()
    }

    fn apply_to_cluster(&self, members: &mut Value) {
        if let Some(addresses) = &self.addresses {
            members["servers"] = addresses.iter().filter_map(|it| server(it)).collect();
        }
        if let Some(id) = &self.cluster_id {
            set(members, "cluster_id", id.clone());
        }
        if let Some(ca) = &self.ca {
            members["hsm_ca_file"] = ca.to_string_lossy().into();
        }
        if let Some(files) = &self.identity {
            for ((name, former), file) in IDENTITY.into_iter().zip(FORMER_IDENTITY).zip(files) {
                set(members, former, None::<Value>);
                set(members, name, file.as_deref().map(Path::to_string_lossy));
            }
        }
        if let Some(is_disabled) = self.disables_availability_check {
            object(members, "options")["disable_key_availability_check"] = is_disabled.into();
        }
    }

    fn apply_to_settings(&self, members: &mut Value) {
        let new = &self.settings;
        if self.addresses.is_some() {
            set(members, "pin", new.pin.as_ref().map(|pin| json!(pin)));
        }

        let names_certificate = self.identity.as_ref().is_some_and(|it| *it != [None, None]);
        let chooses_log = self.logging.iter().any(|(name, _)| *name == "log_type");
        let values = [
            ("token_label", json!(new.token_label)),
            ("slot", json!(new.slot)),
            ("unstored_session_keys", json!(new.unstored_session_keys)),
            ("clear_key_extraction", json!(new.clear_key_extraction)),
            ("owns_client_certificate", json!(names_certificate.then_some(true))),
            ("owns_logging", json!(chooses_log.then_some(true))),
        ];
        for (name, value) in values.into_iter().filter(|(_, value)| !value.is_null()) {
            members[name] = value;
        }
    }
}

impl CloudHsmFile {
    /// Its content after `edit`. An invalid file keeps only the members that clients never read.
    #[doc(hidden)]
    #[must_use]
    pub fn edited(&self, edit: &Edit) -> String {
        let mut file = Value::Object(serde_json::from_slice(&self.text).unwrap_or_default());
        if self.content.is_err() {
            set(&mut file, "casemate", None::<Value>);
        }
        let entry = self.entry().filter(|_| !edit.removes_cluster);
        if entry.is_none() {
            let empty = json!({ "type": "hsm1", "cluster": { "servers": [] } });
            file["clusters"] = edit.touches_cluster().then_some(empty).into_iter().collect();
        }

        if edit.touches_cluster() {
            edit.apply_to_cluster(&mut file["clusters"][entry.map_or(0, |it| it.index)]["cluster"]);
        }
        for (name, value) in &edit.logging {
            object(&mut file, "logging")[name] = value.as_str().into();
        }
        self.record(edit, &mut file);
        format!("{file:#}\n")
    }

    /// Writes the member `casemate`.
    fn record(&self, edit: &Edit, file: &mut Value) {
        let before = self.parsed.origin.as_ref();
        let Some(config) = edit.config.as_ref().or_else(|| Some(&before?.config)) else { return };
        let now = parse(file, Path::new(DIRECTORY)).ok().as_ref().and_then(Parsed::cluster);
        // An option does not make the tool the author of a cluster that the user wrote.
        let is_author = self.unedited_origin().is_some()
            || edit.removes_cluster
            || (edit.addresses.is_some() && edit.config.is_some());

        let own = object(file, "casemate");
        own["config"] = config.to_string_lossy().into();
        if is_author {
            own["cluster"] = json!(now);
        }
        if edit.removes_cluster {
            set(own, "settings", None::<Value>);
        }
        if edit.is_by_own_tool || self.parsed.settings.is_some() {
            edit.apply_to_settings(object(own, "settings"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::cloudhsm::tests::file;

    #[test]
    fn an_edit_changes_only_its_own_members() {
        let mut expected = json!({
            "clusters": [{ "type": "hsm2m", "cluster": {
                "hsm_ca_file": "ca.crt",
                "client_key_hsm_tls_file": "old.pem",
                "options": { "other": 1 },
                "servers": [{ "hostname": "a", "enable": false }],
            } }],
            "logging": { "log_level": "info" },
        });
        let edit = Edit {
            identity: Some([None, Some("/new.pem".into())]),
            disables_availability_check: Some(true),
            ..Edit::default()
        };

        let edited: Value = file(&expected.to_string()).edited(&edit).parse().unwrap();

        let members = &mut expected["clusters"][0]["cluster"];
        set(members, "client_key_hsm_tls_file", None::<Value>);
        members["client_key_hsm_tls_path"] = json!("/new.pem");
        members["options"]["disable_key_availability_check"] = json!(true);
        assert_eq!(edited, expected);
    }

    #[test]
    fn new_servers_make_any_text_a_valid_file() {
        let addresses = vec!["192.0.2.1:2223".to_owned(), "[2001:db8::1]:2223".to_owned()];
        let edit = Edit {
            addresses: Some(addresses.clone()),
            logging: vec![("log_type", "term".into())],
            config: Some("/a.toml".into()),
            is_by_own_tool: true,
            ..Edit::default()
        };
        let invalid_member = r#"{"clusters": [], "casemate": {"settings": {"slot": "x"}}}"#;
        let odd_members = r#"{"clusters": [], "logging": 1, "casemate": []}"#;

        for text in ["", "{", "[]", "{}", r#"{"clusters": [1]}"#, invalid_member, odd_members] {
            let edited = file(&file(text).edited(&edit));
            assert_eq!(edited.entry().unwrap().addresses, addresses, "{text}");
            assert!(edited.is_copy_of(Path::new("/a.toml")), "{text}");
        }
    }
}
