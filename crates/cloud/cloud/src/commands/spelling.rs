//! Translates the earlier spellings of renamed commands. They stay valid, but the help does not
//! list them.
//!
//! A command line is translated before it is parsed, so both spellings run the same code. Output
//! that programs read keeps the earlier spelling: the names of events, and the remedies in the JSON
//! of `status`.

use std::ffi::OsString;

/// Each row has a command's earlier words, the option that selected a mode of that command (if
/// any), and the current words. The first matching row is used. If the option had a value, that
/// value becomes a positional argument.
const SPELLINGS: [(&str, Option<&str>, &str); 31] = [
    ("init", None, "installation init"),
    ("create-credentials", None, "installation create-credentials"),
    ("seal-credentials", None, "installation seal-credentials"),
    ("finish-upgrade", None, "installation finish-upgrade"),
    ("hand-over", None, "installation hand-over"),
    ("stop-hsms", None, "installation stop-hsms"),
    ("exec", None, "account exec"),
    ("recover", None, "cluster recover"),
    ("recoveries", None, "cluster recoveries"),
    ("adopt", None, "cluster adopt"),
    ("drill", None, "backup drill"),
    ("remove-drill", None, "backup remove-drill"),
    ("backup-store signer", None, "backup signer"),
    ("backup-store claim", None, "backup claim"),
    ("backup", None, "backup export"),
    ("restore", Some("--merge"), "restore merge"),
    ("restore", Some("--keep-hsms"), "restore database"),
    ("restore", Some("--as-copy"), "restore copy"),
    ("restore", Some("--extract-credentials"), "backup extract-credentials"),
    ("restore", Some("--extract-clusters"), "backup extract-clusters"),
    ("restore", None, "restore all"),
    ("deletions resume", Some("--accept-loss"), "restore accept-loss"),
    ("rotate-credentials", None, "rotate credentials"),
    ("rotate-ca", None, "rotate ca"),
    ("rotate-recovery-key", None, "rotate recovery-key"),
    ("rotate-escrow-key", None, "rotate escrow-key"),
    ("rotate-secrets-key", None, "rotate secrets-key"),
    ("check-keys", None, "check keys"),
    ("check-records", None, "check records"),
    ("check-policies", None, "check policies"),
    ("verify-trail", None, "check trail"),
];

/// The words that used to be commands and are now groups of commands.
const GROUPS: [&str; 2] = ["backup", "restore"];

/// Translates the arguments after the program's name into the current spelling.
pub(super) fn current(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.first().is_some_and(|it| it == "help") {
        let topic = current(arguments.split_off(1));
        return [arguments, topic].concat();
    }

    // `--config` may stand between the words of a command.
    let config_words = match arguments.get(1).map(|it| it.to_string_lossy()) {
        Some(word) if word == "--config" => 2,
        Some(word) if word.starts_with("--config=") => 1,
        _ => 0,
    };
    let (Some(first), Some(config), Some(rest)) =
        (arguments.first(), arguments.get(1..1 + config_words), arguments.get(1 + config_words..))
    else {
        return arguments;
    };

    let is_option =
        |it: &OsString| it.as_encoded_bytes().starts_with(b"-") && it != "-h" && it != "--help";
    if GROUPS.iter().any(|it| first == it) && !rest.first().is_some_and(is_option) {
        return arguments;
    }

    let respelled = SPELLINGS.iter().find_map(|&(earlier, option, now)| {
        let rest = match earlier.split_once(' ') {
            None if first == earlier => rest,
            Some((group, action)) if first == group && rest.first()? == action => rest.get(1..)?,
            _ => return None,
        };
        let rest = option.map_or_else(|| Some(rest.to_vec()), |it| without(it, rest))?;
        Some(now.split(' ').map(OsString::from).chain(config.iter().cloned()).chain(rest).collect())
    });

    // `backup-store` without a known action becomes `backup`, which has its actions now, so that
    // its help is shown.
    let group = (first == "backup-store").then(|| [&["backup".into()], config, rest].concat());
    respelled.or(group).unwrap_or(arguments)
}

/// Removes `option` from the arguments, but keeps its value. Returns `None` if the option is
/// absent.
fn without(option: &str, arguments: &[OsString]) -> Option<Vec<OsString>> {
    let prefix = format!("{option}=");
    let value = |it: &OsString| Some(OsString::from(it.to_str()?.strip_prefix(&prefix)?));
    let index = arguments.iter().position(|it| it == option || value(it).is_some())?;
    let (before, after) = arguments.split_at(index);
    let (found, after) = after.split_first()?;
    Some([before, value(found).as_slice(), after].concat())
}

