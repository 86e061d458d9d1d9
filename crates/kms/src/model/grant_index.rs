//! The grants of one key, arranged so that a request can search 50,000 of them in a millisecond
//! or two. Each has a summary of keyed hashes, which rules out almost every grant that does not
//! apply. The summary never decides that one does.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::ops::Bound;
use std::sync::{Arc, LazyLock};

use casemate_aws_wire::Tags;
use casemate_database::{View, footprint};
use immutable_chunkmap::map::Map;

use super::grant::{Constraints, Grant, Terms, folded, is_service};

/// Any other operation shares the last bit.
const OPERATIONS: [&str; 19] = [
    "CreateGrant",
    "Decapsulate",
    "Decrypt",
    "DeriveSharedSecret",
    "DescribeKey",
    "Encapsulate",
    "Encrypt",
    "GenerateDataKey",
    "GenerateDataKeyPair",
    "GenerateDataKeyPairWithoutPlaintext",
    "GenerateDataKeyWithoutPlaintext",
    "GenerateMac",
    "GetPublicKey",
    "ReEncryptFrom",
    "ReEncryptTo",
    "RetireGrant",
    "Sign",
    "Verify",
    "VerifyMac",
];
/// Small, because most keys have few grants and a chunk is allocated whole.
const CHUNK: usize = 16;
const PAIRS: usize = 8;

fn hash(value: impl Hash) -> u32 {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let [a, b, c, d, ..] = KEY.hash_one(value).to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

fn operation_bits<'a>(operations: impl IntoIterator<Item = &'a str>) -> u32 {
    let bit = |name| 1 << OPERATIONS.binary_search(&name).unwrap_or(31);
    operations.into_iter().fold(0, |bits, name| bits | bit(name))
}

fn pair_hashes(context: &Tags) -> Vec<u32> {
    let mut hashes: Vec<_> =
        context.iter().map(|(key, value)| hash((String::from_iter(folded(key)), value))).collect();
    hashes.sort_unstable();
    hashes
}

fn grantee(terms: &Terms) -> &str {
    let service = terms.grantee_service_principal.as_deref();
    terms.grantee_principal.as_deref().or(service).unwrap_or_default()
}

#[derive(Clone)]
struct Summary {
    grant: Arc<Grant>,
    operations: u32,
    /// Of the unique id to which the grantee is bound.
    principal: Option<u32>,
    pairs: [u32; PAIRS],
    pair_count: usize,
    exact: bool,
    /// Of the `SourceArn` constraint.
    source: Option<u32>,
    /// Its two constraints exclude each other.
    contradictory: bool,
}

impl Summary {
    fn of(grant: Arc<Grant>) -> Self {
        let (terms, none) = (&grant.terms, Constraints::default());
        let constraints = terms.constraints.as_ref().unwrap_or(&none);
        let mut bound = grantee(terms).to_owned();
        grant.principal_ids.substitute(&mut bound);
        let hashes = constraints.context().map(pair_hashes).unwrap_or_default();
        Self {
            operations: operation_bits(terms.operations.iter().map(String::as_str)),
            principal: (bound != grantee(terms)).then(|| hash(bound.as_str())),
            pairs: std::array::from_fn(|index| hashes.get(index).copied().unwrap_or_default()),
            pair_count: hashes.len(),
            source: constraints.source_arn.as_deref().map(hash),
            exact: constraints.equals.is_some(),
            contradictory: constraints.equals.as_ref().is_some_and(|it| !constraints.accept(it)),
            grant,
        }
    }

    fn may_accept(&self, context: &[u32], allow_exact: bool) -> bool {
        !self.contradictory
            && (!self.exact || (allow_exact && self.pair_count == context.len()))
            && self.pairs.iter().take(self.pair_count).all(|it| context.binary_search(it).is_ok())
    }
}

/// What a grant must permit.
pub(crate) struct Wanted<'a> {
    pub(crate) operation: &'a str,
    /// Unset for operations that take no encryption context.
    pub(crate) context: Option<&'a Tags>,
    /// The grant that `CreateGrant` asks for.
    pub(crate) child: Option<&'a Terms>,
    /// The unique id of the caller's user or role.
    pub(crate) principal_id: &'a str,
    /// The resource on whose behalf a service calls.
    pub(crate) source_arn: Option<&'a str>,
}

/// Clones share all that neither changes.
#[derive(Clone, Default)]
pub(crate) struct Grants {
    by_id: Map<Arc<str>, Arc<Grant>, CHUNK>,
    /// By the hash of the grantee, and the id.
    by_grantee: Map<(u32, Arc<str>), Summary, CHUNK>,
    /// The footprints of the grants.
    bytes: usize,
}

impl View for Grants {
    type Record = Grant;

    fn insert(&mut self, grant: Grant) {
        self.bytes += footprint::<(Grant, Summary)>(&grant);
        let (id, grant) = (Arc::<str>::from(&*grant.id), Arc::new(grant));
        self.by_id.insert_cow(Arc::clone(&id), Arc::clone(&grant));
        self.by_grantee.insert_cow((hash(grantee(&grant.terms)), id), Summary::of(grant));
    }

    fn remove(&mut self, id: &str) {
        let id = Arc::<str>::from(id);
        if let Some(grant) = self.by_id.remove_cow(&id) {
            self.bytes -= footprint::<(Grant, Summary)>(&*grant);
            self.by_grantee.remove_cow(&(hash(grantee(&grant.terms)), id));
        }
    }
}

