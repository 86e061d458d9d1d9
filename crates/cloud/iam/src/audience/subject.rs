//! A subject is one line of an access review, such as a user, all sessions of a role, or another
//! account.
//!
//! A subject is evaluated through one or more *candidates*: example callers, each with a set of
//! *open* condition keys whose values are not known in advance.

use std::collections::BTreeSet;

use casemate_aws_wire::{AccountId, Arn};

use super::origins;
use crate::policy::{
    Access, Certainty, Outlook, Policy, PolicyKind, PrincipalIds, PrincipalMatch, Unknowns,
    foresee, foresee_on_all, is_never_set, tag_values,
};
use crate::records::Entity;
use crate::{Caller, CallerKind};

/// The common prefix of the `aws:PrincipalTag/NAME` keys. In a set of keys, it stands for all of
/// them.
pub(super) const PRINCIPAL_TAG: &str = "aws:principaltag";
/// The condition keys that are the same in all requests of a caller.
const PRINCIPAL_KEYS: [&str; 8] = [
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalisawsservice",
    PRINCIPAL_TAG,
    "aws:principaltype",
    "aws:userid",
    "aws:username",
    "kms:calleraccount",
];

/// Stands for the unique id of a federated user's issuer, if that can be anybody.
const ANY_ISSUER: &str = "any issuer";

/// The kind of caller that a subject represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum SubjectKind {
    /// The account's root user.
    Root,
    /// An IAM user.
    User,
    /// Any session of a role.
    Role,
    /// The sessions of a role, or the federated users, that have one name.
    Session,
    /// The federated users that a user or the root user obtains.
    Federated,
    /// One user, role or session of another account, which the resource names.
    Foreign,
    /// Any principal of one other account, as far as that account's own policies permit.
    Account,
    /// Any principal of any account that the resource does not mention.
    Public,
}

impl SubjectKind {
    /// Whether the callers belong to another account than the resource.
    #[must_use]
    pub const fn is_outsider(self) -> bool {
        matches!(self, Self::Foreign | Self::Account | Self::Public)
    }
}

/// An example caller of a subject.
pub(super) struct Candidate {
    pub(super) caller: Caller,
    /// The [`PRINCIPAL_KEYS`] whose values can differ from those of `caller`.
    pub(super) open: BTreeSet<&'static str>,
    /// Set if the candidate's access does not hold for all callers of its subject. The text says
    /// for which callers it holds.
    pub(super) proviso: Option<&'static str>,
}

/// A principal, or a class of principals, that may have access to a resource.
pub struct Subject {
    /// The kind of caller that the subject represents.
    pub kind: SubjectKind,
    /// An ARN, or an account id. For the kind `Federated`, it is the ARN of the user who obtains
    /// the sessions.
    pub name: String,
    /// Set if the reviewer may not read the subject's identity policies. They are then left out of
    /// the evaluation, so the real access may be greater or smaller.
    pub is_unread: bool,
    /// The most general candidate comes first.
    candidates: Vec<Candidate>,
}

fn accepts_session_tags(role: &Entity) -> bool {
    let trust = role.trust_policy.as_deref().unwrap_or_default();
    Policy::parse(trust, PolicyKind::Trust).is_ok_and(|it| it.may_allow("sts:TagSession"))
}

impl Candidate {
    pub(super) const fn new(caller: Caller, open: BTreeSet<&'static str>) -> Self {
        Self { caller, open, proviso: None }
    }