/// Translates a current command into its earlier spelling, if it has one.
pub(super) fn earlier<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    let respelled = SPELLINGS.iter().find_map(|&(earlier, option, now)| {
        let rest = arguments.strip_prefix(&Vec::from_iter(now.split(' '))[..])?;
        Some(earlier.split(' ').chain(option).chain(rest.iter().copied()).collect())
    });
    respelled.unwrap_or_else(|| arguments.to_vec())
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::commands::Command;

    /// Every command and option of the releases up to 0.5.0, with the current words where they differ.
    const RELEASED: &str = "\
        dev up --dir d --network 9 --access-key-id I --secret-access-key S
        dev run --dir d --listen 127.0.0.1:1 --http --seed s --network 9
        dev --dir d down
        dev wipe
        init --config c --recovery-key k => installation init
        create-credentials --output o --recovery-key k --tls-name n => installation create-credentials
        serve --config c --pid-file p
        status --config c --json
        account --config c create --name n --account-id 1
        account list --config c
        account reset-root --account-id 1
        account suspend --account-id 1
        account resume --account-id 1
        account close --account-id 1 --waiting-days 7
        account disable-key --access-key-id I
        account revoke-credentials --all
        account revoke-credentials --account-id 1
        account register-service --access-key-id I --service s3
        pool --config c list --json
        pool host-config 10.0.0.1
        pool drain 10.0.0.1 --timeout 1
        pool undrain 10.0.0.1
        pool release 10.0.0.1 --daemon d
        exec --config c --subnet s --security-group g -- restore --merge => account exec
        finish-upgrade --config c => installation finish-upgrade
        rotate-credentials --new-key k --resume --ignore n --timeout 1 => rotate credentials
        rotate-credentials --config=c --advance s => rotate credentials
        rotate-credentials --catch-up => rotate credentials
        rotate-ca => rotate ca
        rotate-recovery-key --new-key k => rotate recovery-key
        rotate-escrow-key => rotate escrow-key
        rotate-secrets-key => rotate secrets-key
        restore --config merge --recovery-key merge --recovery-key l --from u --catch-up => restore all
        restore --recovery-key k --at 2030-01-31T12:00:00Z --generation 1 --partial => restore all
        restore --recovery-key k --keep-hsms --catch-up --partial --config c => restore database
        restore --config c --merge --recovery-key k --from u --catch-up => restore merge
        restore --extract-credentials d --recovery-key k --partial => backup extract-credentials
        restore --recovery-key k --extract-clusters=d --generation 1 => backup extract-clusters
        drill --recovery-key k --partial --scratch s --network 127.9.0.0/16 => backup drill
        remove-drill d => backup remove-drill
        backup-store --config c signer => backup signer
        backup-store claim --config c => backup claim
        backup --config c --output o => backup export
        verify-trail --from u --public-keys k --account-id operator --since 2030-01-31 --until 2030-02-01 => check trail
        check-keys => check keys
        check-records --accept t i => check records
        check-records --accept-all => check records
        recover --backup b --exact --without-store --recovery-key k => cluster recover
        recoveries --config c list --json => cluster recoveries list
        recoveries acknowledge => cluster recoveries acknowledge
        adopt new --daemon d --account 1 --vpc v --trust-anchor t => cluster adopt
        adopt => cluster adopt
        deletions status
        deletions suspend --reason r
        deletions --config c resume
        deletions --config c resume --accept-loss => restore accept-loss
        stop-hsms --config c => installation stop-hsms";

    fn respelled(line: &str) -> Vec<OsString> {
        [vec!["casemate-cloud".into()], current(line.split(' ').map(OsString::from).collect())]
            .concat()
    }

    #[test]
    fn every_released_spelling_selects_its_command() {
        for row in RELEASED.lines().map(str::trim) {
            let Some((released, now)) = row.split_once(" => ") else {
                assert_eq!(respelled(row)[1..], Vec::from_iter(row.split(' '))[..]);
                Command::command().try_get_matches_from(respelled(row)).unwrap();
                continue;
            };
            let matches = Command::command().try_get_matches_from(respelled(released)).unwrap();
            let path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
            assert_eq!(Vec::from_iter(path.map(|(name, _)| name)).join(" "), now);
        }
    }

    #[test]
    fn every_released_command_and_group_has_its_help() {
        for row in RELEASED.lines().map(str::trim) {
            let word = row.split(' ').next().unwrap();
            for line in [format!("{word} --help"), format!("{word} -h"), format!("help {word}")] {
                let parsed = Command::try_parse_from(respelled(&line));
                assert_eq!(parsed.err().map(|it| it.exit_code()), Some(0), "{line}");
            }
        }
    }

    #[test]
    fn values_keep_their_places() {
        for (released, now) in [
            (
                "restore --config c --recovery-key k --merge",
                "restore merge --config c --recovery-key k",
            ),
            ("restore --partial --extract-clusters=d", "backup extract-clusters --partial d"),
            ("exec --subnet s -- drill --merge", "account exec --subnet s -- drill --merge"),
            ("help verify-trail", "help check trail"),
        ] {
            assert_eq!(respelled(released)[1..], Vec::from_iter(now.split(' '))[..]);
        }
    }

    #[test]
    fn modes_that_excluded_each_other_still_do() {
        for options in
            ["--merge --keep-hsms", "--merge --partial", "--extract-clusters d --catch-up"]
        {
            let parsed =
                Command::try_parse_from(respelled(&format!("restore --recovery-key k {options}")));
            assert_eq!(parsed.err().map(|it| it.exit_code()), Some(2), "{options}");
        }
    }

    #[test]
    fn a_current_spelling_stays_and_has_its_earlier_one() {
        for (words, option, now) in SPELLINGS {
            let (line, now) = (format!("{now} --from u"), Vec::from_iter(now.split(' ')));
            assert_eq!(respelled(&line)[1..], Vec::from_iter(line.split(' '))[..]);
            assert_eq!(earlier(&now), Vec::from_iter(words.split(' ').chain(option)));
        }
        for line in ["restore", "restore --help", "backup --config c claim", "restore --config"] {
            assert_eq!(respelled(line)[1..], Vec::from_iter(line.split(' '))[..]);
        }
    }

    #[test]
    fn the_help_has_at_most_twelve_entries() {
        Command::command().debug_assert();
        for path in super::super::RARE {
            let root = Command::command();
            assert!(path.split(' ').try_fold(&root, |it, name| it.find_subcommand(name)).is_some());
        }
        assert!(Command::command().get_subcommands().count() <= 12);
    }
}
