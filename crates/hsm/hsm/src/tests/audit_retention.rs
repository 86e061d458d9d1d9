//! The separate login log, and tracking of unexported entries.

use casemate_protocol::messages::{Answer, Ask, AuditEntry, AuditExported, AuditLogKind, Empty};
use casemate_protocol::{Error, Role};

use super::one_hsm::{Hsm, expect_done, expect_error};
use crate::handlers::audit::{status, warning};

fn exported(log: AuditLogKind, number: u64) -> Ask {
    Ask::AuditExported(AuditExported { log: log as u32, number })
}

#[test]
fn logins_go_to_their_own_log_from_level_2() {
    let mut hsm = Hsm::active();
    for (level, added) in [(1, (2, 0)), (2, (0, 2))] {
        hsm.applier.state.level = level;
        let before = hsm.applier.state.clone();
        expect_done(hsm.log_in("app", Role::CryptoUser).ask(&mut hsm, Ask::LogOut(Empty {})));
        let growth = |kind| hsm.applier.state.log(kind).last() - before.log(kind).last();
        assert_eq!((growth(AuditLogKind::Management), growth(AuditLogKind::Logins)), added);
    }
    // Enough to span several snapshot chunks.
    for _ in 0..1_000 {
        hsm.applier
            .state
            .login_log
            .add(AuditEntry { target: "x".repeat(2_000), ..AuditEntry::default() });
    }
    assert_eq!(status(&hsm.restart(true).applier.state), status(&hsm.applier.state));
}

#[test]
fn the_export_mark_only_advances_and_survives_a_restart() {
    let mut hsm = Hsm::active();
    let (log, last) = (AuditLogKind::Management, hsm.applier.state.audit.last());
    let mut admin = hsm.log_in("admin", Role::Admin);
    let mut user = hsm.log_in("app", Role::CryptoUser);
    expect_error(user.ask(&mut hsm, exported(log, last)), Error::RoleRefused);
    expect_error(admin.ask(&mut hsm, exported(log, last + 1)), Error::Malformed);
    expect_done(admin.ask(&mut hsm, exported(log, last - 1)));
    expect_done(admin.ask(&mut hsm, exported(log, 1)));
    for from_snapshot in [false, true] {
        let mut restarted = hsm.restart(from_snapshot);
        let answer = restarted.connect().ask(&mut restarted, Ask::Status(Empty {}));
        assert!(matches!(answer, Answer::Status(status) if status.audit_logs[0].unexported == 1));
    }
}

#[test]
fn status_warns_before_unexported_entries_are_overwritten() {
    let logs = status(&Hsm::new().applier.state);
    let warned = |log: usize, entries, unexported| {
        let mut log = logs[log].clone();
        (log.entries, log.unexported) = (entries, unexported);
        warning(&log)
    };
    assert_eq!(warned(0, 500_000, 79_999), None);
    assert!(warned(0, 80_000, 80_000).unwrap().contains("management audit log will soon be"));
    assert!(warned(2, 500_000, 100_001).unwrap().contains("login audit log are being"));
    assert_eq!(warned(2, 500_000, 500_000), None, "logins were never exported");

    for (log, arguments) in ["FILE", "--key-use FILE", "--logins FILE"].into_iter().enumerate() {
        let text = warned(log, 500_000, 100_001).unwrap();
        assert!(text.ends_with(&format!("`casemate audit export {arguments}`")), "{text}");
    }
}
