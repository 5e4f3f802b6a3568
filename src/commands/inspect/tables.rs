//! `status JOB --tables`: the state, contract, changes and last verdict of each table.

use std::fmt::Write;

use peer_cluster::access::Role;
use peer_cluster::health::table_list::{TableList, TableQuery, TableRange, TableRow};
use peer_replication::ids::JobName;
use peer_replication::text::wall_time::{parse_rfc3339, rfc3339};
use peer_replication::verify::Verdict;
use peer_schema::printable::one_line;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::job_tables;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::live_job;
use crate::commands::text::{UNKNOWN, count, plural, table};
use crate::commands::time_format::{since, span};
use crate::commands::{PeerCommand, ResponseText};

/// List a job's tables
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tables {
    pub job: JobName,
    /// Text that a table's name must contain.
    #[serde(default)]
    pub filter: Option<String>,
    /// List all tables by name, instead of the most notable ones.
    #[serde(default)]
    pub all: bool,
    /// List the tables with the most changes, for metrics.
    #[serde(skip)]
    pub busiest: bool,
}

impl PeerCommand for Tables {
    type Answer = TablesView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/jobs/{job}/tables").query()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<TablesView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let ask = async |range| {
            let filter = self.filter.clone().unwrap_or_default();
            let list = job_tables::ask(peer, &record, TableQuery { filter, range }).await;
            list.map_err(CommandError::failed)
        };
        let mut list = match (self.all, self.busiest) {
            (true, _) => ask(TableRange::After(String::new())).await?,
            (false, true) => ask(TableRange::Busiest).await?,
            (false, false) => ask(TableRange::Notable).await?,
        };
        while self.all
            && let Some(range) = list.next_page()
        {
            let page = ask(range).await?;
            if page.tables.is_empty() {
                break;
            }
            list.tables.extend(page.tables);
        }
        Ok(TablesView {
            now_ms: peer.wall_ms(),
            list,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablesView {
    /// The answering peer's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
    #[serde(flatten)]
    pub list: TableList,
}

impl TablesView {
    fn cells(&self, row: &TableRow) -> Vec<String> {
        let ago = |at_ms: u64| format!("{} ago", span(self.now_ms.saturating_sub(at_ms)));
        let verdict = row.last_verdict.as_ref().map(|last| {
            let word = match last.verdict {
                Verdict::Equal => "equal",
                Verdict::NotCompared => "not compared",
                Verdict::Different => "different",
            };
            parse_rfc3339(&last.at).map_or(word.to_owned(), |at_ms| format!("{word}, {}", ago(at_ms)))
        });
        let changes = &row.changes;
        vec![
            one_line(&row.source).into_owned(),
            one_line(&row.state).into_owned(),
            row.contract.to_string(),
            count(changes.inserts),
            count(changes.updates),
            count(changes.deletes),
            changes.last_change_ms.map_or(UNKNOWN.to_owned(), ago),
            verdict.unwrap_or(UNKNOWN.to_owned()),
        ]
    }
}

impl ResponseText for TablesView {
    /// The table is not wrapped, so that each line can be filtered with other tools.
    fn text(&self, _: u16) -> String {
        let TableList { since_ms, total, tables } = &self.list;
        let header = [
            "TABLE",
            "STATE",
            "CONTRACT",
            "INSERTS",
            "UPDATES",
            "DELETES",
            "LAST CHANGE",
            "LAST VERDICT",
        ];
        let mut text = table(&header, tables.iter().map(|row| self.cells(row)), u16::MAX);
        let _ = write!(
            text,
            "\n{}. Changes are counted since {}, without copied rows.\n",
            plural(*total as u64, "table"),
            since(&rfc3339(*since_ms), &rfc3339(self.now_ms))
        );
        if tables.len() < *total {
            let _ = writeln!(
                text,
                "{} are shown; --filter TEXT finds others, and --all lists up to about 30,000.",
                tables.len()
            );
        }
        text
    }
}
