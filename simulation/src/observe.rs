//! Global observations of all HSMs, which only a simulation can make.

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_cluster::Cluster;
use casemate_protocol::limits;
use casemate_protocol::messages::ObjectReference;

use crate::world::World;

impl World {
    /// Returns the member that reports itself as the leader in the highest term.
    #[must_use]
    pub fn leader(&self) -> Option<(u64, Arc<Cluster>)> {
        let running = self.nodes().into_iter().filter_map(|node| Some((node, self.cluster(node)?)));
        let leading = running.filter_map(|(node, cluster)| {
            let status = cluster.status();
            status.leads.then_some((status.term, node, cluster))
        });
        let newest = leading.max_by_key(|(term, node, _)| (*term, *node));
        newest.map(|(_, node, cluster)| (node, cluster))
    }

    /// Whether the leader has a member as a voter, or as a learner while there are enough voters.
    #[must_use]
    pub fn is_caught_up(&self, node: u64) -> bool {
        let Some((_, leader)) = self.leader() else { return false };
        let members = leader.status().members;
        let voters = members.iter().filter(|one| one.voter).count();
        let hsms = members.iter().filter(|one| !one.member.witness).count();
        let enough = voters >= limits::voters_among(hsms, hsms < members.len());
        let learns = |matched: Option<u64>| enough && matched.is_some_and(|matched| matched > 0);
        members.iter().any(|one| one.node == node && (one.voter || learns(one.matched)))
    }

    /// Returns the node IDs of the members that were not removed.
    #[must_use]
    pub fn members(&self) -> Vec<u64> {
        self.nodes().into_iter().filter(|node| !self.is_removed(*node)).collect()
    }

    /// Returns the node IDs of the HSMs, without the witness.
    #[must_use]
    pub fn hsms(&self) -> Vec<u64> {
        self.nodes().into_iter().filter(|node| self.witness(*node).is_none()).collect()
    }

    /// Whether all members run with the same index and state, the last requested masking key rotation is done, and the
    /// witness has the log.
    #[must_use]
    pub fn has_converged(&self) -> bool {
        let Some((_, leader)) = self.leader() else { return false };
        let applied = leader.status().applied;
        let state = |node| {
            let cluster = self.cluster(node)?;
            if self.witness(node).is_some() {
                return (cluster.status().applied == applied).then_some(None);
            }
            let status = self.server(node)?.status()?;
            let renewed = status.masking_key_version >= self.expected_masking_key();
            renewed.then_some(Some((status.index, status.state_hash)))
        };
        let states: Option<Vec<_>> = self.members().into_iter().map(state).collect();
        let mut states: Vec<_> = states.into_iter().flatten().flatten().collect();
        states.dedup();
        states.len() == 1
    }

    /// Returns an HSM, other than those in `except`, on which a logged-in process can still use a key.
    #[must_use]
    pub fn who_uses(
        &self,
        key: &ObjectReference,
        process: [u8; 16],
        except: &BTreeSet<Vec<u8>>,
    ) -> Option<u64> {
        let counts = |node: &u64| {
            let id = self.machine(*node).map(|machine| machine.this().id.as_bytes().to_vec());
            // A member being removed receives no more writes, and is not reported as unconfirmed.
            id.is_some_and(|id| !except.contains(&id)) && !self.is_leaving(*node)
        };
        let uses = |node: &u64| self.server(*node).is_some_and(|server| server.uses(key, process));
        self.nodes().into_iter().filter(counts).find(uses)
    }

    /// Logs each member's status.
    pub fn note_statuses(&self) {
        for node in self.nodes() {
            let Some(cluster) = self.cluster(node) else {
                self.note(&format!("hsm {node} does not run"));
                continue;
            };
            let status = cluster.status();
            let matched: Vec<_> =
                status.members.iter().map(|one| (one.node, one.voter, one.matched)).collect();
            let (leader, term, last) = (status.leader, status.term, status.last_index);
            let (applied, health) = (status.applied, status.write_health);
            let own = self.server(node).and_then(|server| server.status()).unwrap_or_default();
            let (index, key) = (own.index, own.masking_key_version);
            let hash: Vec<u8> = own.state_hash.into_iter().take(4).collect();
            self.note(&format!(
                "hsm {node}: leader {leader:?} in term {term}, log to {last}, applied to {applied} (state {index}: {hash:x?}, masking key {key}), {health:?}, members {matched:?}"
            ));
        }
    }
}
