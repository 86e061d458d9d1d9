//! Wall clock changes. The HSM's time never goes backwards, and that must not lock anyone out.

use std::time::Duration;

use casemate_client::Client;
use casemate_protocol::Role;
use casemate_protocol::messages::{Answer, Ask, AuditOperation, ChangePassword, Empty};
use casemate_tests::{ADMIN_PASSWORD, Build, Shim, USER_PASSWORD};

use crate::faults::daemon::Fixture;
use crate::faults::keys;

const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Logs in, then generates, relabels, uses and deletes a key.
fn assert_usable(fixture: &Fixture, case: &str) {
    let user = fixture.user(Duration::from_secs(10));
    let pair = keys::generate_pair(&user, case).unwrap_or_else(|error| panic!("{case}: {error}"));
    keys::set_label(&user, pair.0, "moved").unwrap_or_else(|error| panic!("{case}: {error}"));
    keys::sign(&user, pair).unwrap_or_else(|error| panic!("{case}: {error}"));
    keys::delete(&user, pair.1).unwrap_or_else(|error| panic!("{case}: {error}"));
}

/// A client with a correct clock rejects an HSM certificate that becomes valid in a year, and names the cause.
fn assert_certificate_not_yet_valid(fixture: &Fixture) {
    let client = fixture.cluster.client().unwrap();
    let error = client.call(Ask::Ping(Empty {})).map(drop).unwrap_err().to_string();
    assert!(error.contains("its certificate is not valid before"), "{error}");
}

/// Counts the entries of the login log in which the crypto user's password was accepted.
fn logins_by_password(fixture: &Fixture) -> usize {
    let admin = fixture.cluster.client().unwrap();
    admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
    let Answer::AuditLog(page) = admin.call(Ask::ReadLoginLog(0)).unwrap() else {
        panic!("no login log")
    };
    let accepted = AuditOperation::AcceptPassword.number();
    page.entries
        .iter()
        .filter(|it| it.operation == accepted && it.target.ends_with(":app"))
        .count()
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn cluster_stays_usable_when_the_clock_changes_between_starts() {
    for seconds in [-HOUR, -YEAR, HOUR, YEAR] {
        let fixture = Fixture::new();
        let shim = Shim::build(fixture.cluster.work()).unwrap();
        let mut daemon = fixture.start(Build::Plain, &[]);
        assert_usable(&fixture, "before");
        // This client stays logged in across the restarts.
        let long_lived = fixture.user(Duration::from_secs(10));
        let pair = keys::generate_pair(&long_lived, "staying").unwrap();
        daemon.stop();

        shim.move_clock(seconds).unwrap();
        let mut daemon = fixture.spawn(Build::Plain, &shim.environment());
        fixture.wait_for_ready_log(&mut daemon);
        if seconds == YEAR {
            assert_certificate_not_yet_valid(&fixture);
        } else {
            assert_usable(&fixture, &format!("the clock moved by {seconds} s"));
        }
        if seconds < 0 {
            assert!(daemon.log().contains("clock is behind"), "{}", daemon.log());
            keys::sign(&long_lived, pair).unwrap();
        }
        daemon.stop();

        // Correct the clock. Writes applied while it was ahead keep their timestamps, so it may now appear to be behind.
        shim.move_clock(0).unwrap();
        let mut daemon = fixture.start(Build::Plain, &shim.environment());
        assert_usable(&fixture, &format!("the clock back from {seconds} s"));
        assert_eq!(daemon.log().contains("clock is behind"), seconds == HOUR, "{}", daemon.log());
        daemon.stop();
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn cluster_stays_usable_when_the_clock_changes_while_running() {
    let fixture = Fixture::new();
    let shim = Shim::build(fixture.cluster.work()).unwrap();
    let mut daemon = fixture.start(Build::Plain, &shim.environment());
    let long_lived = fixture.user(Duration::from_secs(10));
    let pair = keys::generate_pair(&long_lived, "staying").unwrap();
    for seconds in [-HOUR, -YEAR, 0, HOUR / 2, 0] {
        shim.move_clock(seconds).unwrap();
        assert_usable(&fixture, &format!("the clock moved by {seconds} s"));
        keys::sign(&long_lived, pair).unwrap();
    }
    // A year ahead, the ticket has expired, permanently because the HSM's time never goes back. The client would log in again by
    // password, but rejects a certificate that is not yet valid.
    shim.move_clock(YEAR).unwrap();
    let error = keys::sign(&long_lived, pair).unwrap_err().to_string();
    assert!(error.contains("its certificate is not valid before"), "{error}");
    assert_certificate_not_yet_valid(&fixture);
    shim.move_clock(0).unwrap();
    assert_usable(&fixture, "back from a year ahead");
    daemon.stop();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn ticket_that_expired_while_idle_is_replaced_by_a_new_login() {
    let fixture = Fixture::new();
    let shim = Shim::build(fixture.cluster.work()).unwrap();
    let mut daemon = fixture.start(Build::Plain, &shim.environment());
    let long_lived = fixture.user(Duration::from_secs(10));
    let pair = keys::generate_pair(&long_lived, "staying").unwrap();
    let mut config = long_lived.config().clone();
    config.keep_password = false;
    let without_password = Client::new(config);
    without_password.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    keys::sign(&without_password, pair).unwrap();

    // After eight idle hours, many calls arrive at once. They race to log in, so this is repeated.
    let before = logins_by_password(&fixture);
    for period in 1..=20 {
        shim.move_clock(period * 8 * HOUR).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..32 {
                scope.spawn(|| keys::sign(&long_lived, pair).unwrap());
            }
        });
    }
    assert_eq!(logins_by_password(&fixture) - before, 20, "the calls share one login");
    let error = keys::sign(&without_password, pair).unwrap_err().to_string();
    assert!(error.contains("log in"), "{error}");

    // The password changes during the next idle period. The client tries the old one once, and is then logged out.
    let admin = fixture.cluster.client().unwrap();
    admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
    let (user, role) = ("app".to_owned(), Role::CryptoUser.number());
    let password = "another-password".to_owned();
    let changed = ChangePassword { user, role, password, ..ChangePassword::default() };
    admin.call(Ask::ChangePassword(changed)).unwrap();
    shim.move_clock(21 * 8 * HOUR).unwrap();
    let error = keys::sign(&long_lived, pair).unwrap_err().to_string();
    assert!(error.contains("log in"), "{error}");
    assert!(!long_lived.is_logged_in());
    long_lived.log_in("app", "another-password", Some(Role::CryptoUser)).unwrap();
    keys::sign(&long_lived, pair).unwrap();
    daemon.stop();
}
