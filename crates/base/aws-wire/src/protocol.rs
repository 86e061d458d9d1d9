//! Decoding requests and encoding responses in each protocol.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::input::OwnedNode;
use crate::wiping_writer::WipingWriter;
use crate::{Code, Error, Member, Node, Params, Path, Result, limits, query_json, validate, xml};

/// How a request and its response are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// AWS JSON 1.1.
    Json,
    /// Smithy RPC v2 CBOR.
    Cbor,
    /// AWS Query, with the XML namespace of responses.
    Query(&'static str),
    /// AWS Query, with responses in JSON.
    QueryJson,
    /// EC2's dialect of Query, with the XML namespace of responses.
    Ec2(&'static str),
}

/// An encoded response body, wiped when dropped.
pub type Output = Zeroizing<Vec<u8>>;

impl Protocol {
    /// The protocol for a request with this `Accept` header.
    #[must_use]
    pub fn accepting(self, accept: Option<&str>) -> Self {
        match self {
            Self::Query(_) if accept.is_some_and(query_json::is_preferred) => Self::QueryJson,
            _ => self,
        }
    }

    /// The `Content-Type` of responses.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/x-amz-json-1.1",
            Self::Cbor => "application/cbor",
            // Vault's AWS login accepts no parameter here.
            Self::Query(_) => "text/xml",
            Self::QueryJson => "application/json",
            Self::Ec2(_) => "text/xml;charset=UTF-8",
        }
    }

    /// Encodes the result of `operation`.
    pub fn encode(
        self,
        operation: &str,
        request_id: &str,
        result: &impl Serialize,
    ) -> Result<Output> {
        let mut body = WipingWriter(Output::new(Vec::with_capacity(512)));
        match self {
            Self::Json => serde_json::to_writer(&mut body, result).map_err(Error::internal)?,
            Self::Cbor => ciborium::into_writer(result, &mut body).map_err(Error::internal)?,
            Self::Query(_) | Self::QueryJson | Self::Ec2(_) => {
                let tree = serde_json::to_value(result).map_err(Error::internal)?;
                return self.encode_tree(operation, request_id, tree);
            }
        }
        Ok(body.0)
    }

    /// Like [`Self::encode`], without copying the tree.
    pub fn encode_tree(self, operation: &str, request_id: &str, mut tree: Value) -> Result<Output> {
        let root = format!("{operation}Response");
        let with_metadata = |tree| {
            Value::from_iter([
                (format!("{operation}Result"), tree),
                ("ResponseMetadata".into(), json!({ "RequestId": request_id })),
            ])
        };
        match self {
            Self::Json | Self::Cbor => self.encode(operation, request_id, &tree),
            Self::Query(namespace) => {
                Ok(xml::document(&root, namespace, "member", &with_metadata(tree)).into())
            }
            Self::QueryJson => {
                query_json::convert_times(&mut tree);
                let content = Value::from_iter([(root, with_metadata(tree))]);
                Self::Json.encode(operation, request_id, &content)
            }
            Self::Ec2(namespace) => {
                if let Some(members) = tree.as_object_mut() {
                    members.insert("requestId".into(), request_id.into());
                }
                Ok(xml::document(&root, namespace, "item", &tree).into())
            }
        }
    }

    /// Encodes an error. `message_member` is `message` or `Message`, as the service's model has it.
    #[must_use]
    pub fn encode_error(self, error: &Error, message_member: &str, request_id: &str) -> Output {
        let fault = if error.status >= 500 { "Receiver" } else { "Sender" };
        let detail =
            json!({ "Type": fault, "Code": error.code.as_str(), "Message": error.message });
        match self {
            Self::Json | Self::Cbor => {
                let mut content = json!({ "__type": error.code.as_str() });
                // As at AWS, an empty message is left out.
                if !error.message.is_empty() {
                    content[message_member] = error.message.as_str().into();
                }
                self.encode("", request_id, &content).unwrap_or_default()
            }
            Self::Query(namespace) => {
                let content = json!({ "Error": detail, "RequestId": request_id });
                xml::document("ErrorResponse", namespace, "member", &content).into()
            }
            Self::QueryJson => {
                let content = json!({ "Error": detail, "RequestId": request_id });
                Self::Json.encode("", request_id, &content).unwrap_or_default()
            }
            Self::Ec2(_) => {
                let content = json!({ "Errors": { "Error": detail }, "RequestID": request_id });
                xml::document("Response", "", "item", &content).into()
            }
        }
    }

    /// Gives an error that all services share the code and status that it has in this protocol.
    #[must_use]
    pub fn translate(self, error: Error) -> Error {
        let (query, ec2) = match error.code {
            Code::AccessDeniedException => {
                ((Code::AccessDenied, 403), (Code::UnauthorizedOperation, 403))
            }
            Code::ExpiredTokenException => ((Code::ExpiredToken, 403), (Code::RequestExpired, 400)),
            Code::IncompleteSignatureException => {
                ((Code::IncompleteSignature, 400), (Code::AuthFailure, 401))
            }
            Code::InvalidMarkerException => {
                ((Code::InvalidInput, 400), (Code::InvalidPaginationToken, 400))
            }
            Code::InvalidSignatureException => {
                ((Code::SignatureDoesNotMatch, 403), (Code::AuthFailure, 401))
            }
            Code::MissingAuthenticationTokenException => {
                ((Code::MissingAuthenticationToken, 403), (Code::AuthFailure, 401))
            }
            Code::LimitExceededException => {
                ((Code::LimitExceeded, 409), (Code::TagLimitExceeded, 400))
            }
            Code::SerializationException => {
                ((Code::MalformedInput, 400), (Code::MalformedQueryString, 400))
            }
            Code::TagException => ((Code::InvalidInput, 400), (Code::InvalidParameterValue, 400)),
            Code::ThrottlingException => {
                ((Code::Throttling, 400), (Code::RequestLimitExceeded, 503))
            }
            Code::UnknownOperationException => {
                ((Code::InvalidAction, 400), (Code::InvalidAction, 400))
            }
            Code::UnrecognizedClientException => {
                ((Code::InvalidClientTokenId, 403), (Code::AuthFailure, 401))
            }
            Code::ValidationException => {
                ((Code::ValidationError, 400), (Code::InvalidParameterValue, 400))
            }
            _ => return error,
        };
        let (code, status) = match self {
            Self::Json | Self::Cbor => return error,
            Self::Query(_) | Self::QueryJson => query,
            Self::Ec2(_) => ec2,
        };
        Error { status, code, ..error }
    }
}

