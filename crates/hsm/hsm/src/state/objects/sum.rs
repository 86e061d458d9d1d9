//! An incrementally maintained checksum of all objects, so that the state hash need not scan a million of them.
//!
//! It is the sum of their digests in four 64-bit lanes. It detects accidental divergence, not a malicious HSM: the
//! log's hash chain does that. Outsiders see it only through an HMAC under a cluster key.

use casemate_crypto::digest;
use casemate_protocol::canonical::Writer;

use super::object::Object;

/// An order-independent checksum of a set of objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum([u64; 4]);

impl Sum {
    pub(crate) fn add(&mut self, object: &Object) {
        self.change(object, u64::wrapping_add);
    }

    pub(crate) fn subtract(&mut self, object: &Object) {
        self.change(object, u64::wrapping_sub);
    }

    fn change(&mut self, object: &Object, change: fn(u64, u64) -> u64) {
        let number = object.number().0.to_be_bytes();
        let digest = digest::sha256(&[&number, &[u8::from(object.is_sealed())], object.bytes()]);
        let (parts, _) = digest.as_chunks::<8>();
        for (sum, part) in self.0.iter_mut().zip(parts) {
            *sum = change(*sum, u64::from_be_bytes(*part));
        }
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        for part in self.0 {
            writer.u64(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use casemate_protocol::identity::{Generation, ObjectId, ObjectNumber, UserId};
    use casemate_protocol::{AttributeType, ObjectClass};

    use super::*;
    use crate::state::objects::flags::Flags;
    use crate::state::objects::form::Form;
    use crate::state::objects::object::Header;
    use crate::state::objects::object::Origin;

    fn object(number: u64, label: &str) -> Object {
        let header = Header {
            id: ObjectId::from_bytes([1; 16]),
            generation: Generation(1),
            class: ObjectClass::Data,
            key_type: None,
            size: 0,
            owner: UserId::from_bytes([2; 16]),
            shared_with: Vec::new(),
            log_in: None,
            origin: Origin::Created,
            flags: Flags::default(),
            attributes: vec![(AttributeType::Label, label.into())],
        };
        Object::new(ObjectNumber(number), false, header.encode(Form::Short)).unwrap()
    }

    #[test]
    fn sum_depends_on_contents_and_not_on_history() {
        let sum = |objects: &[&Object]| {
            let mut sum = Sum::default();
            objects.iter().for_each(|object| sum.add(object));
            sum
        };
        let (one, other, changed) = (object(1, "one"), object(2, "two"), object(1, "other"));
        assert_eq!(sum(&[&one, &other]), sum(&[&other, &one]));
        assert_ne!(sum(&[&one, &other]), sum(&[&changed, &other]));
        assert_ne!(sum(&[&one]), sum(&[&object(2, "one")]));
        let mut less = sum(&[&one, &other, &changed]);
        less.subtract(&changed);
        less.subtract(&other);
        assert_eq!(less, sum(&[&one]));
    }
}
