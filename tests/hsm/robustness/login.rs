//! Authentication: invalid names and passwords, and tickets that are stolen, modified, revoked or from another cluster.

use casemate_protocol::messages::{
    Answer, Ask, ChangePassword, CreateUser, Empty, LogIn, NamedUser, UseTicket,
};
use casemate_protocol::{Error, Role};
use casemate_tests::USER_PASSWORD;

use crate::robustness::connection::Connection;
use crate::robustness::fixture::Fixture;

const CRYPTO_USER: u32 = 3;

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn wrong_names_and_passwords_get_the_same_error() {
    let fixture = Fixture::start("");
    let address = fixture.address();
    let long = "x".repeat(129);
    let huge = "x".repeat(200_000);
    for (case, user, password) in [
        ("a wrong password", "app", "letmein-ape"),
        ("an empty password", "app", ""),
        ("a password of 129 bytes", "app", long.as_str()),
        ("a huge password", "app", huge.as_str()),
        ("a password with a NUL", "app", "letmein\0app"),
        ("a password with a colon", "app", "letmein:app"),
        ("an unknown user", "nobody", USER_PASSWORD),
        ("an empty name", "", USER_PASSWORD),
        ("a name with a colon", "app:app", USER_PASSWORD),
        ("a name with a NUL", "app\0", USER_PASSWORD),
        ("a huge name", huge.as_str(), USER_PASSWORD),
        ("the right password of another user", "admin", USER_PASSWORD),
    ] {
        let mut connection = Connection::open(&address);
        let role = if user == "admin" { Role::Admin.number() } else { CRYPTO_USER };
        let error = connection.try_log_in(user, password, role).map(drop).unwrap_err();
        assert_eq!(error, Error::PasswordIncorrect, "{case}");
        assert_eq!(
            connection.expect_error(case, Ask::ReadAuditLog(0)),
            Error::LogInRequired,
            "{case}"
        );
    }
    for role in [1, 2, 4, 99, u32::MAX] {
        let error = Connection::open(&address).try_log_in("app", USER_PASSWORD, role).map(drop);
        assert_eq!(error, Err(Error::PasswordIncorrect), "role {role}");
    }
    // A password that is not UTF-8 makes the message malformed.
    let log_in = LogIn {
        user: "app".to_owned(),
        password: "\u{1}\u{2}\u{3}\u{4}".to_owned(),
        role: CRYPTO_USER,
        client: vec![7; 16],
    };
    let mut bytes = crate::robustness::connection::message(Ask::LogIn(log_in.clone()));
    let at = bytes.windows(4).position(|window| window == [1, 2, 3, 4]).unwrap();
    bytes[at] = 0xff;
    let mut connection = Connection::open(&address);
    connection.send(5, &bytes).unwrap();
    let Answer::Error(error) = connection.reply().1 else { panic!("not refused") };
    assert_eq!(Error::from(error), Error::Malformed);
    for length in [0, 15, 17, 4_000] {
        let ask =
            LogIn { client: vec![7; length], password: USER_PASSWORD.to_owned(), ..log_in.clone() };
        let error = Connection::open(&address).expect_error("a client instance", Ask::LogIn(ask));
        assert_eq!(error, Error::Malformed, "a client instance of {length} bytes");
    }
    fixture.assert_unharmed("wrong names and passwords");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn repeated_password_guesses_are_delayed() {
    let fixture = Fixture::start("");
    let address = fixture.address();
    let mut refused = Vec::new();
    for number in 0..8 {
        let guess = format!("letmein-{number}");
        refused.push(
            Connection::open(&address)
                .try_log_in("victim", &guess, CRYPTO_USER)
                .map(drop)
                .unwrap_err(),
        );
    }
    assert!(refused.contains(&Error::PasswordIncorrect), "{refused:?}");
    assert!(refused.iter().any(|error| matches!(error, Error::LogInDelayed(_))), "{refused:?}");
    // Other users are not delayed.
    fixture.assert_unharmed("guesses");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn invalid_user_operations_are_rejected() {
    let mut fixture = Fixture::start("");
    let mut admin = Connection::admin(&fixture.address());
    let create = |user: &str, password: &str, role: u32| {
        Ask::CreateUser(CreateUser { user: user.to_owned(), role, password: password.to_owned() })
    };
    let long = "a".repeat(32);
    for name in ["", "-a", "_", ".", "a b", "a:b", "a\0b", "\u{e4}", "a/b", "a\nb", long.as_str()] {
        let error = admin.expect_error(name, create(name, "letmein-new", CRYPTO_USER));
        assert_eq!(error, Error::UserNameInvalid, "{name:?}");
    }
    let long = "p".repeat(129);
    for password in ["", "1234567", "letmein:x", "letmein\0x", long.as_str()] {
        let error = admin.expect_error(password, create("fresh", password, CRYPTO_USER));
        assert_eq!(error, Error::PasswordLength, "{password:?}");
    }
    for role in [0, 1, 6, 77] {
        let error = admin.expect_error("a role", create("fresh", "letmein-new", role));
        assert!(matches!(error, Error::Malformed | Error::RoleRefused), "{role}: {error:?}");
    }
    let delete = |user: &str, role: Role| {
        Ask::DeleteUser(NamedUser { user: user.to_owned(), role: role.number() })
    };
    let mut user = Connection::user(&fixture.address());
    for ask in [create("fresh", "letmein-new", CRYPTO_USER), delete("admin", Role::Admin)] {
        assert_eq!(user.expect_error("as a crypto user", ask), Error::RoleRefused);
    }
    let change = Ask::ChangePassword(ChangePassword {
        user: "admin".to_owned(),
        role: Role::Admin.number(),
        password: "letmein-new".to_owned(),
        ..ChangePassword::default()
    });
    assert_eq!(user.expect_error("another user's password", change), Error::RoleRefused);
    fixture.assert_unharmed("bad users");
    // These errors come from `apply`, which records them for retries. The state hash therefore changes, so compare the users instead.
    let users = |admin: &mut Connection| match admin.ask(Ask::ListUsers(Empty {})) {
        Answer::Users(users) => users.users,
        _ => panic!("no users"),
    };
    let before = users(&mut admin);
    for (case, ask, error) in [
        ("a duplicate user", create("app", "letmein-new", CRYPTO_USER), Error::UserExists),
        ("the same name in capitals", create("APP", "letmein-new", CRYPTO_USER), Error::UserExists),
        ("an unknown user", delete("ghost", Role::CryptoUser), Error::UserNotFound),
        ("the last admin", delete("admin", Role::Admin), Error::LastAdmin),
    ] {
        assert_eq!(admin.expect_error(case, ask), error, "{case}");
    }
    assert!(users(&mut admin) == before, "the users changed");
    fixture.accept_changes();
    fixture.assert_unharmed("users that cannot be created or deleted");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn stolen_modified_or_revoked_ticket_is_rejected() {
    let mut fixture = Fixture::start("");
    let address = fixture.address();
    let mut owner = Connection::open(&address);
    let logged_in = owner.log_in("app", USER_PASSWORD, Role::CryptoUser);
    let (ticket, secret) = (logged_in.ticket, logged_in.secret);
    let refused = |case: &str, ticket: &[u8], secret: &[u8], exporter: Option<[u8; 32]>| {
        let mut connection = Connection::open(&address);
        let exporter = exporter.unwrap_or_else(|| connection.exporter());
        let error = connection.use_ticket(ticket, secret, &exporter).map(drop).unwrap_err();
        // A ticket that names another incarnation gets `ClusterRestored` without further checks. The incarnation is not secret.
        assert!(
            matches!(error, Error::TicketInvalid | Error::ClusterRestored),
            "{case}: {error:?}"
        );
        assert_eq!(
            connection.expect_error(case, Ask::ReadAuditLog(0)),
            Error::LogInRequired,
            "{case}"
        );
    };
    // Control: the ticket and its secret are accepted on a new connection.
    let mut connection = Connection::open(&address);
    let exporter = connection.exporter();
    connection.use_ticket(&ticket, &secret, &exporter).unwrap();
    refused("a stolen ticket without its secret", &ticket, &[0; 32], None);
    refused("a proof made for another connection", &ticket, &secret, Some(owner.exporter()));
    for at in 0..ticket.len() {
        let mut changed = ticket.clone();
        changed[at] ^= 1;
        if at % 7 == 0 {
            refused("a modified ticket", &changed, &secret, None);
        }
    }
    for length in [0, 1, 64, ticket.len() - 1] {
        refused("a truncated ticket", &ticket[..length], &secret, None);
    }
    refused("a ticket with a trailing byte", &[&ticket[..], &[0]].concat(), &secret, None);
    let mut connection = Connection::open(&address);
    for nonce in [0, 31, 33] {
        let ask = UseTicket { ticket: ticket.clone(), nonce: vec![1; nonce], proof: vec![2; 32] };
        assert_eq!(
            connection.expect_error("a nonce", Ask::UseTicket(ask)),
            Error::TicketInvalid,
            "{nonce}"
        );
    }
    fixture.assert_unharmed("stolen and modified tickets");

    // Logout, a password change and deletion of the user each revoke a ticket.
    let mut second = Connection::open(&address);
    let other = second.log_in("app", USER_PASSWORD, Role::CryptoUser);
    assert!(matches!(second.ask(Ask::LogOut(Empty {})), Answer::Done(_)));
    refused("a ticket after logout", &other.ticket, &other.secret, None);
    let mut admin = Connection::admin(&address);
    let user = |password: &str| CreateUser {
        user: "guest".to_owned(),
        role: CRYPTO_USER,
        password: password.to_owned(),
    };
    assert!(matches!(admin.ask(Ask::CreateUser(user("letmein-guest"))), Answer::User(_)));
    let guest = Connection::open(&address).log_in("guest", "letmein-guest", Role::CryptoUser);
    let CreateUser { user, role, password } = user("letmein-again");
    let change = ChangePassword { user, role, password, ..ChangePassword::default() };
    assert!(matches!(admin.ask(Ask::ChangePassword(change)), Answer::User(_)));
    refused("a ticket after a new password", &guest.ticket, &guest.secret, None);
    let mut connected = Connection::open(&address);
    let guest = connected.log_in("guest", "letmein-again", Role::CryptoUser);
    let named = NamedUser { user: "guest".to_owned(), role: CRYPTO_USER };
    assert!(matches!(admin.ask(Ask::DeleteUser(named)), Answer::User(_)));
    refused("a ticket of a deleted user", &guest.ticket, &guest.secret, None);
    let error = connected.expect_error("a connection of a deleted user", Ask::ListUsers(Empty {}));
    assert!(matches!(error, Error::TicketInvalid | Error::LogInRequired), "{error:?}");
    let error =
        Connection::open(&address).try_log_in("guest", "letmein-again", CRYPTO_USER).map(drop);
    assert_eq!(error, Err(Error::PasswordIncorrect));
    // The first ticket is still valid.
    let mut connection = Connection::open(&address);
    let exporter = connection.exporter();
    connection.use_ticket(&ticket, &secret, &exporter).unwrap();
    fixture.accept_changes();
    fixture.assert_unharmed("tickets after changes");
}

/// The ticket is presented with its correct secret.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn ticket_of_another_cluster_is_rejected() {
    let (ours, theirs) = (Fixture::start(""), Fixture::start(""));
    let logged_in =
        Connection::open(&theirs.address()).log_in("app", USER_PASSWORD, Role::CryptoUser);
    let mut connection = Connection::open(&ours.address());
    let exporter = connection.exporter();
    let error = connection.use_ticket(&logged_in.ticket, &logged_in.secret, &exporter).map(drop);
    assert_eq!(error, Err(Error::TicketInvalid));
    ours.assert_unharmed("a ticket of another cluster");
}