/// A request body that has not been decoded yet.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// The encoding of the body.
    pub protocol: Protocol,
    /// The body.
    pub body: &'a [u8],
}

impl<'a> Input<'a> {
    /// Decodes a typed request, which is yet to be checked.
    pub fn read<T: Member>(&self) -> Result<T> {
        let params;
        let node = match self.protocol {
            Protocol::Json => self.parse_json()?,
            Protocol::Cbor => self.parse::<OwnedNode>()?.0,
            Protocol::Query(_) | Protocol::QueryJson | Protocol::Ec2(_) => {
                params = self.params()?;
                Node::from_params(&params)
            }
        };
        T::read(node, &Path::Root)
    }

    /// Decodes a JSON or CBOR body. An empty body is an empty structure.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        if self.protocol == Protocol::Cbor && !self.body.is_empty() {
            return ciborium::de::from_reader_with_recursion_limit(self.body, limits::NESTING)
                .map_err(|error| match error {
                    ciborium::de::Error::Semantic(_, reason) => decoding_error(&reason),
                    ciborium::de::Error::RecursionLimitExceeded => too_deep(),
                    _ => Error::serialization("The body is not valid CBOR."),
                });
        }
        self.parse_json()
    }

    fn parse_json<T: Deserialize<'a>>(&self) -> Result<T> {
        let body = self.body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(self.body).trim_ascii();
        let body = if body.is_empty() { b"{}" } else { body };
        if !body.starts_with(b"{") {
            return Err(Error::serialization("The body is not a JSON object."));
        }
        check_nesting(body)?;
        serde_json::from_slice(body).map_err(|error| match error.classify() {
            serde_json::error::Category::Data => decoding_error(&error.to_string()),
            _ => Error::serialization("The body is not valid JSON."),
        })
    }

    /// Decodes Query parameters. An in-process caller may pass a JSON object of strings instead.
    pub fn params(&self) -> Result<Params> {
        match self.protocol {
            Protocol::Json | Protocol::Cbor => self.parse(),
            Protocol::Query(_) | Protocol::QueryJson | Protocol::Ec2(_) => Params::parse(self.body),
        }
    }
}

/// Restates serde's text, which may quote a plaintext.
fn decoding_error(reason: &str) -> Error {
    match (reason.strip_prefix("missing field `"), reason.starts_with("unknown variant")) {
        (Some(rest), _) => {
            validate::violation(rest.split('`').next().unwrap_or(rest), " null", "not be null")
        }
        (None, true) => Error::validation("A member has a value that its enumeration lacks."),
        (None, false) => Error::serialization("A member has the wrong type."),
    }
}

fn too_deep() -> Error {
    Error::serialization(format!("The body is nested deeper than {} levels.", limits::NESTING))
}

fn check_nesting(json: &[u8]) -> Result<()> {
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    for byte in json {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'{' | b'[' if depth == limits::NESTING => return Err(too_deep()),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{Input, Protocol};
    use crate::{Blob, Code, Timestamp};

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Sample {
        text: String,
        blob: Blob,
        time: Timestamp,
    }

    proptest! {
        #[test]
        fn members_round_trip_and_truncation_is_an_error(
            text in r#"[\[{"\\é ]{0,200}"#,
            bytes in any::<Vec<u8>>(),
            millis in 0..4_000_000_000_000_i64,
            cut in any::<usize>(),
        ) {
            let sent = Sample { text, blob: bytes.into(), time: Timestamp(crate::UnixMillis(millis)) };
            for protocol in [Protocol::Json, Protocol::Cbor] {
                let body = protocol.encode("", "", &sent).unwrap();
                let read: Sample = Input { protocol, body: &body }.parse().unwrap();
                assert_eq!((&read.text, &*read.blob, read.time), (&sent.text, &*sent.blob, sent.time));
                let truncated = Input { protocol, body: &body[..cut % body.len()] };
                assert!(truncated.parse::<Sample>().is_err());
            }
        }
    }

    #[test]
    fn a_value_of_the_wrong_type_is_not_quoted() {
        let input = Input { protocol: Protocol::Json, body: br#"{"time": "plaintext"}"# };
        let error = input.parse::<Sample>().err().unwrap();
        assert_eq!(error.code, Code::SerializationException);
        assert!(!error.message.contains("plaintext"));
    }
}
