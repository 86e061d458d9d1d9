//! What the table says about one kind of finding.

use casemate_control_plane::Remedy;
use serde::{Serialize, Serializer};

macro_rules! named {
    ($(#[$about:meta])* $type:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type { $($(#[$doc])* $variant,)* }

        impl $type {
            /// Its name in JSON and in labels.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }

        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.name())
            }
        }
    };
}

named! {
    /// Decides the exit code and `/healthz`. The worst comes first.
    Severity {
        /// This front end cannot serve KMS, or the keys of one service cluster.
        Unavailable = "unavailable",
        /// Keys are usable, but writes fail.
        Degraded = "degraded",
        /// Data, repairs or some calls are at risk.
        Critical = "critical",
        /// It needs attention within days.
        Warning = "warning",
    }
}

named! {
    /// A question that `status` answers.
    Claim {
        /// Clients of this front end can use and create keys.
        Served = "served",
        /// Every key would survive the loss of all HSMs and of the database.
        Safe = "safe",
        /// Key use and writes would continue after the loss of any one machine.
        Survives = "survives",
        /// They would also continue after the loss of any one zone.
        SurvivesZone = "survives_zone",
        /// No front end's disk gives its thief a key or another secret.
        SurvivesTheft = "survives_theft",
    }
}

named! {
    /// Of several answers to one claim, the first in this order counts.
    Answer {
        /// The claim is false.
        No = "no",
        /// This front end does not serve, but others run.
        NotHere = "not_here",
        /// It is false for some keys or calls.
        NotAll = "not_all",
        /// Evidence is missing or too old.
        Unknown = "unknown",
        /// Keys are served, but writes fail.
        ReadOnly = "read_only",
        /// All evidence is recent, and no finding denies the claim.
        Yes = "yes",
    }
}

impl Claim {
    /// The claim whose findings and evidence count for this one. The loss of a zone includes that
    /// of a machine.
    pub(crate) const fn basis(self) -> Self {
        match self {
            Self::SurvivesZone => Self::Survives,
            other => other,
        }
    }
}

impl Answer {
    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::NotHere => "not by this front end",
            Self::NotAll => "not all",
            Self::ReadOnly => "yes, but writes fail",
            Self::No | Self::Unknown | Self::Yes => self.name(),
        }
    }
}

/// A step of a repair that is the same for every finding of a row.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Stop every front end.
    Stop,
    /// Start the front ends.
    Start,
    /// Run `casemate-cloud` with these arguments.
    Run(&'static str),
    /// The same, for a command that needs the recovery key.
    RunWithKey(&'static str),
}

impl From<Step> for Remedy {
    fn from(step: Step) -> Self {
        let run = |arguments: &str| {
            let words = ["casemate-cloud"].into_iter().chain(arguments.split(' '));
            Self::Run { command: words.map(str::to_owned).collect() }
        };
        match step {
            Step::Stop => Self::StopFrontEnds,
            Step::Start => Self::StartFrontEnds,
            Step::Run(arguments) => run(arguments),
            Step::RunWithKey(arguments) => run(arguments).with_recovery_key(),
        }
    }
}

/// How Prometheus reports a finding.
#[derive(Clone, Copy, Debug)]
pub enum Alert {
    /// No front end exports the finding, so the alert for a failed scrape covers it.
    Down,
    /// The alert for a failing `/healthz` covers it.
    Unhealthy,
    /// An alert that needs action now: its name after `CasemateCloud`, and its delay.
    Page(&'static str, &'static str),
    /// The same for one that can wait for days.
    Ticket(&'static str, &'static str),
}

/// One kind of finding.
#[derive(Debug)]
pub struct Row {
    /// It never changes after a release.
    pub id: &'static str,
    /// How bad it is.
    pub severity: Severity,
    /// A finding replaces each phrase in braces with a value. Alerts keep the phrases.
    pub summary: &'static str,
    /// What to do. The first sentence goes into the headline.
    pub action: &'static str,
    /// The alert that it raises.
    pub alert: Alert,
    /// PromQL that follows the alert's condition, for what only a time series shows.
    pub alert_suffix: &'static str,
    /// The best answer that each claim can have beside this finding, and the reason.
    pub denies: &'static [(Claim, Answer, &'static str)],
    /// The ids of the findings that its repair also ends, in groups.
    pub explains: &'static [&'static [&'static str]],
    /// Whether all other findings are meaningless beside it.
    pub is_exclusive: bool,
    /// Whether it comes before all other findings, even more severe and exclusive ones.
    pub is_first: bool,
    /// The repair that a person must make before the remedy, which only acknowledges it.
    pub by_hand: Option<&'static str>,
    /// The steps of `action` that a program can follow.
    pub remedy: &'static [Step],
    /// The commands among which a person must choose.
    pub choices: &'static [Step],
}

impl Row {
    pub(crate) const fn new(
        id: &'static str,
        severity: Severity,
        alert: Alert,
        summary: &'static str,
        action: &'static str,
    ) -> Self {
        Self {
            id,
            severity,
            summary,
            action,
            alert,
            alert_suffix: "",
            denies: &[],
            explains: &[],
            is_exclusive: false,
            is_first: false,
            by_hand: None,
            remedy: &[],
            choices: &[],
        }
    }

    pub(crate) fn effects(&self) -> impl Iterator<Item = &'static str> {
        self.explains.iter().copied().flatten().copied()
    }
}

/// Defines a constant for each row, and the `SECTION` that lists them with the file's `judge`.
/// An `example` is a JSON merge patch that gives a healthy observation this one fault.
macro_rules! section {
    ($title:literal, $($name:ident($id:literal, $severity:ident, $alert:expr) {
        summary: $summary:expr,
        action: $action:expr,
        $($member:ident: $value:expr,)*
    } example $example:tt)*) => {
        $(pub(crate) const $name: $crate::row::Row = $crate::row::Row {
            $($member: $value,)*
            ..$crate::row::Row::new($id, $crate::row::Severity::$severity, $alert, $summary, $action)
        };)*

        pub(super) const SECTION: super::Section = super::Section {
            rows: &[$(&$name),*],
            judge,
            #[cfg(test)]
            title: $title,
            #[cfg(test)]
            examples: &[$(|| serde_json::json!($example)),*],
        };
    };
}
pub(crate) use section;
