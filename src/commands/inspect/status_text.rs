//! Renders `status` as one screen: the job's desired and actual state, its peers, its progress and its errors.

use std::fmt::Write;

use peer_cluster::health::JobPhase;
use peer_cluster::job_table::RetryReport;
use peer_replication::apply::Sizes;
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::{ErrorReport, PreparedStatus, TableCopyState, TableProgress};
use peer_replication::stream::ResyncCounts;
use peer_replication::stream::retention::BinlogReport;
use peer_replication::verify::{ContinuousReport, Verdict};
use peer_schema::printable::shortened;

use crate::commands::ResponseText;
use crate::commands::inspect::history::ConcurrentView;
use crate::commands::inspect::status::problem::Problem;
use crate::commands::inspect::status::{CopyView, FailureView, PositionView, StatusView, TotalsView};
use crate::commands::placement::{PlacementSummaryView, placement_text};
use crate::commands::text::{
    LABEL_WIDTH, LIST_MAX, UNKNOWN, bytes, count, duration_ms, or_unknown, plural, table, wrapped, write_field, write_wrapped,
};
use crate::commands::time_format::span;

impl ResponseText for StatusView {
    fn text(&self, width: u16) -> String {
        render_status(self, width)
    }
}

fn render_status(view: &StatusView, width: u16) -> String {
    let mut text = String::new();
    let line = &mut text;
    if !view.headline.is_empty() {
        write_headline(line, &view.headline, view.problem.as_ref(), width);
        line.push('\n');
    }
    write_field(line, "job", &format!("{}, version {}", view.name, view.version));
    write_field(line, "state", &state(view));
    write_source(line, view, width);
    write_sink(line, view, width);
    write_field(line, "lag", &lag(view));
    if let Some(slowest) = view.stages.and_then(|stages| stages.slowest) {
        write_field(line, "slowest", slowest.text());
    }
    write_errors(line, view, width);
    write_holds(line, view, width);
    if let Some(prepared) = &view.details.prepared {
        write_wrapped(line, "prepared", &format_prepared(prepared), width);
    }
    write_large_transaction(line, view, width);
    position(line, &view.position, width);
    view.binlog.iter().for_each(|binlog| write_binlog(line, binlog, width));
    copy(line, &view.copy, width);
    write_skipped_tables(line, &view.source.skipped_tables, width);
    if let Some(objects) = &view.objects {
        write_wrapped(line, "objects", objects, width);
    }
    if !view.accepted_risks.is_empty() {
        write_wrapped(line, "accepts", &view.accepted_risks.join(", "), width);
    }
    write_topics(line, view, width);
    write_commits(line, view, width);
    if let Some(report) = &view.details.verification {
        write_wrapped(line, "compared", &format_verification(report), width);
    }
    totals(line, &view.totals);
    for version in &view.concurrent {
        write_wrapped(line, "conflict", &concurrent_version(version), width);
    }
    for event in view.history.iter().take(LIST_MAX) {
        let at = or_unknown(event.at.as_deref());
        let peer = event.peer.as_deref().map(|peer| format!(" on {peer}")).unwrap_or_default();
        write_wrapped(line, "history", &format!("{at} {}{peer}", event.event), width);
    }
    if is_running(view) {
        for summary in &view.placement_summary {
            write_wrapped(line, "placed", &format_placement(summary), width);
        }
    }
    if !is_searching_for_peers(view) {
        return text;
    }
    for change in &view.explanations {
        write_wrapped(line, "changed", &format!("{} {}", change.at, change.text), width);
    }
    if !view.placement.is_empty() {
        line.push('\n');
        line.push_str(&placement_text(&view.placement, &view.placement_summary, width));
    }
    text
}

/// Appends a job's headline, and the detail and fix of its problem.
pub(crate) fn write_headline(text: &mut String, headline: &str, problem: Option<&Problem>, width: u16) {
    let _ = writeln!(text, "{}", wrapped(headline, usize::from(width)).join("\n"));
    if let Some(problem) = problem {
        problem.write(text, width);
    }
}

