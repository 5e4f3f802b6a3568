//! `conflicts`: the conflicting rows, with the source's change next to the row found on the target.
//!
//! The records are stored on the target, so the request goes to a peer that can reach it (`actors::requests::target_state`).
//! `skip` queries the target in the same way.

use std::fmt::Write;

use clap::Args;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_cluster::job_table::JobRecord;
use peer_replication::apply::{Conflict, ConflictList, RowDisplay, TargetInspection};
use peer_replication::ids::JobName;
use peer_replication::job::{JobSpec, Task};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::actors::handle::PeerHandle;
use crate::actors::requests::target_state;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::job_change::{live_job, require_links};
use crate::commands::text::{table, write_wrapped};
use crate::commands::{PeerCommand, ResponseText};

/// Maximum length of a value in the side-by-side display of source and target.
const VALUE_CHARS_MAX: usize = 40;

/// Show the conflicting rows, with the values on both sides
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct Conflicts {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
}

impl PeerCommand for Conflicts {
    type Answer = ConflictsView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/jobs/{job}/conflicts").lenient()];

    fn access(&self) -> Access<'_> {
        Access::probe(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ConflictsView, CommandError> {
        let record = live_job(peer, &self.job)?;
        Ok(ConflictsView {
            name: self.job.0,
            incarnation: record.incarnation.0,
            list: inspect_target(peer, &record).await?.list,
        })
    }
}

/// Queries the target for its recorded conflicts and applied transactions, through a peer that can reach it.
pub(crate) async fn inspect_target(peer: &PeerHandle, record: &JobRecord) -> Result<TargetInspection, CommandError> {
    let spec = record.newest_spec().map(|(_, entry)| entry.spec.clone()).unwrap_or_default();
    let spec: JobSpec = serde_json::from_value(spec).map_err(|error| {
        CommandError::not_ready(
            &format!("job {}", record.name),
            &format!("a job definition that this version cannot read: {error}"),
        )
    })?;
    let seen = target_state::inspect_target(peer.me(), record, &spec).await;
    if seen.is_err() {
        require_links(peer, record, &[Task::Sink])?;
    }
    seen.map_err(|fault| CommandError::new(CommandErrorKind::NotReady, fault))
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConflictsView {
    pub name: String,
    pub incarnation: u64,
    /// Flattened into the fields `total`, `pruned` and `conflicts`. The conflicts are listed newest first.
    #[serde(flatten)]
    pub list: ConflictList,
}

impl ResponseText for ConflictsView {
    fn text(&self, width: u16) -> String {
        let mut text = String::new();
        for conflict in &self.list.conflicts {
            write_conflict(&mut text, conflict, width);
            text.push('\n');
        }
        let _ = match (self.list.total, self.list.pruned) {
            (0, _) => writeln!(text, "{}: no conflicts", self.name),
            (total, 0) => writeln!(text, "{}: {total} in total, newest first", self.name),
            (total, pruned) => writeln!(
                text,
                "{}: {total} in total, newest first; the oldest {pruned} are no longer stored",
                self.name
            ),
        };
        text
    }
}

fn write_conflict(text: &mut String, conflict: &Conflict, width: u16) {
    let what = match conflict.table.as_str() {
        "" => "a skipped transaction".to_owned(),
        table => format!(
            "{} of {}.{table} {}: {}",
            conflict.incoming.operation, conflict.schema, conflict.key, conflict.kind
        ),
    };
    write_wrapped(text, &format!("#{}", conflict.number), &what, width);
    let by = match conflict.author.as_str() {
        "" if conflict.reason.is_empty() => String::new(),
        "" => format!(": {}", conflict.reason),
        author if conflict.reason.is_empty() => format!(" by {author}"),
        author => format!(" by {author}: {}", conflict.reason),
    };
    let words = format!("{} at {}{by}", conflict.decision, conflict.at);
    write_wrapped(text, "decided", &words, width);
    let origin = match conflict.gtid.as_str() {
        "" => "the copy".to_owned(),
        gtid if conflict.binlog_file.is_empty() => gtid.to_owned(),
        gtid => format!("{gtid}, up to {}:{}", conflict.binlog_file, conflict.binlog_pos),
    };
    write_wrapped(text, "from", &origin, width);
    if conflict.table.is_empty() {
        return;
    }
    let rows = side_by_side(conflict);
    let found = match conflict.found.len() {
        0 => "FOUND: NO ROW".to_owned(),
        1 => "FOUND".to_owned(),
        rows => format!("FOUND, 1 OF {rows}"),
    };
    text.push_str(&table(&["COLUMN", "SOURCE BEFORE", "SOURCE AFTER", &found], rows, width));
}

fn side_by_side(conflict: &Conflict) -> Vec<Vec<String>> {
    let images = [
        conflict.incoming.before.as_ref(),
        conflict.incoming.after.as_ref(),
        conflict.found.first(),
    ];
    let columns = images.iter().flatten().flat_map(|image| &image.0);
    let names: Vec<&String> = columns.map(|(name, _)| name).unique().collect();
    let row = |name: &String| {
        let values = images
            .iter()
            .map(|image| image.map_or_else(String::new, |image| value(image, name)));
        [name.clone()].into_iter().chain(values).collect()
    };
    names.into_iter().map(row).collect()
}

fn value(image: &RowDisplay, name: &str) -> String {
    let found = image.0.iter().find(|(column, _)| column == name);
    found.map_or_else(String::new, |(_, value)| value_text(value))
}

/// Formats a column value for the side-by-side display of source and target.
pub(crate) fn value_text(value: &Value) -> String {
    match value {
        Value::Null => "NULL".to_owned(),
        Value::String(text) => match text.char_indices().nth(VALUE_CHARS_MAX) {
            Some((end, _)) => format!("'{}…'", &text[..end]),
            None => format!("'{text}'"),
        },
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::apply::SourceChange;

    use super::*;

    fn image(value: Value) -> RowDisplay {
        RowDisplay(vec![("id".into(), 7.into()), ("name".into(), value)])
    }

    #[test]
    fn shows_rows_side_by_side_with_distinct_null() {
        let conflict = Conflict {
            number: 12,
            at: "2026-01-01T00:00:00.000000Z".into(),
            schema: "shop".into(),
            table: "orders".into(),
            kind: "different".into(),
            key: "(7)".into(),
            gtid: "3e11fa47-71ca-11e1-9e33-c80aa9429562:7".into(),
            incoming: SourceChange {
                operation: "update".into(),
                before: Some(image(Value::Null)),
                after: Some(image("NULL".into())),
            },
            found: vec![image("somebody's".into())],
            decision: "paused".into(),
            ..Conflict::default()
        };
        let view = ConflictsView {
            name: "orders".into(),
            incarnation: 1,
            list: ConflictList {
                total: 112,
                pruned: 12,
                conflicts: vec![conflict],
            },
        };
        let text = view.text(80);
        assert!(text.contains("update of shop.orders (7): different"), "{text}");
        let row = text.lines().find(|line| line.starts_with("name")).expect("a line per column");
        let words: Vec<&str> = row.split_whitespace().collect();
        assert_eq!(words, ["name", "NULL", "'NULL'", "'somebody's'"]);
        assert!(text.contains("the oldest 12 are no longer stored"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }
}
