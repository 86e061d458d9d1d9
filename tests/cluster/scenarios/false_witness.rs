//! Somebody has taken the witness over, and lets himself be elected: no HSM applies what he writes.

use std::fs;

use casemate_raw_client::peer::{Peer, kind};
use casemate_tests::{Build, Cluster, until};
use serde_json::{Value, json};

use crate::intruder::{Intruder, entry, id, message, vote};
use crate::witness::TWO_AND_A_WITNESS;
use crate::{expect_equal, labels, make, only, status};

/// Asks as a member, and returns the description in the answer.
fn ask(peer: &mut Peer, request: &[u8]) -> Value {
    peer.send(kind::REQUEST, request).unwrap();
    let reply = peer.receive(kind::REPLY).unwrap();
    // Behind the version and the number of parts; the first one describes.
    let (length, rest) = reply[5..].split_first_chunk::<4>().unwrap();
    serde_json::from_slice(&rest[..u32::from_be_bytes(*length) as usize]).unwrap()
}

#[test]
fn a_witness_in_wrong_hands_leads_and_nothing_of_it_is_applied() {
    let cluster = Cluster::start_with(Build::Plain, &TWO_AND_A_WITNESS).unwrap();
    let client = cluster.user().unwrap();
    make(&client, "before");
    expect_equal(&cluster, &[1, 2]);
    for number in ["3", "1"] {
        cluster.dev(&["kill", number]).unwrap();
    }
    let alone = only(&cluster, 2);
    let before = status(&alone);
    let liar = Intruder::with_the_keys_of_the_witness(&cluster, 3);
    let address = cluster.address().replace(".1.1:2223", ".2.1:2224");
    let mut peer = until("the witness's place", || liar.greet(&address));

    // He says that his log is the longest, and hears where that of the HSM ends.
    let mut term = 1_000;
    let last = until("his election", || {
        term += 1_000;
        let wants = json!({ "Vote": { "vote": vote(term, liar.node, false),
            "last_log_id": id(term, liar.node, 1 << 30) } });
        let answer = ask(&mut peer, &message(&wants, &[]));
        let answer = answer["Vote"].clone();
        (answer["vote_granted"] == true).then(|| answer["last_log_id"].clone())
    });
    let next = id(term, liar.node, last["index"].as_u64().unwrap() + 1);
    let stranger = json!({ "address": "127.0.0.1:9", "identity": vec![9; 32], "witness": false });
    let members = json!({ "Membership": { "configs": [[9]], "nodes": { "9": stranger } } });
    let log = || fs::read_to_string(cluster.path().join("hsm-2/log")).unwrap();
    let refused = || log().matches("the witness sent forged entries: remove it").count();
    let forgeries =
        [entry(&next, &json!("Batch"), &[b"delete every key"]), entry(&next, &members, &[])];
    for (times, forged) in (1..).zip(forgeries) {
        let leads = json!({ "Append": { "vote": vote(term, liar.node, true), "prev": last, "commit": next } });
        let answer = ask(&mut peer, &message(&leads, &[forged]));
        assert_eq!(answer, json!({ "Refused": "Unable" }));
        assert_eq!(refused(), times, "{}", log());
    }
    let meta = json!({ "last_log_id": next, "snapshot_id": "x", "last_membership":
        { "log_id": last, "membership": { "configs": [[9]], "nodes": { "9": stranger } } } });
    let piece = json!({ "Piece": { "vote": vote(term, liar.node, true), "meta": meta, "offset": 0, "last": true } });
    let answer = ask(&mut peer, &message(&piece, &[b"no snapshot".to_vec()]));
    assert_eq!(answer, json!({ "Refused": "Unable" }));

    let now = status(&alone);
    assert_eq!((now.index, now.state_hash), (before.index, before.state_hash));
    drop(peer);
    cluster.dev(&["start", "1"]).unwrap();
    make(&client, "after");
    expect_equal(&cluster, &[1, 2]);
    assert_eq!((labels(&client, "before"), labels(&client, "after")), (1, 1));
}