/// Appends the tables that a job's patterns match, but that it skips because of their names.
pub(crate) fn write_skipped_tables(text: &mut String, tables: &[String], width: u16) {
    if !tables.is_empty() {
        let words = format!(
            "{}: named like the working tables of an online schema change [{}]",
            tables.join(", "),
            ErrorCode::OnlineDdlTables
        );
        write_wrapped(text, "skipped", &words, width);
    }
}

/// Appends the deletes that a Kafka job's consumers have yet to get, or will never get.
fn write_topics(text: &mut String, view: &StatusView, width: u16) {
    if !view.details.removed_tables.is_empty() {
        let tables = view.details.removed_tables.join(", ");
        write_wrapped(text, "removed", &format!("deleting the keys of {tables}"), width);
    }
    if !view.details.missing_deletes.is_empty() {
        let topics = view.details.missing_deletes.join(", ");
        write_wrapped(text, "deletes", &format!("consumers may miss deletes in {topics}"), width);
    }
}

/// Returns whether the job may be waiting for an eligible peer.
fn is_searching_for_peers(view: &StatusView) -> bool {
    view.state == JobPhase::Unplaced || (view.state == JobPhase::Starting && view.retries.is_empty())
}

/// Returns whether both tasks have been started on a peer.
fn is_running(view: &StatusView) -> bool {
    view.state.has_started()
}

fn format_placement(summary: &PlacementSummaryView) -> String {
    let PlacementSummaryView { task, why, .. } = summary;
    match (summary.running.as_deref(), summary.chosen.as_deref()) {
        // The task is not on the chosen peer. `why` already names the peer that runs it, so do not repeat the name.
        (Some(running), Some(chosen)) if running != chosen => format!("{task} task {why}"),
        (running, chosen) => format!("{task} task on {}: {why}", or_unknown(running.or(chosen))),
    }
}

fn write_source(line: &mut String, view: &StatusView, width: u16) {
    let source = &view.source;
    let mut words = owner(source.endpoint.as_deref(), source.peer.as_deref());
    if let Some(now) = &source.now {
        let _ = write!(words, ": {now}");
    }
    write_wrapped(line, "source", &words, width);
}

fn write_binlog(line: &mut String, binlog: &BinlogReport, width: u16) {
    match binlog.time_left_ms {
        Some(0) => write_field(line, "binlog", "purged, although the job still needs it"),
        Some(ms) => write_field(
            line,
            "binlog",
            &format!("kept for about {} more, given its expiry and the write rate", span(ms)),
        ),
        None => {}
    }
    if let Some((used, limit)) = binlog.relay_bytes {
        let fault = binlog
            .relay_fault
            .as_ref()
            .map(|fault| format!("; not recording: {fault}"))
            .unwrap_or_default();
        write_wrapped(line, "relay", &format!("{} of {}{fault}", bytes(used), bytes(limit)), width);
    }
}

fn write_sink(line: &mut String, view: &StatusView, width: u16) {
    let sink = &view.sink;
    write_wrapped(line, "target", &owner(sink.endpoint.as_deref(), sink.peer.as_deref()), width);
    if let Some(work) = &sink.work.now {
        write_wrapped(line, "  now", &format!("{}, for {}", work.what, span(work.for_ms)), width);
    }
    if let Some(limit) = view.details.writer_limit {
        let words = format!(
            "limited to {} because the target refused a connection; trying more in {}. If this recurs, raise max_connections \
             or the account's MAX_USER_CONNECTIONS",
            limit.connections,
            span(limit.retry_in_ms)
        );
        write_wrapped(line, "writers", &words, width);
    }
    let Some(wait) = &sink.work.waits_for else { return };
    let words = match &wait.holder {
        Some(holder) => format!(
            "{}for session {} of {} ({} for {}); to end the session, run on the target: {}",
            if holder.is_certain { "" } else { "probably " },
            holder.session,
            holder.account,
            holder.state,
            span(holder.for_ms),
            wait.fix
        ),
        None => format!(
            "possibly for a lock, but the job cannot see who holds it. To find out, run on the target: {}",
            wait.fix
        ),
    };
    write_wrapped(line, "  waits", &words, width);
}

