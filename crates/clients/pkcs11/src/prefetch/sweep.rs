//! Decides which results of one search are fetched together, so that none is fetched three times.
//!
//! An HSM returns the next N matches after a reference. The sweep asks for runs of results that it
//! has not covered yet, which fetches each result once. A reply can still hold covered results, if
//! some of the run have gone meanwhile. After such an overlap, the sweep asks for no run that lies
//! before a covered result, so there is no second overlap.

use std::collections::BTreeMap;

use super::Ticket;

/// The most objects that one read fetches.
const RUN_MAX: usize = 256;
/// How many more objects may be fetched for each one that the program reads. A loop that is too
/// slow for the cache's second thus fetches a multiple of what it reads, instead of a full run for
/// each object.
const CREDIT_PER_READ: usize = 4;

/// Consecutive results.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// The reference before the first.
    pub(crate) after: u64,
    references: Vec<u64>,
}

impl Run {
    pub(crate) const fn count(&self) -> usize {
        self.references.len()
    }
}

/// What has been fetched for one search.
pub(super) struct Sweep {
    /// By reference, the ticket of the request that has covered the result.
    results: BTreeMap<u64, Option<Ticket>>,
    /// The last request whose reply had objects that the sweep may fetch, or has fetched, besides.
    overlap: Option<Ticket>,
    /// The longest run that may be fetched next.
    credit: usize,
}

impl Sweep {
    pub(super) const fn new() -> Self {
        Self { results: BTreeMap::new(), overlap: None, credit: RUN_MAX }
    }

    pub(super) fn len(&self) -> usize {
        self.results.len()
    }

    pub(super) fn list(&mut self, reference: u64) {
        self.results.entry(reference).or_default();
    }

    /// Notes the first read of an object since it was fetched.
    pub(super) fn note_read(&mut self) {
        self.credit = self.credit.saturating_add(CREDIT_PER_READ).min(RUN_MAX);
    }

    /// Notes a request that has fetched objects which the sweep does not know.
    pub(super) const fn note_overlap(&mut self, ticket: Ticket) {
        self.overlap = Some(ticket);
    }

    /// Notes that a request has fetched these objects.
    pub(super) fn cover(&mut self, references: &[u64], ticket: Ticket) {
        for &reference in references {
            let earlier = self.results.insert(reference, Some(ticket)).flatten();
            if earlier.is_some_and(|it| it.is_current(ticket)) {
                self.overlap = Some(ticket);
            }
        }
    }

    /// Covers the results to fetch with `reference`. `None` if that object is to be fetched alone.
    pub(super) fn plan(
        &mut self,
        reference: u64,
        now: Ticket,
        is_cached: impl Fn(u64) -> bool,
    ) -> Option<Run> {
        let references = self.run_around(reference, now, is_cached);
        self.results.extend(references.iter().map(|it| (*it, Some(now))));
        self.credit = self.credit.saturating_sub(references.len());

        let after = references.first()?.saturating_sub(1);
        (references.len() > 1).then_some(Run { after, references })
    }

    fn run_around(&self, reference: u64, now: Ticket, is_cached: impl Fn(u64) -> bool) -> Vec<u64> {
        let holds = |ticket: &Option<Ticket>| ticket.is_some_and(|it| it.is_current(now));
        let later = || self.results.range(reference..);
        if self.results.get(&reference).is_none_or(holds)
            || (holds(&self.overlap) && later().any(|(_, ticket)| holds(ticket)))
        {
            return vec![reference];
        }

        // Most programs walk forwards. For the others, the run takes earlier results as well.
        let open =
            |(reference, ticket): (&u64, &Option<Ticket>)| (!holds(ticket)).then_some(*reference);
        let mut run: Vec<_> = later().map_while(open).take(self.credit.max(1)).collect();
        let earlier = self.results.range(..reference).rev().map_while(open);
        run.extend(earlier.take(self.credit.saturating_sub(run.len())));
        run.sort_unstable();

        // Another search may have fetched the ends.
        let needed = || run.iter().copied().filter(|it| *it == reference || !is_cached(*it));
        let ends = needed().next().unwrap_or(reference)..=needed().next_back().unwrap_or(reference);
        run.retain(|it| ends.contains(it));
        run
    }

