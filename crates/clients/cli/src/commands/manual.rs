//! `casemate completions` and `casemate man`.

use std::path::PathBuf;

use clap::{Args, Command};
use serde_json::json;

use crate::error::{Result, file_error};
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct Completions {
    shell: clap_complete::Shell,
}

impl Completions {
    pub(super) fn run(self, mut tree: Command, output: &Output) -> Result {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut tree, "casemate", &mut script);
        output.raw(&script)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Man {
    /// Write casemate.1, casemate-key-list.1 and so on to this directory
    #[arg(long)]
    directory: Option<PathBuf>,
}

impl Man {
    pub(super) fn run(self, tree: Command, output: &Output) -> Result {
        let Some(directory) = &self.directory else {
            let mut page = Vec::new();
            clap_mangen::Man::new(tree).render(&mut page)?;
            return output.raw(&page);
        };
        std::fs::create_dir_all(directory)
            .and_then(|()| clap_mangen::generate_to(tree, directory))
            .map_err(|cause| file_error(directory, cause))?;
        let path = directory.display().to_string();
        output.result(&format!("wrote the man pages to {path}"), json!({ "path": path }));
        Ok(())
    }
}
