//! A row of the table of findings, which defines one kind of finding, and the types that rows use.

use casemate_control_plane::Remedy;
use serde::{Serialize, Serializer};

macro_rules! named {
    ($(#[$about:meta])* $type:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type { $($(#[$doc])* $variant,)* }

        impl $type {
            /// The value's name in JSON and in metric labels.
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
    /// How bad a finding is, from the worst to the mildest. It decides the exit code of `status`
    /// and the result of `/healthz`.
    Severity {
        /// This front end cannot serve KMS, or the keys of one service cluster.
        Unavailable = "unavailable",
        /// Keys are usable, but writes fail.
        Degraded = "degraded",
        /// Data, repairs or some calls are at risk.
        Critical = "critical",
        /// The finding needs attention within days.
        Warning = "warning",
    }
}

named! {
    /// A question that `status` answers.
    Claim {
        /// Clients of this front end can use and create keys.
        Served = "served",
        /// Every key would survive the loss of all HSMs and of the database, and the service
        /// clusters show no sign of a theft.
        Safe = "safe",
        /// Key use and writes would continue after the loss of any one machine.
        Survives = "survives",
        /// Key use and writes would continue after the loss of any one zone.
        SurvivesZone = "survives_zone",
        /// Stealing any front end's disk would reveal no key or other secret.
        SurvivesTheft = "survives_theft",
    }
}

named! {
    /// The answer to a claim, from the worst to the best. If several apply, the worst is reported.
    Answer {
        /// The claim is false.
        No = "no",
        /// This front end does not serve keys, but other front ends are running.
        NotHere = "not_here",
        /// The claim is false for some keys or calls.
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
    /// The claim whose findings and evidence also apply to this claim. Losing a zone includes
    /// losing a machine, so whatever denies `Survives` denies `SurvivesZone` too.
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

/// A step of a remedy that is the same for every finding of a row.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Stop every front end.
    Stop,
    /// Start the front ends.
    Start,
    /// Run `casemate-cloud` with these arguments.
    Run(&'static str),
    /// Like `Run`, for a command that needs the recovery key.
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
    /// No front end exports the finding as a metric, so the alert for a failed scrape covers it.
    Down,
    /// The alert for a failing `/healthz` covers the finding.
    Unhealthy,
    /// An alert that needs action now. The fields are its name without the prefix `CasemateCloud`,
    /// and how long the finding must last before the alert fires.
    Page(&'static str, &'static str),
    /// Like `Page`, for an alert that can wait for days.
    Ticket(&'static str, &'static str),
}

/// Where a finding is listed. Findings of all ranks but the last are listed even beside an
/// exclusive one.
#[derive(Clone, Copy, Debug)]
pub enum Rank {
    /// First, as a fault of the front end's machine. The field has the *symptoms*: parts of the
    /// error messages that the fault causes.
    Machine(&'static [&'static str]),
    /// Like `Machine`, for a resource without which no probe of this process can be trusted.
    Process(&'static [&'static str]),
    /// Next, even before more severe findings.
    Early,
    /// By severity.
    BySeverity,
}

impl Rank {
    pub(crate) const fn is_of_machine(self) -> bool {
        matches!(self, Self::Machine(_) | Self::Process(_))
    }

    pub(crate) const fn position(self) -> u8 {
        match self {
            Self::Machine(_) | Self::Process(_) => 0,
            Self::Early => 1,
            Self::BySeverity => 2,
        }
    }
}

/// One kind of finding.
#[derive(Debug)]
pub struct Row {
    /// The finding's id in JSON and in metric labels. It must not change once it is released.
    pub id: &'static str,
    /// How bad the finding is.
    pub severity: Severity,
    /// The fault in one sentence. A finding replaces each phrase in braces with a value, and an
    /// alert shows the phrase itself.
    pub summary: &'static str,
    /// What the operator should do. The first sentence also appears in the headline of `status`.
    pub action: &'static str,
    /// The alert that the finding raises.
    pub alert: Alert,
    /// PromQL that is appended to the alert's condition, for conditions that only a time series can
    /// show.
    pub alert_suffix: &'static str,
    /// The claims that the finding denies, each with the best answer that remains possible and the
    /// reason.
    pub denies: &'static [(Claim, Answer, &'static str)],
    /// The ids of the findings that this fault can cause, and that its repair therefore ends too.
    /// The lists are nested so that rows can share them.
    pub explains: &'static [&'static [&'static str]],
    /// Whether this finding makes all other findings meaningless, so that they are dropped.
    pub is_exclusive: bool,
    /// Where the finding is listed.
    pub rank: Rank,
    /// A repair that a person must make first, if the remedy only acknowledges the fault.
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
            rank: Rank::BySeverity,
            by_hand: None,
            remedy: &[],
            choices: &[],
        }
    }

    pub(crate) fn effects(&self) -> impl Iterator<Item = &'static str> {
        self.explains.iter().copied().flatten().copied()
    }
}

/// Defines a section of the table: a constant for each row, and a `SECTION` that lists the rows
/// together with the file's `judge` function, which raises their findings.
///
/// Each row has an `example` for the tests: a JSON merge patch that gives a healthy observation
/// exactly this fault.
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
