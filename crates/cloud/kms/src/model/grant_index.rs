//! An in-memory index of one key's grants, so that a request examines only the grants that might
//! apply. A key can have tens of thousands of grants.
//!
//! Each grant is on several [`List`]s that belong to its grantee. A request reads the shortest
//! lists that are sure to contain every matching grant. A [`Summary`] of keyed hashes then rules
//! out almost all other entries. Lists and summaries only exclude grants: the grant's own terms
//! always make the final decision.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::ops::Bound;
use std::sync::{Arc, LazyLock};

use casemate_aws_wire::{Arn, Tags};
use casemate_database::{View, footprint};
use immutable_chunkmap::map::Map;

use super::grant::{Constraints, Grant, Terms, folded, is_service};

/// The operations that have a bit in an operation mask, sorted. All others share the last bit.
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
/// Entries in one chunk of a map. Small, because most keys have few grants and a chunk is allocated
/// whole.
const CHUNK: usize = 16;
/// The most context pairs that a constraint can have.
const PAIRS: usize = 8;
/// The memory of the first chunk of a list that has several grants.
const LIST_BYTES: usize = 640;

static HASH_KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

fn hash(value: impl Hash) -> u32 {
    let [a, b, c, d, ..] = HASH_KEY.hash_one(value).to_le_bytes();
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

/// Identifies a subset of the grants to one grantee.
#[derive(Hash)]
enum List {
    All,
    /// The grants that include the operation with this bit.
    Operation(u32),
    /// The grants that are filed under this hash of a context pair or source ARN that they require.
    /// `None` lists the grants that require neither. Each grant is on exactly one such list.
    Constraint(Option<u32>),
}

impl List {
    fn id(self, grantee: u32) -> u64 {
        HASH_KEY.hash_one((grantee, self))
    }
}

/// A grant, with hashes of its terms that allow a fast comparison with a request.
struct Summary {
    grant: Grant,
    /// The grant's [`List::Constraint`].
    filed_under: Option<u32>,
    operations: u32,
    /// The hash of the unique id of the user or role to which the grantee's name is bound.
    principal: Option<u32>,
    pairs: [u32; PAIRS],
    pair_count: usize,
    exact: bool,
    /// The hash of the `SourceArn` constraint.
    source: Option<u32>,
    /// Set if no encryption context can satisfy both of the grant's context constraints.
    contradictory: bool,
}

impl Summary {
    fn of(grant: Grant) -> Self {
        let terms = &grant.terms;
        let none = Constraints::default();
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
            filed_under: None,
            grant,
        }
    }

    fn lists(&self) -> impl Iterator<Item = u64> {
        let name = hash(grantee(&self.grant.terms));
        let bits = (0..u32::BITS).map(|it| 1 << it).filter(|bit| self.operations & bit != 0);
        let lists = [List::All, List::Constraint(self.filed_under)];
        bits.map(List::Operation).chain(lists).map(move |it| it.id(name))
    }

    fn footprint(&self) -> usize {
        const ID_BYTES: usize = 96;
        const LIST_ENTRY_BYTES: usize = 80;
        footprint::<Self>(&self.grant) + ID_BYTES + LIST_ENTRY_BYTES * self.lists().count()
    }

    /// Returns false if the grant certainly rejects the context with these sorted pair hashes.
    fn may_accept(&self, context: &[u32], allow_exact: bool) -> bool {
        !self.contradictory
            && (!self.exact || (allow_exact && self.pair_count == context.len()))
            && self.pairs.iter().take(self.pair_count).all(|it| context.binary_search(it).is_ok())
    }
}

type ById = Map<Arc<str>, Arc<Summary>, CHUNK>;

/// The grants on a [`List`]. Each list has a map of its own, because [`Map::range`] takes linear
/// time to find its start.
#[derive(Clone)]
enum Members {
    /// A list with a single grant, which is the usual case and needs no chunk.
    One(Arc<Summary>),
    Many(ById),
}

impl Members {
    /// Adds a grant. Returns the size of the first chunk if this call allocated it, and otherwise
    /// 0.
    fn add(&mut self, id: Arc<str>, summary: Arc<Summary>) -> usize {
        let bytes = self.chunk_bytes();
        if let Self::One(first) = self {
            let (all, _) = ById::new().insert(first.grant.id.as_str().into(), Arc::clone(first));
            *self = Self::Many(all);
        }
        if let Self::Many(all) = self {
            all.insert_cow(id, summary);
        }
        self.chunk_bytes() - bytes
    }

