//! Finds dead ARNs: patterns in a policy that nothing in an installation can match. A Deny on a
//! dead ARN silently denies nothing.
//!
//! The valid ARNs are described by *forms*, a minimal pattern language. In a form, `D` is one
//! digit, `R` is a run of lower-case letters, digits and hyphens (as in a region's name), `N` is a
//! text without colons or spaces, and `T` is any text. Every other character stands for itself.

use super::pattern::Token;

/// For each service that an installation has, the forms of what follows `arn:aws:SERVICE:` in its
/// ARNs.
const SERVICES: [(&str, &[&str]); 5] = [
    ("cloudhsm", &["R:DDDDDDDDDDDD:N"]),
    ("ec2", &["R:DDDDDDDDDDDD:N", "R::N", "R:aws:N", ":DDDDDDDDDDDD:N"]),
    ("iam", &[":DDDDDDDDDDDD:T", ":aws:T"]),
    ("kms", &["R:DDDDDDDDDDDD:key/N", "R:DDDDDDDDDDDD:alias/N"]),
    ("sts", &[":DDDDDDDDDDDD:T"]),
];
const OTHER_SERVICES: &[&str] = &["R:R:T", "R::T", ":R:T", "::T"];
/// The forms of the resource part of IAM's ARNs. They include types that only AWS has, so that
/// policies written for AWS can be saved.
const IAM_RESOURCES: &str = "root access-report/T federated-user/T group/T instance-profile/T \
    mfa/T oidc-provider/T policy/T report/T role/T role-template/T saml-provider/T \
    server-certificate/T sms-mfa/T user/T";

fn accepts(item: char, token: Token) -> bool {
    let Token::Literal(symbol) = token else { return true };
    match item {
        'D' => symbol.is_ascii_digit(),
        'R' => matches!(symbol, 'a'..='z' | '0'..='9' | '-'),
        'N' => symbol != ':' && !symbol.is_whitespace(),
        'T' => true,
        _ => item == symbol,
    }
}

/// Whether any text both matches `pattern` and has the given `form`. The form must have fewer than
/// 64 characters.
pub(super) fn overlaps(pattern: &[Token], form: &str) -> bool {
    // Simulate an automaton with one bit per state. Bit `n` is set if the tokens so far can match
    // the first `n` characters of the form.
    let step = |states: u64, token: &Token| {
        if *token == Token::AnyRun {
            return Some(states | states.wrapping_neg());
        }
        let accepting = form.char_indices().filter(|(_, item)| accepts(*item, *token));
        let next = accepting.fold(0, |next, (at, item)| {
            let repeated = if matches!(item, 'R' | 'N' | 'T') { states } else { 0 };
            next | (((states << 1) | repeated) & (2 << at))
        });
        (next != 0).then_some(next)
    };
    pattern.iter().try_fold(1, step).is_some_and(|states| (states >> form.len()) & 1 == 1)
}

fn text(tokens: &[Token]) -> String {
    tokens.iter().map(|token| token.symbol()).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Placeholder,
    Partition,
    MissingField,
    IamRegion,
    IamResource,
    /// The ARN is well-formed but names nothing that can exist. AWS accepts such a policy, so it is
    /// not refused here either.
    NoSuchResource,
}

fn diagnose(pattern: &[Token]) -> Option<Cause> {
    let fields = Vec::from_iter(pattern.splitn(6, |token| token.symbol() == ':'));
    if text(fields.first()?) != "arn" {
        return None;
    }

    // A CloudFormation placeholder such as `${AWS::Region}` contains colons, so the split has left
    // a field that ends in `${AWS`.
    if fields.iter().take(5).any(|field| text(field).to_lowercase().ends_with("${aws")) {
        return Some(Cause::Placeholder);
    }
    if !overlaps(pattern, "arn:aws:T") {
        return Some(Cause::Partition);
    }

    let named = fields.get(2).copied().map(text).unwrap_or_default();
    let is_complete = fields.len() == 6 && !named.is_empty();
    if is_complete && named == "iam" {
        if !fields[3].iter().all(|token| *token == Token::AnyRun) {
            return Some(Cause::IamRegion);
        }
        if !IAM_RESOURCES.split(' ').any(|form| overlaps(fields[5], form)) {
            return Some(Cause::IamResource);
        }
    }

    let (service, forms) = match SERVICES.iter().find(|it| it.0.eq_ignore_ascii_case(&named)) {
        Some(known) => *known,
        None if is_complete => return None,
        None => ("R", OTHER_SERVICES),
    };
    if forms.iter().any(|form| overlaps(pattern, &format!("arn:aws:{service}:{form}"))) {
        return None;
    }
    Some(if is_complete { Cause::NoSuchResource } else { Cause::MissingField })
}

