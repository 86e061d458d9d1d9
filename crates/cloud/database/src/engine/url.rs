//! Reads a PostgreSQL URL as libpq does. sqlx alone takes one host, and ignores a CA unless
//! `sslmode` begins with `verify`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use percent_encoding::percent_decode_str;
use sqlx::ConnectOptions as _;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::{Error, Result};

const DEFAULT_POOL_SIZE: usize = 24;
/// What sqlx applies, besides `options[NAME]`.
const PASSED_ON: [&str; 9] = [
    "application_name",
    "dbname",
    "options",
    "password",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "user",
];

pub(super) struct Settings {
    pub(super) hosts: Vec<Host>,
    pub(super) pool_size: usize,
    /// The URL forbids named prepared statements.
    pub(super) pooled: bool,
    pub(super) warnings: Vec<String>,
    pub(super) login: Login,
}

#[derive(Clone, PartialEq)]
pub(super) struct Login {
    user: Option<String>,
    password: Option<String>,
}

impl Login {
    /// The database stays the same, although its default is the user's name.
    pub(super) fn apply(&self, options: &PgConnectOptions) -> PgConnectOptions {
        let mut applied = options.clone();
        if let Some(user) = self.user.as_ref().filter(|it| *it != options.get_username()) {
            let database = options.get_database().unwrap_or_else(|| options.get_username());
            applied = applied.username(user).database(database);
        }
        self.password.iter().fold(applied, |it, password| it.password(password))
    }
}

pub(super) fn login(url: &str) -> Result<Login> {
    let mut parameters = parameters(url)?;
    Ok(Login { user: parameters.remove("user"), password: parameters.remove("password") })
}

#[derive(Clone)]
pub(super) struct Host {
    pub(super) options: PgConnectOptions,
    /// From `hostaddr`, which replaces name resolution.
    pub(super) address: Option<IpAddr>,
}

impl Host {
    pub(super) fn socket(&self) -> Option<String> {
        let host = self.options.get_host();
        let socket = self.options.get_socket().map(|path| path.display().to_string());
        socket.or_else(|| host.starts_with('/').then(|| host.to_owned()))
    }

    pub(super) fn name(&self) -> String {
        let (host, port) = (self.options.get_host(), self.options.get_port());
        match self.socket() {
            Some(directory) => format!("{directory}/.s.PGSQL.{port}"),
            None if host.contains(':') => format!("[{host}]:{port}"),
            None => format!("{host}:{port}"),
        }
    }

    fn is_local(&self) -> bool {
        let host = self.options.get_host();
        let loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        self.socket().is_some() || (loopback && self.address.is_none_or(|ip| ip.is_loopback()))
    }
}

fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).or(Err(Error::Url("a percent-encoded part is not UTF-8")))
}

/// Turns every part of the URL into a named parameter.
fn parameters(url: &str) -> Result<BTreeMap<String, String>> {
    let (_, rest) = url.split_once("://").ok_or(Error::UnknownEngine)?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (login, list) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    if database.contains('@') && login.is_empty() && list.contains(':') {
        return Err(Error::Url("write a / in the password as %2F"));
    }
    let (mut hosts, mut ports) = (Vec::new(), Vec::new());
    for host in list.split(',') {
        let split = host.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
        let (host, port) = split.unwrap_or((host, ""));
        hosts.push(host.trim_matches(['[', ']']));
        ports.push(port);
    }
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let mut parameters = BTreeMap::new();
    for (name, value) in [
        ("user", user),
        ("password", password),
        ("dbname", database),
        ("host", &hosts),
        ("port", &ports),
    ] {
        parameters.insert(name.to_owned(), decode(value)?);
    }
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let name = match &*name {
            "ssl-mode" => "sslmode",
            "ssl-root-cert" | "ssl-ca" => "sslrootcert",
            "ssl-cert" => "sslcert",
            "ssl-key" => "sslkey",
            name => name,
        };
        let joined =
            parameters.get(name).filter(|_| name == "options").map(|it| format!("{it} {value}"));
        parameters.insert(name.to_owned(), joined.unwrap_or_else(|| value.into()));
    }
    parameters.retain(|_, value| !value.is_empty());
    Ok(parameters)
}