    const fn chunk_bytes(&self) -> usize {
        if matches!(self, Self::Many(_)) { LIST_BYTES } else { 0 }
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

/// The index of one key's grants. Cloning is cheap, because clones share their unchanged parts.
#[derive(Clone, Default)]
pub(crate) struct Grants {
    by_id: ById,
    lists: Map<u64, Members, CHUNK>,
    /// The estimated memory of the grants and the lists.
    bytes: usize,
}

impl View for Grants {
    type Record = Grant;

    const PAGE_ROWS: usize = 100;

    fn insert(&mut self, grant: Grant) {
        let id = Arc::<str>::from(&*grant.id);
        let name = hash(grantee(&grant.terms));
        let summary = Summary::of(grant);
        // File the grant under its rarest requirement, because many grants can share a context
        // pair.
        let required = summary.pairs.into_iter().take(summary.pair_count).chain(summary.source);
        let filed_under =
            required.min_by_key(|it| self.length(List::Constraint(Some(*it)).id(name)));
        let summary = Arc::new(Summary { filed_under, ..summary });

        for list in summary.lists() {
            match self.lists.get_mut_cow(&list) {
                Some(members) => self.bytes += members.add(Arc::clone(&id), Arc::clone(&summary)),
                None => drop(self.lists.insert_cow(list, Members::One(Arc::clone(&summary)))),
            }
        }

        self.bytes += summary.footprint();
        self.by_id.insert_cow(id, summary);
    }

    fn remove(&mut self, id: &str) {
        let id = Arc::<str>::from(id);
        let Some(summary) = self.by_id.remove_cow(&id) else { return };
        self.bytes -= summary.footprint();
        for list in summary.lists() {
            match self.lists.get_mut_cow(&list) {
                Some(Members::Many(all)) if all.len() > 1 => drop(all.remove_cow(&id)),
                _ => self.bytes -= self.lists.remove_cow(&list).map_or(0, |it| it.chunk_bytes()),
            }
        }
    }

    fn has(&self, grant: &Grant) -> bool {
        self.get(&grant.id) == Some(grant)
    }

    fn footprint(&self) -> usize {
        const FIRST_CHUNKS_BYTES: usize = 1_792;
        if self.bytes == 0 { 0 } else { FIRST_CHUNKS_BYTES + self.bytes }
    }

    fn owner<'a>(&'a self, scope: &'a str) -> &'a str {
        let first = (&self.by_id).into_iter().next();
        first.and_then(|(_, it)| Arn::parse(&it.grant.key_arn)).map_or(scope, |arn| arn.account)
    }
}

impl Grants {
    pub(crate) fn get(&self, id: &str) -> Option<&Grant> {
        self.by_id.get(id).map(|summary| &summary.grant)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Grant> {
        (&self.by_id).into_iter().map(|(_, summary)| &summary.grant)
    }

    fn length(&self, list: u64) -> usize {
        match self.lists.get(&list) {
            Some(Members::Many(all)) => all.len(),
            one => one.is_some().into(),
        }
    }

    fn read<'a>(&'a self, list: u64, after: &str) -> impl Iterator<Item = &'a Summary> + use<'a> {
        let (one, many) = match self.lists.get(&list) {
            Some(Members::One(one)) if *one.grant.id > *after => (Some(one), None),
            Some(Members::Many(all)) => {
                let range = (Bound::Excluded(Arc::<str>::from(after)), Bound::Unbounded);
                (None, Some(Box::new(all.range::<Arc<str>, _>(range))))
            }
            _ => (None, None),
        };
        many.into_iter().flatten().map(|(_, summary)| summary).chain(one).map(Arc::as_ref)
    }

    /// Chooses the shortest lists that together contain every grant to `name` that permits
    /// `wanted`. Also returns the hashes of the context's pairs, if context constraints apply to
    /// the request.
    fn shortest_lists(&self, name: &str, wanted: &Wanted<'_>) -> (Vec<u64>, Option<Vec<u32>>) {
        let name = hash(name);
        let by_operation = List::Operation(operation_bits([wanted.operation])).id(name);
        let context = match (self.length(by_operation), wanted.context, wanted.child) {
            (0, ..) => return (Vec::new(), None),
            (_, None, None) => return (vec![by_operation], None),
            (_, context, _) => context.map(pair_hashes).unwrap_or_default(),
        };
        let given = context.iter().copied().chain(wanted.source_arn.map(hash));
        let lists = given.map(Some).chain([None]).map(|it| List::Constraint(it).id(name));
        let lists = Vec::from_iter(lists.filter(|it| self.length(*it) > 0));
        let total: usize = lists.iter().map(|it| self.length(*it)).sum();
        (if total <= self.length(by_operation) { lists } else { vec![by_operation] }, Some(context))
    }

    /// The grants to a principal or service whose ids sort after `after`, in id order.
    pub(crate) fn to<'a>(
        &'a self,
        name: &'a str,
        after: &str,
    ) -> impl Iterator<Item = &'a Grant> + use<'a> {
        let grants = self.read(List::All.id(hash(name)), after).map(|summary| &summary.grant);
        grants.filter(move |grant| grantee(&grant.terms) == name)
    }

    /// The grants to the principal `name` that permit `wanted`.
    ///
    /// Grants to an earlier user or role of the same name are filtered only by a hash, so the
    /// caller must still compare the unique id.
    pub(crate) fn permitting<'a>(
        &'a self,
        name: &'a str,
        wanted: &'a Wanted<'a>,
    ) -> impl Iterator<Item = &'a Grant> {
        let delegated = wanted.child.iter().flat_map(|child| &child.operations);
        let operations = operation_bits(delegated.map(String::as_str).chain([wanted.operation]));
        let principal = hash(wanted.principal_id);
        let source = wanted.source_arn.map(hash);