/// Appends the pending retries and the current errors. No message or fix is repeated, including those of the problem.
fn write_errors(line: &mut String, view: &StatusView, width: u16) {
    for retry in &view.retries {
        write_wrapped(line, "retry", &format_retry(retry), width);
    }
    let failed = view.failure.iter().map(|failure| &failure.error);
    let retried = view.retries.iter().map(|retry| &retry.error);
    let mut shown: Vec<&ErrorReport> = Vec::new();
    let mut explained = view.problem.as_ref().and_then(|problem| problem.code);
    for error in failed.chain(retried).chain(&view.errors) {
        if shown.iter().any(|other| other.is_same(error)) {
            continue;
        }
        shown.push(error);
        // The matching entry in `view.errors` also has the faults, and records how often the error occurred.
        let known = view.errors.iter().find(|known| known.is_same(error)).unwrap_or(error);
        let note = match &view.failure {
            Some(failure) if failure.error.is_same(error) => format_failure(failure),
            _ => occurrences(known),
        };
        let is_explained = explained.take_if(|code| *code == error.code()).is_some();
        if !is_explained {
            write_wrapped(line, "error", &format!("{} {} ({note})", error.code(), known.text()), width);
            continue;
        }
        write_wrapped(line, "error", &format!("{} ({note})", error.code()), width);
        // Preflight checks may have found further problems, which must be fixed too.
        for further in known.diagnostics.0.iter().skip(1) {
            Problem::from(further).write(line, width);
        }
    }
    if let Some(newest) = view.solved_errors.first() {
        let count: u64 = view.solved_errors.iter().map(ErrorReport::times).sum();
        let words = format!(
            "{}, the last at {}; see `peer history {}`",
            plural(count, "earlier error"),
            newest.at,
            view.name
        );
        write_wrapped(line, "resolved", &words, width);
    }
}

fn write_holds(line: &mut String, view: &StatusView, width: u16) {
    // If a failure is shown, omit the holds that the job added itself, because they repeat that error.
    for hold in view.holds.iter().filter(|hold| hold.is_manual || view.failure.is_none()) {
        let by = hold.by.as_deref().map(|by| format!(" by {by}")).unwrap_or_default();
        let at = hold.at.as_deref().map(|at| format!(" at {at}")).unwrap_or_default();
        let why = hold.reason.as_deref().map(|why| format!(": {why}")).unwrap_or_default();
        write_wrapped(line, "hold", &format!("{}{by}{at}{why}", hold.kind), width);
    }
}

/// Formats where and when a job failed.
fn format_failure(failure: &FailureView) -> String {
    let moves = match failure.moves {
        0 => String::new(),
        moves => format!(" after {}", plural(moves.into(), "move")),
    };
    format!(
        "version {} on {} at {}{moves}",
        failure.version, failure.peer, failure.error.at
    )
}

/// Formats when and how often an error occurred.
fn occurrences(error: &ErrorReport) -> String {
    match error.times() {
        1 => format!("at {}", error.at),
        times => format!("{times} times since {}, the last at {}", error.since(), error.at),
    }
}

/// Formats the next retry: its peer and time, and the attempts and moves used so far.
fn format_retry(view: &RetryReport) -> String {
    let when = match &view.next_at {
        None => "now".to_owned(),
        Some(at) => format!("in {} at {at}", duration_ms(view.next_in_ms)),
    };
    if view.error.class == Disposition::Unavailable {
        return format!("on {} {when}, until the server is available", view.peer);
    }
    let moves = match view.moves_max {
        Some(most) => format!("{} of {}", view.moves, plural(most.into(), "move")),
        None => plural(view.moves.into(), "move"),
    };
    format!(
        "on {} {when}; {} of {} attempts, {moves}",
        view.peer, view.attempts, view.attempts_max
    )
}

/// Formats one of several concurrently written versions.
fn concurrent_version(version: &ConcurrentView) -> String {
    let by = version.by.as_deref().map(|by| format!(" by {by}")).unwrap_or_default();
    let at = version.at.as_deref().map(|at| format!(" at {at}")).unwrap_or_default();
    let what = match (version.in_force, version.changes.is_empty()) {
        (true, _) => "current".to_owned(),
        (false, true) => "not current".to_owned(),
        (false, false) => format!("not current: {}", version.changes.join("; ")),
    };
    format!("version {}{by}{at}, {what}", version.version)
}

fn state(view: &StatusView) -> String {
    format!("{} (desired: {})", view.state.as_str(), view.desired.as_str())
}

