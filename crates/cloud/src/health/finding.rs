//! One fault: how bad it is, and what the operator should do.

use std::net::Ipv4Addr;

use casemate_control_plane::Remedy;
use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// This front end cannot serve KMS, or some of its keys.
    Unavailable,
    /// Keys are usable, but writes fail.
    Degraded,
    /// Calls succeed, but data or repairs are at risk.
    Critical,
    Warning,
}

/// What a finding is about, where that relates it to others.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Cluster(String),
    Daemon(String),
    Host(Ipv4Addr),
    SpareHosts,
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    /// If the severity is `Unavailable` or `Degraded`, anyone can read this.
    pub(crate) summary: String,
    pub(crate) cause: Option<String>,
    pub(crate) action: String,
    /// The steps of `action` that a program can follow, in order.
    pub(crate) remedy: Vec<Remedy>,
    /// The commands among which a person can choose, if the fault has several explanations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) choices: Vec<Remedy>,
    /// The summary of the finding whose repair also ends this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) follows_from: Option<String>,
    #[serde(skip)]
    pub(super) subject: Option<Subject>,
}

impl Finding {
    pub(super) fn then(&mut self, step: Remedy) -> &mut Self {
        self.remedy.push(step);
        self
    }

    pub(super) fn about(&mut self, subject: Subject) -> &mut Self {
        self.subject = Some(subject);
        self
    }

    pub(super) fn has_command(&self) -> bool {
        self.remedy.iter().any(|it| matches!(it, Remedy::Run { .. } | Remedy::AskCustomer { .. }))
    }
}

#[derive(Default)]
pub(super) struct Findings(pub(super) Vec<Finding>);

impl Findings {
    pub(super) fn add(
        &mut self,
        severity: Severity,
        summary: impl Into<String>,
        cause: Option<&String>,
        action: impl Into<String>,
    ) -> &mut Finding {
        let (summary, action, index) = (summary.into(), action.into(), self.0.len());
        self.0.push(Finding {
            severity,
            summary,
            cause: cause.cloned(),
            action,
            remedy: vec![],
            choices: vec![],
            follows_from: None,
            subject: None,
        });
        &mut self.0[index]
    }
}
