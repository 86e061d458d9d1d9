//! AWS CloudHSM's attribute defaults, which the `cloudhsm` profile adds to templates.

use casemate_protocol::Template;

use crate::{AttributeType, Attributes, Client, Object, ObjectClass, Profile, Result, cloudhsm};

/// How a new object comes into being.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Generated(ObjectClass),
    Imported,
    Unwrapped(&'a Object),
    Derived(&'a Object),
}

impl Client {
    /// Completes a caller's template. What the caller or the parent key's template sets is kept.
    pub(super) fn template(&self, mut given: Attributes, origin: Origin<'_>) -> Result<Template> {
        if self.profile() != Profile::CloudHsm {
            return Ok(given.into_wire());
        }
        given = cloudhsm::to_standard_form(given);
        let stated = given.object_class().unwrap_or(ObjectClass::SecretKey);
        let (class, imposed) = match origin {
            Origin::Generated(class) => (class, Attributes::new()),
            Origin::Imported => (stated, Attributes::new()),
            Origin::Unwrapped(key) => (stated, self.imposed(key, AttributeType::UnwrapTemplate)?),
            Origin::Derived(key) => (stated, self.imposed(key, AttributeType::DeriveTemplate)?),
        };
        let signs = matches!(origin, Origin::Generated(ObjectClass::SecretKey));
        let defaults: &[_] = match class {
            ObjectClass::Data => &[],
            ObjectClass::Certificate => &[(AttributeType::Copyable, false)],
            ObjectClass::SecretKey | ObjectClass::PrivateKey | ObjectClass::PublicKey => &[
                (AttributeType::Private, true),
                (AttributeType::Extractable, true),
                (AttributeType::Encrypt, false),
                (AttributeType::Decrypt, false),
                (AttributeType::Derive, false),
                (AttributeType::Sign, signs),
                (AttributeType::Verify, signs),
            ],
        };
        for &(attribute, value) in defaults {
            if attribute.row().classes.contains(class) && imposed.bytes(attribute).is_none() {
                given = given.or_bytes(attribute, [u8::from(value)]);
            }
        }
        Ok(given.into_wire())
    }

    fn imposed(&self, parent: &Object, template: AttributeType) -> Result<Attributes> {
        let attributes = self.key_attributes(parent, &[template])?;
        Attributes::from_bytes(attributes.bytes(template).unwrap_or_default())
    }
}
