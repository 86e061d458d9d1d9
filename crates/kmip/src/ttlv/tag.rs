//! The tags that this server reads or writes (KMIP 1.4 §9.1.3.1).

use std::fmt;

/// The first three bytes of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tag(pub(crate) u32);

macro_rules! tags {
    ($($name:ident = $number:literal,)*) => {
        impl Tag {
            $(pub(crate) const $name: Self = Self($number);)*

            const fn constant(self) -> Option<&'static str> {
                match self.0 {
                    $($number => Some(stringify!($name)),)*
                    _ => None,
                }
            }
        }
    };
}

tags! {
    APPLICATION_DATA = 0x42_0002,
    APPLICATION_NAMESPACE = 0x42_0003,
    ATTRIBUTE = 0x42_0008,
    ATTRIBUTE_INDEX = 0x42_0009,
    ATTRIBUTE_NAME = 0x42_000a,
    ATTRIBUTE_VALUE = 0x42_000b,
    BATCH_COUNT = 0x42_000d,
    BATCH_ERROR_CONTINUATION_OPTION = 0x42_000e,
    BATCH_ITEM = 0x42_000f,
    BLOCK_CIPHER_MODE = 0x42_0011,
    COMMON_TEMPLATE_ATTRIBUTE = 0x42_001f,
    COMPROMISE_OCCURRENCE_DATE = 0x42_0021,
    CRITICALITY_INDICATOR = 0x42_0026,
    CRYPTOGRAPHIC_ALGORITHM = 0x42_0028,
    CRYPTOGRAPHIC_LENGTH = 0x42_002a,
    CRYPTOGRAPHIC_PARAMETERS = 0x42_002b,
    CRYPTOGRAPHIC_USAGE_MASK = 0x42_002c,
    DIGEST_VALUE = 0x42_0035,
    HASHING_ALGORITHM = 0x42_0038,
    IV_COUNTER_NONCE = 0x42_003d,
    KEY = 0x42_003f,
    KEY_BLOCK = 0x42_0040,
    KEY_COMPRESSION_TYPE = 0x42_0041,
    KEY_FORMAT_TYPE = 0x42_0042,
    KEY_MATERIAL = 0x42_0043,
    KEY_VALUE = 0x42_0045,
    KEY_WRAPPING_DATA = 0x42_0046,
    KEY_WRAPPING_SPECIFICATION = 0x42_0047,
    LAST_CHANGE_DATE = 0x42_0048,
    LEASE_TIME = 0x42_0049,
    LINK_TYPE = 0x42_004b,
    LINKED_OBJECT_IDENTIFIER = 0x42_004c,
    MAXIMUM_ITEMS = 0x42_004f,
    MAXIMUM_RESPONSE_SIZE = 0x42_0050,
    MESSAGE_EXTENSION = 0x42_0051,
    NAME = 0x42_0053,
    NAME_TYPE = 0x42_0054,
    NAME_VALUE = 0x42_0055,
    OBJECT_TYPE = 0x42_0057,
    OPERATION = 0x42_005c,
    PADDING_METHOD = 0x42_005f,
    PRIVATE_KEY = 0x42_0064,
    PRIVATE_KEY_TEMPLATE_ATTRIBUTE = 0x42_0065,
    PRIVATE_KEY_UNIQUE_IDENTIFIER = 0x42_0066,
    PROTOCOL_VERSION = 0x42_0069,
    PROTOCOL_VERSION_MAJOR = 0x42_006a,
    PROTOCOL_VERSION_MINOR = 0x42_006b,
    PUBLIC_KEY = 0x42_006d,
    PUBLIC_KEY_TEMPLATE_ATTRIBUTE = 0x42_006e,
    PUBLIC_KEY_UNIQUE_IDENTIFIER = 0x42_006f,
    QUERY_FUNCTION = 0x42_0074,
    RECOMMENDED_CURVE = 0x42_0075,
    REQUEST_HEADER = 0x42_0077,
    REQUEST_MESSAGE = 0x42_0078,
    REQUEST_PAYLOAD = 0x42_0079,
    RESPONSE_HEADER = 0x42_007a,
    RESPONSE_MESSAGE = 0x42_007b,
    RESPONSE_PAYLOAD = 0x42_007c,
    RESULT_MESSAGE = 0x42_007d,
    RESULT_REASON = 0x42_007e,
    RESULT_STATUS = 0x42_007f,
    REVOCATION_MESSAGE = 0x42_0080,
    REVOCATION_REASON = 0x42_0081,
    REVOCATION_REASON_CODE = 0x42_0082,
    SECRET_DATA = 0x42_0085,
    SECRET_DATA_TYPE = 0x42_0086,
    STORAGE_STATUS_MASK = 0x42_008e,
    SYMMETRIC_KEY = 0x42_008f,
    TEMPLATE_ATTRIBUTE = 0x42_0091,
    TIME_STAMP = 0x42_0092,
    UNIQUE_BATCH_ITEM_ID = 0x42_0093,
    UNIQUE_IDENTIFIER = 0x42_0094,
    USAGE_LIMITS_COUNT = 0x42_0096,
    USAGE_LIMITS_TOTAL = 0x42_0097,
    USAGE_LIMITS_UNIT = 0x42_0098,
    VENDOR_IDENTIFICATION = 0x42_009d,
    OBJECT_GROUP_MEMBER = 0x42_00ac,
    ALTERNATIVE_NAME_VALUE = 0x42_00c0,
    ALTERNATIVE_NAME_TYPE = 0x42_00c1,
    DATA = 0x42_00c2,
    RANDOM_IV = 0x42_00c5,
    IV_LENGTH = 0x42_00cd,
    TAG_LENGTH = 0x42_00ce,
    COUNTER_LENGTH = 0x42_00d0,
    INITIAL_COUNTER_VALUE = 0x42_00d1,
    OFFSET_ITEMS = 0x42_00d4,
    LOCATED_ITEMS = 0x42_00d5,
    CORRELATION_VALUE = 0x42_00d6,
    INIT_INDICATOR = 0x42_00d7,
    FINAL_INDICATOR = 0x42_00d8,
    RNG_ALGORITHM = 0x42_00da,
    AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA = 0x42_00fe,
    AUTHENTICATED_ENCRYPTION_TAG = 0x42_00ff,
    MASK_GENERATOR_HASHING_ALGORITHM = 0x42_0102,
    P_SOURCE = 0x42_0103,
    CLIENT_CORRELATION_VALUE = 0x42_0105,
}

impl Tag {
    /// The minor version that introduced the tag. Each version appended to the standard's table.
    pub(crate) const fn since(self) -> i32 {
        match self.0 {
            0x42_00a2..=0x42_00b7 => 1,
            0x42_00b8..=0x42_00d3 => 2,
            0x42_00d4..=0x42_00f7 => 3,
            0x42_00f8..=0x42_0124 => 4,
            _ => 0,
        }
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.constant() {
            Some(name) => f.write_str(&name.replace('_', " ").to_lowercase()),
            None => write!(f, "tag {:#08x}", self.0),
        }
    }
}
