//! Finds the command in the state message of a cluster or an HSM, and completes it with the names
//! of the files that the console's guide has created.

/// Each placeholder of the control plane's messages, with the file that the guide names.
const FILES: [(&str, &str); 5] = [
    ("--customer-key FILE", "--customer-key customerCA.key"),
    ("--customer-cert FILE", "--customer-cert customerCA.crt"),
    ("--accept-list FILE", "--accept-list accepted.pem"),
    ("--key FILE", "--key recovery.key"),
    ("PUBLIC_KEY", "recovery.pub"),
];

/// A step that the cluster waits for, and that only its owner can take.
#[derive(PartialEq, Eq)]
pub(super) struct Advice<'a> {
    pub(super) reason: &'a str,
    pub(super) command: String,
}

/// Splits a state message into its words and its command, which is empty if there is none.
fn split(message: &str) -> (&str, &str) {
    let program = "casemate";
    let start = message.find(&format!("{program} cluster "));
    let (words, command) = message.split_at(start.unwrap_or(message.len()));
    (words.trim_end_matches([' ', ':']), command)
}

/// A state message without its command.
pub(super) fn words(message: &str) -> &str {
    split(message).0
}

impl<'a> Advice<'a> {
    pub(super) fn parse(message: &'a str) -> Option<Self> {
        let (reason, command) = split(message);
        let fill =
            |text: String, (placeholder, file): (&str, &str)| text.replace(placeholder, file);
        let command = FILES.into_iter().fold(command.to_owned(), fill);
        (!command.is_empty()).then_some(Self { reason, command })
    }

    /// Whether the command is for an empty HSM, which has no users and serves no client yet.
    pub(super) fn is_unlocking(&self) -> bool {
        self.command.contains(" unlock-backup ")
    }

    pub(super) fn needs_recovery_key(&self) -> bool {
        self.command.contains("recovery.pub")
    }
}
