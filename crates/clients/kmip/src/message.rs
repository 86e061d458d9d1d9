//! The envelope of requests and responses: versions, headers and batch items (KMIP 1.4 §6 and §7).

use crate::enumerations::BatchErrorOption;
use crate::error::{Failure, Reason, Result};
use crate::limits::{BATCH_ITEMS_MAX, MESSAGE_BYTES_MAX, RESPONSE_BYTES_MAX};
use crate::ttlv::codec::{self, HEADER_BYTES, Header};
use crate::ttlv::{Date, Item, Structure, Tag, Type, Value};
use crate::version::{self, Version};

const SUCCESS: u32 = 0;
const OPERATION_FAILED: u32 = 1;
/// The Asynchronous Indicator of KMIP 2 that forbids a synchronous response.
static MANDATORY: Value = Value::Enumeration(1);
pub(crate) const DISCOVER_VERSIONS: u32 = 0x1e;

pub(crate) struct Request<'a> {
    pub(crate) continues_after_failure: bool,
    pub(crate) response_bytes_max: usize,
    pub(crate) correlation: Option<&'a str>,
    pub(crate) items: Vec<BatchItem<'a>>,
}

pub(crate) struct BatchItem<'a> {
    pub(crate) operation: u32,
    id: Option<&'a Value>,
    pub(crate) payload: &'a Structure,
    /// Whether the response must hold nothing but the Unique Identifier.
    is_ephemeral: bool,
    /// Why the item must fail without being performed.
    pub(crate) obstacle: Option<Failure>,
}

/// The version in which to answer a message, which may be malformed after its version.
pub(crate) fn version_of(message: &[u8]) -> Version {
    let first_field = message.get(2 * HEADER_BYTES..).map(codec::decode_first);
    let numbers = first_field.and_then(|it| version::numbers(it.ok()?.0.read().ok()?).ok());
    numbers.map_or(Version::V1_0, Version::closest)
}

/// The length of the request that starts with `header`.
pub(crate) fn length(header: &[u8; HEADER_BYTES]) -> Result<usize> {
    let Header { tag, kind, length } = Header::read(header);
    if (tag, kind) != (Tag::REQUEST_MESSAGE, Some(Type::Structure)) {
        return Err(Failure::invalid_message("this is not a KMIP request in the TTLV encoding"));
    }
    length
        .checked_add(HEADER_BYTES)
        .filter(|total| *total <= MESSAGE_BYTES_MAX)
        .ok_or_else(|| {
            Failure::invalid_message(format!(
                "the request is longer than {MESSAGE_BYTES_MAX} bytes"
            ))
        })
}

impl<'a> Request<'a> {
    pub(crate) fn read(message: &'a Item) -> Result<Self> {
        let message: &Structure = message.read()?;
        let header: &Structure = message.required(Tag::REQUEST_HEADER)?;
        let (major, minor) = version::numbers(header.required(Tag::PROTOCOL_VERSION)?)?;
        let items: Vec<&Structure> = message.all(Tag::BATCH_ITEM)?;
        if !(1..=BATCH_ITEMS_MAX).contains(&items.len()) {
            let message = format!("a request must have 1 to {BATCH_ITEMS_MAX} batch items");
            return Err(Failure::invalid_message(message));
        }
        if usize::try_from(header.required::<i32>(Tag::BATCH_COUNT)?) != Ok(items.len()) {
            return Err(Failure::invalid_message("the batch count is not the number of items"));
        }
        let mut items = items.into_iter().map(BatchItem::read).collect::<Result<Vec<_>>>()?;
        let option = header.optional(Tag::BATCH_ERROR_CONTINUATION_OPTION)?;
        let needs_undo = option == Some(BatchErrorOption::Undo) && items.len() > 1;
        let is_asynchronous = header.optional(Tag::ASYNCHRONOUS_INDICATOR)? == Some(&MANDATORY);
        for item in &mut items {
            if !(1..=2).contains(&major) && item.operation != DISCOVER_VERSIONS {
                let message = format!("KMIP {major}.{minor} is not supported: use 1.0 to 2.1");
                item.obstacle = Some(Failure::invalid_message(message));
            } else if needs_undo {
                item.obstacle = Some(Failure::unsupported("undoing a batch"));
            } else if is_asynchronous {
                item.obstacle = Some(Failure::unsupported("an asynchronous response"));
            }
        }
        let wanted = header.optional::<i32>(Tag::MAXIMUM_RESPONSE_SIZE)?;
        let wanted = wanted.and_then(|bytes| usize::try_from(bytes).ok()).filter(|it| *it > 0);
        Ok(Self {
            continues_after_failure: option == Some(BatchErrorOption::Continue),
            response_bytes_max: wanted.unwrap_or(usize::MAX).min(RESPONSE_BYTES_MAX),
            correlation: header.optional(Tag::CLIENT_CORRELATION_VALUE)?,
            items,
        })
    }
}

impl<'a> BatchItem<'a> {
    fn read(item: &'a Structure) -> Result<Self> {
        let mut obstacle = None;
        for extension in item.all::<&Structure>(Tag::MESSAGE_EXTENSION)? {
            if extension.required(Tag::CRITICALITY_INDICATOR)? {
                obstacle = Some(Failure::unsupported("a critical message extension"));
            }
        }
        Ok(Self {
            operation: item.required(Tag::OPERATION)?,
            id: item.optional(Tag::UNIQUE_BATCH_ITEM_ID)?,
            payload: item.required(Tag::REQUEST_PAYLOAD)?,
            is_ephemeral: item.optional(Tag::EPHEMERAL)?.unwrap_or(false),
            obstacle,
        })
    }

    /// The fields that the item's response repeats.
    pub(crate) fn echo(&self) -> Structure {
        Structure::new()
            .with(Tag::OPERATION, self.operation)
            .with_each(Tag::UNIQUE_BATCH_ITEM_ID, self.id.cloned())
    }

    pub(crate) fn succeeded(&self, mut payload: Structure) -> Structure {
        payload.0.retain(|field| !self.is_ephemeral || field.tag == Tag::UNIQUE_IDENTIFIER);
        self.echo().with(Tag::RESULT_STATUS, SUCCESS).with(Tag::RESPONSE_PAYLOAD, payload)
    }
}

pub(crate) fn failed(echo: Structure, failure: &Failure, version: Version) -> Structure {
    let reason = match (failure.detail, failure.reason) {
        (Some(detail), _) if version.is_2() => detail as u32,
        (_, Reason::Sensitive | Reason::NotExtractable) if version < Version::V1_4 => {
            Reason::PermissionDenied as u32
        }
        (_, reason) => reason as u32,
    };
    echo.with(Tag::RESULT_STATUS, OPERATION_FAILED)
        .with(Tag::RESULT_REASON, reason)
        .with(Tag::RESULT_MESSAGE, failure.message.as_str())
}

pub(crate) fn response(
    version: Version,
    now: Date,
    correlation: Option<&str>,
    items: Vec<Value>,
) -> Item {
    let correlation = correlation.filter(|_| version.has(Tag::CLIENT_CORRELATION_VALUE));
    let header = Structure::new()
        .with(Tag::PROTOCOL_VERSION, version.to_structure())
        .with(Tag::TIME_STAMP, now)
        .with_each(Tag::CLIENT_CORRELATION_VALUE, correlation)
        .with(Tag::BATCH_COUNT, i32::try_from(items.len()).unwrap_or(i32::MAX));
    let fields =
        Structure::new().with(Tag::RESPONSE_HEADER, header).with_each(Tag::BATCH_ITEM, items);
    Item::new(Tag::RESPONSE_MESSAGE, fields)
}