fn owner(endpoint: Option<&str>, peer: Option<&str>) -> String {
    let through = peer.map_or_else(|| "not assigned to a peer".to_owned(), |peer| format!("through {peer}"));
    format!("{}, {through}", or_unknown(endpoint))
}

fn lag(view: &StatusView) -> String {
    let lag = view.lag_ms.map_or_else(|| "unknown".to_owned(), duration_ms);
    match view.state {
        JobPhase::Stopped if view.promotion.is_some() => "none: the target was promoted".to_owned(),
        JobPhase::Stopped if view.switched_to.is_some() => "none: the job was switched".to_owned(),
        _ if view.health.caught_up => format!("{lag}, caught up"),
        JobPhase::Paused | JobPhase::Stopped | JobPhase::Failed | JobPhase::Held if view.lag_ms.is_some() => {
            format!("{lag}, growing while the job is not running")
        }
        _ => lag,
    }
}

/// Describes the prepared XA transactions. The target cannot apply them until the source commits or rolls them back.
fn format_prepared(prepared: &PreparedStatus) -> String {
    let age = duration_ms(prepared.age_ms);
    let noun = if prepared.transactions == 1 {
        "transaction is waiting"
    } else {
        "transactions are waiting"
    };
    format!(
        "{} XA {noun} for XA COMMIT or XA ROLLBACK, the oldest for {age}: {} ({})",
        prepared.transactions, prepared.xid, prepared.gtid
    )
}

fn position(line: &mut String, view: &PositionView, width: u16) {
    if let (Some(file), Some(offset)) = (&view.binlog_file, view.binlog_pos) {
        write_field(line, "position", &format!("{file}:{offset}"));
    }
    // Show the received and read GTID sets only if they differ from the applied set.
    let sets = [("applied", &view.applied), ("received", &view.received), ("read", &view.read)];
    for (at, (label, set)) in sets.into_iter().enumerate() {
        if let Some(set) = set
            && (at == 0 || Some(set) != view.applied.as_ref())
        {
            write_field(line, label, &shortened(set, usize::from(width).saturating_sub(LABEL_WIDTH)));
        }
    }
}

fn copy(line: &mut String, view: &CopyView, width: u16) {
    let (Some(done), Some(tables)) = (view.tables_done, view.tables) else {
        return;
    };
    if tables == 0 {
        return;
    }
    let rows = count(view.rows.unwrap_or(0));
    let of = view
        .rows_estimate
        .filter(|_| done < tables)
        .map(|n| format!(" of about {}", count(n)))
        .unwrap_or_default();
    let eta = view
        .eta_ms
        .filter(|_| done < tables)
        .map(|ms| format!(", about {} left", duration_ms(ms)))
        .unwrap_or_default();
    write_field(line, "copy", &format!("{done} of {tables} tables, {rows}{of} rows{eta}"));
    if let Some(held) = &view.held {
        let lag = duration_ms(held.lag_ms);
        let most = duration_ms(held.lag_max_ms);
        let text = format!("held: lag {lag}; continues when the lag is at most {most}");
        write_wrapped(line, "", &text, width);
    }
    let mut found = ResyncCounts::default();
    view.tables_detail
        .iter()
        .filter_map(|table| table.resync)
        .for_each(|counts| found.add(counts));
    if view.tables_detail.iter().any(|table| table.resync.is_some()) {
        let text = format!("{} written, {} deleted", plural(found.written, "row"), count(found.deleted));
        write_field(line, "resync", &text);
    }
    let kept = view
        .tables_detail
        .iter()
        .filter_map(|table| Some((table, table.resync?.left)));
    for (table, left) in kept.filter(|(_, left)| *left > 0).take(LIST_MAX) {
        let rows = plural(left, "row");
        let text = format!(
            "{}.{}: kept {rows} that the source lacks and the job does not own",
            table.schema, table.table
        );
        write_wrapped(line, "", &text, width);
    }
    let open: Vec<&TableProgress> = view
        .tables_detail
        .iter()
        .filter(|t| t.state != TableCopyState::Done)
        .collect();
    if open.is_empty() {
        return;
    }
    let rows = open.iter().take(LIST_MAX).map(|t| {
        let estimate = t.rows_estimate.map_or_else(|| UNKNOWN.to_owned(), count);
        vec![
            " ".repeat(LABEL_WIDTH - 2),
            format!("{}.{}", t.schema, t.table),
            t.state.as_str().to_owned(),
            count(t.rows),
            estimate,
        ]
    });
    line.push_str(&table(&["", "TABLE", "STATE", "ROWS", "OF ABOUT"], rows, width));
    if open.len() > LIST_MAX {
        write_field(line, "", &format!("and {} more", open.len() - LIST_MAX));
    }
}

