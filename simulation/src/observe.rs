//! What somebody sees who looks at all HSMs at once, as only the simulation can.

use std::collections::BTreeSet;
use std::sync::Arc;

use casemate_cluster::Cluster;
use casemate_protocol::limits;
use casemate_protocol::messages::ObjectReference;

use crate::world::World;

impl World {
    /// Returns the one that says that it leads, in the highest term.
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

    /// Whether an HSM has its place, as the leader has it: it votes, or learns because enough others vote.
    #[must_use]
    pub fn has_its_place(&self, node: u64) -> bool {
        let Some((_, leader)) = self.leader() else { return false };
        let members = leader.status().members;
        let voters = members.iter().filter(|one| one.voter).count();
        let hsms = members.iter().filter(|one| !one.member.witness).count();
        let enough = voters >= limits::voters_among(hsms, hsms < members.len());
        let learns = |matched: Option<u64>| enough && matched.is_some_and(|matched| matched > 0);
        members.iter().any(|one| one.node == node && (one.voter || learns(one.matched)))
    }

    /// Returns the numbers of all that were not taken out of the cluster.
    #[must_use]
    pub fn members(&self) -> Vec<u64> {
        self.nodes().into_iter().filter(|node| !self.is_removed(*node)).collect()
    }

    /// Returns the numbers of those that may be asked for anything: all but the witness.
    #[must_use]
    pub fn hsms(&self) -> Vec<u64> {
        self.nodes().into_iter().filter(|node| self.witness(*node).is_none()).collect()
    }

    /// Whether all members run, at one index with one state, by the newest masking key that was wanted; and the witness has their log.
    #[must_use]
    pub fn is_whole(&self) -> bool {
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

    /// Returns an HSM that would use a key for a process that is logged in there, if there is one but for these.
    #[must_use]
    pub fn who_uses(
        &self,
        key: &ObjectReference,
        process: [u8; 16],
        but_for: &BTreeSet<Vec<u8>>,
    ) -> Option<u64> {
        let counts = |node: &u64| {
            let id = self.machine(*node).map(|machine| machine.this().id.as_bytes().to_vec());
            // One that is taken out is told nothing more, and no answer names it.
            id.is_some_and(|id| !but_for.contains(&id)) && !self.is_leaving(*node)
        };
        let uses = |node: &u64| self.server(*node).is_some_and(|server| server.uses(key, process));
        self.nodes().into_iter().filter(counts).find(uses)
    }

    /// Notes how each HSM is.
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
