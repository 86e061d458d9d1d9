//! `check events`: searches the event history of all accounts and of the operator.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use casemate_aws_wire::{AccountId, Timestamp, UnixSeconds};
use casemate_events::{EventHistory, Position, Query, Term, head};
use casemate_installation::Backend;
use casemate_installation::error::Result;
use serde_json::Value;

use super::trail::{parse_account, parse_time};
use crate::commands::table;

const EVENTS_PER_PAGE: usize = 1000;
/// How far apart the events of one call can be.
const CALL_SPAN: Duration = Duration::from_secs(60);

#[derive(Clone, clap::Args)]
pub(crate) struct CheckEvents {
    /// Only the events of this request
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Only this account's events, or with `operator` those that no account receives
    #[arg(long, value_name = "ID", value_parser = parse_account)]
    account_id: Option<AccountId>,
    /// Only the acts of the operator with this login name, or of any operator
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "")]
    operator: Option<String>,
    /// Only the calls and commands that failed
    #[arg(long)]
    failed: bool,
    /// Ignore what is older, such as 2030-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// Ignore what is newer
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Timestamp>,
    /// Print each whole event, as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Returns a row of the listing. Clients choose some of its values, so all are escaped.
fn row(event: &Value) -> String {
    let first = |pointers: &[&str]| {
        let mut values = pointers.iter().filter_map(|it| event.pointer(it)?.as_str());
        let value = values.find(|it| !it.is_empty()).unwrap_or("-");
        value.escape_debug().to_string().replace(' ', "%20")
    };

    let is_operator = event["userIdentity"]["type"] == "Operator";
    let phase = if is_operator { "/requestParameters/phase" } else { "/errorCode" };
    let columns = [
        first(&["/eventTime"]),
        first(&["/eventName"]),
        first(&["/errorCode", phase]),
        first(&["/userIdentity/arn", "/userIdentity/userName", "/userIdentity/invokedBy"]),
        first(&["/sourceIPAddress"]),
        first(&["/recipientAccountId"]),
        first(&["/requestID"]),
    ];
    columns.join(" ")
}

impl CheckEvents {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        if self.since.zip(self.until).is_some_and(|(since, until)| since > until) {
            return Err("--since is later than --until".into());
        }

        let backend = Backend::open_even_if_handed_over(config_file)?;
        backend.runtime.block_on(async {
            let accounts = self.accounts(&backend).await?;
            let history = EventHistory::open(backend.database.clone()).await?;
            let seconds = self.period(&history, &accounts).await?;

            if !self.json {
                table::print_header("TIME EVENT OUTCOME CALLER SOURCE ACCOUNT REQUEST");
            }
            let mut before = None;
            loop {
                let query = self.query(seconds.clone(), before);
                let page = history.search_accounts(&accounts, query).await?;
                page.events.iter().try_for_each(|event| self.print(event))?;

                let Some(next) = page.next else { return Ok(()) };
                before = Some(next);
            }
        })
    }

    async fn accounts(&self, backend: &Backend) -> Result<Vec<AccountId>> {
        let operator = AccountId::default();
        Ok(match &self.account_id {
            Some(id) if id.as_str() == "operator" => vec![operator],
            Some(id) => vec![id.clone()],
            None => {
                let tenants = backend.iam.accounts().await?.into_iter().map(|it| it.id);
                [operator].into_iter().chain(tenants).collect()
            }
        })
    }

    /// Returns the seconds to search.
    ///
    /// The history's index has no request ids, but an API call's first event has the request's id as
    /// its own. If the index finds that event, the call's other events are close to it.
    async fn period(
        &self,
        history: &EventHistory,
        accounts: &[AccountId],
    ) -> Result<RangeInclusive<UnixSeconds>> {
        let first = self.since.map_or(UnixSeconds::EPOCH, Timestamp::seconds);
        let last = self.until.map_or(UnixSeconds::MAX, Timestamp::seconds);
        let Some(id) = &self.request_id else { return Ok(first..=last) };

        let query =
            Query { terms: vec![Term::new(id.as_bytes())], ..self.query(first..=last, None) };
        let page = history.search_accounts(accounts, query).await?;
        let event: Value = page.events.first().map_or(Ok(Value::Null), |it| it.parse())?;
        let time = event["eventTime"].as_str().filter(|_| event["eventID"] == **id);
        Ok(match time.and_then(Timestamp::parse).map(Timestamp::seconds) {
            Some(second) => first.max(second - CALL_SPAN)..=last.min(second + CALL_SPAN),
            None => first..=last,
        })
    }

    fn query(&self, seconds: RangeInclusive<UnixSeconds>, before: Option<Position>) -> Query {
        let name = self.operator.iter().filter(|it| !it.is_empty());
        let options = self.clone();
        Query {
            notable_only: self.failed || self.operator.is_some(),
            seconds,
            before,
            limit: EVENTS_PER_PAGE,
            terms: name.map(|it| Term::new(it.as_bytes())).collect(),
            resource: None,
            matches: Box::new(move |event| options.matches(event)),
        }
    }

    /// A call's parameters can imitate any member, so the event is parsed. Most events are rejected
    /// before that, because they lack a text.
    fn matches(&self, event: &str) -> bool {
        let may_match = self.request_id.as_ref().is_none_or(|id| event.contains(id))
            && (self.operator.is_none() || head(event).contains(r#""type":"Operator""#));
        let Some(Ok(event)) = may_match.then(|| event.parse::<Value>()) else { return false };

        let name = &event["userIdentity"]["userName"];
        self.request_id.as_ref().is_none_or(|id| event["requestID"] == **id)
            && self.operator.as_ref().is_none_or(|wanted| wanted.is_empty() || name == wanted)
            && (!self.failed || event["errorCode"].is_string())
    }

    fn print(&self, event: &str) -> Result<()> {
        if self.json {
            println!("{event}");
        } else {
            println!("{}", row(&event.parse()?));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_clients_text_adds_no_column_and_no_line() {
        let event =
            json!({ "eventName": "a b\n\u{1b}", "requestParameters": { "phase": "ended" } });
        assert_eq!(row(&event), r"- a%20b\n\u{1b} - - - - -");
    }
}
