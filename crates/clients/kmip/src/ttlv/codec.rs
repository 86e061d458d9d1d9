//! The TTLV encoding (KMIP 1.4 §9.1): a 3-byte tag, a type, a 4-byte length, and a value padded to
//! 8 bytes.

use zeroize::Zeroizing;

use super::{Date, Item, Structure, Tag, Type, Value};
use crate::error::{Failure, Result};
use crate::limits::DEPTH_MAX;

/// Bytes before the value of an item, and so before the body of a message.
pub const HEADER_BYTES: usize = 8;
const ALIGNMENT: usize = 8;

const TYPES: [Type; 11] = [
    Type::Structure,
    Type::Integer,
    Type::LongInteger,
    Type::BigInteger,
    Type::Enumeration,
    Type::Boolean,
    Type::Text,
    Type::Bytes,
    Type::Date,
    Type::Interval,
    Type::Microseconds,
];

pub(crate) struct Header {
    pub(crate) tag: Tag,
    /// `None` for a type that KMIP does not have.
    pub(crate) kind: Option<Type>,
    pub(crate) length: usize,
}

impl Header {
    pub(crate) fn read(bytes: &[u8; HEADER_BYTES]) -> Self {
        let [high, middle, low, kind, length @ ..] = *bytes;
        Self {
            tag: Tag(u32::from_be_bytes([0, high, middle, low])),
            kind: TYPES.into_iter().find(|known| *known as u8 == kind),
            length: usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX),
        }
    }
}

/// Decodes exactly one item.
pub(crate) fn decode(bytes: &[u8]) -> Result<Item> {
    match decode_first(bytes)? {
        (item, []) => Ok(item),
        _ => Err(Failure::invalid_message("bytes follow the end of the message")),
    }
}

/// Decodes one item, and returns what follows it.
pub(crate) fn decode_first(bytes: &[u8]) -> Result<(Item, &[u8])> {
    item(bytes, 0)
}

fn item(bytes: &[u8], depth: usize) -> Result<(Item, &[u8])> {
    let (header, rest) = bytes
        .split_first_chunk()
        .ok_or_else(|| Failure::invalid_message("an item ends inside its header"))?;
    let Header { tag, kind, length } = Header::read(header);
    let invalid = |problem: &str| Failure::invalid_message(format!("{tag} {problem}"));
    let kind = kind.ok_or_else(|| invalid("has an unknown type"))?;
    let (padded, rest) = length
        .checked_next_multiple_of(ALIGNMENT)
        .and_then(|padded| rest.split_at_checked(padded))
        .ok_or_else(|| invalid("is longer than what contains it"))?;
    let mut content = &padded[..length];
    let value = if kind == Type::Structure {
        if depth == DEPTH_MAX {
            return Err(invalid(&format!("nests deeper than {DEPTH_MAX} structures")));
        }
        let mut fields = Vec::new();
        while !content.is_empty() {
            let (field, after) = item(content, depth + 1)?;
            fields.push(field);
            content = after;
        }
        Value::Structure(Structure(fields))
    } else {
        scalar(kind, content).ok_or_else(|| invalid(&format!("is not a valid {kind:?}")))?
    };
    Ok((Item { tag, value }, rest))
}

fn scalar(kind: Type, content: &[u8]) -> Option<Value> {
    Some(match kind {
        Type::Integer => Value::Integer(i32::from_be_bytes(content.try_into().ok()?)),
        Type::LongInteger => Value::LongInteger(i64::from_be_bytes(content.try_into().ok()?)),
        Type::Enumeration => Value::Enumeration(u32::from_be_bytes(content.try_into().ok()?)),
        Type::Interval => Value::Interval(u32::from_be_bytes(content.try_into().ok()?)),
        Type::Date => Value::Date(Date(i64::from_be_bytes(content.try_into().ok()?))),
        Type::Microseconds => Value::Microseconds(i64::from_be_bytes(content.try_into().ok()?)),
        Type::Boolean => match content {
            [0, 0, 0, 0, 0, 0, 0, flag @ (0 | 1)] => Value::Boolean(*flag == 1),
            _ => return None,
        },
        Type::Text => str::from_utf8(content).ok()?.into(),
        Type::Bytes => content.into(),
        Type::BigInteger if content.len().is_multiple_of(ALIGNMENT) => {
            Value::BigInteger(content.to_vec().into())
        }
        Type::BigInteger | Type::Structure => return None,
    })
}

/// The bytes of an item with this value, including header and padding.
pub(crate) fn encoded_len(value: &Value) -> usize {
    HEADER_BYTES + content_len(value).next_multiple_of(ALIGNMENT)
}

fn content_len(value: &Value) -> usize {
    match value {
        Value::Structure(fields) => fields.0.iter().map(|field| encoded_len(&field.value)).sum(),
        Value::Integer(_) | Value::Enumeration(_) | Value::Interval(_) => 4,
        Value::LongInteger(_) | Value::Boolean(_) | Value::Date(_) | Value::Microseconds(_) => 8,
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) | Value::BigInteger(bytes) => bytes.len(),
    }
}

