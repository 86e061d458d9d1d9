//! Keeps AWS's `cloudhsm-*.cfg` in step with the `casemate.toml` that `configure` has written.

use std::path::{Path, PathBuf};

use casemate_client::cloudhsm::{CloudHsmFile, Cluster, DIRECTORY, Notes};
use casemate_keyfile::read_certificates;
use casemate_sdk::CloudHsmClient;

use super::document::{Document, replace};
use super::settings::AWS_CA;
use crate::error::{Result, failed, file_error};
use crate::invocation::{configures, is_configure_tool};
use crate::output::Output;

const CLIENTS: [CloudHsmClient; 3] =
    [CloudHsmClient::Cli, CloudHsmClient::Pkcs11, CloudHsmClient::Jce];

/// The files as they were before `configure` changed anything.
pub(super) struct CloudHsmFiles {
    config: PathBuf,
    notes: Notes,
    /// Each with whether it named the cluster.
    files: [(CloudHsmClient, CloudHsmFile, bool); 3],
}

fn cluster_of(document: &Document) -> Option<Cluster> {
    let file = |section, key| std::path::absolute(document.file(section, key)?).ok();
    let ca = file("cluster", "ca").filter(|_| document.has_cluster())?;
    // A file that is copied to another machine comes with AWS's certificate.
    let has_same = |it: &PathBuf| read_certificates(it).ok() == read_certificates(&ca).ok();
    Some(Cluster {
        addresses: document.addresses(),
        ca: Some(PathBuf::from(AWS_CA)).filter(has_same).unwrap_or(ca),
        certificate: file("client", "certificate"),
        key: file("client", "key"),
    })
}

/// AWS's own client keeps its file, with which `casemate migrate` reaches the former cluster.
fn is_ours_to_write(client: CloudHsmClient) -> bool {
    let tool = Path::new(DIRECTORY).with_file_name(format!("bin/configure-{}", client.name()));
    Path::new(DIRECTORY).is_dir() && !tool.symlink_metadata().is_ok_and(|it| it.is_file())
}

impl CloudHsmFiles {
    /// `None` if no tool of AWS's name has ever configured `main`.
    pub(super) fn read(main: &Document) -> Option<Self> {
        if !cfg!(unix) || !(is_configure_tool() || Notes::path(&main.path).exists()) {
            return None;
        }

        let notes = Notes::read(&main.path);
        let files = CLIENTS.map(|client| {
            let file = CloudHsmFile::read(client);
            let decides = file.decides(main.has_cluster().then_some((&main.path, &notes)));
            (client, file, decides)
        });
        Some(Self { config: main.path.clone(), notes, files })
    }

    /// Fails if an added cluster would become the default one, which this tool's file hides.
    pub(super) fn check_room_for_cluster(&self, main: &Document) -> Result {
        match self.files.iter().find(|(client, _, decides)| configures(*client) && *decides) {
            Some((_, file, _)) if !main.has_cluster() => Err(failed(format!(
                "only {} names the first cluster: configure that one with -a, and then add this one",
                file.path().display()
            ))),
            _ => Ok(()),
        }
    }

    /// `has_set_cluster` says whether the command has named the default cluster. Otherwise a file that
    /// someone else has written stays as it is, even if it is only a template.
    pub(super) fn update(self, has_set_cluster: bool, output: Output) -> Result {
        let Self { config, mut notes, files } = self;
        let cluster = cluster_of(&Document::open(&config)?);

        for (client, file, decides) in files {
            let (is_own, path) = (configures(client), file.path().display());
            let is_replaced = is_own && (has_set_cluster || !file.path().exists());
            if is_own && decides && !has_set_cluster {
                output.warning(&format!("{path} still names the cluster and its certificates"));
            } else if is_replaced || (file.is_copy_of(&config) && !decides) {
                let text = file.rewritten(&config, cluster.clone());
                let written =
                    is_ours_to_write(client).then(|| replace(file.path(), text.as_bytes()));
                if let Some(Err(error)) = written {
                    output.warning(&format!("cannot write {path}, so it is ignored: {error}"));
                }
                notes.note(&CloudHsmFile::read(client));
            }
            notes.follow(&file, decides);
        }

        let path = Notes::path(&config);
        let text = serde_json::to_vec(&notes).map_err(|error| file_error(&path, error))?;
        std::fs::write(&path, text).map_err(|error| file_error(&path, error))
    }
}
