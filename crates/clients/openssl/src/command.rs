//! Keeps an `openssl` command that names this library from writing a real private key.
//!
//! OpenSSL generates a key in the first provider that has the algorithm. That must be its own, because a server's
//! ephemeral keys take the same path. So the library reads the command line when it is loaded, before the command has
//! opened its output. It then prefers itself for key generation in this process, or ends the process if that
//! preference would not decide.

use crate::public_key::Algorithm;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The program generates no key file, or has not named this library.
    Leave,
    GenerateInHsm,
    /// The cause.
    Refuse(String),
}

const GENERATORS: [&str; 6] = ["genrsa", "genpkey", "req", "ecparam", "gendsa", "dsaparam"];

/// The arguments after the subcommand, with `--name=value` rewritten to `-name value`.
struct Options<'a>(Vec<&'a str>);

impl<'a> Options<'a> {
    fn new(arguments: &'a [String]) -> Self {
        let words = |argument: &'a String| {
            let word =
                argument.strip_prefix('-').filter(|it| it.starts_with('-')).unwrap_or(argument);
            match word.split_once('=').filter(|_| word.starts_with('-')) {
                Some((name, value)) => vec![name, value],
                None => vec![word],
            }
        };
        Self(arguments.iter().flat_map(words).collect())
    }

    fn find(&self, names: &[&'static str]) -> Option<&'static str> {
        names.iter().copied().find(|name| self.0.contains(name))
    }

    fn has(&self, names: &[&'static str]) -> bool {
        self.find(names).is_some()
    }

    fn values(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.array_windows().filter(move |[option, _]| *option == name).map(|[_, value]| *value)
    }
}

/// `loaded_as` is the provider's name, or `None` if the program is known to have asked for this library.
pub(crate) fn decide(arguments: &[String], loaded_as: Option<&str>) -> Decision {
    // `openssl` also takes its subcommand from the name of a link.
    let is_generator = |word: &&str| GENERATORS.contains(word);
    let program = arguments.first().and_then(|path| path.rsplit('/').next());
    let subcommand = program.filter(is_generator).or_else(|| arguments.get(1).map(String::as_str));
    let Some(subcommand) = subcommand.filter(is_generator) else { return Decision::Leave };
    let options = Options::new(arguments);

    let is_ours = |value: &str| {
        ["casemate", "cloudhsm"].into_iter().chain(loaded_as).any(|name| value.contains(name))
    };
    let is_named = ["-provider", "-propquery"].iter().any(|it| options.values(it).any(is_ours));
    if !(is_named || loaded_as.is_none()) || !generates(subcommand, &options) {
        return Decision::Leave;
    }

    let has_other_engine = !options.values("-engine").all(is_ours);
    let other_engine = has_other_engine.then(|| "another engine could generate the key".to_owned());
    other_engine
        .or_else(|| obstacle(subcommand, &options))
        .map_or(Decision::GenerateInHsm, Decision::Refuse)
}

fn generates(subcommand: &str, options: &Options<'_>) -> bool {
    match subcommand {
        "req" => {
            let issues = options.has(&["-x509", "-x509v1", "-CA"]) && !options.has(&["-in"]);
            (issues || options.has(&["-new", "-newkey", "-precert"])) && !options.has(&["-key"])
        }
        "ecparam" | "dsaparam" => options.has(&["-genkey"]),
        "genpkey" => !options.has(&["-genparam"]),
        _ => true,
    }
}

/// Why the command would not leave the generation to this library, or could not write its reference.
fn obstacle(subcommand: &str, options: &Options<'_>) -> Option<String> {
    if !["genrsa", "genpkey", "req"].contains(&subcommand) {
        return Some(format!("{subcommand} cannot generate a key in the HSM"));
    }

    // A configuration can replace the preference, and parameters belong to the provider that has read them.
    if let Some(option) = options.find(&["-config", "-paramfile", "-keygen_engine"]) {
        return Some(format!("with {option}, OpenSSL could generate the key in software"));
    }
    let prefers_us = |query: &str| {
        ["provider=casemate", "provider=cloudhsm"].contains(&query.trim_start_matches('?'))
    };
    if !options.values("-propquery").all(prefers_us) {
        return Some("with this -propquery, OpenSSL could generate the key in software".to_owned());
    }

    let algorithms =
        options.values("-algorithm").chain(options.values("-newkey").map(type_of_new_key));
    let is_ours = |name: &str| {
        Algorithm::ALL.iter().any(|it| it.name().to_bytes().eq_ignore_ascii_case(name.as_bytes()))
    };
    if let Some(other) = algorithms.into_iter().find(|name| !is_ours(name)) {
        return Some(format!(
            "the HSM generates RSA, EC, ED25519 and ML-DSA keys, and not {other}"
        ));
    }

    let is_pem = |format: &str| format.eq_ignore_ascii_case("PEM");
    let is_der = subcommand == "genpkey" && !options.values("-outform").all(is_pem);
    (is_der || options.has(&["-traditional"])).then(|| "a reference has only one format".to_owned())
}

/// `-newkey` takes `BITS`, `TYPE`, `TYPE:BITS` or `TYPE:FILE`. The last is returned whole, and so matches no type.
fn type_of_new_key(value: &str) -> &str {
    let is_size = |text: &str| text.starts_with(|it: char| it.is_ascii_digit());
    match value.split_once(':') {
        _ if is_size(value) => "RSA",
        Some((name, size)) if is_size(size) => name,
        _ => value,
    }
}

/// The value of the last `-passin`.
pub(crate) fn passin(arguments: &[String]) -> Option<&str> {
    Options::new(arguments).values("-passin").last()
}

/// What a refused command prints.
pub(crate) fn refusal(cause: &str, provider: &str) -> String {
    format!(
        "{provider}: no key was generated: {cause}. Generate one in the HSM, and pass its file to other commands:\n  \
         openssl genpkey -provider {provider} -algorithm EC -pkeyopt group:P-256 -out FILE"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decision(line: &str, loaded_as: Option<&str>) -> Decision {
        decide(&Vec::from_iter(line.split(' ').map(str::to_owned)), loaded_as)
    }

    const STEERED: [&str; 10] = [
        "genrsa -out a 2048",
        "genpkey -algorithm ec -pkeyopt group:P-256 -outform pem",
        "genpkey --algorithm=ML-DSA-65",
        "genpkey -algorithm ED25519 -propquery ?provider=casemate",
        "req -new",
        "req -x509 -outform DER",
        "req -CA ca.crt",
        "req -newkey 3072",
        "req -newkey rsa:3072",
        "req -newkey ec",
    ];
    const REFUSED: [&str; 15] = [
        "ecparam -name prime256v1 -genkey",
        "dsaparam --genkey 2048",
        "gendsa parameters",
        "genrsa -traditional",
        "genrsa -engine pkcs11",
        "genrsa -propquery provider=default",
        "genrsa -propquery ?provider=casemate,provider!=casemate",
        "genpkey -algorithm RSA -algorithm=ED448",
        "genpkey -algorithm RSA-PSS",
        "genpkey -algorithm RSA -outform DER",
        "genpkey -paramfile p",
        "req -new -config c",
        "req -newkey ec:p",
        "req -newkey param:p",
        "req -precert -keygen_engine x",
    ];

    #[test]
    fn a_generating_command_is_steered_or_refused_however_it_names_the_library() {
        let namings = [
            ("openssl {} -provider casemate", Some("casemate")),
            ("/usr/bin/{} --provider=cloudhsm", Some("cloudhsm")),
            ("openssl3 {} -provider /a/b.so", Some("/a/b.so")),
            ("openssl {} -propquery provider=cloudhsm", Some("hsm")),
            ("openssl {} -engine cloudhsm", None),
        ];
        for (form, loaded_as) in namings {
            let decided = |command| decision(&form.replace("{}", command), loaded_as);
            for command in STEERED {
                assert_eq!(decided(command), Decision::GenerateInHsm, "{form}: {command}");
            }
            for command in REFUSED {
                assert!(matches!(decided(command), Decision::Refuse(_)), "{form}: {command}");
            }
        }
    }

    #[test]
    fn a_provider_that_only_the_configuration_loads_changes_no_command() {
        for command in STEERED.iter().chain(&REFUSED).filter(|it| !it.contains("casemate")) {
            let line = format!("openssl {command} -out casemate.key");
            assert_eq!(decision(&line, Some("casemate")), Decision::Leave, "{command}");
        }
    }

    #[test]
    fn programs_that_write_no_key_are_left_alone() {
        for line in [
            "nginx -c req",
            "openssl",
            "openssl s_server -key a",
            "openssl req -new -key a -config c",
            "openssl req -in a -CA ca.crt -config c",
            "openssl req -in a -verify",
            "openssl ecparam -name prime256v1",
            "openssl genpkey -genparam -algorithm DH",
        ] {
            assert_eq!(decision(line, None), Decision::Leave, "{line}");
        }
    }
}