/// Allocates once, because growing would leave copies of keys unwiped.
pub(crate) fn encode(item: &Item) -> Zeroizing<Vec<u8>> {
    let mut output = Zeroizing::new(Vec::with_capacity(encoded_len(&item.value)));
    write(item, &mut output);
    output
}

fn write(Item { tag, value }: &Item, output: &mut Vec<u8>) {
    output.extend(((tag.0 << 8) | value.kind() as u32).to_be_bytes());
    output.extend(u32::try_from(content_len(value)).unwrap_or(u32::MAX).to_be_bytes());
    match value {
        Value::Structure(fields) => fields.0.iter().for_each(|field| write(field, output)),
        Value::Integer(number) => output.extend(number.to_be_bytes()),
        Value::Enumeration(number) | Value::Interval(number) => output.extend(number.to_be_bytes()),
        Value::LongInteger(number) | Value::Date(Date(number)) | Value::Microseconds(number) => {
            output.extend(number.to_be_bytes());
        }
        Value::Boolean(flag) => output.extend(u64::from(*flag).to_be_bytes()),
        Value::Text(text) => output.extend_from_slice(text.as_bytes()),
        Value::Bytes(bytes) | Value::BigInteger(bytes) => output.extend_from_slice(bytes),
    }
    output.resize(output.len().next_multiple_of(ALIGNMENT), 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Vec<u8> {
        hex::decode(text.replace(' ', "")).unwrap()
    }

    /// The examples of OASIS's KMIP 1.4 specification, §9.1.2.
    #[test]
    fn the_examples_of_the_standard_decode_and_encode() {
        let nested = Structure::new().with(Tag(0x42_0004), 254_u32).with(Tag(0x42_0005), 255);
        for (value, encoded) in [
            (8.into(), "02 00000004 00000008 00000000"),
            (123_456_789_000_000_000_i64.into(), "03 00000008 01b69b4b a5749200"),
            (
                Value::BigInteger(bytes("00000000 03fd35eb 6bc2df46 18080000").into()),
                "04 00000010 00000000 03fd35eb 6bc2df46 18080000",
            ),
            (255_u32.into(), "05 00000004 000000ff 00000000"),
            (true.into(), "06 00000008 00000000 00000001"),
            ("Hello World".into(), "07 0000000b 48656c6c 6f20576f 726c6400 00000000"),
            ([1_u8, 2, 3][..].into(), "08 00000003 01020300 00000000"),
            (Date(1_205_495_800).into(), "09 00000008 00000000 47da67f8"),
            (Value::Interval(864_000), "0a 00000004 000d2f00 00000000"),
            (
                nested.into(),
                "01 00000020 42000405 00000004 000000fe 00000000 42000502 00000004 000000ff 00000000",
            ),
        ] {
            let (item, encoded) =
                (Item { tag: Tag(0x42_0020), value }, bytes(&format!("420020{encoded}")));
            assert_eq!(decode(&encoded).unwrap(), item);
            assert_eq!(*encode(&item), encoded);
            assert_eq!(encoded_len(&item.value), encoded.len());
        }
    }

    #[test]
    fn malformed_items_are_refused_with_their_cause() {
        for (encoded, cause) in [
            ("42009407 0000", "ends inside its header"),
            ("4200940c 00000000", "unique identifier has an unknown type"),
            ("42009407 ffffffff", "longer than"),
            ("42009407 00000001 41", "longer than"),
            ("42009407 00000001 ff000000 00000000", "not a valid Text"),
            ("54000102 00000008 00000000 00000001", "tag 0x540001 is not a valid Integer"),
            ("54000106 00000008 00000000 00000002", "not a valid Boolean"),
            ("54000104 00000004 00000001 00000000", "not a valid BigInteger"),
            ("54000101 00000004 00000000 00000000", "ends inside its header"),
            ("54000101 00000008 54000108 00000001", "longer than"),
            ("54000101 00000000 00", "bytes follow"),
        ] {
            let message = decode(&bytes(encoded)).unwrap_err().message;
            assert!(message.contains(cause), "{encoded}: {message}");
        }
    }

    #[test]
    fn nesting_is_limited() {
        let nested = |levels| {
            let wrap = |inner, _| Item::new(Tag::DATA, Structure(vec![inner]));
            encode(&(0..levels).fold(Item::new(Tag::DATA, 1), wrap))
        };
        assert!(decode(&nested(DEPTH_MAX)).is_ok());
        assert!(decode(&nested(DEPTH_MAX + 1)).unwrap_err().message.contains("deeper than 16"));
    }

    #[test]
    fn strings_are_not_printed() {
        let fields = Structure::new().with(Tag::DATA, "secret").with(Tag::KEY, &[0x77_u8; 4][..]);
        let printed = format!("{fields:?}");
        assert!(!printed.contains("secret") && !printed.contains("119"), "{printed}");
    }
}
