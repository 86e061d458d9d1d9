//! A cluster, and the checks that must pass after each hostile input.

use casemate_client::Client;
use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, AuditEntry, AuditOperation, Empty};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, USER_PASSWORD};

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    pid: i32,
    /// The number of the last audit entry that the test expects.
    last_entry: u64,
    client: Client,
}

impl Fixture {
    /// Starts a cluster, appending `configuration` to the daemon's `hsmd.toml`.
    pub(crate) fn start(configuration: &str) -> Self {
        let cluster = Cluster::start(Build::Plain).unwrap();
        if !configuration.is_empty() {
            cluster.dev(&["down"]).unwrap();
            let path = cluster.path().join("hsm-1/hsmd.toml");
            let text = std::fs::read_to_string(&path).unwrap();
            std::fs::write(path, format!("{text}\n{configuration}\n")).unwrap();
            cluster.dev(&["start", "1"]).unwrap();
        }
        Self::with_cluster(cluster)
    }

    fn with_cluster(cluster: Cluster) -> Self {
        let client = cluster.user().unwrap();
        let pid = cluster.pid().unwrap();
        let mut fixture = Self { cluster, pid, last_entry: 0, client };
        fixture.accept_changes();
        fixture
    }

    pub(crate) fn address(&self) -> String {
        self.cluster.address()
    }

    /// Accepts the writes so far as intended.
    pub(crate) fn accept_changes(&mut self) {
        self.last_entry = self.new_entries().last().map_or(self.last_entry, |entry| entry.number);
    }

    /// Asserts that the daemon is alive, that it audited nothing but logins and logouts, and that it serves a new client.
    pub(crate) fn assert_unharmed(&self, case: &str) {
        self.assert_alive(case);
        let harmless = [
            AuditOperation::AcceptPassword,
            AuditOperation::RefusePassword,
            AuditOperation::LogOut,
        ];
        let harmless = harmless.map(AuditOperation::number);
        let mut new_entries = self.new_entries();
        new_entries.retain(|entry| !harmless.contains(&entry.operation));
        assert!(new_entries.is_empty(), "{case}: the state changed: {new_entries:?}");
        let fresh = self.cluster.client().unwrap();
        fresh.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
        assert!(matches!(fresh.call(Ask::Ping(Empty {})).unwrap(), Answer::Done(_)), "{case}");
    }

    /// Reads the audit entries after the last accepted one.
    fn new_entries(&self) -> Vec<AuditEntry> {
        let admin = self.cluster.client().unwrap();
        admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
        let mut new_entries = Vec::new();
        let mut last_entry = self.last_entry;
        loop {
            let Answer::AuditLog(page) = admin.call(Ask::ReadAuditLog(last_entry)).unwrap() else {
                panic!("no audit log")
            };
            let Some(last) = page.entries.last() else { return new_entries };
            last_entry = last.number;
            new_entries.extend(page.entries);
        }
    }

    /// The cheap part of [`Self::assert_unharmed`]: the same process still answers, and has logged no error.
    pub(crate) fn assert_alive(&self, case: &str) {
        assert!(
            matches!(self.client.call(Ask::Ping(Empty {})).unwrap(), Answer::Done(_)),
            "{case}"
        );
        assert_eq!(self.cluster.pid(), Some(self.pid), "{case}: the daemon restarted");
        let name = std::fs::read_to_string(format!("/proc/{}/comm", self.pid)).unwrap();
        assert!(name.starts_with("casemate-hsmd"), "{case}: the daemon is gone");
        assert_no_errors(&self.cluster.log(), case);
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        let statm = std::fs::read_to_string(format!("/proc/{}/statm", self.pid)).unwrap();
        let pages: u64 = statm.split(' ').nth(1).unwrap().parse().unwrap();
        pages * 4096
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }
}

pub(crate) fn assert_no_errors(log: &str, case: &str) {
    for word in ["panicked", "ERROR"] {
        assert!(!log.contains(word), "{case}: {log}");
    }
}
