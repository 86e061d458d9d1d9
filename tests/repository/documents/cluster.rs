//! A development cluster that stands in for the reader's, on the pages about production.

use crate::documents::blocks::{Block, read_blocks};

/// Each such page, with the number of HSMs that it needs.
const PAGES: [(&str, u8); 12] = [
    ("docs/operate/audit.md", 3),
    ("docs/operate/certificates.md", 1),
    ("docs/operate/cluster-backup.md", 3),
    ("docs/operate/quorum.md", 1),
    ("docs/operate/root-ca.md", 1),
    ("docs/operate/several-hsms.md", 3),
    ("docs/operate/upgrade.md", 1),
    ("docs/operate/users.md", 1),
    ("docs/operate/zeroize.md", 3),
    ("docs/reference/consistency.md", 1),
    ("docs/security/client-certificates.md", 1),
    ("docs/security/key-attestation.md", 1),
];

/// The commands that start a page's cluster, and put its files into the working directory.
pub(crate) fn set_up(page: &str) -> Option<Block> {
    let (_, hsms) = PAGES.iter().find(|(name, _)| *name == page)?;
    let commands = format!(
        "```sh
casemate dev up --hsms {hsms} --admin-password adminpassword --user-password userpassword
cp .casemate/casemate.toml .casemate/customerCA.crt .casemate/customerCA.key .
export CASEMATE_CONFIG=$PWD/casemate.toml
systemctl() {{ [ \"$*\" = 'stop casemate-hsmd' ] && casemate dev down; }}
```"
    );
    read_blocks(&commands).unwrap().pop()
}
