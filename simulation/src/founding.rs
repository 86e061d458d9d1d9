//! Creates, restores and resizes a simulated cluster, with the requests that admins and new HSMs send.

use std::time::Duration;

use casemate_cluster::StartMode;
use casemate_hsm::{Joiner, Settings, Time};
use casemate_protocol::Error;
use casemate_protocol::messages::{
    Activate, Answer, Ask, CreateUser, Empty, JoinAnswer, JoinRequest, Joining, RemoveHsm,
};
use prost::Message as _;

use crate::application::{Application, NoAnswer};
use crate::backup::empty_module;
use crate::customer::of_usual_length;
use crate::machine::{Ids, Machine, this_hsm, with_bugs};
use crate::membership::first_member;
use crate::network::{APPLICATIONS, OPERATOR};
use crate::scheduler::WORLD;
use crate::wire::Asked;
use crate::world::{Kind, World};

/// Makes logins cheap.
const PASSWORD_ROUNDS: u32 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const ATTEMPT: Duration = Duration::from_secs(1);

pub(crate) type Result<T> = std::result::Result<T, String>;

pub(crate) fn describe(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl World {
    /// Creates, initializes and activates a one-HSM cluster with its two users.
    ///
    /// # Errors
    /// A description of the failure.
    pub async fn found(&self) -> Result<()> {
        let mut random = self.random();
        let this = this_hsm(self.next_machine(), &mut random);
        let settings = Settings {
            dev: true,
            activation_open: true,
            password_rounds: PASSWORD_ROUNDS,
            ..Settings::default()
        };
        let ids = Ids::new(random.split());
        let now = Time(self.simulation.date_ms(WORLD).0);
        let (secrets, entry) =
            casemate_hsm::create(&settings, &this, &ids, now).map_err(describe)?;
        let (node, member) = (secrets.node(), first_member(&secrets).map_err(describe)?);
        self.add(node, Kind::Hsm(Machine::new(this, &secrets, Vec::new())));
        self.start(node, StartMode::Genesis { entry, member });
        while self.cluster(node).is_none() {
            self.simulation.sleep(POLL_INTERVAL).await;
        }
        let mut operator = Application::new(self, OPERATOR, None, random.split());
        let Answer::Csr(csr) = ask(&mut operator, Ask::Csr(Empty {})).await? else {
            return Err("no certificate request".to_owned());
        };
        let initialize = self.customer().initialize(&csr.csr).map_err(describe)?;
        ask(&mut operator, Ask::Initialize(initialize)).await?;
        let password = Self::admin().password;
        ask(&mut operator, Ask::Activate(Activate { password, ..Activate::default() })).await?;
        let mut admin = Application::new(self, OPERATOR, Some(Self::admin()), random.split());
        let user = Self::crypto_user();
        let (role, password) = (user.role.number(), user.password);
        ask(&mut admin, Ask::CreateUser(CreateUser { user: user.name, role, password })).await?;
        let hello = admin.hello().await.map_err(|cause| format!("{cause:?}"))?;
        let naming = self.customer().name_recipient(&hello, self.seconds()).map_err(describe)?;
        ask(&mut admin, Ask::NameRecipients(naming)).await?;
        Ok(())
    }

    /// Restores a backup as a one-HSM cluster.
    ///
    /// # Errors
    /// A description of the failure.
    pub async fn restore(&self, records: &[Vec<u8>]) -> Result<()> {
        let mut random = self.random();
        let this = this_hsm(self.next_machine(), &mut random);
        let (module, identity) = empty_module(&this, &random.split())?;
        let restored = self.customer().restore((&module, &identity), records)?;
        let node = restored.secrets().node();
        let member = first_member(restored.secrets()).map_err(describe)?;
        self.add(node, Kind::Hsm(Machine::new(this, restored.secrets(), Vec::new())));
        let (ids, now) = (Ids::new(random), Time(self.simulation.date_ms(WORLD).0));
        let (reader, applier, entry) = casemate_hsm::start_restored(restored, Box::new(ids), now);
        self.run_hsm(node, (reader, with_bugs(applier)), StartMode::Restored { entry, member });
        while self.cluster(node).is_none() {
            self.simulation.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the true time, in seconds since 1970.
    fn seconds(&self) -> u64 {
        self.simulation.date_ms(WORLD).0 / 1_000
    }

    /// Adds and starts an HSM, and waits until it has caught up or is removed.
    ///
    /// # Errors
    /// A description of the failure.
    pub async fn add_hsm(&self) -> Result<()> {
        let mut random = self.random();
        let this = this_hsm(self.next_machine(), &mut random);
        let joiner = Joiner::new(this.clone()).map_err(describe)?;
        let request = of_usual_length(|| joiner.request(), |request| request.signature.len());
        let request = request.map_err(describe)?;
        let mut admin = Application::new(self, OPERATOR, Some(Self::admin()), random.split());
        let Joining::Handover(handover) = self.ask_to_join(&request, &mut admin).await? else {
            return Err("an HSM is admitted without the cluster's secrets".to_owned());
        };
        let (secrets, members) = joiner.take(&handover).map_err(describe)?;
        let node = secrets.node();
        self.add(node, Kind::Hsm(Machine::new(this, &secrets, members)));
        self.note(&format!("hsm {node} is admitted"));
        self.start(node, StartMode::Joining);
        self.wait_until_caught_up(node).await;
        Ok(())
    }

    /// Waits until a new member is in Raft's membership, or is removed.
    pub(crate) async fn wait_until_caught_up(&self, node: u64) {
        while !self.is_caught_up(node) && !self.is_removed(node) {
            self.simulation.sleep(POLL_INTERVAL).await;
        }
    }

    /// Removes an HSM or the witness.
    ///
    /// # Errors
    /// A description of the failure.
    pub async fn remove_member(&self, node: u64) -> Result<()> {
        let Some(hsm) = self.id(node) else { return Ok(()) };
        self.leaves(node);
        // Its machine may be gone when the removal is acknowledged.
        let (masking_key, is_witness) = (self.masking_key(), self.witness(node).is_some());
        let hsm = hsm.as_bytes().to_vec();
        let mut admin = Application::new(self, OPERATOR, Some(Self::admin()), self.random());
        loop {
            match admin.call(Ask::RemoveHsm(RemoveHsm { hsm: hsm.clone() })).await {
                Ok(_) | Err(NoAnswer::Refused(Error::HsmNotFound)) => break,
                Err(NoAnswer::Unknown) => {}
                Err(NoAnswer::Refused(error)) => return Err(describe(error)),
            }
        }
        self.removed(node);
        // A witness never had the masking key.
        if !is_witness {
            self.expect_masking_key_after(masking_key);
        }
        Ok(())
    }

    /// Sends the join request to each member in turn, approving it when asked, until it is granted.
    pub(crate) async fn ask_to_join(
        &self,
        request: &JoinRequest,
        admin: &mut Application,
    ) -> Result<Joining> {
        let asked = Asked::Join(&request.encode_to_vec()).encode();
        loop {
            for node in self.nodes() {
                let to = (node, APPLICATIONS);
                let answer = self.network.ask(OPERATOR, to, asked.clone(), ATTEMPT).await;
                let answer =
                    answer.ok().and_then(|answer| JoinAnswer::decode(answer.as_slice()).ok());
                match answer.and_then(|answer| answer.joining) {
                    Some(Joining::Refused(error)) => return Err(describe(Error::from(error))),
                    Some(Joining::Pending(_)) => self.admit(request, admin).await?,
                    Some(Joining::Challenge(_) | Joining::HostChallenge(_)) | None => {}
                    Some(given @ (Joining::Handover(_) | Joining::Seat(_))) => return Ok(given),
                }
                self.simulation.sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn admit(&self, request: &JoinRequest, admin: &mut Application) -> Result<()> {
        let Ok(hello) = admin.hello().await else { return Ok(()) };
        let admission = self.customer().admit(&hello, request.clone(), self.seconds());
        let admission = admission.map_err(describe)?;
        match admin.call(Ask::AddHsm(admission)).await {
            // An earlier attempt, or the join policy, may have admitted it.
            Ok(_) | Err(NoAnswer::Unknown | NoAnswer::Refused(Error::HsmKnown)) => Ok(()),
            Err(NoAnswer::Refused(error)) => Err(describe(error)),
        }
    }
}

async fn ask(application: &mut Application, ask: Ask) -> Result<Answer> {
    application.call(ask).await.map_err(|cause| format!("{cause:?}"))
}
