//! The counterpart of `Request.java` and `Reply.java`. A number is 8 bytes, big-endian; a byte
//! string or list follows its length. A reply starts with 0, or with 1, a code and a message.

use casemate_sdk::{Attributes, Ciphertext, Object};
use zeroize::Zeroizing;

use crate::failure::{Failure, Result};

/// The arguments that are still unread.
pub(crate) struct Request<'a>(pub(crate) &'a [u8]);

impl<'a> Request<'a> {
    pub(crate) fn number(&mut self) -> Result<u64> {
        let (number, rest) = self.0.split_first_chunk().ok_or_else(Failure::malformed)?;
        self.0 = rest;
        Ok(u64::from_be_bytes(*number))
    }

    pub(crate) fn flag(&mut self) -> Result<bool> {
        Ok(self.number()? != 0)
    }

    pub(crate) fn length(&mut self) -> Result<usize> {
        Ok(usize::try_from(self.number()?).unwrap_or(usize::MAX))
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.length()?;
        self.0.split_off(..length).ok_or_else(Failure::malformed)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str> {
        str::from_utf8(self.bytes()?).ok().ok_or_else(Failure::malformed)
    }

    pub(crate) fn object(&mut self) -> Result<Object> {
        Ok(Object::from_bytes(self.bytes()?)?)
    }

    pub(crate) fn attributes(&mut self) -> Result<Attributes> {
        let mut attributes = Attributes::new();
        for _ in 0..self.number()? {
            attributes.push_encoded(self.number()?, self.bytes()?.to_vec());
        }
        Ok(attributes)
    }
}

pub(crate) struct Reply(Zeroizing<Vec<u8>>);

impl Reply {
    pub(crate) fn success() -> Self {
        Self(Vec::with_capacity(128).into()).number(0)
    }

    pub(crate) fn failure(failure: &Failure) -> Self {
        let reply = Self(Zeroizing::default()).number(1);
        reply.number(failure.code.into()).bytes(failure.message.as_bytes())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn number(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// A secret must come last: growing the buffer afterwards would leave a copy behind.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        let mut reply = self.number(bytes.len() as u64);
        reply.0.extend_from_slice(bytes);
        reply
    }

    pub(crate) fn ciphertext(self, ciphertext: &Ciphertext) -> Self {
        self.bytes(&ciphertext.data).bytes(ciphertext.iv.as_deref().unwrap_or_default())
    }

    pub(crate) fn object(self, object: &Object, attributes: &Attributes) -> Self {
        let reply = self
            .number(object.reference().unwrap_or(0))
            .bytes(&object.to_bytes())
            .number(attributes.iter().len() as u64);
        attributes.iter().fold(reply, |reply, (number, value)| reply.number(number).bytes(value))
    }
}
