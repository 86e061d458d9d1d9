//! Clients that call again as soon as they have a reply, and HSMs that serve one request at a time, on a simulated clock.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

use crate::core::{Call, Hsms, Kind, Next};

const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

const NEAR: Duration = micros(50);
const FAR: Duration = micros(2_000);
const P256: Duration = micros(40);
const RSA_2048: Duration = micros(1_000);
const RSA_4096: Duration = micros(6_000);

struct Site {
    now: Instant,
    clients: Vec<Hsms>,
    threads: usize,
    work: Duration,
}

impl Site {
    fn new(clients: u32, threads: usize, work: Duration) -> Self {
        let now = Instant::now();
        let client = |spread| {
            let hsms = Hsms::new(spread, now + micros(7_001) * spread);
            (0..3).for_each(|hsm| hsms.mark_ready(hsm, now));
            hsms
        };
        Self { now, clients: (0..clients).map(client).collect(), threads, work }
    }

    /// Returns how many calls each HSM answered in ten seconds.
    fn run(&mut self, round_trips: [Duration; 3]) -> [u32; 3] {
        let (start, end) = (self.now, self.now + Duration::from_secs(10));
        let (mut answered, mut free) = ([0; 3], [start; 3]);
        let mut calls: Vec<Option<(Call<'_>, usize)>> =
            (0..self.clients.len() * self.threads).map(|_| None).collect();
        let mut replies: BinaryHeap<_> = (0..calls.len()).map(|it| Reverse((start, it))).collect();
        while let Some(Reverse((now, thread))) = replies.pop().filter(|it| it.0.0 < end) {
            if let Some((mut call, hsm)) = calls[thread].take() {
                call.answered(hsm, now);
                answered[hsm] += 1;
            }
            let mut call =
                Call::using_key(&self.clients[thread / self.threads], Kind::Read, now, end);
            let Next::Ask(hsm) = call.next(now) else { panic!() };
            free[hsm] = free[hsm].max(now + round_trips[hsm] / 2) + self.work;
            replies.push(Reverse((free[hsm] + round_trips[hsm] / 2, thread)));
            calls[thread] = Some((call, hsm));
        }
        self.now = end;
        answered
    }

    /// Makes one call in each `interval`, and returns how many each HSM answered.
    fn run_paced(
        &mut self,
        interval: Duration,
        seconds: u64,
        round_trips: [Duration; 3],
    ) -> [u32; 3] {
        let (mut answered, end) = ([0; 3], self.now + Duration::from_secs(seconds));
        while self.now < end {
            let mut call = Call::using_key(&self.clients[0], Kind::Read, self.now, end);
            let Next::Ask(hsm) = call.next(self.now) else { panic!() };
            let latency = round_trips[hsm] + self.work;
            call.answered(hsm, self.now + latency);
            answered[hsm] += 1;
            self.now += interval.max(latency);
        }
        answered
    }

    /// The calls that one caller, or one HSM, can complete in ten seconds if each takes this long.
    fn most(each: Duration) -> f64 {
        10.0 / each.as_secs_f64()
    }
}

fn total(answered: [u32; 3]) -> f64 {
    answered.iter().sum::<u32>().into()
}

#[test]
fn one_caller_keeps_the_rate_of_the_near_hsm() {
    for (work, far) in [(P256, FAR), (RSA_2048, FAR), (RSA_4096, FAR), (P256, micros(40_000))] {
        let answered = Site::new(1, 1, work).run([far, NEAR, far]);
        assert!(total(answered) > 0.95 * Site::most(NEAR + work), "{work:?} {answered:?}");
    }
}

#[test]
fn threads_that_do_not_saturate_the_near_hsm_stay_there() {
    let answered = Site::new(1, 8, micros(10)).run([FAR, micros(200), FAR]);
    assert!(total(answered) > 0.95 * 8.0 * Site::most(micros(210)), "{answered:?}");
}

#[test]
fn near_hsms_share_one_caller() {
    let [first, far, last] = Site::new(1, 1, P256).run([NEAR, FAR, NEAR * 3]);
    assert!(far < last / 100 && last > first / 3, "{first} {far} {last}");
}

#[test]
fn a_saturated_near_hsm_spills_to_distant_ones() {
    for (clients, threads) in [(1, 32), (24, 1), (6, 4)] {
        for round_trips in [[NEAR; 3], [NEAR, FAR, FAR]] {
            let mut site = Site::new(clients, threads, RSA_2048);
            // In the second run, even the quickest recent replies have waited in a queue.
            for answered in [round_trips; 2].map(|it| site.run(it)) {
                let case = format!("{clients} × {threads}, {round_trips:?}: {answered:?}");
                assert!(total(answered) > 2.7 * Site::most(RSA_2048), "{case}");
            }
        }
    }
}

#[test]
fn an_hsm_that_only_seemed_distant_is_used_again() {
    let mut site = Site::new(1, 1, P256);
    let [_, before, _] = site.run([micros(700), micros(5_000), FAR]);
    let [first, after, _] = site.run([micros(700), NEAR, FAR]);
    assert!(before < 20 && after > 10 * first, "{before} {after} {first}");
}

#[test]
fn a_distant_hsm_takes_over_at_once() {
    let mut site = Site::new(1, 1, P256);
    site.run([NEAR, FAR, FAR * 10]);
    site.clients[0].mark_suspect(0, site.now);
    let answered = site.run([NEAR, FAR, FAR * 10]);
    assert!(answered[0] == 0 && total(answered) > 0.95 * Site::most(FAR + P256), "{answered:?}");
}

#[test]
fn an_hsm_that_becomes_slower_loses_its_calls_within_15_seconds() {
    for interval in [10, 50, 200, 1_000].map(Duration::from_millis) {
        for (others, seconds_before) in [NEAR, FAR].into_iter().cycle().zip(20..38) {
            let (mut site, slowed) = (Site::new(1, 1, P256), [others, micros(40_000), others]);
            site.run_paced(interval, seconds_before, [others, NEAR, others]);
            site.run_paced(interval, 15, slowed);
            let answered = site.run_paced(interval, 10, slowed);
            let case = format!("{interval:?} {others:?} {seconds_before}: {answered:?}");
            assert!(f64::from(answered[1]) < 0.1 * total(answered), "{case}");
        }
    }
}

#[test]
fn a_slowed_hsm_costs_little_time_and_is_used_again_once_it_recovers() {
    let (mut site, slowed) = (Site::new(1, 1, RSA_2048), [NEAR, micros(40_000), NEAR]);
    let [before, _, slow, _, after] =
        [[NEAR; 3], slowed, slowed, [NEAR; 3], [NEAR; 3]].map(|it| site.run(it));
    assert!(total(slow) > 0.95 * total(before), "{before:?} {slow:?}");
    assert!(f64::from(after[1]) > 0.3 * total(after), "{after:?}");
}

#[test]
fn a_search_leaves_a_distant_hsm_once_it_is_measured_and_still_fails_over_to_it() {
    let mut site = Site::new(1, 1, P256);
    let asked = |site: &Site, last| {
        let end = site.now + Duration::from_secs(1);
        Call::new(&site.clients[0], Kind::Read, Some(last), end).next(site.now)
    };
    assert_eq!([0, 1, 2].map(|last| asked(&site, last)), [0, 1, 2].map(Next::Ask));

    site.run([FAR, NEAR, FAR]);
    assert_eq!([0, 1, 2].map(|last| asked(&site, last)), [Next::Ask(1); 3]);

    site.clients[0].failed(1, site.now);
    assert_eq!(asked(&site, 2), Next::Ask(2));
}
