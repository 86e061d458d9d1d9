//! Each limit of the protocol and the HSM on the reference page: the error for a value past it names the limit.

use casemate_protocol::{AttributeType, Error};

use self::Past::{Admin, Refusal, Setting, Unreachable, User};
use crate::shell::Shell;

/// How a caller gets past a limit. In a command, `NUMBER` is the first value past it, and `TEXT` and `HEX` have that
/// many bytes.
enum Past {
    User(&'static str),
    Admin(&'static str),
    /// A line of the table `[client]` in `casemate.toml`.
    Setting(&'static str),
    /// The error that other tests provoke, because no single command does.
    Refusal(Error),
    /// The limit bounds a cache, a page or a queue, and refuses no caller's value.
    Unreachable,
}

const CREATE_WITH_PASSWORD: &str = "user create --username new --role crypto-user --password TEXT";

fn past(limit: &str) -> Past {
    match limit {
        "LABEL_BYTES_MAX" => User("key generate-symmetric aes --key-length-bytes 32 --label TEXT"),
        "ID_BYTES_MAX" => {
            User("key generate-symmetric aes --key-length-bytes 32 --label a --attributes id=0xHEX")
        }
        "SECRET_BYTES_MAX" => {
            User("key generate-symmetric generic-secret --label a --key-length-bytes NUMBER")
        }
        "ATTESTATION_NONCE_BYTES_MAX" => {
            User("key attest --filter attr.label=a --path attestation.json --nonce HEX")
        }
        "USER_NAME_BYTES_MAX" => {
            Admin("user create --role crypto-user --password long-enough --username TEXT")
        }
        "PASSWORD_BYTES_MIN" | "PASSWORD_BYTES_MAX" => Admin(CREATE_WITH_PASSWORD),
        "PASSWORD_OVERLAP_SECONDS_MAX" => Admin(
            "user change-password --username app --role crypto-user --password long-enough --overlap NUMBERs",
        ),
        "ISOLATION_SECONDS_MAX" => Admin("cluster settings --isolation-limit NUMBER"),
        "DEADLINE_MS_MAX" => Setting("deadline_ms = NUMBER"),

        "FRAME_BYTES_MAX" => Refusal(Error::FrameTooLarge),
        "MESSAGE_BYTES_MAX" | "STRANGER_BYTES_MAX" => Refusal(Error::MessageTooLarge),
        "ATTRIBUTE_VALUE_BYTES_MAX" => {
            Refusal(Error::AttributeValueInvalid(AttributeType::Value.number()))
        }
        "OBJECT_BYTES_MAX" => Refusal(Error::ObjectTooLarge),
        "TEMPLATE_ENTRIES_MAX" => Refusal(Error::TemplateTooLong),
        "CERTIFICATE_BYTES_MAX" => Refusal(Error::CertificateInvalid),
        "HSMS_MAX" => Refusal(Error::HsmLimit),
        "USERS_MAX" => Refusal(Error::UserLimit),
        "OBJECTS_MAX" => Refusal(Error::ObjectLimit),
        "TRUST_ANCHORS_MAX" => Refusal(Error::TrustAnchorLimit),
        "TRUST_ANCHOR_BYTES_MAX" => Refusal(Error::ClientAnchorInvalid),
        "RECIPIENTS_MAX" | "RECIPIENT_NAME_BYTES_MAX" => Refusal(Error::RecipientInvalid),
        "GCM_INVOCATIONS_MAX" | "GCM_ALONE_MAX" => Refusal(Error::InvocationLimit),

        _ if INTERNAL.split(' ').any(|prefix| limit.starts_with(prefix)) => Unreachable,
        _ => panic!("say here how a caller gets past {limit}"),
    }
}

/// The beginnings of the names of the limits that refuse no caller's value.
const INTERNAL: &str = "HELLO_ MESSAGES_BEGUN_ FIND_PAGE_ RANDOM_ VOTERS_ JOINING_ BACKUPS_ JOURNAL_ \
    ESCROW_ KEY_USE_ REMOVED_ IDLE_ SESSION_FLOORS_ REST_ UNASKED_ ATTEMPT_ GUESS_ FORMER_ LOG_INS_ \
    OPEN_ GCM_NOT_ENTERED_ REVIEWED_ DISCARDED_ SUSPENDED_";

/// Returns the name and value of each maximum and minimum in the page's first two tables.
fn limits() -> Vec<(String, u64)> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/limits.md");
    let page = std::fs::read_to_string(path).unwrap();
    let row = |line: &str| {
        let (name, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
        let value = rest.split(' ').next()?.replace(',', "").parse().ok()?;
        (name.ends_with("_MAX") || name.ends_with("_MIN")).then(|| (name.to_owned(), value))
    };
    page.split_once("## Cloud requests").unwrap().0.lines().filter_map(row).collect()
}

/// Whether a message has the value as a number of its own, or in a larger unit.
fn names(message: &str, value: u64) -> bool {
    let message = format!(" {} ", message.replace(',', "").replace(" two ", " 2 "));
    let message = message.replace(|it: char| !it.is_alphanumeric(), " ");
    let units = [(1, ""), (1 << 10, "KiB "), (1 << 20, "MiB "), (86_400, "days ")];
    units.iter().any(|(size, unit)| {
        value.is_multiple_of(*size) && message.contains(&format!(" {} {unit}", value / size))
    })
}

fn fill(line: &str, number: u64) -> String {
    let of_length = |byte: &str| byte.repeat(usize::try_from(number.min(1_000)).unwrap());
    line.replace("NUMBER", &number.to_string())
        .replace("TEXT", &of_length("x"))
        .replace("HEX", &of_length("ab"))
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn the_error_for_a_value_past_a_limit_names_the_limit() {
    let shell = Shell::start();
    let config = std::fs::read_to_string(shell.cluster.config_path()).unwrap();
    let admin = format!("admin:{}", casemate_tests::ADMIN_PASSWORD);

    let limits = limits();
    assert!(limits.len() > 50, "the page has another form");
    let unnamed = limits.iter().filter_map(|(limit, value)| {
        let number = if limit.ends_with("_MIN") { value - 1 } else { value + 1 };
        let message = match past(limit) {
            User(line) => shell.run(&fill(line, number)).error,
            Admin(line) => shell.run_as("admin", &admin, &fill(line, number)).error,
            Setting(line) => {
                let path = shell.cluster.path().join("past.toml");
                std::fs::write(&path, format!("{config}\n[client]\n{}", fill(line, number)))
                    .unwrap();
                casemate_sdk::Config::load(&path).unwrap_err().to_string()
            }
            Refusal(error) => error.to_string(),
            Unreachable => return None,
        };
        (!names(&message, *value)).then(|| format!("{limit}, {value}: {message}"))
    });
    assert_eq!(unnamed.collect::<Vec<_>>(), [""; 0]);
}