    fn foresee(
        &self,
        access: &Access<'_>,
        possible_grant: PrincipalMatch,
        is_fixed: &dyn Fn(&str) -> bool,
    ) -> Outlook {
        let caller = &self.caller;
        let context = |key: &str| match key.split_once('/') {
            Some((PRINCIPAL_TAG, name)) => tag_values(&caller.tags, name),
            _ if key == "kms:calleraccount" => vec![caller.account.to_string()],
            _ => caller.condition_value(key).map_or_else(|| (access.context)(key), |it| vec![it]),
        };
        let is_open =
            |key: &str| match key.split('/').next().filter(|it| PRINCIPAL_KEYS.contains(it)) {
                Some(known) => self.open.contains(known),
                None => !is_fixed(key) && !is_never_set(key),
            };
        let names_some = &|arn: &str, ids: &PrincipalIds| self.is_partly_named_by(arn, ids);
        let unknowns = Unknowns { is_open: &is_open, prefixes: &self.prefixes(), names_some };

        let access = Access { context: &context, ..*access };
        let outlook = foresee(caller, &access, possible_grant, &unknowns);
        let limit = self.proviso.map_or(Certainty::Allowed, |_| Certainty::Conditional);
        Outlook { certainty: outlook.certainty.min(limit), proviso: self.proviso, ..outlook }
    }

    /// Whether `arn` can name some of the callers for whom the candidate stands. A `*` in the
    /// candidate's own ARN stands for any name.
    fn is_partly_named_by(&self, arn: &str, ids: &PrincipalIds) -> bool {
        let Some((own, named)) = Arn::parse(&self.caller.arn).zip(Arn::parse(arn)) else {
            return false;
        };
        if own.account != named.account {
            return false;
        }

        let [own, named] = [own, named].map(|it| Vec::from_iter(it.resource.split('/')));
        match (&own[..], &named[..]) {
            (["user", "*"], _) | (["federated-user", "*"], ["federated-user", _]) => true,
            // Any user can be the issuer of a federated user with a given name.
            (["federated-user", name], ["user", ..]) => *name != "*",
            (["assumed-role", role, "*"] | ["role", .., role], ["assumed-role", other, _])
            | (["assumed-role", role, _], ["role", .., other]) => {
                role == other && ids.admit(arn, &self.caller)
            }
            _ => false,
        }
    }

    /// Returns the keys that end with the name of a session, each with the text before that name.
    fn prefixes(&self) -> Vec<(&'static str, String)> {
        let caller = &self.caller;
        let user_id = caller.user_id.strip_suffix('*').map(|it| ("aws:userid", it));
        let arn = caller.arn.strip_suffix('*').map(|it| ("aws:principalarn", it));
        let arn = arn.filter(|_| caller.kind == CallerKind::FederatedUser);
        user_id.into_iter().chain(arn).map(|(key, prefix)| (key, prefix.into())).collect()
    }

    /// Builds a federated user that `issuer` has obtained. The issuer chooses the session's tags,
    /// so those are open.
    fn federated(issuer: &Caller, name: &str) -> Self {
        let caller = Caller {
            kind: CallerKind::FederatedUser,
            arn: format!("arn:aws:sts::{}:federated-user/{name}", issuer.account),
            user_id: format!("{}:{name}", issuer.account),
            federated_by: Some(issuer.principal_id().into()),
            user_name: None,
            ..issuer.clone()
        };
        Self::new(caller, [PRINCIPAL_TAG].into())
    }

    fn may_federate(issuer: &Caller) -> bool {
        let prefix = format!("arn:aws:sts::{}:federated-user/", issuer.account);
        foresee_on_all(issuer, "sts:GetFederationToken", &prefix) != Certainty::Denied
    }
}

impl Subject {
    pub(super) const fn new(kind: SubjectKind, name: String, candidates: Vec<Candidate>) -> Self {
        Self { kind, name, is_unread: false, candidates }
    }

    /// Returns the subject for a user or the root user alone.
    pub(super) fn user(kind: SubjectKind, caller: Caller) -> Self {
        Self::new(kind, caller.arn.clone(), vec![Candidate::new(caller, BTreeSet::new())])
    }

    /// Returns the subject for the sessions of `role` that are named `session`, or else for all of
    /// its sessions. `caller` has the role's policies.
    pub(super) fn role(role: &Entity, mut caller: Caller, session: Option<&str>) -> Self {
        (caller.arn, caller.user_id) = role.session_names(session.unwrap_or("*"));
        let (kind, name) = match session {
            Some(_) => (SubjectKind::Session, caller.arn.clone()),
            None => (SubjectKind::Role, role.arn()),
        };

        let mut open = BTreeSet::from_iter(session.is_none().then_some("aws:userid"));
        open.extend(accepts_session_tags(role).then_some(PRINCIPAL_TAG));
        Self::new(kind, name, vec![Candidate::new(caller, open)])
    }

