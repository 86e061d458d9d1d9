//! Removes credentials from the events of release 0.3.0. That release recorded every parameter of a
//! presigned IAM or EC2 request, which would let a reader of the event replay the request.

use std::borrow::Cow;

const MEMBERS: [&str; 2] = [r#""X-Amz-Signature":""#, r#""X-Amz-Security-Token":""#];
const HIDDEN: &str = "HIDDEN_DUE_TO_SECURITY_REASONS";

/// Replaces the signatures and session tokens in a stored event, and changes nothing else. Call
/// this before the text is searched, or the search's results would reveal them.
pub(super) fn hide_credentials(line: &str) -> Cow<'_, str> {
    if !line.contains(r#""X-Amz-S"#) {
        return line.into();
    }
    MEMBERS.into_iter().fold(line.to_owned(), |line, member| hide(&line, member)).into()
}

fn hide(mut rest: &str, member: &str) -> String {
    let mut hidden = String::with_capacity(rest.len());
    while let Some((before, value)) = rest.split_once(member) {
        hidden.extend([before, member, HIDDEN]);
        let mut escaped = false;
        let end = value.find(|symbol| {
            let is_end = symbol == '"' && !escaped;
            escaped = symbol == '\\' && !escaped;
            is_end
        });
        rest = end.map_or("", |end| &value[end..]);
    }
    hidden + rest
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;
    use serde_json::json;

    use super::{HIDDEN, hide_credentials};

    proptest! {
        #[test]
        fn only_the_credentials_change(secret in r#"[a"\\é]{0,6}"#) {
            let event = |credential: &str| json!({
                "requestParameters": {
                    "Description": r#""X-Amz-Signature":"kept""#,
                    "X-Amz-Security-Token": credential,
                    "X-Amz-Signature": credential,
                    "X-Amz-SignedHeaders": "host",
                },
            }).to_string();
            assert_eq!(hide_credentials(&event(&secret)), event(HIDDEN));
        }
    }
}
