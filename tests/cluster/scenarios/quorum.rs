//! Dual control with real daemons: one admin cannot reach a key, tokens outlast the leader, and one approval opens a key or replaces an HSM.

use casemate_crypto::ec;
use casemate_sdk::admin::{Admin, AdminError, KeyChange, UserKeysChange};
use casemate_sdk::quorum::{Quorum, Service, Token, TokenRequest};
use casemate_sdk::{
    Attributes, Client, Config, Credentials, KeySpec, MechanismType, Object, Refusal, Role,
};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster};

use crate::scenarios::members::{name, of_zone, successor};
use crate::scenarios::{client_for, leader, wait_for_convergence};

const PASSWORD: &str = "an approver's password";

/// A logged-in user who has registered an approval key.
struct Approver {
    credentials: Credentials,
    client: Client,
    key: ec::PrivateKey,
}

impl Approver {
    fn create(admin: &Admin, name: &str, role: Role) -> Self {
        admin.create_user(name, role, PASSWORD).unwrap();
        let credentials = Credentials::new(name, PASSWORD).with_role(role);
        let client = Client::new(admin.config().clone());
        client.login(&credentials).unwrap();
        let key = ec::PrivateKey::generate(ec::Curve::P256).unwrap();
        let approver = Self { credentials, client, key };
        let proof = signed(
            approver.client.quorum(),
            &TokenRequest::new(Service::Registration),
            &[&approver],
        );
        let spki = approver.key.public_key().unwrap().to_spki().unwrap();
        let quorum = KeyChange::Register(&spki);
        let change = UserKeysChange { quorum, proof: Some(&proof), ..UserKeysChange::default() };
        approver.admin().change_user_keys(name, role, change).unwrap();
        approver
    }

    fn sign(&self, token: &mut Token) {
        token.sign(self.credentials.user(), self.key.to_pkcs8().unwrap().expose()).unwrap();
    }

    fn admin(&self) -> Admin {
        self.client.admin(self.credentials.clone())
    }
}

fn signed(quorum: Quorum<'_>, request: &TokenRequest, approvers: &[&Approver]) -> Token {
    let mut token = quorum.generate_token(request).unwrap();
    approvers.iter().for_each(|approver| approver.sign(&mut token));
    token
}

fn refusal<T>(result: Result<T, AdminError>) -> Option<Refusal> {
    result.err().and_then(|error| error.refusal())
}

/// Tries what an admin could do to get the use of `owner`'s key.
fn try_alone(mallory: &Approver, key: &Object) {
    let admin = mallory.admin();
    let remove_factor = UserKeysChange {
        mfa: KeyChange::Remove,
        password: Some("a known password"),
        ..Default::default()
    };
    let routes: [&dyn Fn() -> Option<Refusal>; 5] = [
        &|| refusal(admin.change_password("owner", Role::CryptoUser, "a known password")),
        &|| refusal(admin.change_user_keys("owner", Role::CryptoUser, remove_factor)),
        &|| refusal(admin.change_password("trent", Role::Admin, "a known password")),
        &|| refusal(admin.create_user("accomplice", Role::Admin, "a known password")),
        &|| refusal(admin.quorum().set_value(Service::User, 1)),
    ];
    for route in routes {
        let (refused, needed) = admin.quorum().attempt(&[], route);
        assert_eq!(refused, Some(Refusal::QuorumRequired));
        let mut token = signed(admin.quorum(), &needed.unwrap(), &[mallory]);
        assert_eq!(
            admin.with_approval(&[token.clone()], route),
            Some(Refusal::ApprovalsMissing(2))
        );
        token.sign("trent", mallory.key.to_pkcs8().unwrap().expose()).unwrap();
        assert_eq!(admin.with_approval(&[token], route), Some(Refusal::ApprovalInvalid(2)));
    }
    let signing = mallory.client.sign(key, MechanismType::Sha256Hmac, b"data");
    assert_eq!(signing.unwrap_err().refusal(), Some(Refusal::RoleRefused));
    let as_owner =
        Admin::log_in(admin.config().clone(), Credentials::new("owner", "a known password"));
    assert_eq!(refusal(as_owner), Some(Refusal::PasswordIncorrect));
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn one_admin_cannot_reach_a_key_and_tokens_survive_the_leader() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let config = Config::load(&cluster.config_path()).unwrap();
    let first =
        Admin::log_in(config, Credentials::new("admin", ADMIN_PASSWORD).with_role(Role::Admin))
            .unwrap();
    let [mallory, trent] =
        ["mallory", "trent"].map(|name| Approver::create(&first, name, Role::Admin));
    let [owner, colleague] =
        ["owner", "colleague"].map(|name| Approver::create(&first, name, Role::CryptoUser));
    let generate = |attributes: Attributes| -> Object {
        let spec = KeySpec::GenericSecret { bytes: 32 };
        owner.client.generate_key(spec, attributes.token(true)).unwrap().into()
    };
    let key = generate(Attributes::new());
    let guarded = generate(Attributes::new().shared_with(&["colleague"]).use_quorum(2));
    first.quorum().set_value(Service::User, 2).unwrap();
    try_alone(&mallory, &key);

    let admin = mallory.admin();
    let for_user = [signed(admin.quorum(), &TokenRequest::new(Service::User), &[&mallory, &trent])];
    let request = TokenRequest::new(Service::KeyUsage).for_key(&guarded);
    let for_key = [signed(colleague.client.quorum(), &request, &[&owner, &colleague])];
    let lost = leader(&cluster);
    cluster.dev(&["kill", &lost.to_string()]).unwrap();

    let sign = || colleague.client.sign(&guarded, MechanismType::Sha256Hmac, b"data");
    assert_eq!(sign().unwrap_err().refusal(), Some(Refusal::QuorumRequired));
    assert_eq!(colleague.client.with_approval(&for_key, sign).unwrap().len(), 32);
    let replayed = colleague.client.with_approval(&for_key, sign).unwrap_err();
    assert_eq!(replayed.refusal(), Some(Refusal::QuorumTokenUsed));
    let create = |name| {
        admin.with_approval(&for_user, || admin.create_user(name, Role::CryptoUser, PASSWORD))
    };
    create("approved").unwrap();
    assert_eq!(refusal(create("replayed")), Some(Refusal::QuorumTokenUsed));

    cluster.dev(&["start", &lost.to_string()]).unwrap();
    wait_for_convergence(&cluster, &[1, 2, 3]);

    a_handle_of_another_object_with_the_same_number_is_refused(&owner, &guarded);
    an_opening_is_counted_across_the_hsms(&cluster, &guarded, [&owner, &colleague]);
    one_approval_replaces_an_hsm(&mut cluster, [&mallory, &trent]);
}

