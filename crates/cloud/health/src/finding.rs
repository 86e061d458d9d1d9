//! One occurrence of a row of the table.

use std::fmt::Display;
use std::net::Ipv4Addr;

use casemate_control_plane::Remedy;
use serde::Serialize;

use crate::row::{Answer, Claim, Row, Severity};

/// What a finding is about, where that limits the findings that it explains.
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
    /// A binding of a machine key that no other fault accounts for.
    Binding,
    /// The certificates that the playbook issues.
    Playbook,
}

/// One fault: how bad it is, and what the operator should do.
#[derive(Debug, Serialize)]
pub struct Finding {
    /// Its row's.
    pub id: &'static str,
    /// Its row's.
    pub severity: Severity,
    /// If the severity is `Unavailable` or `Degraded`, anyone can read this.
    pub summary: String,
    pub(crate) cause: Option<String>,
    pub(crate) action: String,
    pub(crate) remedy: Vec<Remedy>,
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
    /// Whether the action offers a command that gives up data, and so is not in the remedy.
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

    /// Narrows the row's denial of [`Claim::Served`] to some of the keys.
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

/// Replaces the phrases in braces with `values`, as far as those go.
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
    /// `values` are for the phrases in the row's summary.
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
