//! An attacker with the witness's keys wins an election. No HSM applies the entries that they forge.

use std::fs;

use casemate_raw_client::peer::{Peer, kind};
use casemate_tests::{Build, Cluster, until};
use serde_json::{Value, json};

use crate::scenarios::stolen_identity::{StolenIdentity, entry, id, message, vote};
use crate::scenarios::witness::TWO_AND_A_WITNESS;
use crate::scenarios::{client_for, count_labeled, generate_key, status, wait_for_convergence};

/// Sends a peer request, and returns the JSON header of the reply.
fn ask(peer: &mut Peer, request: &[u8]) -> Value {
    peer.send(kind::REQUEST, request).unwrap();
    let reply = peer.receive(kind::REPLY).unwrap();
    // The header is the first part, after the version and the number of parts.
    let (length, rest) = reply[5..].split_first_chunk::<4>().unwrap();
    serde_json::from_slice(&rest[..u32::from_be_bytes(*length) as usize]).unwrap()
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn entries_forged_by_an_elected_witness_are_not_applied() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    generate_key(&client, "before");
    wait_for_convergence(&cluster, &[1, 2]);
    for number in ["3", "1"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    let survivor = client_for(&cluster, 2);
    let before = status(&survivor);
    let attacker = StolenIdentity::of_witness(&cluster, 3);
    let address = cluster.address().replace(".1.1:2223", ".2.1:2224");
    let mut peer = until("the HSM accepts the witness's identity", || attacker.handshake(&address));

    // The attacker claims the longest log, and learns the HSM's last log id from its vote.
    let mut term = 1_000;
    let last = until("the attacker is elected", || {
        term += 1_000;
        let request = json!({ "Vote": { "vote": vote(term, attacker.node, false),
            "last_log_id": id(term, attacker.node, 1 << 30) } });
        let answer = ask(&mut peer, &message(&request, &[]));
        let answer = answer["Vote"].clone();
        (answer["vote_granted"] == true).then(|| answer["last_log_id"].clone())
    });
    let next = id(term, attacker.node, last["index"].as_u64().unwrap() + 1);
    let outsider = json!({ "address": "127.0.0.1:9", "identity": vec![9; 32], "witness": false });
    let members = json!({ "Membership": { "configs": [[9]], "nodes": { "9": outsider } } });
    let log = || fs::read_to_string(cluster.path().join("hsm-2/log")).unwrap();
    let refused = || log().matches("the witness sent forged entries: remove it").count();
    let forgeries =
        [entry(&next, &json!("Batch"), &[b"delete every key"]), entry(&next, &members, &[])];
    for (times, forged) in (1..).zip(forgeries) {
        let append = json!({ "Append": { "vote": vote(term, attacker.node, true), "prev": last, "commit": next } });
        let answer = ask(&mut peer, &message(&append, &[forged]));
        assert_eq!(answer, json!({ "Refused": "Unable" }));
        assert_eq!(refused(), times, "{}", log());
    }
    let meta = json!({ "last_log_id": next, "snapshot_id": "x", "last_membership":
        { "log_id": last, "membership": { "configs": [[9]], "nodes": { "9": outsider } } } });
    let piece = json!({ "Piece": { "vote": vote(term, attacker.node, true), "meta": meta, "offset": 0, "last": true } });
    let answer = ask(&mut peer, &message(&piece, &[b"no snapshot".to_vec()]));
    assert_eq!(answer, json!({ "Refused": "Unable" }));

    let now = status(&survivor);
    assert_eq!((now.index, now.state_hash), (before.index, before.state_hash));
    drop(peer);
    cluster.dev(&["start", "1"]).unwrap();
    generate_key(&client, "after");
    wait_for_convergence(&cluster, &[1, 2]);
    assert_eq!((count_labeled(&client, "before"), count_labeled(&client, "after")), (1, 1));
}
