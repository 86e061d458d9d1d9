//! Background load: threads that sign and threads that generate keys, none of which may see an error.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use casemate_client::Client;
use casemate_protocol::Role;
use casemate_tests::{Cluster, USER_PASSWORD, until};

use crate::scenarios::{client_for, count_labeled, generate_key, sign, wait_for_convergence};

const THREADS: usize = 4;

/// A thread's result: the labels of its keys, and its slowest call.
type ThreadResult = (Vec<String>, Duration);

/// The running threads.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    /// The number of keys generated so far.
    count: Arc<AtomicUsize>,
    threads: Vec<JoinHandle<ThreadResult>>,
}

impl Load {
    /// The threads share one client of all HSMs. Half of them sign, and half generate keys.
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let client = Arc::new(cluster.user().unwrap());
        let key = generate_key(&client, "signing");
        let signature = sign(&client, &key);
        let thread = |thread: usize| {
            let (stop, client) = (Arc::clone(&stop), Arc::clone(&client));
            let count = Arc::clone(&count);
            let (key, signature) = (key.clone(), signature.clone());
            std::thread::spawn(move || {
                let (mut generated, mut longest) = (Vec::new(), Duration::ZERO);
                while !stop.load(Ordering::SeqCst) {
                    let start = Instant::now();
                    if thread.is_multiple_of(2) {
                        assert_eq!(sign(&client, &key), signature);
                    } else {
                        let label = format!("key-{thread}-{}", generated.len());
                        generate_key(&client, &label);
                        generated.push(label);
                        count.fetch_add(1, Ordering::SeqCst);
                    }
                    longest = longest.max(start.elapsed());
                }
                (generated, longest)
            })
        };
        Self { threads: (0..THREADS).map(thread).collect(), stop, count }
    }

    /// Waits until 60 more keys have been generated.
    pub(crate) fn wait_for_progress(&self) {
        let (start, before) = (Instant::now(), self.count.load(Ordering::SeqCst));
        while self.count.load(Ordering::SeqCst) < before + 60 {
            assert!(start.elapsed() < Duration::from_secs(60), "key generation has stalled");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Stops the load, checks that HSMs 1 to 3 have every key, and returns the duration of the slowest call.
    pub(crate) fn finish(self, cluster: &Cluster) -> Duration {
        self.finish_on(cluster, &[1, 2, 3])
    }

    /// Like [`Load::finish`], for the given HSMs.
    pub(crate) fn finish_on(self, cluster: &Cluster, hsms: &[u8]) -> Duration {
        until("100 keys", || (self.count.load(Ordering::SeqCst) > 100).then_some(()));
        self.stop.store(true, Ordering::SeqCst);
        let results: Vec<ThreadResult> =
            self.threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        wait_for_convergence(cluster, hsms);
        let generated: Vec<&String> =
            results.iter().flat_map(|(generated, _longest)| generated).collect();
        for number in hsms {
            let client: Client = client_for(cluster, *number);
            client.log_in("app", USER_PASSWORD, Some(Role::CryptoUser)).unwrap();
            for label in &generated {
                assert_eq!(count_labeled(&client, label), 1, "{label} on HSM {number}");
            }
        }
        let longest = results.iter().map(|(_generated, longest)| *longest).max().unwrap();
        println!("{} keys generated, the longest call took {longest:?}", generated.len());
        longest
    }
}
