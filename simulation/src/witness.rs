//! The witness's process, and the check that it gets no secret.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use casemate_cluster::StartMode;
use casemate_cluster::daemon::{WitnessExit, WitnessPeers, send_keepalives};
use casemate_cluster::disk::Disk as _;
use casemate_cluster::runtime::Scheduler as _;
use casemate_hsm::Witness;
use casemate_protocol::messages::{Joining, Seat};
use prost::Message as _;

use crate::application::Application;
use crate::customer::of_usual_length;
use crate::disk::End;
use crate::founding::{Result, describe};
use crate::machine::this_hsm;
use crate::network::OPERATOR;
use crate::peers::Links;
use crate::world::{Kind, World};

/// A match of this many bytes with an HSM's secrets cannot be chance.
const KEY_BYTES: usize = 32;
/// How often the witness checks whether it must exit.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl World {
    /// Adds and starts a witness, and waits until it has caught up or is removed.
    ///
    /// # Errors
    /// A description of the failure.
    pub async fn add_witness(&self) -> Result<()> {
        let mut random = self.random();
        let this = this_hsm(self.next_machine(), &mut random);
        let mut witness = Witness::new().map_err(describe)?;
        let request = of_usual_length(|| witness.request(&this), |request| request.signature.len());
        let mut admin = Application::new(self, OPERATOR, Some(Self::admin()), random.split());
        let given = self.ask_to_join(&request.map_err(describe)?, &mut admin).await?;
        let Joining::Seat(seat) = given else {
            return Err("a witness is given more than its place".to_owned());
        };
        let node = seat.node;
        witness.set_seat(seat).map_err(describe)?;
        self.add(node, Kind::Witness(Arc::new(witness)));
        self.note(&format!("hsm {node} is admitted, as the witness"));
        self.start(node, StartMode::Joining);
        self.wait_until_caught_up(node).await;
        Ok(())
    }

    /// Starts the witness's process.
    pub(crate) fn run_witness(&self, node: u64, witness: &Witness) {
        let peers = Arc::new(WitnessPeers::new(witness.seat().cloned().unwrap_or_default()));
        let Some(links) = Links::new(self, node, witness.identity(), Arc::clone(&peers)) else {
            return;
        };
        self.start_process(node, None);
        let world = self.clone();
        let living = async move {
            let (replica, mode) = (casemate_cluster::Witness::default(), StartMode::Joining);
            let Some(cluster) = world.open(node, replica, mode, links.transport()).await else {
                return;
            };
            links.serve(&world, node, &cluster);
            let known = Arc::clone(&peers);
            cluster.spawn(send_keepalives(move || known.others(), links.transport()));
            world.note(&format!("hsm {node} runs, as the witness"));
            loop {
                world.simulation.sleep(CHECK_INTERVAL).await;
                match peers.exit() {
                    Some(WitnessExit::DiskFailed) => return world.crash(node, End::Kill),
                    Some(WitnessExit::Fenced(fault)) => return world.exit_fenced(node, fault),
                    None => {}
                }
            }
        };
        self.simulation.spawn(node, Box::pin(living));
    }

    /// Returns the witness's node ID, if there is one.
    #[must_use]
    pub fn seated_witness(&self) -> Option<u64> {
        self.members().into_iter().find(|node| self.witness(*node).is_some())
    }

    /// Checks that no HSM secret is on a witness's disk or in its admission, and that no HSM advertises it to clients.
    pub(crate) fn check_witnesses(&self) {
        let nodes = self.nodes();
        let machines = nodes.iter().filter_map(|node| self.machine(*node));
        let secrets: Vec<_> = machines.map(|machine| machine.secrets()).collect();
        let secret = secrets.iter().flat_map(|secrets| secrets.expose().windows(KEY_BYTES));
        let secret: BTreeSet<&[u8]> = secret.collect();
        for node in nodes {
            let Some(witness) = self.witness(node) else { continue };
            let mut files = vec![witness.seat().map(Seat::encode_to_vec).unwrap_or_default()];
            if let Some(disk) = self.disk(node) {
                let names = disk.list().unwrap_or_default();
                files.extend(names.iter().filter_map(|name| disk.read(name).ok()));
            }
            if files.iter().flat_map(|file| file.windows(KEY_BYTES)).any(|it| secret.contains(it)) {
                self.violated(format!("the witness {node} has a secret of an HSM"));
            }
            let id = witness.id();
            let names_it = |server: Arc<crate::server::Server>| {
                server.named_to_applications().iter().any(|hsm| hsm == id.as_bytes())
            };
            if self.nodes().into_iter().filter_map(|node| self.server(node)).any(names_it) {
                self.violated(format!("applications are told to ask the witness {node}"));
            }
        }
    }
}