impl Grants {
    /// Estimates their memory.
    pub(crate) const fn footprint(&self) -> usize {
        const FIRST_CHUNKS_BYTES: usize = 2_560;
        if self.bytes == 0 { 0 } else { FIRST_CHUNKS_BYTES + self.bytes }
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Grant> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    fn summaries<'a>(
        &'a self,
        name: &str,
        after: &str,
    ) -> impl Iterator<Item = &'a Summary> + use<'a> {
        let name = hash(name);
        let range = (Bound::Excluded((name, Arc::<str>::from(after))), Bound::Unbounded);
        let entries = self.by_grantee.range::<(u32, Arc<str>), _>(range);
        entries.take_while(move |((other, _), _)| *other == name).map(|(_, summary)| summary)
    }

    /// The grants to a principal or service whose ids sort after `after`, in id order.
    pub(crate) fn to<'a>(
        &'a self,
        name: &'a str,
        after: &str,
    ) -> impl Iterator<Item = &'a Grant> + use<'a> {
        let grants = self.summaries(name, after).map(|summary| &*summary.grant);
        grants.filter(move |grant| grantee(&grant.terms) == name)
    }

    /// The grants to the principal `name` whose terms permit `wanted`, without most of those that
    /// are bound to another unique id.
    pub(crate) fn permitting<'a>(
        &'a self,
        name: &'a str,
        wanted: &'a Wanted<'a>,
    ) -> impl Iterator<Item = &'a Grant> {
        let delegated = wanted.child.iter().flat_map(|child| &child.operations);
        let operations = operation_bits(delegated.map(String::as_str).chain([wanted.operation]));
        let (principal, source) = (hash(wanted.principal_id), wanted.source_arn.map(hash));
        let context = std::cell::LazyCell::new(move || match (wanted.context, wanted.child) {
            (None, None) => None,
            (context, _) => Some(context.map(pair_hashes).unwrap_or_default()),
        });
        let exact = |child: &Terms| child.constraints.iter().any(|it| it.equals.is_some());
        let allow_exact = wanted.child.is_none_or(exact);
        let likely = self.summaries(name, "").filter(move |summary| {
            summary.operations & operations == operations
                && (summary.source.is_none() || summary.source == source)
                && summary.principal.is_none_or(|bound| bound == principal)
                && context.iter().all(|context| summary.may_accept(context, allow_exact))
        });
        likely.map(|summary| &*summary.grant).filter(move |Grant { terms, .. }| {
            (terms.grantee_principal.is_some() || is_service(name))
                && grantee(terms) == name
                && wanted.is_permitted_by(terms)
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.len() == 0
    }
}

impl Wanted<'_> {
    fn is_permitted_by(&self, terms: &Terms) -> bool {
        terms.permit(self.operation, self.context, self.source_arn)
            && self.child.is_none_or(|child| terms.cover(child))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Every combination of constraints on two pairs, with two sets of operations.
    fn all_terms() -> Vec<Terms> {
        let contexts = [
            json!(null),
            json!({}),
            json!({"a": "1"}),
            json!({"a": "1", "b": "2"}),
            json!({"A": "1", "b": "2"}),
        ];
        let mut all = Vec::new();
        for (equals, subset) in
            contexts.iter().flat_map(|one| contexts.iter().map(move |it| (one, it)))
        {
            for operations in
                [&["CreateGrant", "Decrypt"][..], &["CreateGrant", "Decrypt", "Future"]]
            {
                let constraints =
                    json!({ "EncryptionContextEquals": equals, "EncryptionContextSubset": subset });
                let terms = json!({
                    "Name": "", "IssuingAccount": "", "GranteePrincipal": "user",
                    "Operations": operations, "Constraints": constraints,
                });
                all.push(serde_json::from_value(terms).unwrap());
            }
        }
        all
    }

    #[test]
    fn the_index_finds_exactly_what_a_scan_finds() {
        assert!(OPERATIONS.is_sorted());
        let (all, mut grants) = (all_terms(), Grants::default());
        for (id, terms) in all.iter().enumerate() {
            let grant = json!({
                "id": format!("{id:02}"), "region": "", "key_id": "", "key_arn": "", "created": 0,
                "terms": terms, "principal_ids": { "user": "AIDA" },
            });
            grants.insert(serde_json::from_value(grant).unwrap());
        }
        let before = grants.clone();
        grants.remove("07");
        assert!(before.get("07").is_some() && grants.get("07").is_none());
        assert_eq!(Vec::from_iter(grants.to("user", "47").map(|it| &it.id)), ["48", "49"]);
        for terms in &all {
            let context = terms.constraints.as_ref().and_then(Constraints::context);
            for (operation, child) in
                [("Decrypt", None), ("Future", None), ("Sign", None), ("CreateGrant", Some(terms))]
            {
                let wanted =
                    Wanted { operation, context, child, principal_id: "AIDA", source_arn: None };
                let scanned =
                    (0..all.len()).filter(|id| *id != 7 && wanted.is_permitted_by(&all[*id]));
                let found =
                    grants.permitting("user", &wanted).map(|it| it.id.parse::<usize>().unwrap());
                assert_eq!(Vec::from_iter(found), Vec::from_iter(scanned));
                assert_eq!(grants.permitting("other", &wanted).count(), 0);
                assert_eq!(
                    grants.permitting("user", &Wanted { principal_id: "new", ..wanted }).count(),
                    0
                );
            }
        }
    }
}
