//! Reads libpq's connection service files, in which a heading `[NAME]` is followed by the
//! `parameter=value` lines of that service.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::parameters::{Parameters, Variables, home, invalid, is_of_libpq};
use crate::Result;

/// The directory of the system's service file. It depends on how libpq was built, and this is
/// Debian's choice.
const SYSTEM_DIRECTORY: &str = "/etc/postgresql-common";

/// Returns the parameters of `service`, from the user's file or else from the system's. `named` is
/// a file to read instead of the user's, and must exist.
pub(super) fn look_up(
    service: &str,
    named: Option<String>,
    variable: Variables<'_>,
) -> Result<Parameters> {
    let refusal = |reason: String| invalid(format!("service (PGSERVICE): {reason}"));
    let named = named.map(PathBuf::from);
    let of_user = named.clone().or_else(|| Some(home(variable)?.join(".pg_service.conf")));
    let directory = variable("PGSYSCONFDIR").unwrap_or_else(|| SYSTEM_DIRECTORY.into());
    let of_system = Path::new(&directory).join("pg_service.conf");

    for file in of_user.iter().chain([&of_system]) {
        let is_optional = Some(file) != named.as_ref();
        let content = match std::fs::read(file) {
            Ok(content) => content,
            Err(error) if error.kind() == ErrorKind::NotFound && is_optional => continue,
            Err(error) => return Err(refusal(format!("{}: {error}", file.display()))),
        };
        let found = find(&String::from_utf8_lossy(&content), service).map_err(|line| {
            refusal(format!("line {line} of {} is not a parameter with its value", file.display()))
        })?;
        if let Some(parameters) = found {
            return Ok(parameters);
        }
    }
    Err(refusal("no service file defines it; name the file in PGSERVICEFILE".into()))
}

/// Finds the parameters of `service` in a file's content. The error is only the number of an
/// invalid line, because the line itself may contain a password.
fn find(content: &str, service: &str) -> std::result::Result<Option<Parameters>, usize> {
    let heading = format!("[{service}]");
    let mut lines = content.lines().map(str::trim_ascii).zip(1_usize..);
    if !lines.any(|(line, _)| line.starts_with(&heading)) {
        return Ok(None);
    }

    let mut parameters = Parameters::new();
    for (line, number) in lines.take_while(|(line, _)| !line.starts_with('[')) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // This also refuses an LDAP look-up, and a service that refers to another service.
        let is_allowed = |name: &str| is_of_libpq(name) && !name.starts_with("service");
        let (name, value) = line.split_once('=').filter(|it| is_allowed(it.0)).ok_or(number)?;
        parameters.entry(name.into()).or_insert_with(|| value.into());
    }
    Ok(Some(parameters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_value_in_the_first_section_counts() {
        let content =
            "[ab]\nbad\n [a] \n# comment\n\n host=x=y \r\nhost=z\n[b]\nport=1\n[a]\nport=2";

        assert_eq!(find(content, "a"), Ok(Some([("host".into(), "x=y".into())].into())));
        assert_eq!(find(content, "c"), Ok(None));
    }

    #[test]
    fn a_line_that_is_not_understood_is_refused() {
        for line in ["host", "host = a", "hots=a", "service=b", "ldap://a/b?c=d"] {
            assert_eq!(find(&format!("[a]\n{line}"), "a"), Err(2), "{line}");
        }
    }

    #[test]
    fn any_text_gives_only_parameters_of_libpq() {
        let parts = ["[a]", "[", "]", "\n", "\r", " ", "#", "=", "host", "é"];
        for mut seed in (0..parts.len().pow(6)).step_by(37) {
            let mut content = String::from("[a]\n");
            while seed > 0 {
                content.push_str(parts[seed % parts.len()]);
                seed /= parts.len();
            }
            match find(&content, "a") {
                Ok(found) => assert!(found.unwrap().keys().all(|it| it == "host"), "{content}"),
                Err(line) => assert!((2..=content.lines().count()).contains(&line), "{content}"),
            }
        }
    }
}
