//! Runs the items of a request in order, and assembles the response.

use zeroize::Zeroizing;

use crate::error::{Failure, Reason, Result};
use crate::message::{self, BatchItem, Request};
use crate::operations::{self, Placeholder};
use crate::ttlv::{Date, Structure, Value, codec};
use crate::version::Version;

/// The response to one message, and what to log about it.
pub struct Reply {
    /// The encoded response, which may hold keys.
    pub bytes: Zeroizing<Vec<u8>>,
    /// One for each batch item that was answered, or one for a malformed message.
    pub events: Vec<Event>,
    /// Whether the crypto user must log in again.
    pub login_lost: bool,
}

/// One operation, for logs and metrics. It holds no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The name of a supported operation, or `Unknown`.
    pub operation: &'static str,
    /// `Success`, or the name of a Result Reason.
    pub result: &'static str,
    /// The Unique Identifier of the object.
    pub object: Option<String>,
    /// Why the operation failed.
    pub message: Option<String>,
}

impl Event {
    fn new(operation: Option<u32>, object: Option<String>, failure: Option<&Failure>) -> Self {
        Self {
            operation: operation.and_then(operations::name).unwrap_or("Unknown"),
            result: failure.map_or("Success", |it| it.reason.name()),
            object,
            message: failure.map(|it| it.message.clone()),
        }
    }
}

/// Fails a message whose batch items are unknown.
pub(crate) fn reject(request: &[u8], failure: &Failure, now: Date) -> Reply {
    let version = message::version_of(request);
    let item = message::failed(Structure::new(), failure, version);
    Reply {
        bytes: codec::encode(&message::response(version, now, None, vec![item.into()])),
        events: vec![Event::new(None, None, Some(failure))],
        login_lost: false,
    }
}

