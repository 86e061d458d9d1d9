//! A finding: one fault that was observed. It starts as a copy of a row of the table, and the rule
//! that raises it then adds the details.

use std::fmt::Display;
use std::net::Ipv4Addr;

use casemate_control_plane::Remedy;
use serde::Serialize;

use crate::row::{Answer, Claim, Row, Severity};

/// The part of the installation that a finding is about. A finding with a subject explains only
/// those other findings that concern the same part.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Cluster(String),
    Daemon(String),
    Host(Ipv4Addr),
    Machine(String),
    /// The network between two machines.
    Link([String; 2]),
    /// The relay of this zone.
    Relay(char),
    SpareHosts,
    /// A failing binding of a machine key, such as a TPM or a Tang server, that no other fault
    /// explains.
    Binding,
    /// The certificates that the playbook issues.
    Playbook,
}

/// One fault: how bad it is, and what the operator should do.
#[derive(Debug, Serialize)]
pub struct Finding {
    /// The stable id of the finding's row.
    pub id: &'static str,
    /// The severity of the finding's row.
    pub severity: Severity,
    /// The fault in one sentence. If the severity is `Unavailable` or `Degraded`, unauthenticated
    /// clients can read this text.
    pub summary: String,
    pub(crate) cause: Option<String>,
    /// What the operator should do, in words.
    pub(crate) action: String,
    /// The steps of the repair that a program can follow.
    pub(crate) remedy: Vec<Remedy>,
    /// Alternative commands, among which a person must choose.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) choices: Vec<Remedy>,
    /// The summary of the finding whose repair also ends this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) follows_from: Option<String>,
    #[serde(skip)]
    pub(crate) row: &'static Row,
    #[serde(skip)]
    pub(crate) denies: Vec<(Claim, Answer, String)>,
    #[serde(skip)]
    pub(crate) subject: Option<Subject>,
    /// Whether the action's text offers a command that gives up data. Such a command is not part of
    /// the remedy, which a program may run.
    #[serde(skip)]
    pub(crate) offers_command: bool,
}

impl Finding {
    pub(crate) fn because(&mut self, cause: Option<impl Into<String>>) -> &mut Self {
        self.cause = cause.map(Into::into);
        self
    }

    /// Replaces the row's action with a more exact one.
    pub(crate) fn advise(&mut self, action: impl Into<String>) -> &mut Self {
        self.action = action.into();
        self
    }

    /// Appends a step to the remedy.
    pub(crate) fn then(&mut self, step: impl Into<Remedy>) -> &mut Self {
        self.remedy.push(step.into());
        self
    }

    pub(crate) fn about(&mut self, subject: Subject) -> &mut Self {
        self.subject = Some(subject);
        self
    }

    pub(crate) fn about_cluster(&mut self, id: &str) -> &mut Self {
        self.about(Subject::Cluster(id.into()))
    }

    /// Weakens the finding's denial of [`Claim::Served`] to "not all", because only some keys are
    /// affected.
    pub(crate) fn stops_only(&mut self, reason: &str) -> &mut Self {
        for denial in self.denies.iter_mut().filter(|it| it.0 == Claim::Served) {
            *denial = (Claim::Served, Answer::NotAll, reason.into());
        }
        self
    }

    pub(crate) fn has_command(&self) -> bool {
        let is_command = |step: &Remedy| {
            matches!(step, Remedy::Run { .. } | Remedy::AskCustomer { .. })
                || step.configures_host()
        };
        self.offers_command || self.remedy.iter().any(is_command)
    }
}

/// Replaces the phrases in braces with `values`, in order. A phrase without a value stays, without
/// its braces.
pub(crate) fn fill(template: &str, values: &[&dyn Display]) -> String {
    let part = |(index, text): (usize, &str)| {
        let value = values.get(index / 2).filter(|_| index % 2 == 1);
        value.map_or_else(|| text.to_owned(), ToString::to_string)
    };
    template.split(['{', '}']).enumerate().map(part).collect()
}

#[derive(Default)]
pub(crate) struct Findings(pub(crate) Vec<Finding>);

impl Findings {
    /// Adds a finding of `row`. `values` replace the phrases in braces in the row's summary.
    pub(crate) fn add(&mut self, row: &'static Row, values: &[&dyn Display]) -> &mut Finding {
        debug_assert_eq!(row.summary.matches('{').count(), values.len(), "{}", row.id);
        let index = self.0.len();
        self.0.push(Finding {
            id: row.id,
            severity: row.severity,
            summary: fill(row.summary, values),
            cause: None,
            action: row.action.into(),
            remedy: row.remedy.iter().map(|&it| it.into()).collect(),
            choices: row.choices.iter().map(|&it| it.into()).collect(),
            follows_from: None,
            row,
            denies: row.denies.iter().map(|&(claim, it, why)| (claim, it, why.into())).collect(),
            subject: None,
            offers_command: false,
        });
        &mut self.0[index]
    }

    /// Adds a finding if there is a `cause`.
    pub(crate) fn add_failure(&mut self, row: &'static Row, cause: Option<&String>) {
        if cause.is_some() {
            self.add(row, &[]).because(cause);
        }
    }
}
