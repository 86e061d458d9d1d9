//! Passphrases of recovery keys are compared byte for byte.

use crate::shell::Shell;

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_lossily_encrypted_key_opens_with_a_warning_until_it_is_re_encrypted() {
    let shell = Shell::start().admin();
    // Two passphrases of 14 Cyrillic letters in Windows-1251, and what version 0.2 made of both.
    shell.write("right", &Vec::from_iter(0xe0..0xee));
    shell.write("other", &Vec::from_iter(0xf0..0xfe));
    shell.write("as-0.2", "\u{fffd}".repeat(14).as_bytes());
    let key = shell.cluster.path().join("recovery.key").display().to_string();
    let re_encrypt =
        |options: &str| shell.run(&format!("cluster backup-key re-encrypt {key} {options}"));
    let drill = |file: &str| {
        shell.run(&format!("cluster drill backup --key {key} --passphrase-file {file}"))
    };
    shell.run("cluster backup --output backup").done();

    re_encrypt("--new-passphrase-file as-0.2").done();
    drill("right").exited(0, "run `casemate cluster backup-key re-encrypt");
    re_encrypt("--passphrase-file right --new-passphrase-file right").done();
    drill("right").done();
    drill("other").refused("recovery.key: the passphrase is wrong");
}