fn totals(line: &mut String, view: &TotalsView) {
    if let Some(sink) = view.sink {
        let text = format!(
            "{}, {} in {}",
            plural(sink.transactions, "transaction"),
            plural(sink.rows, "row"),
            plural(sink.groups, "commit")
        );
        write_field(line, "total", &text);
        let text = format!("{} sent for {} of changes", bytes(sink.bytes_wire), bytes(sink.bytes_raw));
        write_field(line, "link", &text);
    }
    let events = [
        ("conflict", view.sink.map(|sink| sink.conflicts)),
        ("restart", view.restarts),
        ("move", view.owner_changes),
    ];
    let counts: Vec<String> = events.iter().filter_map(|(word, n)| n.map(|n| plural(n, word))).collect();
    if !counts.is_empty() {
        write_field(line, "events", &counts.join(", "));
    }
}

/// Appends the progress of the large transaction that is being applied.
fn write_large_transaction(line: &mut String, view: &StatusView, width: u16) {
    if let Some(large) = &view.details.transaction {
        let size = if large.bytes > 0 {
            format!(" ({})", bytes(large.bytes))
        } else {
            String::new()
        };
        let text = format!(
            "transaction {}: {} rows{size}, not visible until it commits",
            large.gtid,
            count(large.rows)
        );
        write_wrapped(line, "applying", &text, width);
    }
}

/// The size of the last minute's commits, and the tables whose rows could not be batched.
fn write_commits(line: &mut String, view: &StatusView, width: u16) {
    if let Some(recent) = &view.details.commits {
        let text = format!(
            "{} in the last {}, averaging {} transactions and {} row changes (maximum {} and {})",
            count(recent.commits),
            duration_ms(recent.span_ms),
            mean(recent.transactions),
            mean(recent.rows),
            count(recent.transactions.largest),
            count(recent.rows.largest)
        );
        write_wrapped(line, "commits", &text, width);
    }
    for group in &view.details.table_kinds {
        let shown = &group.tables[..group.tables.len().min(LIST_MAX)];
        let more = match group.count.saturating_sub(shown.len()) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        write_wrapped(line, "kind", &format!("{}: {}{more}", group.kind, shown.join(", ")), width);
    }
    for table in view.details.row_by_row.iter().take(LIST_MAX) {
        let text = format!(
            "{} changes to {}.{} applied individually, the last {} ago: {}",
            count(table.rows),
            table.schema,
            table.table,
            duration_ms(table.last_ago_ms),
            table.why
        );
        write_wrapped(line, "row-wise", &text, width);
    }
    if view.details.row_by_row.len() > LIST_MAX {
        write_field(
            line,
            "",
            &format!("and {} more tables", view.details.row_by_row.len() - LIST_MAX),
        );
    }
}

