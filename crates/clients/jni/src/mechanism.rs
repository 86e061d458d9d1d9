//! The counterpart of `Mechanism.java`.

use casemate_sdk::{
    EcdhKdf, Hash, KdfField, Mechanism, MechanismType, Oaep, ParameterForm, Parameters, Refusal,
};

use crate::encoding::Request;
use crate::failure::{Failure, Result};

impl Request<'_> {
    pub(crate) fn mechanism(&mut self) -> Result<Mechanism> {
        let number = self.number()?;
        let kind = MechanismType::from_number(number).ok_or(Refusal::MechanismInvalid(number))?;
        let parameters = if self.flag()? { self.parameters(kind)? } else { Parameters::None };
        Ok(Mechanism::new(kind, parameters))
    }

    fn parameters(&mut self, kind: MechanismType) -> Result<Parameters> {
        let invalid = Refusal::MechanismParameterInvalid(kind.number());
        Ok(match kind.row().parameter {
            ParameterForm::Iv => Parameters::Iv(self.bytes()?.into()),
            ParameterForm::Counter => {
                Parameters::Counter { bits: 128, block: self.bytes()?.try_into().or(Err(invalid))? }
            }
            ParameterForm::Gcm => Parameters::Gcm {
                iv: self.bytes()?.into(),
                aad: self.bytes()?.into(),
                tag_bits: self.number()?,
            },
            ParameterForm::Oaep => Parameters::Oaep(self.oaep()?),
            ParameterForm::RsaAes => Parameters::RsaAes { aes_bits: 256, oaep: self.oaep()? },
            ParameterForm::Pss => {
                Parameters::Pss { hash: self.hash()?, mgf: self.hash()?, salt_len: self.number()? }
            }
            ParameterForm::Eddsa => {
                Parameters::Eddsa { prehash: self.flag()?, context: self.bytes()?.into() }
            }
            ParameterForm::Ecdh => Parameters::Ecdh {
                kdf: if self.flag()? { EcdhKdf::X963(self.hash()?) } else { EcdhKdf::None },
                shared_data: self.bytes()?.into(),
                public_key: self.bytes()?.into(),
            },
            ParameterForm::CounterKdf => Parameters::CounterKdf {
                prf: MechanismType::AesCmac,
                fields: vec![
                    KdfField::Bytes(self.bytes()?.into()),
                    KdfField::Counter { bits: self.number()?, little_endian: false },
                    KdfField::Bytes(self.bytes()?.into()),
                ],
            },
            _ => return Err(invalid.into()),
        })
    }

    fn oaep(&mut self) -> Result<Oaep> {
        Ok(Oaep { hash: self.hash()?, mgf: self.hash()?, label: self.bytes()?.into() })
    }

    fn hash(&mut self) -> Result<Hash> {
        u32::try_from(self.number()?)
            .ok()
            .and_then(Hash::from_number)
            .ok_or_else(Failure::malformed)
    }
}
