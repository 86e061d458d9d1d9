//! Tests that a deferred revocation reaches every HSM within a simulated second, although its client says no more.
//!
//! The client's connections stay logged in, so they stand for a thief who has its ticket and its session keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use casemate_cluster::runtime;
use casemate_protocol::messages::{
    Answer, Ask, Empty, FollowUp, GenerateKey, MechanismUse, ObjectReference,
};
use casemate_protocol::{Attribute, AttributeType, Mechanism, Template};

use crate::application::Application;
use crate::customer::Customer;
use crate::disk::End;
use crate::network::FIRST_APPLICATION;
use crate::random::Random;
use crate::seed::{end, finish, make};
use crate::world::World;

const BOUND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(20);

/// A client that is logged in to three idle HSMs, and has one key.
struct Scene {
    world: World,
    application: Application,
    key: ObjectReference,
    leader: u64,
    followers: [u64; 2],
}

impl Scene {
    async fn new(world: World, is_token_key: bool) -> Self {
        let user = Some(World::crypto_user());
        let mut application = Application::new(&world, FIRST_APPLICATION, user, world.random());
        let flags = [AttributeType::Sign, AttributeType::Sensitive];
        let template = Template { attributes: flags.map(|it| Attribute::flag(it, true)).into() }
            .with(Attribute::flag(AttributeType::Token, is_token_key))
            .with(Attribute::number(AttributeType::ValueLen, 32));
        let mechanism = MechanismUse { mechanism: Mechanism::AesKeyGen.number(), parameter: None };
        let generate = GenerateKey { mechanism: Some(mechanism), template: Some(template) };
        let made = application.call(Ask::GenerateKey(generate)).await.unwrap();
        let Answer::Made(made) = made else { panic!("no key") };

        // The client connects to the other HSMs, and their loops slow down.
        for _ in 0..30 {
            application.call(Ask::Ping(Empty {})).await.unwrap();
            world.simulation.sleep(STEP * 5).await;
        }

        let (leader, _) = world.leader().unwrap();
        let followers = Vec::from_iter(world.hsms().into_iter().filter(|node| *node != leader));
        let followers = followers.try_into().unwrap();
        let scene = Self { world, application, key: made.object.unwrap(), leader, followers };
        assert_eq!(scene.users().len(), 3);
        scene
    }

    /// Returns the running HSMs on which the thief can use the key.
    fn users(&self) -> BTreeSet<u64> {
        let process = self.application.instance();
        let uses =
            |node: &u64| self.world.server(*node).is_some_and(|it| it.uses(&self.key, process));
        self.world.hsms().into_iter().filter(uses).collect()
    }

    async fn ask(&self, node: u64, ask: Ask) -> Answer {
        self.application.ask_only(usize::try_from(node).unwrap(), ask).await.unwrap()
    }

    async fn discard(&self, node: u64) {
        let answer = self.ask(node, Ask::DiscardObject(self.key.clone())).await;
        assert!(answer == Answer::Number(FollowUp::Copy as u64));
    }

    async fn expect_revoked_in_time(&self) {
        self.world.simulation.sleep(BOUND).await;
        assert_eq!(self.users(), BTreeSet::new());
    }
}

fn play<F: Future<Output = ()> + Send + 'static>(is_token_key: bool, story: fn(Scene) -> F) {
    let customer = Arc::new(Customer::new().unwrap());
    for seed in 1..=2 {
        let world = World::new(Arc::clone(&customer), &mut Random::new(seed)).with_default_limits();
        let _entered = runtime::enter(Arc::new(world.simulation.clone()));
        make(&world, (3, false), None);

        let it = world.clone();
        finish(&world, "the story", async move { story(Scene::new(it, is_token_key).await).await });
        assert_eq!(world.violation(), None, "seed {seed}: {}", world.log());
        end(&world);
    }
}

#[test]
fn a_discarded_key_ends_within_a_second_although_the_first_hsm_crashes() {
    play(false, |scene| async move {
        let [first, second] = scene.followers;
        scene.discard(first).await;
        scene.world.crash(first, End::Kill);
        scene.discard(second).await;
        scene.expect_revoked_in_time().await;
    });
}

#[test]
fn a_discarded_key_ends_within_a_second_of_an_election() {
    play(false, |scene| async move {
        scene.discard(scene.leader).await;
        scene.world.crash(scene.leader, End::Kill);
        scene.discard(scene.followers[0]).await;

        while scene.world.leader().is_none() {
            scene.world.simulation.sleep(STEP).await;
        }
        scene.expect_revoked_in_time().await;
    });
}

#[test]
fn a_partitioned_hsm_commits_its_revocation_when_it_is_back() {
    play(false, |scene| async move {
        let [alone, other] = scene.followers;
        for peer in [scene.leader, other] {
            scene.world.network.cut(alone, peer);
            scene.world.network.cut(peer, alone);
        }
        scene.discard(alone).await;
        scene.world.simulation.sleep(BOUND * 15).await;
        assert_eq!(scene.users(), BTreeSet::from([scene.leader, other]));

        scene.world.network.heal();
        while !scene.world.server(alone).unwrap().reader().contact().is_held() {
            scene.world.simulation.sleep(STEP).await;
        }
        scene.expect_revoked_in_time().await;
    });
}

#[test]
fn a_suspended_login_ends_within_a_second() {
    play(true, |scene| async move {
        scene.ask(scene.followers[0], Ask::SuspendLogIn(Empty {})).await;
        assert_eq!(scene.users().len(), 2);
        scene.expect_revoked_in_time().await;
    });
}