/// A pattern that matches no ARN of an installation.
#[derive(Debug)]
pub struct DeadArn {
    pattern: String,
    cause: Cause,
}

impl DeadArn {
    pub(super) fn of(pattern: &[Token]) -> Option<Self> {
        diagnose(pattern).map(|cause| Self { pattern: text(pattern), cause })
    }

    pub(super) fn is_malformed(&self) -> bool {
        self.cause != Cause::NoSuchResource
    }
}

impl std::fmt::Display for DeadArn {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cause = match self.cause {
            Cause::Placeholder => "a placeholder of CloudFormation was not replaced",
            Cause::Partition => "the only partition is aws",
            Cause::MissingField => "it lacks a field of arn:aws:SERVICE:REGION:ACCOUNT:RESOURCE",
            Cause::IamRegion => "IAM's ARNs have no region",
            Cause::IamResource => "IAM has no such resource type",
            Cause::NoSuchResource => "that service has no such region, account or resource type",
        };
        write!(out, "'{}' can never match, because {cause}", self.pattern.escape_debug())
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause, diagnose};
    use crate::policy::pattern::tokens;

    #[test]
    fn a_pattern_that_matches_an_arn_is_never_dead() {
        for arn in [
            "arn:aws:kms:eu-west-1:111122223333:alias/a",
            "arn:aws:iam::111122223333:server-certificate/a",
            "arn:aws:iam::aws:policy/A",
            "arn:aws:s3:::bucket",
        ] {
            for start in 0..arn.len() {
                for end in start..=arn.len() {
                    for wildcard in ["*", &"?".repeat(end - start)] {
                        let pattern = [&arn[..start], wildcard, &arn[end..]].concat();
                        assert_eq!(diagnose(&tokens(&pattern)), None, "{pattern}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_dead_pattern_has_its_cause() {
        for (pattern, cause) in [
            ("arn:${AWS::Partition}:kms:*:*:key/*", Cause::Placeholder),
            ("arn:aws:kms:*:${AWS::AccountId}:key/*", Cause::Placeholder),
            ("arn:aws:kms:*:*:key/* ", Cause::NoSuchResource),
            ("arn:aws-cn:kms:*:*:key/*", Cause::Partition),
            ("arn:aws-*:s3:::b", Cause::Partition),
            ("arn:kms:*", Cause::Partition),
            ("arn:aws:kms:us-east-1:key/*", Cause::MissingField),
            ("arn:aws:kms:111122223333:key/*", Cause::MissingField),
            ("arn:aws:us-east-1:111122223333:key/*", Cause::MissingField),
            ("arn:aws::us-east-1:111122223333:key/*", Cause::MissingField),
            ("arn:aws:iam::user/*", Cause::MissingField),
            ("arn:aws:iam:us-east-1:*:user/*", Cause::IamRegion),
            ("arn:aws:iam::*:users/*", Cause::IamResource),
            ("arn:aws:kms::111122223333:key/*", Cause::NoSuchResource),
            ("arn:aws:kms:*:*:keys/*", Cause::NoSuchResource),
            ("arn:aws:kms:us-east-1:1111:key/*", Cause::NoSuchResource),
            ("arn:aws:KMS:*:*:key/*", Cause::NoSuchResource),
        ] {
            assert_eq!(diagnose(&tokens(pattern)), Some(cause), "{pattern}");
        }
    }
}
