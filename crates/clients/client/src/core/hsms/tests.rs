use super::*;

fn three(now: Instant) -> Hsms {
    let hsms = Hsms::new(0, now);
    (0..3).for_each(|hsm| hsms.mark_ready(hsm, now));
    hsms
}

#[test]
fn one_thread_keeps_its_hsm_and_many_threads_spread() {
    let hsms = three(Instant::now());
    for _ in 0..AFFINITY_QUEUE_MAX {
        assert_eq!(hsms.choose(Some(1), 0, false, hsms.start), Some(1));
        hsms.request_started(1);
    }
    // 30 threads that all used the second HSM: the others get enough to stay busy.
    for _ in AFFINITY_QUEUE_MAX..30 {
        let chosen = hsms.choose(Some(1), 0, false, hsms.start).unwrap();
        hsms.request_started(chosen);
    }
    let waiting: Vec<u32> = (0..3).map(|hsm| hsms.waiting(hsm)).collect();
    assert_eq!(waiting, [7, 17, 6]);
    // With more workers, they take more.
    (0..3).for_each(|hsm| hsms.set_workers(hsm, 16));
    for _ in 30..48 {
        let chosen = hsms.choose(Some(1), 0, false, hsms.start).unwrap();
        hsms.request_started(chosen);
    }
    let waiting: Vec<u32> = (0..3).map(|hsm| hsms.waiting(hsm)).collect();
    assert_eq!(waiting, [16, 17, 15]);
}

#[test]
fn ready_hsms_take_turns() {
    let now = Instant::now();
    let hsms = three(now);
    let turns = || [0, 249, 250, 500, 750].map(|ms| hsms.in_turn(now + Duration::from_millis(ms)));
    assert_eq!(turns(), [0, 0, 1, 2, 0].map(Some));
    hsms.mark_suspect(1, now);
    assert_eq!(turns(), [0, 0, 2, 0, 2].map(Some));
    assert_eq!(Hsms::new(0, now).in_turn(now), None);
}

#[test]
fn clients_begin_at_different_hsms() {
    let now = Instant::now();
    let begins = |spread| {
        let hsms = Hsms::new(spread, now);
        (0..3).for_each(|hsm| hsms.mark_ready(hsm, now));
        hsms.choose(None, 0, false, hsms.start)
    };
    assert_eq!([0, 1, 2, 3].map(begins), [Some(0), Some(1), Some(2), Some(0)]);
}

#[test]
fn an_unreachable_hsm_is_retried_with_exponential_backoff() {
    let now = Instant::now();
    let hsms = three(now);
    assert_eq!(hsms.due(now), None);
    hsms.mark_suspect(2, now);
    assert_eq!(hsms.due(now), Some(2));
    assert!(!hsms.is_ready(2));
    let mut at = now;
    for pause_ms in [5, 10, 20, 40, 80, 160, 320, 500, 500] {
        hsms.failed(2, at);
        assert_eq!(hsms.due(at + Duration::from_millis(pause_ms - 1)), None);
        at += Duration::from_millis(pause_ms);
        assert_eq!(hsms.due(at), Some(2), "{pause_ms}");
    }
    let arrivals = hsms.arrivals();
    hsms.mark_ready(2, at);
    assert_eq!((hsms.due(at), hsms.is_ready(2), hsms.arrivals()), (None, true, arrivals + 1));
    hsms.failed(2, at);
    assert_eq!(hsms.due(at + Duration::from_millis(5)), Some(2));
}

#[test]
fn an_hsm_that_connects_but_never_answers_is_backed_off() {
    let hsms = three(Instant::now());
    let mut at = hsms.start;
    for pause_ms in [0, 5, 10, 20, 40, 80, 160, 320, 500, 500] {
        hsms.mark_suspect(2, at);
        if pause_ms > 0 {
            assert_eq!(hsms.due(at + Duration::from_millis(pause_ms - 1)), None);
        }
        at += Duration::from_millis(pause_ms);
        assert_eq!(hsms.due(at), Some(2), "{pause_ms}");
        hsms.mark_ready(2, at);
    }
    hsms.answered(2);
    hsms.mark_suspect(2, at);
    assert_eq!(hsms.due(at), Some(2));
    // A suspended HSM is not suspect.
    hsms.answered(2);
    hsms.mark_ready(2, at);
    hsms.suspend(2, at);
    assert!(!hsms.is_suspect(2) && !hsms.is_ready(2));
}

#[test]
fn untried_hsms_are_probed_when_none_is_ready() {
    let now = Instant::now();
    let hsms = Hsms::new(0, now);
    hsms.schedule_health_check(0, now);
    (1..3).for_each(|hsm| hsms.schedule_health_check(hsm, now + Duration::from_secs(1)));
    assert_eq!(hsms.due(now), Some(0));
    hsms.failed(0, now);
    assert_eq!(hsms.due(now), Some(1));
    hsms.mark_ready(1, now);
    hsms.mark_suspect(1, now + Duration::from_secs(9));
    // The first HSM's backoff does not delay the third.
    hsms.probe_next(now);
    assert_eq!(hsms.due(now), Some(2));
    hsms.forget(2);
    assert_eq!(hsms.due(now), None);
    assert_eq!(hsms.due(now + Duration::from_secs(3_600)), Some(0));
}

#[test]
fn hsms_on_one_machine_are_balanced_only_after_a_slow_reply() {
    let hsms = three(Instant::now());
    hsms.share_cores();
    for _ in 0..100 {
        assert_eq!(hsms.choose(Some(1), 0, false, hsms.start), Some(1));
        hsms.request_started(1);
    }
    assert_eq!(
        hsms.choose(Some(1), bit(1), false, hsms.start),
        Some(0),
        "the last HSM is excluded"
    );
    let chosen = |ms| hsms.choose(Some(1), 0, false, hsms.start + Duration::from_millis(ms));
    hsms.record_latency(Duration::from_millis(4), hsms.start);
    assert_eq!(chosen(0), Some(1));
    hsms.record_latency(Duration::from_millis(75), hsms.start);
    assert_eq!([chosen(299), chosen(300)], [Some(0), Some(1)]);
}

#[test]
fn the_latest_claim_of_leadership_wins() {
    let now = Instant::now();
    let hsms = three(now);
    assert_eq!(hsms.leader(0), None);
    hsms.set_leader(0, true);
    hsms.set_leader(2, true);
    assert_eq!((hsms.leader(0), hsms.leader(bit(2))), (Some(2), None));
    hsms.set_leader(0, false);
    assert_eq!(hsms.leader(0), Some(2));
    hsms.mark_suspect(2, now);
    assert_eq!(hsms.leader(0), None, "the leader is not ready");
}

#[test]
fn writes_avoid_an_hsm_that_refuses_them() {
    let now = Instant::now();
    let hsms = three(now);
    hsms.set_refusing_writes(0, true, now);
    assert_eq!(hsms.choose(Some(0), 0, false, hsms.start), Some(0));
    assert_eq!(hsms.choose(Some(0), 0, true, hsms.start), Some(1));
    assert_eq!(hsms.due(now + REFUSING_CHECK_INTERVAL), Some(0));
    hsms.set_refusing_writes(0, false, now);
    assert_eq!(hsms.choose(Some(0), 0, true, hsms.start), Some(0));
    assert_eq!(hsms.choose(Some(0), u32::MAX, true, hsms.start), None);
}