/// An application holds such a handle after the cluster was rolled back.
fn a_handle_of_another_object_with_the_same_number_is_refused(owner: &Approver, key: &Object) {
    let stale = Object::with_fingerprint(key.reference().unwrap(), !key.fingerprint().unwrap());
    let (quorum, admin) = (owner.client.quorum(), owner.admin());
    let is_missing = |key| {
        let refusals = [
            refusal(quorum.generate_token(&TokenRequest::new(Service::KeyUsage).for_key(key))),
            refusal(quorum.open_key(key, "colleague", 1, 1)),
            refusal(quorum.close_key(key)),
            refusal(admin.export_key(key, &admin)),
            owner.client.share(key, "nobody").unwrap_err().refusal(),
        ];
        refusals.map(|it| matches!(it, Some(Refusal::KeyHandleInvalid | Refusal::ObjectNotFound)))
    };
    assert_eq!([is_missing(&stale), is_missing(key)], [[true; 5], [false; 5]]);
}

fn an_opening_is_counted_across_the_hsms(cluster: &Cluster, key: &Object, users: [&Approver; 2]) {
    let [owner, colleague] = users;
    let clients = [1, 2, 3].map(|number| {
        let client = Client::new(client_for(cluster, number).config().clone());
        client.login(&colleague.credentials).unwrap();
        client
    });
    let quorum = owner.client.quorum();
    let open = || quorum.open_key(key, "colleague", 20, 10);
    let token = signed(quorum, &quorum.attempt(&[], open).1.unwrap(), &users);
    owner.client.with_approval(&[token], open).unwrap();
    let sign_until_refused = |client: &Client| {
        let refusal = |_| client.sign(key, MechanismType::Sha256Hmac, b"data").err();
        let (signatures, error) =
            (0..=20).find_map(|count| Some((count, refusal(count)?))).unwrap();
        assert_eq!(error.refusal(), Some(Refusal::QuorumRequired));
        signatures
    };
    let signatures: u32 = std::thread::scope(|scope| {
        let twice = clients.iter().chain(&clients);
        let threads: Vec<_> = twice.map(|it| scope.spawn(|| sign_until_refused(it))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!((signatures, quorum.openings().unwrap()), (20, Vec::new()));
}

fn one_approval_replaces_an_hsm(cluster: &mut Cluster, approvers: [&Approver; 2]) {
    cluster.become_admin();
    let cluster = &*cluster;
    let old = name(&of_zone(&client_for(cluster, 1), 3));
    let path_of = |name: &str| cluster.path().join(name).display().to_string();
    cluster.dev(&["kill", "3"]).unwrap();
    std::fs::remove_dir_all(path_of("hsm-3/data")).unwrap();
    std::thread::scope(|scope| {
        let starting = scope.spawn(|| cluster.dev(&["start", "3"]));
        let new = successor(cluster, 3, &old);
        let (key, certificate) = (path_of("customerCA.key"), path_of("customerCA.crt"));
        let file = path_of("token.json");
        let replace = |option| {
            let hsms = ["cluster", "replace-hsm", "--hsm", &old, "--by", &new, option, &file];
            let authorization = ["--customer-key", &key, "--customer-cert", &certificate];
            cluster.casemate(&[&hsms[..], &authorization[..]].concat())
        };
        replace("--request-approval").unwrap_err();
        let mut token = Token::read(file.as_ref()).unwrap();
        assert!(token.statement().command.starts_with(&format!("replace-hsm {old} by {new}")));
        approvers.iter().for_each(|approver| approver.sign(&mut token));
        token.write(file.as_ref()).unwrap();
        assert!(replace("--approval").unwrap().contains(&format!("{new} replaced {old}")));
        starting.join().unwrap().unwrap();
    });
    wait_for_convergence(cluster, &[1, 2, 3]);
}