/// The results of the continuous comparison, and their age.
fn format_verification(report: &ContinuousReport) -> String {
    let equal = |differences: u64| match differences {
        0 => "equal".to_owned(),
        1 => "1 row differs".to_owned(),
        rows => format!("{} rows differ", count(rows)),
    };
    let mut parts = Vec::new();
    if let Some(reason) = &report.reason {
        parts.push(format!("delayed: {reason}"));
    }
    match &report.last_pass {
        Some(last) => {
            let all = if last.verdict == Verdict::Equal { "all " } else { "" };
            let result = match last.verdict {
                _ if last.is_resolved => "its findings have since been resolved".to_owned(),
                Verdict::NotCompared => "not fully compared".to_owned(),
                Verdict::Different if last.differences == 0 => "a definition differs".to_owned(),
                Verdict::Different | Verdict::Equal => equal(last.differences),
            };
            parts.push(format!(
                "{all}{} rows {} ago: {}",
                count(last.rows),
                duration_ms(last.age_s * 1000),
                result
            ));
            if let Some(failure) = last.failure.as_ref().filter(|_| !last.is_resolved) {
                let tables = if last.failed_tables == 1 { "table" } else { "tables" };
                parts.push(format!("{} {tables} could not be compared ({failure})", last.failed_tables));
            }
        }
        None => parts.push("no full pass yet".to_owned()),
    }
    if let Some(pass) = &report.pass {
        let differences = match pass.differences {
            0 => String::new(),
            rows => format!(", {}", equal(rows)),
        };
        parts.push(format!(
            "current pass since {}: {} of about {}{differences}",
            pass.started_at,
            count(pass.rows),
            count(pass.rows_estimate.max(pass.rows))
        ));
    }
    let changed = &report.changed;
    parts.push(format!(
        "{} changed rows, {} compared: {}",
        count(changed.seen),
        count(changed.compared),
        equal(changed.differences)
    ));
    if let Some(row) = &changed.last_difference {
        parts.push(format!("for example {row}; `peer verify` lists them"));
    }
    parts.join("; ")
}

/// Formats the mean, with one decimal place if it is below 100.
fn mean(sizes: Sizes) -> String {
    if sizes.mean < 100.0 {
        format!("{:.1}", sizes.mean)
    } else {
        count(sizes.mean.round() as u64)
    }
}

#[cfg(test)]
mod tests {
    use peer_cluster::health::Desired;
    use peer_flow::error::FlowError;
    use peer_replication::apply::{Reason, RecentCommits, RowByRow};
    use peer_replication::diagnostic::Diagnostic;
    use peer_replication::diagnostic::Diagnostics;
    use peer_replication::diagnostic::ErrorCode;
    use peer_replication::job::{CopySuspension, LargeTransaction, SinkDetails, TaskTotals};
    use peer_replication::verify::PassResult;

    use super::*;
    use crate::commands::inspect::status::headline::tests::{error, retry};

    #[test]
    fn count_of_one_is_singular() {
        let view = TotalsView {
            sink: Some(TaskTotals::default()),
            restarts: Some(2),
            owner_changes: Some(1),
        };
        let mut text = String::new();
        totals(&mut text, &view);
        assert_eq!(text.lines().last(), Some("events    0 conflicts, 2 restarts, 1 move"));
    }

    #[test]
    fn unknown_values_are_not_shown_as_zero() {
        let text = StatusView::unmeasured("orders", 1, 1, Desired::Stop).text(80);
        assert_eq!(
            text,
            "job       orders, version 1\nstate     unplaced (desired: stop)\nsource    -, not assigned to a peer\n\
             target    -, not assigned to a peer\nlag       unknown\n"
        );
    }

    #[test]
    fn uncompared_table_is_not_reported_equal() {
        let report = ContinuousReport {
            last_pass: Some(PassResult {
                rows: 10,
                failed_tables: 1,
                failure: Some("shop.log: no key".into()),
                ..PassResult::default()
            }),
            ..ContinuousReport::default()
        };
        let text = format_verification(&report);
        assert!(text.starts_with("10 rows "), "{text}");
        assert!(text.contains("; 1 table could not be compared (shop.log: no key)"), "{text}");
    }

    #[test]
    fn placement_shows_current_peer() {
        let words = |chosen: &str, why: &str| {
            format_placement(&PlacementSummaryView {
                task: "sink".into(),
                chosen: Some(chosen.into()),
                score: None,
                running: Some("bj-1".into()),
                why: why.into(),
                totals: Default::default(),
            })
        };
        assert_eq!(words("bj-1", "running here"), "sink task on bj-1: running here");
        assert_eq!(words("bj-2", "stays on bj-1"), "sink task stays on bj-1");
    }

    #[test]
    fn suspended_copy_shows_reason() {
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.copy = CopyView {
            tables_done: Some(0),
            tables: Some(1),
            held: Some(CopySuspension {
                lag_ms: 12_000,
                lag_max_ms: 10_000,
            }),
            ..CopyView::default()
        };
        let text = view.text(80);
        let expected = format!(
            "held: lag {}; continues when the lag is at most {}",
            duration_ms(12_000),
            duration_ms(10_000)
        );
        assert!(text.contains(&expected), "{text}");
    }