/// Nothing is performed unless the envelope of every item is valid.
pub(crate) fn run(
    bytes: &[u8],
    now: Date,
    perform: impl FnMut(&BatchItem<'_>, Version, &mut Placeholder) -> Result<Structure>,
) -> Reply {
    let answer = || -> Result<Reply> {
        bytes.first_chunk().map(message::length).transpose()?;
        let message = codec::decode(bytes)?;
        Ok(run_items(&Request::read(&message)?, message::version_of(bytes), now, perform))
    };
    answer()
        .unwrap_or_else(|failure| reject(bytes, &Failure::invalid_message(failure.message), now))
}

fn run_items(
    request: &Request<'_>,
    version: Version,
    now: Date,
    mut perform: impl FnMut(&BatchItem<'_>, Version, &mut Placeholder) -> Result<Structure>,
) -> Reply {
    let response = |items| message::response(version, now, request.correlation, items);
    let mut length = codec::encoded_len(&response(Vec::new()).value);
    let mut placeholder = Placeholder::default();
    let (mut answers, mut events, mut login_lost) = (Vec::new(), Vec::new(), false);
    for item in &request.items {
        let payload =
            item.obstacle.clone().map_or_else(|| perform(item, version, &mut placeholder), Err);
        let outcome = payload.and_then(|payload| {
            let answer = Value::from(item.succeeded(payload));
            let (total, limit) = (length + codec::encoded_len(&answer), request.response_bytes_max);
            if total > limit {
                let message = format!("the response has {total} bytes, and the limit is {limit}");
                return Err(Failure::new(Reason::ResponseTooLarge, message));
            }
            Ok(answer)
        });
        let failure = outcome.as_ref().err();
        events.push(Event::new(Some(item.operation), placeholder.take_subject(), failure));
        login_lost |= failure.is_some_and(|it| it.login_lost);
        let stops = failure.is_some() && !request.continues_after_failure;
        let answer = outcome.unwrap_or_else(|it| message::failed(item.echo(), &it, version).into());
        length += codec::encoded_len(&answer);
        answers.push(answer);
        if stops {
            break;
        }
    }
    Reply { bytes: codec::encode(&response(answers)), events, login_lost }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::enumerations::BatchErrorOption;
    use crate::limits::{BATCH_ITEMS_MAX, MESSAGE_BYTES_MAX};
    use crate::ttlv::{Item, Tag};

    const GET: u32 = 0x0a;
    /// The operation that fails in these tests.
    const DESTROY: u32 = 0x14;

    fn request((major, minor): (i32, i32), options: Structure, operations: &[u32]) -> Vec<u8> {
        let version = Structure::new()
            .with(Tag::PROTOCOL_VERSION_MAJOR, major)
            .with(Tag::PROTOCOL_VERSION_MINOR, minor);
        let mut header = Structure::new().with(Tag::PROTOCOL_VERSION, version);
        header.0.extend(options.0);
        let items = operations.iter().zip(0_u8..).map(|(operation, id)| {
            Structure::new()
                .with(Tag::OPERATION, *operation)
                .with(Tag::UNIQUE_BATCH_ITEM_ID, &[id][..])
                .with(Tag::REQUEST_PAYLOAD, Structure::new())
        });
        let count = i32::try_from(operations.len()).unwrap();
        let fields = Structure::new()
            .with(Tag::REQUEST_HEADER, header.with(Tag::BATCH_COUNT, count))
            .with_each(Tag::BATCH_ITEM, items);
        codec::encode(&Item::new(Tag::REQUEST_MESSAGE, fields)).to_vec()
    }

    fn answer(request: &[u8]) -> Reply {
        run(request, Date(0), |item, _, _| match item.operation {
            DESTROY => Err(Failure::no_object()),
            _ => Ok(Structure::new().with(Tag::DATA, &[0_u8; 200][..])),
        })
    }

    fn results(request: &[u8]) -> Vec<&'static str> {
        answer(request).events.iter().map(|event| event.result).collect()
    }

    #[test]
    fn a_batch_stops_at_a_failure_unless_it_asks_to_continue() {
        let with = |option: Option<BatchErrorOption>| {
            let options = Structure::new().with_each(Tag::BATCH_ERROR_CONTINUATION_OPTION, option);
            results(&request((1, 1), options, &[GET, DESTROY, GET]))
        };
        assert_eq!(with(None), ["Success", "ItemNotFound"]);
        assert_eq!(with(Some(BatchErrorOption::Continue)), ["Success", "ItemNotFound", "Success"]);
        assert_eq!(with(Some(BatchErrorOption::Undo)), ["FeatureNotSupported"]);
    }

    #[test]
    fn the_response_repeats_version_and_item_ids() {
        for (asked, answered, result) in [
            ((1, 0), (1, 0), "Success"),
            ((1, 3), (1, 3), "Success"),
            ((1, 9), (1, 4), "Success"),
            ((2, 0), (2, 0), "Success"),
            ((2, 9), (2, 1), "Success"),
            ((3, 0), (2, 1), "InvalidMessage"),
        ] {
            let reply = answer(&request(asked, Structure::new(), &[GET]));
            assert_eq!(message::version_of(&reply.bytes).numbers(), answered);
            assert_eq!(reply.events[0].result, result);
            let response = codec::decode(&reply.bytes).unwrap();
            let item: &Structure =
                response.read::<&Structure>().unwrap().required(Tag::BATCH_ITEM).unwrap();
            assert_eq!(item.required::<&[u8]>(Tag::UNIQUE_BATCH_ITEM_ID).unwrap(), [0]);
        }
        let discovery = request((3, 0), Structure::new(), &[message::DISCOVER_VERSIONS]);
        assert_eq!(results(&discovery), ["Success"]);
    }

    #[test]
    fn the_maximum_response_size_is_exact() {
        let limited = |bytes: usize| {
            let options =
                Structure::new().with(Tag::MAXIMUM_RESPONSE_SIZE, i32::try_from(bytes).unwrap());
            request((1, 0), options, &[GET, GET])
        };
        let length = answer(&limited(8_192)).bytes.len();
        assert_eq!(results(&limited(length)), ["Success", "Success"]);
        assert_eq!(results(&limited(length - 1)), ["Success", "ResponseTooLarge"]);
    }

    #[test]
    fn batches_and_messages_are_limited() {
        let batch = |items| results(&request((1, 4), Structure::new(), &vec![GET; items]));
        assert_eq!(batch(BATCH_ITEMS_MAX).len(), BATCH_ITEMS_MAX);
        assert_eq!(batch(BATCH_ITEMS_MAX + 1), ["InvalidMessage"]);
        assert_eq!(batch(0), ["InvalidMessage"]);
        let length = |total: usize| {
            let [a, b, c, d] = u32::try_from(total - 8).unwrap().to_be_bytes();
            message::length(&[0x42, 0, 0x78, 1, a, b, c, d]).ok()
        };
        assert_eq!(length(MESSAGE_BYTES_MAX), Some(MESSAGE_BYTES_MAX));
        assert_eq!(length(MESSAGE_BYTES_MAX + 1), None);
        assert!(message::length(b"POST /km").is_err());
    }

    #[test]
    fn a_malformed_request_is_answered_in_its_version() {
        let whole = request((1, 2), Structure::new(), &[GET]);
        let reply = answer(&whole[..whole.len() - 8]);
        assert_eq!(message::version_of(&reply.bytes), Version::V1_2);
        assert_eq!(
            (reply.events[0].operation, reply.events[0].result),
            ("Unknown", "InvalidMessage")
        );
    }
}
