//! Release 0.3.0 recorded every parameter of a presigned IAM or EC2 request, so that a reader of
//! the event could repeat the request.

use std::borrow::Cow;

const MEMBERS: [&str; 2] = [r#""X-Amz-Signature":""#, r#""X-Amz-Security-Token":""#];
const HIDDEN: &str = "HIDDEN_DUE_TO_SECURITY_REASONS";

/// Removes signatures and session tokens from a stored event, and changes nothing else in it.
/// Apply it before searching the text, or a search reveals them.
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
