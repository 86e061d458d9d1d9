//! `ListKeyAccess`, the console's list of everybody who can use or administer a key. It shows only
//! what the caller could read with `GetKeyPolicy`, `ListGrants` and IAM's operations.

mod actions;
pub(super) mod exposure;
mod grantees;
mod rows;

use std::time::{Duration, Instant};

use casemate_aws_wire::{Output, Result};
use casemate_iam::policy::{Certainty, Policy, PrincipalMatch};
use casemate_iam::{Audience, Subject};
use serde_json::json;

use self::actions::Action;
use self::grantees::Grantees;
use self::rows::{Review, Row};
use super::policies;
use crate::model::key::Key;
use crate::request::{Permission, Request};
use crate::wire::{KeyId, Marker, Text, enumeration, input};

/// The most rows in one page. A browser needs about a millisecond to render each row.
const PAGE_ROWS: usize = 400;
/// A page ends early after this much text, because tenants can write very many conditions.
const PAGE_BYTES: usize = 1 << 20;
/// A page ends early after this time, because tenants can write policies that are slow to evaluate.
const PAGE_TIME: Duration = Duration::from_secs(2);

enumeration! {
    enum Only { Users = "use", Administrators = "administer", Outsiders = "outside", Conditional = "conditional" }
}

input! {
    struct List { key_id: KeyId, marker: Marker, query: Option<Text<0, 256>>, only: Option<Only> }
    struct ListExposed { marker: Marker }
}

/// Selects the rows that have any access, all of `words`, and the property that `only` asks for.
struct Filter {
    /// In lower case.
    words: Vec<String>,
    only: Option<Only>,
}

impl Filter {
    fn new(input: &List) -> Self {
        let words = input.query.as_deref().unwrap_or_default().split_whitespace();
        Self { words: words.map(str::to_lowercase).collect(), only: input.only }
    }

    fn selects(&self, row: &Row) -> bool {
        let is_wanted = row.abilities.iter().any(|ability| match self.only {
            None => true,
            Some(Only::Users) => ability.is_use,
            Some(Only::Administrators) => !ability.is_use,
            Some(Only::Outsiders) => row.is_outsider,
            Some(Only::Conditional) => !ability.conditions.is_empty(),
        });
        let has_word = |word: &String| row.texts().any(|it| it.to_lowercase().contains(word));
        is_wanted && self.words.iter().all(has_word)
    }
}

/// Whether `subject` can change the policy of `key`, which is `policy`. No grant allows that.
pub(super) fn can_put_policy(subject: &Subject, key: &Key, policy: &Policy) -> Certainty {
    let action = Action::new("PutKeyPolicy", false, false);
    action.foresee(subject, key, policy, &mut |_| [PrincipalMatch::None; 2]).certainty
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let key = request.key_with(&input.key_id, Permission::with(policies::NAME_CONDITION)).await?;
    request.kms.search_rate.admit(request.call.caller)?;
    let shows_grants = request.permits("kms:ListGrants", &key).await?;
    let grantees = match shows_grants {
        true => Grantees::read(request.kms, &key).await?,
        false => Grantees::default(),
    };

    let review = Review { key: &key, actions: Action::all(&key), grantees };
    let policy = (&*key.parsed_policy, &key.principal_ids);
    let mut audience = Audience::of(request.call, policy, &review.grantees.principals()).await?;
    let filter = Filter::new(&input);

    let began = Instant::now();
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut after = input.marker.as_deref().unwrap_or_default().to_owned();
    // The previous subjects are kept alive, so that the policies that they share with the next
    // subjects need not be parsed again.
    let mut previous = Vec::new();
    while rows.len() < PAGE_ROWS
        && bytes < PAGE_BYTES
        && began.elapsed() < PAGE_TIME
        && let Some((place, subjects)) = audience.next_after(&after).await?
    {
        for row in review.rows(&subjects).into_iter().filter(|it| filter.selects(it)) {
            bytes += row.texts().map(str::len).sum::<usize>();
            rows.push(row);
        }
        after = place;
        previous = subjects;
        tokio::task::yield_now().await;
    }
    drop(previous);

    let marker = (!audience.is_exhausted()).then_some(after);
    rows.extend(review.service_rows().filter(|it| marker.is_none() && filter.selects(it)));

    let names = |is_use| {
        Vec::from_iter(review.actions.iter().filter(|it| it.is_use == is_use).map(|it| it.name))
    };
    request.reply(json!({
        "Principals": rows,
        "NextMarker": marker,
        "Uses": names(true),
        "Changes": names(false),
        "HidesIdentities": audience.has_hidden(),
        "HidesGrants": !shows_grants,
    }))
}
