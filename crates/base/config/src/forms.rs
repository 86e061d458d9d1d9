//! The accepted forms of values, in the file's terms, by what serde says that a type expects.

pub(crate) const PATH: &str = "path string";
pub(crate) const LIST: &str = "a sequence";

const FORMS: [(&str, &str); 11] = [
    ("a boolean", "true or false, without quotes"),
    ("a string", "text in quotes"),
    ("a character", "one letter in quotes, such as \"a\""),
    (PATH, "a path in quotes, and not an empty one"),
    (LIST, "a list in square brackets"),
    ("a map", "a table"),
    (
        "socket address",
        "an IP address and a port, as in \"192.0.2.10:PORT\" or \"[2001:db8::1]:PORT\", and not a host name",
    ),
    ("IP address", "an IP address without a port, such as \"192.0.2.10\""),
    ("IPv4 address", "an IPv4 address without a port, such as \"192.0.2.10\""),
    ("IPv4 network address", "an IPv4 address block, such as \"192.0.2.0/24\""),
    ("IPv4 or IPv6 network address", "an address block, such as \"192.0.2.0/24\""),
];

/// Each integer type and its maximum, unless that is too large to matter.
const INTEGERS: [(&str, Option<u32>); 5] = [
    ("u8", Some(0xff)),
    ("u16", Some(0xffff)),
    ("u32", Some(u32::MAX)),
    ("u64", None),
    ("usize", None),
];

/// The form of a type from another crate, whose own messages do not tell it.
pub(crate) fn known(expected: &str) -> Option<&'static str> {
    FORMS.iter().find(|(name, _)| *name == expected).map(|(_, form)| *form)
}

fn range(expected: &str) -> Option<String> {
    let (least, name) = expected.strip_prefix("a nonzero ").map_or((0, expected), |name| (1, name));
    Some(match INTEGERS.iter().find(|(known, _)| *known == name)?.1 {
        Some(most) => format!("a whole number from {least} to {most}"),
        None => format!("a whole number, at least {least}"),
    })
}

/// For a value of another type. It omits an integer type's range, because most keys have a narrower one.
pub(crate) fn of_type(expected: &str) -> String {
    let integer = range(expected).map(|_| "a whole number, without quotes or a unit");
    integer.or_else(|| known(expected)).unwrap_or(expected).to_owned()
}

/// For a value of the right type.
pub(crate) fn of_value(expected: &str) -> String {
    range(expected).unwrap_or_else(|| of_type(expected))
}

pub(crate) fn list(names: &[&str], quote: char) -> String {
    Vec::from_iter(names.iter().map(|name| format!("{quote}{name}{quote}"))).join(", ")
}

pub(crate) fn one_of(names: &[&str], quote: char) -> String {
    let start = if names.len() == 1 { "" } else { "one of " };
    format!("{start}{}", list(names, quote))
}