/// `variable` reads the environment.
pub(super) fn parse(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Settings> {
    let mut parameters = parameters(url)?;
    for (name, key) in [("hostaddr", "PGHOSTADDR"), ("sslrootcert", "PGSSLROOTCERT")] {
        if let Some(value) = variable(key).filter(|value| !value.is_empty()) {
            parameters.entry(name.into()).or_insert(value);
        }
    }
    let mut list = |name| -> Vec<String> {
        parameters.remove(name).unwrap_or_default().split(',').map(String::from).collect()
    };
    let (hosts, ports, addresses) = (list("host"), list("port"), list("hostaddr"));
    let count = hosts.len().max(addresses.len());
    if [&hosts, &ports, &addresses].iter().any(|list| list.len() != 1 && list.len() != count) {
        return Err(Error::Url("it must have one port, or as many ports as hosts"));
    }
    let pool_size = match parameters.remove("pool_size").map(|size| size.parse()) {
        None => DEFAULT_POOL_SIZE,
        Some(Ok(size @ 4..=1000)) => size,
        Some(_) => return Err(Error::Url("pool_size must be from 4 to 1000")),
    };
    let pooled = parameters.remove("statement-cache-capacity").is_some_and(|it| it == "0");
    if parameters.get("sslrootcert").is_some_and(|file| file == "system") {
        parameters.remove("sslrootcert");
        parameters.insert("sslmode".into(), "verify-full".into());
    }
    // Only a primary is ever used.
    parameters.remove("target_session_attrs");
    let mut warnings = Vec::new();
    parameters.retain(|name, _| {
        let known = PASSED_ON.contains(&name.as_str()) || name.starts_with("options[");
        if !known {
            warnings.push(format!("the parameter {name:.32} of the database URL has no effect"));
        }
        known
    });
    let item = |list: &'_ [String], index: usize| list[index.min(list.len() - 1)].clone();
    let mut parsed = Vec::new();
    for index in 0..count {
        let host = host(
            &parameters,
            &item(&hosts, index),
            &item(&ports, index),
            &item(&addresses, index),
        )?;
        if !host.is_local() && !matches!(host.options.get_ssl_mode(), PgSslMode::VerifyFull) {
            warnings.push(format!(
                "the identity of the database server {} is not verified; \
                 add sslmode=verify-full and sslrootcert=FILE to the database URL",
                host.name()
            ));
        }
        parsed.push(host);
    }
    Ok(Settings { hosts: parsed, pool_size, pooled, warnings, login: login(url)? })
}

fn host(shared: &BTreeMap<String, String>, name: &str, port: &str, address: &str) -> Result<Host> {
    if !port.is_empty() && port.parse::<u16>().is_err() {
        return Err(Error::Url("a port is not a number"));
    }
    let name = if name.is_empty() { address } else { name };
    let address = (!address.is_empty()).then(|| address.parse()).transpose();
    let address = address.or(Err(Error::Url("hostaddr is not an IP address")))?;
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(shared)
        .extend_pairs([("host", name), ("port", port)].iter().filter(|(_, it)| !it.is_empty()))
        .finish();
    let options: PgConnectOptions = format!("postgres:///?{query}").parse()?;
    // PgBouncer refuses `extra_float_digits`.
    let mut options = options.extra_float_digits(None).disable_statement_logging();
    if options.get_application_name().is_none() {
        options = options.application_name("casemate-cloud");
    }
    let host = Host { options, address };
    let mode = match host.options.get_ssl_mode() {
        _ if host.socket().is_some() => PgSslMode::Disable,
        PgSslMode::Allow | PgSslMode::Prefer | PgSslMode::Require
            if shared.contains_key("sslrootcert") =>
        {
            PgSslMode::VerifyCa
        }
        mode => mode,
    };
    Ok(Host { options: host.options.ssl_mode(mode), address })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(url: &str) -> Settings {
        parse(url, |_| None).unwrap()
    }

    #[test]
    fn hosts_are_listed_in_the_authority_or_in_parameters() {
        for (url, expected) in [
            (
                "postgres://u:p@a:1,b,[::1]:3/db?target_session_attrs=read-write",
                "a:1 b:5432 [::1]:3",
            ),
            ("postgresql://u@/db?host=a,b&port=7", "a:7 b:7"),
            ("postgres:///db?host=/run/a,b&port=1,2", "/run/a/.s.PGSQL.1 b:2"),
            ("postgres://%2Frun%2Fa/db", "/run/a/.s.PGSQL.5432"),
            ("postgres://[::1]", "[::1]:5432"),
        ] {
            let names: Vec<_> = settings(url).hosts.iter().map(Host::name).collect();
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn the_login_is_decoded_once() {
        let options = &settings("postgres://a+b%40c%2541:p@ss@h/d%20b").hosts[0].options;
        assert_eq!((options.get_username(), options.get_database()), ("a+b@c%41", Some("d b")));
    }

    #[test]
    fn a_given_ca_is_verified() {
        let mode = |settings: Settings| format!("{:?}", settings.hosts[0].options.get_ssl_mode());
        for (query, expected) in [
            ("sslmode=require", "Require"),
            ("sslmode=require&sslrootcert=ca", "VerifyCa"),
            ("ssl-ca=ca", "VerifyCa"),
            ("sslmode=verify-full&sslrootcert=ca", "VerifyFull"),
            ("sslrootcert=system", "VerifyFull"),
        ] {
            assert_eq!(mode(settings(&format!("postgres://h/db?{query}"))), expected);
        }
        let variable = |name: &str| (name == "PGSSLROOTCERT").then(|| "ca".into());
        assert_eq!(mode(parse("postgres://h/db", variable).unwrap()), "VerifyCa");
    }

    #[test]
    fn an_unverified_remote_server_and_an_ignored_parameter_give_warnings() {
        for (url, count) in [
            ("postgres://h/db", 1),
            ("postgres://h,localhost,10.0.0.1/db?sslmode=verify-ca", 2),
            ("postgres://localhost/db?hostaddr=10.0.0.1", 1),
            ("postgres://127.0.0.1,[::1],%2Frun/db", 0),
            ("postgres://h/db?sslmode=verify-full", 0),
            ("postgres://h/db?sslmode=verify-full&sslcrl=file", 1),
        ] {
            assert_eq!(settings(url).warnings.len(), count, "{url}");
        }
    }

    #[test]
    fn an_error_does_not_repeat_the_password() {
        for url in [
            "postgres://u:hunter2/x@h/db",
            "postgres://u:hunter2?x@h/db",
            "postgres://u:hunter2@a,b,c/db?port=1,2",
            "postgres://u:hunter2@h/db?pool_size=0",
            "postgres://u:hunter2@h/db?sslmode=yes",
            "postgres:hunter2",
        ] {
            let error = parse(url, |_| None).err().unwrap();
            assert!(!error.to_string().contains("hunter2") && !error.is_transient(), "{error}");
        }
    }

    #[test]
    fn no_sequence_of_delimiters_panics() {
        let parts = ["", "@", ":", ",", "/", "?", "[", "]", "%", "host=", "&port=", "é", "1"];
        for mut seed in (0..parts.len().pow(5)).step_by(97) {
            let mut url = String::from("postgres://");
            while seed > 0 {
                url.push_str(parts[seed % parts.len()]);
                seed /= parts.len();
            }
            assert!(parse(&url, |_| None).map_or(true, |settings| !settings.hosts.is_empty()));
        }
    }
}
