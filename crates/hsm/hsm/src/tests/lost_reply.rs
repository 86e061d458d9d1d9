//! An HSM crashes after its write is committed but before it replies. A retry on another HSM gets the same reply, never
//! a mix of both attempts' results.

use casemate_protocol::messages::{
    Answer, Ask, DeriveKey, GenerateKey, GenerateKeyPair, GetAttributes, MadeObject, MechanismUse,
    ObjectAndTemplate, ObjectReference, Operation, UnwrapKey, Verify,
};
use casemate_protocol::{Attribute, AttributeType, Curve, Error, Mechanism, Role, Template};

use super::Bench;
use super::one_hsm::{Begun, Connection, Hsm, describe, expect_done, expect_error};
use crate::limits;
use crate::runtime::outcome::Proposal;
use crate::state::features::NEWEST;

/// Whether the surviving HSM has applied the write when the retry arrives.
const APPLIED_BEFORE_RETRY: [bool; 2] = [false, true];

struct Fixture {
    crashing: Hsm,
    survivor: Hsm,
    user: Connection,
    sequence: u64,
}

fn mechanism(mechanism: Mechanism) -> Option<MechanismUse> {
    Some(MechanismUse { mechanism: mechanism.number(), parameter: None })
}

fn template(flags: &[(AttributeType, bool)]) -> Template {
    let attributes = flags.iter().map(|&(flag, value)| Attribute::flag(flag, value)).collect();
    Template { attributes }
}

fn object(made: Option<MadeObject>) -> Option<ObjectReference> {
    made.unwrap().object
}

fn made(answer: Answer) -> Option<ObjectReference> {
    match answer {
        Answer::Made(made) => made.object,
        answer => panic!("{}", describe(&answer)),
    }
}

impl Fixture {
    fn new(level: u32) -> Self {
        let mut crashing = Hsm::active();
        crashing.applier.state.level = level;
        crashing.applier.publish();
        let survivor = crashing.restart(true);
        let user = crashing.log_in("app", Role::CryptoUser);
        Self { crashing, survivor, user, sequence: 1_000 }
    }

    fn commit(&mut self, entry: Vec<u8>) -> Vec<u8> {
        self.crashing.commit(entry.clone());
        self.survivor.commit(entry)
    }

    fn finish(&mut self, proposal: Proposal) -> Answer {
        let applied = self.commit(proposal.entry);
        (proposal.finish)(Ok(&applied)).reply.answer.unwrap()
    }

    /// Sends a request to the surviving HSM, under the previous sequence number.
    fn ask_again(&mut self, ask: Ask) -> Answer {
        match self.user.begin_as(&self.survivor, self.sequence, ask) {
            Begun::Answered(answered) => answered.reply.answer.unwrap(),
            Begun::Proposed(proposal) => self.finish(proposal),
        }
    }

    fn ask(&mut self, ask: Ask) -> Answer {
        self.sequence += 1;
        self.ask_again(ask)
    }

    /// Sends a request to the crashing HSM, and retries it on the survivor.
    fn ask_both(&mut self, ask: Ask, applied_before_retry: bool) -> Answer {
        self.sequence += 1;
        let lost = self.user.begin_as(&self.crashing, self.sequence, ask.clone());
        let Begun::Proposed(lost) = lost else { panic!("the request was not proposed") };
        if applied_before_retry {
            self.commit(lost.entry);
            return self.ask_again(ask);
        }
        let second = self.user.begin_as(&self.survivor, self.sequence, ask);
        let Begun::Proposed(second) = second else { panic!("the retry was not proposed") };
        self.commit(lost.entry);
        self.finish(second)
    }

    fn value(&mut self, object: Option<ObjectReference>) -> Vec<u8> {
        let attributes = vec![AttributeType::Value.number()];
        let answer = self.ask(Ask::GetAttributes(GetAttributes { object, attributes }));
        let Answer::Attributes(mut found) = answer else { panic!("{}", describe(&answer)) };
        found.attributes.remove(0).value
    }

    fn sign(&mut self, key: Option<ObjectReference>, by: Mechanism) -> (Operation, Answer) {
        let data = vec![7; 32].into();
        let operation = Operation { key, mechanism: mechanism(by), data, ..Operation::default() };
        let answer = self.ask(Ask::Sign(operation.clone()));
        (operation, answer)
    }
}

#[test]
fn retried_key_pair_has_matching_halves() {
    let token = |value| template(&[(AttributeType::Token, value)]);
    for (level, applied_before_retry) in
        [0, NEWEST].into_iter().flat_map(|level| APPLIED_BEFORE_RETRY.map(|it| (level, it)))
    {
        for public_is_token in [false, true] {
            let mut fixture = Fixture::new(level);
            let curve = Attribute::new(AttributeType::EcParams, Curve::P256.ec_params());
            let ask = Ask::GenerateKeyPair(GenerateKeyPair {
                mechanism: mechanism(Mechanism::EcKeyPairGen),
                public: Some(token(public_is_token).with(curve)),
                private: Some(token(!public_is_token)),
            });
            let pair = match fixture.ask_both(ask, applied_before_retry) {
                Answer::PairMade(pair) => pair,
                // At level 0 the log holds only one half, and an error is better than a mismatched pair.
                answer if level == 0 => {
                    expect_error(answer, Error::RequestTooOld);
                    continue;
                }
                answer => panic!("{}", describe(&answer)),
            };
            let (operation, signed) = fixture.sign(object(pair.private), Mechanism::Ecdsa);
            let Answer::Data(signed) = signed else { panic!("{}", describe(&signed)) };
            let operation = Some(Operation { key: object(pair.public), ..operation });
            let verify = Verify { operation, signature: signed.data };
            expect_done(fixture.ask(Ask::Verify(verify)));
        }
    }
}

