//! Reading, changing, copying and destroying objects.

use casemate_protocol::limits;
use casemate_protocol::messages::{Answer, Ask, AttributeAnswer, GetAttributes, ObjectAndTemplate};

use super::new_object;
use crate::{
    AttributeType, Attributes, Buffer, Client, Error, KeyInfo, Object, ObjectClass, Refusal, Result,
};

/// Objects and their attributes.
impl Client {
    /// Reads attributes, omitting absent and sensitive ones. An empty list reads all.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`].
    pub fn attributes(&self, object: &Object, wanted: &[AttributeType]) -> Result<Attributes> {
        let numbers: Vec<_> = wanted.iter().map(|attribute| attribute.number()).collect();
        let mut attributes = Attributes::new();
        for answer in self.read_attributes(object, &numbers)? {
            if answer.error.is_none() {
                attributes.push_encoded(answer.number, answer.value);
            }
        }
        Ok(attributes)
    }

    /// Reads the encoded value of one attribute.
    ///
    /// # Errors
    /// [`Refusal::AttributeSensitive`], or [`Refusal::AttributeTypeInvalid`] if it is absent.
    pub fn attribute(&self, object: &Object, attribute: AttributeType) -> Result<Buffer> {
        let value = self.attribute_values(object, &[attribute.number()])?.pop();
        Ok(value.ok_or(Error::UnexpectedReply)??)
    }

    /// Reads attributes by `CKA_*` number, with one result for each, like `C_GetAttributeValue`.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`].
    pub fn attribute_values(
        &self,
        object: &Object,
        numbers: &[u64],
    ) -> Result<Vec<Result<Buffer, Refusal>>> {
        let mut values = Vec::with_capacity(numbers.len());
        for batch in numbers.chunks(limits::TEMPLATE_ENTRIES_MAX) {
            let answers = self.read_attributes(object, batch)?;
            values.extend(answers.into_iter().map(|answer| match answer.error {
                Some(error) => Err(error.into()),
                None => Ok(answer.value.into()),
            }));
        }
        if values.len() == numbers.len() { Ok(values) } else { Err(Error::UnexpectedReply) }
    }

    fn read_attributes(&self, object: &Object, numbers: &[u64]) -> Result<Vec<AttributeAnswer>> {
        if let Some(known) = object.session_attributes().filter(|_| !numbers.is_empty())
            && let Some(answers) = numbers.iter().map(|&it| local_answer(known, it)).collect()
        {
            return Ok(answers);
        }
        let request = GetAttributes { object: Some(object.to_wire()), attributes: numbers.into() };
        let Answer::Attributes(found) = self.call(Ask::GetAttributes(request))? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(found.attributes)
    }

    /// Returns the DER `SubjectPublicKeyInfo` of an RSA, EC, Ed25519 or ML-DSA key.
    ///
    /// # Errors
    /// [`Refusal::AttributeTypeInvalid`] for other keys.
    pub fn public_key_der(&self, key: &Object) -> Result<Buffer> {
        self.attribute(key, AttributeType::PublicKeyInfo)
    }

    /// Reads the type, size and usage attributes of a key.
    ///
    /// # Errors
    /// [`Refusal::KeyHandleInvalid`] if there is no such key.
    pub fn key_info(&self, key: &Object) -> Result<KeyInfo> {
        let info = match key.session_attributes() {
            Some(attributes) => KeyInfo::of(attributes),
            None => KeyInfo::of(&self.key_attributes(key, &KeyInfo::attribute_types())?),
        };
        Ok(info.ok_or(Refusal::KeyHandleInvalid)?)
    }

    pub(crate) fn key_attributes(
        &self,
        key: &Object,
        wanted: &[AttributeType],
    ) -> Result<Attributes> {
        match self.attributes(key, wanted) {
            Err(Error::Refused(Refusal::ObjectNotFound)) => Err(Refusal::KeyHandleInvalid.into()),
            outcome => outcome,
        }
    }

    /// Returns a handle that is pinned to the token object that has this reference now.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`].
    pub fn pin(&self, reference: u64) -> Result<Object> {
        let object = Some(Object::from_reference(reference).to_wire());
        let request = GetAttributes { object, attributes: vec![AttributeType::Label.number()] };
        let Answer::Attributes(answer) = self.call(Ask::GetAttributes(request))? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(Object::with_fingerprint(reference, answer.fingerprint))
    }

    /// Changes attributes. A session object is sealed again, which invalidates its earlier clones.
    ///
    /// # Errors
    /// [`Refusal::AttributeReadOnly`], or [`Refusal::ActionProhibited`] if it is not modifiable.
    pub fn set_attributes(&self, object: &mut Object, attributes: Attributes) -> Result<()> {
        let answer = self.call(Ask::SetAttributes(with_template(object, attributes)))?;
        if object.reference().is_none() {
            *object = new_object(answer)?;
        }
        Ok(())
    }

    /// Copies an object with changed attributes, for example to store a session key.
    ///
    /// # Errors
    /// [`Refusal::AttributeReadOnly`], or [`Refusal::ActionProhibited`] if it is not copyable.
    pub fn copy_object(&self, object: &Object, attributes: Attributes) -> Result<Object> {
        let copy = new_object(self.call(Ask::CopyObject(with_template(object, attributes)))?)?;
        self.note_copy(object, &copy)?;
        Ok(copy)
    }

    /// Destroys an object on every HSM. For a session object, dropping its handles is enough, unless a copy may have
    /// been stolen: this call makes its handles fail at once, and a stolen copy within a second.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`], or [`Refusal::ActionProhibited`] if it is not destroyable.
    pub fn destroy(&self, object: &Object) -> Result<()> {
        Ok(self.transport.destroy(object.to_wire())?)
    }

    /// Returns the stored size of an object in bytes.
    ///
    /// # Errors
    /// [`Refusal::ObjectNotFound`].
    pub fn object_size(&self, object: &Object) -> Result<u64> {
        let Answer::Number(size) = self.call(Ask::ObjectSize(object.to_wire()))? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(size)
    }
}

fn with_template(object: &Object, attributes: Attributes) -> ObjectAndTemplate {
    ObjectAndTemplate { object: Some(object.to_wire()), template: Some(attributes.into_wire()) }
}

/// Whether only an HSM can answer: for key material, and for a public key that is computed from it.
pub(super) fn needs_key_material(class: ObjectClass, attribute: AttributeType) -> bool {
    match (class, attribute) {
        (ObjectClass::PrivateKey, AttributeType::EcPoint | AttributeType::PublicKeyInfo) => true,
        _ => attribute.is_key_material(class) && attribute.row().classes.contains(class),
    }
}

/// Answers from a session object's handle, unless that takes an HSM.
fn local_answer(known: &Attributes, number: u64) -> Option<AttributeAnswer> {
    if let Some((_, value)) = known.iter().find(|entry| entry.0 == number) {
        return Some(AttributeAnswer { number, value: value.to_vec(), error: None });
    }
    let class = known.object_class()?;
    if AttributeType::from_number(number).is_some_and(|it| needs_key_material(class, it)) {
        return None;
    }
    let error = Some(Refusal::AttributeTypeInvalid(number).into());
    Some(AttributeAnswer { number, value: Vec::new(), error })
}
