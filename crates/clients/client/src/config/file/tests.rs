use super::*;
use crate::config::search::FILE;

#[test]
fn a_syntax_error_is_one_line_with_its_line_number() {
    for text in ["[cluster]\naddresses = ['a:1']\nport = 3", "[cluster]\n\naddresses = [", "\n\n[x"]
    {
        let message = message(text);
        assert!(message.contains("line 3: "), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    }
}

fn message(text: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(FILE);
    std::fs::write(&path, text).unwrap();
    Config::load(&path).map(drop).unwrap_err().to_string()
}

#[test]
fn every_key_is_named_with_its_form() {
    assert!(casemate_config::survey::<File>().unwrap().contains(&"client.profile".to_owned()));
}

#[test]
fn errors_name_their_cause() {
    for (text, cause) in [
        ("", "missing field `cluster`"),
        ("#\0\n\0", "byte-order mark"),
        ("\0#\0\n", "byte-order mark"),
        ("[cluster]\naddresses = []", "names no HSM"),
        ("[cluster]\naddresses = ['', 'hsm1']", "hosts with their ports"),
        ("[cluster]\naddresses = ['a:1']\nport = 3", "port"),
        ("[cluster]\naddresses = ['a:1']", "`cluster.id` and `cluster.ca`"),
        ("[cluster]\naddresses = ['a:1']\nid = 'x'\nca = 'y'", "cluster-aaaaaaaaaaaaaaaa"),
        (
            "[cluster]\naddresses = ['a:1']\nid = 'cluster-aaaaaaaaaaaaaaaa'\nca = 'y'",
            "cannot be read",
        ),
    ] {
        assert!(message(text).contains(cause), "{text}: {}", message(text));
    }
}

#[test]
fn the_manual_has_every_key_and_default() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/configuration.md");
    let manual = std::fs::read_to_string(path).unwrap();
    let section = manual.split("\n## ").find(|section| section.starts_with("casemate.toml"));
    let rows = section.unwrap().lines().filter(|line| line.starts_with("| `"));
    let cells = rows.map(|row| row.split('|').map(|cell| cell.trim().trim_matches('`')));
    let rows: Vec<_> =
        cells.map(|mut cells| (cells.nth(1).unwrap(), cells.next().unwrap())).collect();
    let mut wanted = Vec::new();
    for section in ["cluster", "client"] {
        let addresses = if section == "client" { "[cluster]\naddresses = ['a:1']\n" } else { "" };
        let refusal = message(&format!("{addresses}[{section}]\nnonsense = 1"));
        let names = refusal.split("expected").nth(1).unwrap_or_else(|| panic!("{refusal}"));
        wanted.extend(names.split('`').skip(1).step_by(2).map(|name| format!("{section}.{name}")));
    }
    let shown: Vec<_> = rows.iter().map(|(key, _)| (*key).to_owned()).collect();
    assert_eq!(shown, wanted);
    let default = |key: &str| rows.iter().find(|(known, _)| *known == key).unwrap().1;
    assert_eq!(default("client.deadline_ms"), limits::DEADLINE_MS.to_string());
    assert_eq!(default("client.polling_us"), POLLING_US.to_string());
}