    /// Notes the reply to the request for a run.
    pub(super) fn finish(&mut self, run: &Run, replied: &[u64], ticket: Ticket) {
        // Objects that the search has not returned can have filled the page before the run's end.
        let end = replied.last().copied().unwrap_or(u64::MAX);
        let is_open = |it: &&u64| **it > end || replied.binary_search(it).is_ok();
        self.results.extend(run.references.iter().filter(is_open).map(|it| (*it, None)));
        self.cover(replied, ticket);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Instant;

    use super::super::LIFETIME;
    use super::*;

    /// A sweep over a model of the HSM and of the cache.
    struct Model {
        sweep: Sweep,
        now: Ticket,
        matches: BTreeSet<u64>,
        cached: BTreeSet<u64>,
        fetches: BTreeMap<u64, usize>,
        requests: usize,
    }

    impl Model {
        fn listing(count: u64) -> Self {
            let mut sweep = Sweep::new();
            (1..=count).for_each(|it| sweep.list(it));
            Self {
                sweep,
                now: Ticket { changes: 0, issued: Instant::now(), generation: 0 },
                matches: (1..=count).collect(),
                cached: BTreeSet::new(),
                fetches: BTreeMap::new(),
                requests: 0,
            }
        }

        fn read(&mut self, reference: u64) {
            if !self.cached.contains(&reference)
                && let Some(run) =
                    self.sweep.plan(reference, self.now, |it| self.cached.contains(&it))
            {
                let later = self.matches.iter().copied().filter(|it| *it > run.after);
                let replied: Vec<_> = later.take(run.count()).collect();
                self.sweep.finish(&run, &replied, self.now);
                self.receive(&replied);
            }
            if !self.cached.contains(&reference) {
                self.receive(&[reference]);
            }
            self.sweep.note_read();
        }

        fn receive(&mut self, references: &[u64]) {
            self.requests = self.requests.saturating_add(1);
            for &reference in references {
                let count = self.fetches.entry(reference).or_default();
                *count = count.saturating_add(1);
                self.cached.insert(reference);
            }
        }

        fn let_a_second_pass(&mut self) {
            self.now.issued = self.now.issued.checked_add(LIFETIME).unwrap();
            self.cached.clear();
        }
    }

    #[test]
    fn a_loop_in_either_direction_fetches_each_result_once_in_full_runs() {
        for order in [(1..=1_000).collect::<Vec<_>>(), (1..=1_000).rev().collect()] {
            let mut model = Model::listing(1_000);
            order.into_iter().for_each(|it| model.read(it));
            assert_eq!((model.requests, model.fetches.values().max()), (4, Some(&1)));
        }
    }

    #[test]
    fn a_loop_that_takes_a_second_for_each_result_fetches_a_multiple_of_what_it_reads() {
        let mut model = Model::listing(256);
        for reference in 1..=256 {
            model.read(reference);
            model.let_a_second_pass();
        }
        assert!(model.fetches.values().sum::<usize>() <= RUN_MAX + 256 * CREDIT_PER_READ);
    }

    #[test]
    fn a_loop_that_goes_on_after_a_pause_soon_gets_full_runs_again() {
        let mut model = Model::listing(1_000);
        model.read(1);
        model.let_a_second_pass();
        (2..=1_000).for_each(|it| model.read(it));
        assert!(model.requests <= 8, "{}", model.requests);
    }

    #[test]
    fn no_order_of_reads_and_of_changes_to_the_matches_fetches_an_object_three_times() {
        const COUNT: u64 = 900;
        for seed in 1..=200_u64 {
            let mut state = seed;
            let mut below = |limit: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 33).checked_rem(limit).unwrap()
            };

            // The search has not returned some of the matches.
            let mut model = Model::listing(COUNT);
            let unlisted_percent = below(3).saturating_mul(30);
            model.sweep.results.retain(|_, _| below(100) >= unlisted_percent);
            let listed: Vec<_> = model.sweep.results.keys().copied().collect();

            for _ in 0..60 {
                let start = below(COUNT);
                let span = start..start.saturating_add(below(80));
                match below(4) {
                    0 => model.matches.retain(|it| !span.contains(it)),
                    1 => model.matches.extend(span),
                    _ => {
                        listed.iter().filter(|it| span.contains(it)).for_each(|it| model.read(*it));
                    }
                }
            }
            assert!(matches!(model.fetches.values().max(), Some(1 | 2)), "seed {seed}");
        }
    }
}