    /// Returns the subject for a user or the root user. If that user may call `GetFederationToken`,
    /// a second subject for its federated users follows.
    pub(super) fn with_federated(kind: SubjectKind, caller: Caller) -> Vec<Self> {
        let federated = Candidate::may_federate(&caller).then(|| {
            let mut any = Candidate::federated(&caller, "*");
            any.open.extend(["aws:principalarn", "aws:userid"]);
            Self::new(SubjectKind::Federated, caller.arn.clone(), vec![any])
        });
        [Self::user(kind, caller)].into_iter().chain(federated).collect()
    }

    /// Builds the subject for a federated user whose ARN the resource names. Anybody who may call
    /// `GetFederationToken` can choose that name. The subject has only the access that comes with
    /// the name, because each issuer's own subjects have the access that comes from the issuer.
    pub(super) fn named_federated(account: &AccountId, arn: &str) -> Self {
        let user_id = ANY_ISSUER.into();
        let issuer = Caller { user_id, principal_arn: arn.into(), ..Caller::root(account) };
        let name = arn.rsplit('/').next().unwrap_or_default();

        let proviso = Some("If the policies of the user who obtains the session do not forbid it");
        let candidate = Candidate { proviso, ..Candidate::federated(&issuer, name) };
        Self::new(SubjectKind::Session, arn.into(), vec![candidate])
    }

    /// Converts the subject of a user or role into one whose policies the reviewer may not read.
    /// The policies, boundary and tags are removed, so that the result reveals only the resource's
    /// own policy and grants.
    pub(super) fn unread(self, name: String) -> Self {
        let stripped = self.candidates.into_iter().map(|Candidate { caller, .. }| {
            let (policies, boundary, tags) = Default::default();
            let open = [PRINCIPAL_TAG, "aws:userid"].into();
            Candidate::new(Caller { policies, boundary, tags, ..caller }, open)
        });
        Self { is_unread: true, ..Self::new(self.kind, name, stripped.collect()) }
    }

    /// Describes the IAM policy that a citation names, and how that policy applies to the subject.
    /// Returns `None` for the assumed policies of another account.
    #[must_use]
    pub fn describe_policy(&self, name: &str) -> Option<String> {
        self.candidates.iter().find_map(|it| origins::describe(&it.caller, name))
    }

    /// Whether the subject's IAM policies allow `action` on all, some or none of the resources
    /// whose ARNs start with `prefix`.
    #[must_use]
    pub fn foresee_on_all(&self, action: &str, prefix: &str) -> Certainty {
        let has_any_issuer =
            self.candidates.iter().any(|it| it.caller.principal_id() == ANY_ISSUER);
        if self.is_unread || has_any_issuer {
            return Certainty::Conditional;
        }
        let results = self.candidates.iter().map(|it| foresee_on_all(&it.caller, action, prefix));
        results.max().unwrap_or_default()
    }

    /// Evaluates `access` for the subject's candidates, and returns the first result that is not a
    /// denial.
    ///
    /// `is_fixed` says whether a condition key of the resource has the same value in all requests.
    /// `grants` returns how closely KMS grants name a caller: first among the grants that cover
    /// every request, and then among those that cover any request.
    pub fn foresee(
        &self,
        access: &Access<'_>,
        is_fixed: &dyn Fn(&str) -> bool,
        grants: &mut dyn FnMut(&Caller) -> [PrincipalMatch; 2],
    ) -> Outlook {
        let mut outlooks = self.candidates.iter().map(|candidate| {
            let [grant, possible] = grants(&candidate.caller);
            candidate.foresee(&Access { grant, ..*access }, possible, is_fixed)
        });
        let mut best = outlooks.find(|it| it.certainty != Certainty::Denied).unwrap_or_default();
        if self.is_unread {
            best.certainty = best.certainty.min(Certainty::Conditional);
        }
        best
    }
}
