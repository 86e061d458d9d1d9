//! The applications' call histories: each call's start, duration and error.
//!
//! Every application writes one line per call: `SECONDS MILLISECONDS WHAT ok`, with any error in place of `ok`.

use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::error::Error;

/// Key uses and writes have different latency bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Answered by one HSM.
    Use,
    /// Acknowledged once it is durable on a majority.
    Change,
}

/// A kind of call of an application.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) application: &'static str,
    /// Its name in the history. Empty matches every call of the application.
    pub(crate) name: &'static str,
    pub(crate) class: Class,
    /// Its label in the report.
    pub(crate) text: &'static str,
}

/// The applications.
pub(crate) const PKCS11: &str = "pkcs11";
pub(crate) const NGINX: &str = "nginx";
pub(crate) const JAVA: &str = "java";

/// Every kind of call.
#[rustfmt::skip]
pub(crate) const OPERATIONS: [Operation; 8] = [
    Operation { application: PKCS11, name: "sign",   class: Class::Use,    text: "PKCS#11: sign, P-256" },
    Operation { application: PKCS11, name: "verify", class: Class::Use,    text: "PKCS#11: verify, P-256" },
    Operation { application: PKCS11, name: "mac",    class: Class::Use,    text: "PKCS#11: HMAC with a new key" },
    Operation { application: NGINX,  name: "",       class: Class::Use,    text: "nginx: TLS handshake" },
    Operation { application: JAVA,   name: "",       class: Class::Use,    text: "Java: sign, P-256" },
    Operation { application: PKCS11, name: "make",   class: Class::Change, text: "PKCS#11: generate a token key" },
    Operation { application: PKCS11, name: "change", class: Class::Change, text: "PKCS#11: change an attribute" },
    Operation { application: PKCS11, name: "delete", class: Class::Change, text: "PKCS#11: delete a key" },
];

/// Returns the time since 1970.
pub(crate) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// One call.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// An index into [`OPERATIONS`].
    pub(crate) operation: usize,
    /// Since 1970.
    pub(crate) began: Duration,
    pub(crate) took: Duration,
    pub(crate) error: Option<String>,
}

impl Call {
    pub(crate) fn ended(&self) -> Duration {
        self.began + self.took
    }

    pub(crate) fn class(&self) -> Class {
        OPERATIONS.get(self.operation).map_or(Class::Use, |operation| operation.class)
    }
}

/// A history file, which threads may share.
#[derive(Debug)]
pub(crate) struct HistoryFile(File);

impl HistoryFile {
    pub(crate) fn create(path: &Path) -> Result<Self, Error> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.map(Self).map_err(Error::io(path.display().to_string()))
    }

    /// Appends one line with a single write.
    pub(crate) fn write(&self, line: &str) -> Result<(), Error> {
        (&self.0).write_all(format!("{line}\n").as_bytes()).map_err(Error::io("a history"))
    }

    /// Makes a call, records it, and returns its result if it succeeded.
    pub(crate) fn call<T, E: Display>(
        &self,
        what: &str,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<Option<T>, Error> {
        let (began, start) = (now().as_secs_f64(), Instant::now());
        let answer = call();
        let took = start.elapsed().as_secs_f64() * 1_000.0;
        let outcome = answer.as_ref().err().map_or_else(|| "ok".to_owned(), ToString::to_string);
        self.write(&format!("{began:.6} {took:.3} {what} {outcome}"))?;
        Ok(answer.ok())
    }
}

/// Reads an application's history. A truncated or invalid line is an error.
pub(crate) fn read(application: &str, path: &Path) -> Result<Vec<Call>, Error> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path).map_err(Error::io(name.clone()))?;
    let unreadable = |line: &str| Error::Unreadable(name.clone(), line.to_owned());
    text.lines()
        .map(|line| parse(application, line).ok_or_else(|| unreadable(line)))
        .collect()
}

fn parse(application: &str, line: &str) -> Option<Call> {
    let mut parts = line.splitn(4, ' ');
    let began = Duration::try_from_secs_f64(parts.next()?.parse().ok()?).ok()?;
    let took: f64 = parts.next()?.parse().ok()?;
    let took = Duration::try_from_secs_f64(took / 1_000.0).ok()?;
    let (what, outcome) = (parts.next()?, parts.next()?);
    let operation = OPERATIONS.iter().position(|operation| {
        operation.application == application
            && (operation.name.is_empty() || operation.name == what)
    })?;
    Some(Call { operation, began, took, error: (outcome != "ok").then(|| outcome.to_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        let history = HistoryFile::create(&path).unwrap();
        assert_eq!(history.call("make", || Ok::<_, String>(7)).unwrap(), Some(7));
        assert_eq!(history.call("sign", || Err::<u8, _>("two words")).unwrap(), None);
        let calls = read(PKCS11, &path).unwrap();
        assert_eq!(calls.iter().map(Call::class).collect::<Vec<_>>(), [Class::Change, Class::Use]);
        assert_eq!(calls[1].error.as_deref(), Some("two words"));
        assert!(calls[0].error.is_none() && calls[0].ended() <= now());
        history.write("1766332800.5 3").unwrap();
        assert!(read(PKCS11, &path).unwrap_err().to_string().contains("1766332800.5 3"));
    }

    #[test]
    fn handshakes_of_any_version_are_one_kind() {
        for line in ["1766332800.123 4.5 TLSv1.3 ok", "1766332800.123 4.5 - TimeoutError: late"] {
            let call = parse(NGINX, line).unwrap();
            assert_eq!(OPERATIONS[call.operation].application, NGINX);
        }
        assert!(parse(PKCS11, "1766332800.123 4.5 other ok").is_none());
    }
}
