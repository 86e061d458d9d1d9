//! Writes the OpenSSL configuration that loads the PKCS#11 module through pkcs11-provider.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::Report;
use crate::error::{Result, failed, file_error};
use crate::input::files::write;
use crate::output::Output;

/// The file's name beside `casemate.toml`, where AWS's tools write it.
pub(super) const FILE: &str = "openssl-provider.cnf";

/// The packages ship the same file as a sample.
const TEMPLATE: &str = include_str!("../../../../../packaging/examples/openssl-provider.cnf");
const INSTALLED_MODULE: &str = "/usr/lib/casemate/libcasemate_pkcs11.so";

/// A configuration that is ready to be written.
pub(super) struct OpensslConfig {
    path: PathBuf,
    text: String,
}

impl OpensslConfig {
    /// Makes every check, so that a refusal leaves `casemate.toml` unchanged too.
    pub(super) fn prepare(path: PathBuf) -> Result<Self> {
        let module = find_module()?;
        let text = module.to_str().and_then(render);
        let text = text.ok_or_else(|| file_error(&module, "OpenSSL cannot read this path"))?;
        if path.exists() && !std::fs::read_to_string(&path).is_ok_and(|old| is_unedited(&old)) {
            let cause = "exists and was edited or not written by this command; remove it, or name another file with --openssl-config";
            return Err(file_error(&path, cause));
        }
        Ok(Self { path: std::path::absolute(path)?, text })
    }

    pub(super) fn write(self, (text, data): &mut Report, output: Output) -> Result {
        write(&self.path, &self.text)?;
        if lacks_provider(&self.path) {
            output.warning("OpenSSL cannot load pkcs11-provider: install version 1.0 or later");
        }
        let path = self.path.display().to_string();
        *text = format!(
            "{text}\nwrote {path}; set OPENSSL_CONF to it, and CASEMATE_PIN or CLOUDHSM_PIN to user:password"
        );
        data["openssl-config"] = path.into();
        Ok(())
    }
}

/// Looks beside this program, as in a build, then where an unpacked archive or a package has the module.
fn find_module() -> Result<PathBuf> {
    let program = std::env::current_exe()?;
    let name =
        format!("{}casemate_pkcs11{}", std::env::consts::DLL_PREFIX, std::env::consts::DLL_SUFFIX);
    let prefix = program.ancestors().nth(2).map(|prefix| prefix.join("lib/casemate").join(&name));
    let places = [Some(program.with_file_name(&name)), prefix, Some(INSTALLED_MODULE.into())];
    let found = places.into_iter().flatten().find(|path| path.is_file());
    found.ok_or_else(|| failed(format!("{name} is neither beside this program nor installed")))
}

/// Returns `None` for a path that the file's syntax cannot hold.
fn render(module: &str) -> Option<String> {
    let quoted = module.replace('\\', "\\\\").replace('"', "\\\"");
    (!module.contains(char::is_control)).then(|| TEMPLATE.replace(INSTALLED_MODULE, &quoted))
}

/// Whether the settings are the template's, apart from the module's path.
fn is_unedited(text: &str) -> bool {
    let is_compared =
        |line: &&str| !line.starts_with('#') && !line.starts_with("pkcs11-module-path");
    text.lines().filter(is_compared).eq(TEMPLATE.lines().filter(is_compared))
}

/// False if there is no `openssl` command to ask. Listing providers does not load the module.
fn lacks_provider(config: &Path) -> bool {
    let mut openssl = Command::new("openssl");
    openssl.args(["list", "-providers"]).env("OPENSSL_CONF", config).stdin(Stdio::null());
    let listed = openssl.env_remove("CASEMATE_PIN").env_remove("CLOUDHSM_PIN").output();
    listed.is_ok_and(|listed| !String::from_utf8_lossy(&listed.stdout).contains("pkcs11"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_one_quoted_value_and_is_no_edit() {
        let text = render(r#"/a "b"\$c #d.so"#).unwrap();
        assert!(text.contains(r#"pkcs11-module-path = "/a \"b\"\\$c #d.so""#), "{text}");
        assert!(is_unedited(&text));
        assert!(!is_unedited(&format!("{text}[ca]\n")));
        assert_eq!(render("/a\n.include /b"), None);
    }
}
