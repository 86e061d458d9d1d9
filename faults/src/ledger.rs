//! The ledger of acknowledged writes. Each is recorded before the next starts, and checked against every HSM at the
//! end.

use std::collections::BTreeMap;
use std::path::Path;

use crate::error::Error;
use crate::history::HistoryFile;

/// A key's last acknowledged state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// Generated, with its HMAC of [`MESSAGE`] if that was computed.
    Made(Option<String>),
    /// Also, its `CKA_ID` was set to its label.
    Changed(Option<String>),
    /// Its deletion was not acknowledged, so it may or may not exist.
    Deleting,
    /// Its deletion was acknowledged.
    Deleted,
}

/// The HMAC input that identifies a key on every HSM.
pub(crate) const MESSAGE: &[u8] = b"the same key gives the same answer";

#[derive(Debug)]
pub(crate) struct Ledger(HistoryFile);

impl Ledger {
    pub(crate) fn create(path: &Path) -> Result<Self, Error> {
        HistoryFile::create(path).map(Self)
    }

    /// Records a key's new state.
    pub(crate) fn note(&self, label: &str, entry: &Entry) -> Result<(), Error> {
        let (what, mac) = match entry {
            Entry::Made(mac) => ("made", mac.as_deref()),
            Entry::Changed(mac) => ("changed", mac.as_deref()),
            Entry::Deleting => ("deleting", None),
            Entry::Deleted => ("deleted", None),
        };
        self.0.write(format!("{label} {what} {}", mac.unwrap_or_default()).trim_end())
    }
}

/// Reads each key's last entry. A truncated or invalid line is an error.
pub(crate) fn read(path: &Path) -> Result<BTreeMap<String, Entry>, Error> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path).map_err(Error::io(name.clone()))?;
    let mut keys = BTreeMap::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let mac = words.get(2).map(|mac| (*mac).to_owned());
        let (label, entry) = match words.as_slice() {
            [label, "made"] | [label, "made", _] => (label, Entry::Made(mac)),
            [label, "changed"] | [label, "changed", _] => (label, Entry::Changed(mac)),
            [label, "deleting"] => (label, Entry::Deleting),
            [label, "deleted"] => (label, Entry::Deleted),
            _ => return Err(Error::Unreadable(name, line.to_owned())),
        };
        keys.insert((*label).to_owned(), entry);
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keys_last_entry_wins() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ledger");
        let ledger = Ledger::create(&path).unwrap();
        let made = Entry::Made(Some("5a".to_owned()));
        let changed = Entry::Changed(Some("5b".to_owned()));
        for (label, entry) in [
            ("a", &Entry::Made(None)),
            ("b", &Entry::Made(None)),
            ("a", &made),
            ("b", &Entry::Deleting),
            ("c", &Entry::Deleted),
            ("d", &Entry::Changed(None)),
            ("d", &changed),
        ] {
            ledger.note(label, entry).unwrap();
        }
        let keys = read(&path).unwrap();
        let wanted = [("a", made), ("b", Entry::Deleting), ("c", Entry::Deleted), ("d", changed)];
        assert_eq!(keys, wanted.map(|(label, entry)| (label.to_owned(), entry)).into());
    }
}