        let (lists, context) = self.shortest_lists(name, wanted);
        let exact = |child: &Terms| child.constraints.iter().any(|it| it.equals.is_some());
        let allow_exact = wanted.child.is_none_or(exact);

        let likely = lists.into_iter().flat_map(|it| self.read(it, "")).filter(move |summary| {
            summary.operations & operations == operations
                && (summary.source.is_none() || summary.source == source)
                && summary.principal.is_none_or(|bound| bound == principal)
                && context.iter().all(|context| summary.may_accept(context, allow_exact))
        });

        likely.map(|summary| &summary.grant).filter(move |Grant { terms, .. }| {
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
    use std::collections::BTreeSet;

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

    fn grant(id: usize, terms: &Terms) -> Grant {
        let grant = json!({
            "id": format!("{id:02}"), "region": "", "key_id": "", "key_arn": "", "created": 0,
            "terms": terms, "principal_ids": { "user": "AIDA" },
        });
        serde_json::from_value(grant).unwrap()
    }

    #[test]
    fn a_request_examines_at_most_two_of_the_grants_for_a_thousand_volumes() {
        let template = all_terms().remove(0);
        let mut grants = Grants::default();
        let context =
            |id| Tags::from([("app".into(), "disks".into()), ("volume".into(), format!("{id}"))]);
        let sources = Vec::from_iter((0..1_000).map(|id| format!("arn:{id}")));

        for (id, source) in sources.iter().enumerate() {
            let constraints = match id % 3 {
                0 => Constraints { equals: Some(context(id)), ..Constraints::default() },
                1 => Constraints { subset: Some(context(id)), ..Constraints::default() },
                _ => Constraints { source_arn: Some(source.clone()), ..Constraints::default() },
            };
            grants.insert(grant(id, &Terms { constraints: Some(constraints), ..template.clone() }));
        }

        for (id, source) in sources.iter().enumerate() {
            for (operation, context, permitted) in
                [("Decrypt", Some(context(id)), 1), ("DescribeKey", None, 0)]
            {
                let context = context.as_ref();
                let source_arn = Some(source.as_str());
                let wanted =
                    Wanted { operation, context, child: None, principal_id: "AIDA", source_arn };
                let (lists, _) = grants.shortest_lists("user", &wanted);
                assert!(lists.iter().flat_map(|it| grants.read(*it, "")).count() <= 2);
                assert_eq!(grants.permitting("user", &wanted).count(), permitted);
            }
            grants.remove(&format!("{id:02}"));
        }
        assert_eq!((grants.lists.len(), grants.footprint()), (0, 0));
    }

    #[test]
    fn the_index_finds_exactly_what_a_scan_finds() {
        assert!(OPERATIONS.is_sorted());
        let all = all_terms();
        let mut grants = Grants::default();
        for (id, terms) in all.iter().enumerate() {
            grants.insert(grant(id, terms));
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
                assert_eq!(BTreeSet::from_iter(found), BTreeSet::from_iter(scanned));
                assert_eq!(grants.permitting("other", &wanted).count(), 0);
                assert_eq!(
                    grants.permitting("user", &Wanted { principal_id: "new", ..wanted }).count(),
                    0
                );
            }
        }
    }
}
