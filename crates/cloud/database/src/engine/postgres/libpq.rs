//! Finds the parts of a URL that libpq, and so `psql`, reads differently from Casemate. URLs that
//! worked with an earlier release must keep their meaning, so a difference only causes a warning.

use percent_encoding::percent_decode_str;

use super::parameters::Parameters;

/// The parameters that are compared with libpq's reading. A warning shows no other name, because an
/// unknown name may be part of a password.
const COMPARED: [&str; 12] = [
    "user",
    "password",
    "host",
    "port",
    "dbname",
    "hostaddr",
    "application_name",
    "options",
    "sslmode",
    "sslcert",
    "sslkey",
    "sslrootcert",
];

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into()
}

/// Splits a list of `host:port` items into a list of hosts and a list of ports, both
/// comma-separated.
fn hosts_and_ports(list: &str) -> [String; 2] {
    let split = list.split(',').map(|host| match host.strip_prefix('[') {
        Some(address) => {
            let (address, rest) = address.split_once(']').unwrap_or((address, ""));
            (address, rest.strip_prefix(':').unwrap_or(rest))
        }
        None => host.split_once(':').unwrap_or((host, "")),
    });
    let (hosts, ports): (Vec<_>, Vec<_>) = split.unzip();
    [hosts.join(","), ports.join(",")]
}

/// Parses a URL as libpq does. The result is meaningful only for a URL that libpq accepts.
fn read(url: &str) -> Parameters {
    let rest = url.split_once("://").unwrap_or_default().1;
    let (login, rest) =
        rest.split_once('@').filter(|(login, _)| !login.contains('/')).unwrap_or(("", rest));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (list, database) = rest.split_once('/').unwrap_or((rest, ""));
    let [hosts, ports] = hosts_and_ports(list);

    let parts = [user, password, &hosts, &ports, database];
    let named = query.split('&').filter_map(|it| it.split_once('='));
    let all = COMPARED.into_iter().zip(parts).chain(named);
    let mut parameters = Parameters::from_iter(all.map(|(name, it)| (decode(name), decode(it))));
    parameters.retain(|_, value| !value.is_empty());
    parameters
}

fn differing(ours: &Parameters, theirs: &Parameters) -> Vec<&'static str> {
    // If only Casemate finds an SSL parameter, the URL uses an alias such as `ssl-mode`. libpq
    // refuses such a URL instead of misreading it.
    let differs =
        |name: &&str| match (ours.get(*name).filter(|it| !it.is_empty()), theirs.get(*name)) {
            (Some(_), None) if name.starts_with("ssl") => false,
            (ours, theirs) => ours != theirs,
        };
    COMPARED.into_iter().filter(differs).collect()
}

/// Returns a warning if libpq would read other parameters from `url` than `ours`, which Casemate
/// has read.
pub(super) fn warning(url: &str, ours: &Parameters) -> Option<String> {
    let names = Some(differing(ours, &read(url))).filter(|it| !it.is_empty())?.join(", ");
    Some(format!(
        "psql would read other values from the database URL for {names}: within a value, write @ as \
         %40, ? as %3F, : as %3A, + as %2B and a space as %20; give each parameter once"
    ))
}

/// Whether the part that libpq takes for the login contains a question mark, where Casemate instead
/// sees the start of the query string.
pub(super) fn has_question_mark_in_login(url: &str) -> bool {
    let rest = url.split_once("://").unwrap_or_default().1;
    rest.split_once('@').is_some_and(|(login, _)| login.contains('?') && !login.contains('/'))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::super::url::parameters;
    use super::*;

    /// A Python script that prints how libpq's `PQconninfoParse` parses each line of its input, or
    /// null for a line that libpq refuses.
    const LIBPQ: &str = r#"
import ctypes, json, sys
class Option(ctypes.Structure):
    _fields_ = [(it, ctypes.c_char_p) for it in "keyword envvar compiled val label dispchar".split()] + [("size", ctypes.c_int)]
parse = ctypes.CDLL("libpq.so.5").PQconninfoParse
parse.restype = ctypes.POINTER(Option)
def read(url):
    options, found = parse(url, None), {}
    for option in options or []:
        if not option.keyword:
            return found
        if option.val:
            found[option.keyword.decode()] = option.val.decode(errors="replace")
print(json.dumps([read(it) for it in sys.stdin.buffer.read().splitlines()]))
"#;

    fn urls() -> Vec<String> {
        let logins = [
            "",
            "u@",
            "u:p@",
            "u:p@q@",
            "u:1?a=b@",
            "u+v:p+q@",
            "u%40:%2541@",
            ":p:q@",
            "é:%C3%A9#@",
        ];
        let hosts = ["", "h", "h:1", "a:1,b", "[::1]", "[::1]:1,h:2", "%2Frun", "a:b:1"];
        let databases = ["", "/", "/d", "/d+e%20f", "/d@e", "/d/e"];
        let queries = [
            "",
            "?",
            "?password=a+b",
            "?password=a%2Bb&user=v",
            "?user=a@b",
            "?host=x&port=7&dbname=",
            "?options=-c%20a%3D1",
            "?options=a&options=b",
            "?ssl=true",
            "?sslmode=require&sslrootcert=%2Fca",
            "?%75ser=v",
        ];
        let parts: [&[&str]; 4] = [&logins, &hosts, &databases, &queries];
        parts.into_iter().fold(vec!["postgres://".into()], |starts: Vec<String>, ends| {
            starts
                .iter()
                .flat_map(|start| ends.iter().map(move |end| format!("{start}{end}")))
                .collect()
        })
    }

    #[test]
    #[ignore = "needs PostgreSQL, which `make test` installs"]
    fn a_url_gets_a_warning_exactly_if_libpq_reads_it_differently() {
        let urls = urls();
        let mut python = Command::new("python3");
        let mut python = python
            .args(["-c", LIBPQ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        python.stdin.take().unwrap().write_all(urls.join("\n").as_bytes()).unwrap();
        let answers: Vec<Option<Parameters>> =
            serde_json::from_slice(&python.wait_with_output().unwrap().stdout).unwrap();

        let mut counts = [0, 0];
        for (url, theirs) in urls.iter().zip(answers) {
            let (Ok(mut ours), Some(mut theirs)) = (parameters(url), theirs) else { continue };
            let has_warning = warning(url, &ours).is_some();
            if ours.contains_key("requiressl") {
                assert_eq!(theirs.remove("sslmode").unwrap(), "require", "{url}");
            }
            ours.retain(|name, value| COMPARED.contains(&name.as_str()) && !value.is_empty());
            assert_eq!(has_warning, ours != theirs, "{url}: {ours:?} and {theirs:?}");
            counts[usize::from(has_warning)] += 1;
        }

        assert!(counts.iter().all(|it| *it > 1000), "{counts:?}");
    }
}