    #[test]
    fn repeated_and_resolved_errors_are_summarized() {
        let error = ErrorReport {
            class: Disposition::Replace,
            repeated: Some(peer_replication::job::ErrorRepetition {
                times: 6,
                since: "2026-12-23T13:00:00Z".into(),
            }),
            ..error(ErrorCode::LoginRefused, "access denied", "check the password")
        };
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.state = JobPhase::Starting;
        view.retries = vec![retry(error.clone(), 0)];
        view.errors = vec![error.clone()];
        view.explain(None, "");
        let text = view.text(200);
        assert_eq!(
            (
                text.matches("access denied").count(),
                text.matches("check the password").count()
            ),
            (1, 1),
            "{text}"
        );
        assert!(text.contains("6 times since 2026-12-23T13:00:00Z"), "{text}");
        let healthy = StatusView {
            state: JobPhase::Streaming,
            solved_errors: vec![error],
            ..StatusView::unmeasured("orders", 1, 1, Desired::Run)
        };
        let text = healthy.text(200);
        assert!(text.contains("6 earlier errors") && !text.contains("access denied"), "{text}");
    }

    #[test]
    fn each_fault_of_a_refusal_has_its_own_line_and_fix() {
        let fault = |name: &str| Diagnostic::new(ErrorCode::GtidMode, name, "OFF", "ON", format!("SET {name} = ON"));
        let refusal = FlowError::Refused(Diagnostics(vec![fault("a"), fault("b")])).report("t".into());
        let mut view = StatusView {
            state: JobPhase::Starting,
            retries: vec![retry(refusal.clone(), 0)],
            errors: vec![refusal],
            ..StatusView::unmeasured("orders", 1, 1, Desired::Run)
        };
        view.explain(None, "");
        let text = view.text(200);
        for part in [
            "detail    a: found OFF, expected ON [PEER1354]\n",
            "fix       SET a = ON\n",
            "b: found OFF",
            "SET b = ON",
        ] {
            assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
        }
    }

    #[test]
    fn long_gtid_set_is_truncated() {
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.position.applied = Some("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-140,".repeat(9));
        let text = view.text(80);
        assert!(
            text.contains("…") && text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
    }

    fn shown(details: SinkDetails) -> String {
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.details = details;
        let mut text = String::new();
        write_large_transaction(&mut text, &view, 200);
        write_commits(&mut text, &view, 200);
        text
    }

    #[test]
    fn shows_mean_and_max_commit_size() {
        let sizes = |mean, largest| Sizes { mean, largest };
        let recent = RecentCommits {
            span_ms: 60_000,
            commits: 1240,
            transactions: sizes(31.25, 1000),
            rows: sizes(312.5, 4000),
        };
        let text = shown(SinkDetails {
            commits: Some(recent),
            ..SinkDetails::default()
        });
        let span = duration_ms(60_000);
        let commits = count(1240);
        let largest = count(4000);
        assert_eq!(
            text,
            format!(
                "commits   {commits} in the last {span}, averaging 31.2 transactions and 313 row changes \
                 (maximum {} and {largest})\n",
                count(1000)
            )
        );
    }

    #[test]
    fn row_by_row_table_shows_reason() {
        let text = shown(SinkDetails {
            row_by_row: vec![RowByRow {
                schema: "shop".into(),
                table: "log".into(),
                reason: Reason::NoKey,
                why: Reason::NoKey.text().into(),
                rows: 12,
                last_ago_ms: 3000,
            }],
            ..SinkDetails::default()
        });
        assert!(
            text.starts_with("row-wise  12 changes to shop.log applied individually, the last 3"),
            "{text}"
        );
        assert!(text.contains("the table has no primary key"), "{text}");
    }

    #[test]
    fn large_transaction_is_shown_with_its_rows_and_bytes() {
        let text = shown(SinkDetails {
            transaction: Some(LargeTransaction {
                gtid: "u:7".into(),
                rows: 9,
                bytes: 2048,
            }),
            ..SinkDetails::default()
        });
        let expected = format!(
            "applying  transaction u:7: 9 rows ({}), not visible until it commits\n",
            bytes(2048)
        );
        assert_eq!(text, expected);
    }
}