/// A half that is too large for the retry window is lost, and the retry fails.
#[test]
fn retry_fails_if_half_of_the_reply_was_lost() {
    for (bytes, kept) in [(1_000, true), (limits::REST_BYTES_MAX, false)] {
        let mut fixture = Fixture::new(NEWEST);
        let public = Template::default()
            .with(Attribute::new(AttributeType::EcParams, Curve::P256.ec_params()))
            .with(Attribute::new(AttributeType::Subject, vec![0x30; bytes]));
        let ask = Ask::GenerateKeyPair(GenerateKeyPair {
            mechanism: mechanism(Mechanism::EcKeyPairGen),
            public: Some(public),
            private: Some(template(&[(AttributeType::Token, true)])),
        });
        for applied_before_retry in APPLIED_BEFORE_RETRY {
            match fixture.ask_both(ask.clone(), applied_before_retry) {
                Answer::PairMade(_) if kept => {}
                answer => expect_error(answer, Error::RequestTooOld),
            }
        }
    }
}

#[test]
fn retried_encapsulation_has_a_matching_ciphertext_and_key() {
    let open = [
        (AttributeType::Token, true),
        (AttributeType::Sensitive, false),
        (AttributeType::Extractable, true),
    ];
    for (level, applied_before_retry) in
        [0, NEWEST].into_iter().flat_map(|level| APPLIED_BEFORE_RETRY.map(|it| (level, it)))
    {
        let mut fixture = Fixture::new(level);
        let set = Attribute::number(AttributeType::ParameterSet, 2);
        let pair = fixture.ask(Ask::GenerateKeyPair(GenerateKeyPair {
            mechanism: mechanism(Mechanism::MlKemKeyPairGen),
            public: Some(template(&[]).with(set)),
            private: Some(template(&[])),
        }));
        let Answer::PairMade(pair) = pair else { panic!("{}", describe(&pair)) };
        let ask = Ask::Encapsulate(DeriveKey {
            base_key: object(pair.public),
            mechanism: mechanism(Mechanism::MlKem),
            template: Some(template(&open)),
        });
        let encapsulated = match fixture.ask_both(ask, applied_before_retry) {
            Answer::Encapsulated(encapsulated) => encapsulated,
            answer if level == 0 => {
                expect_error(answer, Error::RequestTooOld);
                continue;
            }
            answer => panic!("{}", describe(&answer)),
        };
        let other_side = fixture.ask(Ask::Decapsulate(UnwrapKey {
            unwrapping_key: object(pair.private),
            mechanism: mechanism(Mechanism::MlKem),
            wrapped: encapsulated.ciphertext,
            template: Some(template(&open)),
        }));
        let (here, there) = (object(encapsulated.made), made(other_side));
        assert_eq!(fixture.value(here), fixture.value(there));
    }
}

/// The change revokes the old blob, so the retry must return the new one.
#[test]
fn retried_session_key_change_returns_a_usable_key() {
    for (level, applied_before_retry) in
        [0, NEWEST].into_iter().flat_map(|level| APPLIED_BEFORE_RETRY.map(|it| (level, it)))
    {
        let mut fixture = Fixture::new(level);
        let flags = [(AttributeType::Sensitive, true), (AttributeType::Sign, true)];
        let length = Attribute::number(AttributeType::ValueLen, 32);
        let key = made(fixture.ask(Ask::GenerateKey(GenerateKey {
            mechanism: mechanism(Mechanism::AesKeyGen),
            template: Some(template(&flags).with(length)),
        })));
        let label = Attribute::new(AttributeType::Label, b"new".to_vec());
        let change = ObjectAndTemplate { object: key, template: Some(template(&[]).with(label)) };
        let key = match fixture.ask_both(Ask::SetAttributes(change), applied_before_retry) {
            Answer::Made(made) => made.object,
            answer if level == 0 => {
                expect_error(answer, Error::RequestTooOld);
                continue;
            }
            answer => panic!("{}", describe(&answer)),
        };
        let (_, signed) = fixture.sign(key, Mechanism::AesCmac);
        assert!(matches!(signed, Answer::Data(_)), "{}", describe(&signed));
    }
}

/// Two threads modify one key. The second write conflicts with the first, and succeeds on retry.
#[test]
fn conflicting_write_succeeds_on_retry() {
    let mut fixture = Fixture::new(NEWEST);
    let key = made(
        fixture.ask(Ask::GenerateKey(GenerateKey {
            mechanism: mechanism(Mechanism::AesKeyGen),
            template: Some(
                template(&[(AttributeType::Token, true)])
                    .with(Attribute::number(AttributeType::ValueLen, 32)),
            ),
        })),
    );
    let change = |flag| {
        let template = Some(template(&[(flag, false)]));
        Ask::SetAttributes(ObjectAndTemplate { object: key.clone(), template })
    };
    let first = fixture.user.begin_as(&fixture.crashing, 2_000, change(AttributeType::Encrypt));
    let Begun::Proposed(first) = first else { panic!("the request was not proposed") };
    fixture.sequence = 2_001;
    let second = fixture.user.begin_as(&fixture.survivor, 2_001, change(AttributeType::Decrypt));
    let Begun::Proposed(second) = second else { panic!("the request was not proposed") };
    expect_done(fixture.finish(first));
    let conflicting = second.entry.clone();
    expect_error(fixture.finish(second), Error::Busy(0));
    expect_done(fixture.ask_again(change(AttributeType::Decrypt)));
    // Replaying the conflicting command has no effect.
    let before = Bench::effective_hash_of(&fixture.survivor.applier);
    fixture.commit(conflicting);
    assert_eq!(Bench::effective_hash_of(&fixture.survivor.applier), before);
}
