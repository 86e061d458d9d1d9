//! What identifies a client certificate, and the patterns that select one.

use serde::Deserialize;
use x509_parser::extensions::GeneralName;

/// The names of a verified certificate. The default, for no certificate, matches no pattern.
#[derive(Default)]
pub(crate) struct ClientNames {
    /// `None` also if the subject has several.
    pub(crate) common_name: Option<String>,
    dns_names: Vec<String>,
    pub(crate) sha256: String,
}

impl ClientNames {
    pub(crate) fn of(der: &[u8]) -> Self {
        let sha256 = hex::encode(casemate_crypto::digest::sha256(&[der]));
        let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else {
            return Self { sha256, ..Self::default() };
        };
        let mut common_names = certificate.subject().iter_common_name();
        let common_name = common_names.next().filter(|_| common_names.next().is_none());
        let common_name = common_name.and_then(|name| name.as_str().ok()).map(str::to_owned);
        let alternatives = certificate.subject_alternative_name().ok().flatten();
        let dns_names = alternatives.iter().flat_map(|extension| &extension.value.general_names);
        let dns_names = dns_names.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        });
        Self { common_name, dns_names: dns_names.collect(), sha256 }
    }
}

/// An entry of `clients`. Every field that it gives must match.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pattern {
    pub(crate) common_name: Option<String>,
    pub(crate) dns_name: Option<String>,
    pub(crate) sha256: Option<Fingerprint>,
    /// The crypto user of a KMIP client.
    pub(crate) user: Option<String>,
}

/// A certificate's SHA-256 digest in lower-case hexadecimal.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Fingerprint(String);

impl TryFrom<String> for Fingerprint {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let digits = text.replace([':', ' '], "").to_ascii_lowercase();
        let valid = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        valid.then_some(Self(digits)).ok_or("expected 64 hexadecimal digits")
    }
}

impl Pattern {
    pub(crate) const fn is_empty(&self) -> bool {
        self.common_name.is_none() && self.dns_name.is_none() && self.sha256.is_none()
    }

    pub(crate) fn matches(&self, names: &ClientNames) -> bool {
        let has = |name: &String| names.dns_names.iter().any(|it| it.eq_ignore_ascii_case(name));
        !self.is_empty()
            && (self.common_name.is_none() || self.common_name == names.common_name)
            && self.dns_name.as_ref().is_none_or(has)
            && self.sha256.as_ref().is_none_or(|Fingerprint(digits)| *digits == names.sha256)
    }
}

/// The crypto user of a certificate. The order of the entries does not matter.
pub(crate) fn user_of<'a>(
    patterns: &'a [Pattern],
    names: &ClientNames,
) -> Result<&'a str, &'static str> {
    let matching = patterns.iter().filter(|pattern| pattern.matches(names));
    let mut users = matching.filter_map(|pattern| pattern.user.as_deref());
    let user = users.next().ok_or("no entry of `kmip.clients` matches the certificate")?;
    let sole = users.all(|other| other == user).then_some(user);
    sole.ok_or("the certificate matches entries of `kmip.clients` with different users")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(entries: &[&str]) -> Option<String> {
        let (common_name, dns_names) = (Some("db".to_owned()), vec!["db.example.com".to_owned()]);
        let names = ClientNames { common_name, dns_names, sha256: "ab".repeat(32) };
        let parse = |entry: &&str| casemate_config::parse(&entry.replace(", ", "\n")).unwrap();
        let patterns: Vec<Pattern> = entries.iter().map(parse).collect();
        user_of(&patterns, &names).ok().map(str::to_owned)
    }

    #[test]
    fn every_given_field_must_match() {
        let fingerprint = format!("sha256 = '{}', user = 'a'", ["AB"; 32].join(":"));
        assert_eq!(user(&[&fingerprint]).unwrap(), "a");
        assert_eq!(user(&[&fingerprint.replace("AB", "AC")]), None);
        assert_eq!(user(&["dns_name = 'DB.example.com', user = 'a'"]).unwrap(), "a");
        assert_eq!(user(&["common_name = 'db', dns_name = 'example.com', user = 'a'"]), None);
        assert_eq!(user(&["common_name = 'db.example.com', user = 'a'", "user = 'b'"]), None);
    }

    #[test]
    fn a_certificate_never_has_two_users() {
        let by_name = "common_name = 'db', user = 'a'";
        assert_eq!(user(&[by_name, "dns_name = 'db.example.com', user = 'a'"]).unwrap(), "a");
        assert_eq!(user(&[by_name, "dns_name = 'db.example.com', user = 'b'"]), None);
    }
}
