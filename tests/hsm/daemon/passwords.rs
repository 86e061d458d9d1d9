//! Password hashing has its own threads, so a login does not queue behind key generation.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use casemate_client::{Client, Config};
use casemate_protocol::messages::{Answer, Ask, GenerateKeyPair, MechanismUse};
use casemate_protocol::{Attribute, AttributeType, Mechanism, Role, Template};
use casemate_tests::{Build, Cluster, USER_PASSWORD};

const KEYS: usize = 8;

fn rsa_3072() -> Ask {
    let number = Mechanism::RsaPkcsKeyPairGen.number();
    let bits = Attribute::number(AttributeType::ModulusBits, 3_072);
    Ask::GenerateKeyPair(GenerateKeyPair {
        mechanism: Some(MechanismUse { mechanism: number, parameter: None }),
        public: Some(Template::default().with(bits)),
        private: Some(Template::default()),
    })
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn login_does_not_wait_for_key_generation() {
    let cluster = Cluster::start(Build::Plain).unwrap();
    // The keys queue behind each other, and on a busy machine outlast the default deadline.
    let config = Config::load(&cluster.config_path()).unwrap();
    let client = Client::new(Config { deadline: Duration::from_secs(300), ..config });
    client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
    let (started, generated) = (AtomicUsize::new(0), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for _ in 0..KEYS {
            scope.spawn(|| {
                started.fetch_add(1, Ordering::SeqCst);
                assert!(matches!(client.call(rsa_3072()).unwrap(), Answer::PairMade(_)));
                generated.fetch_add(1, Ordering::SeqCst);
            });
        }
        while started.load(Ordering::SeqCst) < KEYS {
            std::thread::yield_now();
        }
        drop(cluster.user().unwrap());
        let before = generated.load(Ordering::SeqCst);
        assert!(before < KEYS / 2, "{before} of {KEYS} keys were generated before the login");
    });
}
