//! The answer of `status` as one screen: what the job should do, what it does and why, where, how far, and what went wrong.

use std::fmt::Write;

use crate::commands::AnswerText;
use crate::commands::inspect::history::ConcurrentView;
use crate::commands::inspect::status::{CopyView, PositionView, StatusView, TotalsView};
use crate::commands::moment::span;
use crate::commands::placement::placement_text;
use crate::commands::text::{
    LABEL_WIDTH, LIST_MAX, UNKNOWN, bytes, count, duration_ms, or_unknown, put, put_wrapped, table, wrapped,
};
use crate::core::apply::commit_sizes::Sizes;
use crate::core::health::summary::{Desired, JobPhase};
use crate::core::job::status::{ErrorReport, PreparedStatus, TableProgress};
use crate::core::job::task_report::RetryReport;
use crate::core::printable::shortened;
use crate::core::stream::retention::BinlogReport;
use crate::core::verify::continuous::ContinuousReport;

impl AnswerText for StatusView {
    fn text(&self, width: u16) -> String {
        screen(self, width)
    }
}

fn screen(view: &StatusView, width: u16) -> String {
    let mut text = String::new();
    let line = &mut text;
    if !view.headline.is_empty() {
        for row in wrapped(&view.headline, usize::from(width)) {
            line.push_str(&row);
            line.push('\n');
        }
        line.push('\n');
    }
    put(line, "job", &format!("{}, version {}", view.name, view.version));
    put(line, "state", &state(view));
    put_source(line, view, width);
    put_sink(line, view, width);
    put(line, "lag", &lag(view));
    if let Some(slowest) = view.stages.and_then(|stages| stages.slowest) {
        put(line, "slowest", slowest.text());
    }
    put_troubles(line, view, width);
    if let Some(prepared) = &view.prepared {
        put_wrapped(line, "prepared", &waiting(prepared), width);
    }
    put_large_transaction(line, view, width);
    position(line, &view.position, width);
    view.binlog.iter().for_each(|binlog| put_binlog(line, binlog, width));
    copy(line, &view.copy, width);
    put_commits(line, view, width);
    if let Some(report) = &view.verification {
        put_wrapped(line, "compared", &compared(report), width);
    }
    totals(line, &view.totals);
    for version in &view.concurrent {
        put_wrapped(line, "conflict", &concurrent_version(version), width);
    }
    for event in view.history.iter().take(LIST_MAX) {
        let at = or_unknown(event.at.as_deref());
        let peer = event.peer.as_deref().map(|peer| format!(" on {peer}")).unwrap_or_default();
        put_wrapped(line, "history", &format!("{at} {}{peer}", event.event), width);
    }
    if runs(view) {
        for summary in &view.placement_summary {
            let peer = or_unknown(summary.chosen.as_deref());
            let words = format!("{} task on {peer}: {}", summary.task, summary.why);
            put_wrapped(line, "placed", &words, width);
        }
    }
    if !is_searching_for_peers(view) {
        return text;
    }
    for change in &view.explanations {
        put_wrapped(line, "changed", &format!("{} {}", change.at, change.text), width);
    }
    if !view.placement.is_empty() {
        line.push('\n');
        line.push_str(&placement_text(&view.placement, &view.placement_summary, width));
    }
    text
}

/// It may be for want of a peer that the job does not run.
fn is_searching_for_peers(view: &StatusView) -> bool {
    view.state == JobPhase::Unplaced || (view.state == JobPhase::Starting && view.retries.is_empty())
}

/// Both tasks have their peers.
fn runs(view: &StatusView) -> bool {
    view.state.has_started()
}

fn put_source(line: &mut String, view: &StatusView, width: u16) {
    let source = &view.source;
    let mut words = owner(source.endpoint.as_deref(), source.peer.as_deref());
    if let Some(now) = &source.now {
        let _ = write!(words, ": {now}");
    }
    put_wrapped(line, "source", &words, width);
}

fn put_binlog(line: &mut String, binlog: &BinlogReport, width: u16) {
    match binlog.time_left_ms {
        Some(0) => put(line, "binlog", "purged under the job"),
        Some(ms) => put(
            line,
            "binlog",
            &format!("lasts about {} more, by its expiry and today's rate", span(ms)),
        ),
        None => {}
    }
    if let Some((used, limit)) = binlog.relay_bytes {
        let fault = binlog
            .relay_fault
            .as_ref()
            .map(|fault| format!("; not recording: {fault}"))
            .unwrap_or_default();
        put_wrapped(line, "relay", &format!("{} of {}{fault}", bytes(used), bytes(limit)), width);
    }
}

fn put_sink(line: &mut String, view: &StatusView, width: u16) {
    let sink = &view.sink;
    put_wrapped(line, "target", &owner(sink.endpoint.as_deref(), sink.peer.as_deref()), width);
    if let Some(work) = &sink.now {
        put_wrapped(line, "  now", &format!("{}, for {}", work.what, span(work.for_ms)), width);
    }
    let Some(wait) = &sink.waits_for else { return };
    let words = match &wait.holder {
        Some(holder) => format!(
            "{}for session {} of {} ({} for {}); to end it, on the target: {}",
            if holder.is_certain { "" } else { "probably " },
            holder.session,
            holder.account,
            holder.state,
            span(holder.for_ms),
            wait.fix
        ),
        None => format!(
            "for a lock, perhaps: the job cannot see who holds one. To find out, on the target: {}",
            wait.fix
        ),
    };
    put_wrapped(line, "  waits", &words, width);
}

/// What is wrong now, each error once, with what is done about it.
fn put_troubles(line: &mut String, view: &StatusView, width: u16) {
    let mut shown_errors: Vec<&str> = Vec::new();
    if let Some(failure) = &view.failure {
        let of = if failure.moves > 0 {
            format!(" after {} moves", failure.moves)
        } else {
            String::new()
        };
        let place = format!("version {} on {} at {}{of}", failure.version, failure.peer, failure.error.at);
        put_error(line, &failure.error, &place, width);
        shown_errors.push(&failure.error.text);
    }
    for retry in &view.retries {
        put_wrapped(line, "retry", &next_try(retry), width);
    }
    for error in view.retries.iter().map(|retry| &retry.error) {
        if !shown_errors.contains(&&*error.text) {
            // The list of errors knows how often it came.
            let known = view.errors.iter().find(|known| known.text == error.text).unwrap_or(error);
            put_error(line, known, &times(known), width);
            shown_errors.push(&error.text);
        }
    }
    for error in &view.errors {
        if !shown_errors.contains(&&*error.text) {
            put_error(line, error, &times(error), width);
            shown_errors.push(&error.text);
        }
    }
    if let Some(newest) = view.solved_errors.first() {
        let count: u64 = view.solved_errors.iter().map(ErrorReport::times).sum();
        let words = format!(
            "{count} earlier {}, the last at {}; see `peer history {}`",
            if count == 1 { "error" } else { "errors" },
            newest.at,
            view.name
        );
        put_wrapped(line, "solved", &words, width);
    }
    // Holds of the job itself say what the error says.
    for hold in view.holds.iter().filter(|hold| hold.is_manual || view.failure.is_none()) {
        let by = hold.by.as_deref().map(|by| format!(" by {by}")).unwrap_or_default();
        let at = hold.at.as_deref().map(|at| format!(" at {at}")).unwrap_or_default();
        let why = hold.reason.as_deref().map(|why| format!(": {why}")).unwrap_or_default();
        put_wrapped(line, "hold", &format!("{}{by}{at}{why}", hold.kind), width);
    }
}

fn put_error(line: &mut String, error: &ErrorReport, note: &str, width: u16) {
    put_wrapped(line, "error", &format!("{} {} ({note})", error.code, error.text), width);
    if !error.fix.is_empty() {
        put_wrapped(line, "  fix", &error.fix, width);
    }
}

/// When an error came, and how often.
fn times(error: &ErrorReport) -> String {
    match error.times() {
        1 => format!("at {}", error.at),
        times => format!("{times} times since {}, the last at {}", error.since(), error.at),
    }
}

/// When and how often a peer tries.
fn next_try(view: &RetryReport) -> String {
    let when = match &view.next_at {
        None => "now".to_owned(),
        Some(at) => format!("in {} at {at}", duration_ms(view.next_in_ms)),
    };
    let moves = match view.moves_max {
        Some(most) => format!("{} of {most} moves", view.moves),
        None => format!("{} moves", view.moves),
    };
    format!(
        "on {} {when}; {} of {} attempts, {moves}",
        view.peer, view.attempts, view.attempts_max
    )
}

/// One of the versions of which an edit must choose.
fn concurrent_version(version: &ConcurrentView) -> String {
    let by = version.by.as_deref().map(|by| format!(" by {by}")).unwrap_or_default();
    let at = version.at.as_deref().map(|at| format!(" at {at}")).unwrap_or_default();
    let what = match (version.in_force, version.changes.is_empty()) {
        (true, _) => "in force".to_owned(),
        (false, true) => "not in force".to_owned(),
        (false, false) => format!("not in force: {}", version.changes.join("; ")),
    };
    format!("version {}{by}{at}, {what}", version.version)
}

fn state(view: &StatusView) -> String {
    let wish = match view.desired {
        Desired::Run => "run",
        Desired::Pause => "pause",
        Desired::Stop => "be out of use",
    };
    format!("{}, meant to {wish}", view.state.as_str())
}

fn owner(endpoint: Option<&str>, peer: Option<&str>) -> String {
    let through = peer.map_or_else(|| "no peer works on it".to_owned(), |peer| format!("through {peer}"));
    format!("{}, {through}", or_unknown(endpoint))
}

fn lag(view: &StatusView) -> String {
    let lag = view.lag_ms.map_or_else(|| "unknown".to_owned(), duration_ms);
    match view.state {
        JobPhase::Stopped if view.switched_to.is_some() => "none: the job was switched".to_owned(),
        _ if view.health.caught_up => format!("{lag}, caught up"),
        JobPhase::Paused | JobPhase::Stopped | JobPhase::Failed | JobPhase::Held if view.lag_ms.is_some() => {
            format!("{lag}, growing while the job stands")
        }
        _ => lag,
    }
}

/// What the target cannot have before the source ends it.
fn waiting(prepared: &PreparedStatus) -> String {
    let (age, noun) = (
        duration_ms(prepared.age_ms),
        if prepared.transactions == 1 {
            "transaction waits"
        } else {
            "transactions wait"
        },
    );
    format!(
        "{} XA {noun} for XA COMMIT or XA ROLLBACK, the oldest for {age}: {} ({})",
        prepared.transactions, prepared.xid, prepared.gtid
    )
}

fn position(line: &mut String, view: &PositionView, width: u16) {
    if let (Some(file), Some(offset)) = (&view.binlog_file, view.binlog_pos) {
        put(line, "position", &format!("{file}:{offset}"));
    }
    // When all three agree, one is enough to read.
    let sets = [("applied", &view.applied), ("received", &view.received), ("read", &view.read)];
    for (at, (label, set)) in sets.into_iter().enumerate() {
        if let Some(set) = set
            && (at == 0 || Some(set) != view.applied.as_ref())
        {
            put(line, label, &shortened(set, usize::from(width).saturating_sub(LABEL_WIDTH)));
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
    put(line, "copy", &format!("{done} of {tables} tables, {rows}{of} rows{eta}"));
    if let Some(held) = &view.held {
        let (lag, most) = (duration_ms(held.lag_ms), duration_ms(held.lag_max_ms));
        let text = format!("held: lag {lag}; goes on when the lag is at most {most}");
        put_wrapped(line, "", &text, width);
    }
    let open: Vec<&TableProgress> = view.tables_detail.iter().filter(|t| t.state != "done").collect();
    if open.is_empty() {
        return;
    }
    let rows = open.iter().take(LIST_MAX).map(|t| {
        let estimate = t.rows_estimate.map_or_else(|| UNKNOWN.to_owned(), count);
        vec![
            " ".repeat(LABEL_WIDTH - 2),
            format!("{}.{}", t.schema, t.table),
            t.state.clone(),
            count(t.rows),
            estimate,
        ]
    });
    line.push_str(&table(&["", "TABLE", "STATE", "ROWS", "OF ABOUT"], rows, width));
    if open.len() > LIST_MAX {
        put(line, "", &format!("and {} more", open.len() - LIST_MAX));
    }
}

fn totals(line: &mut String, view: &TotalsView) {
    if let (Some(transactions), Some(rows), Some(groups)) = (view.transactions, view.rows, view.groups) {
        let text = format!(
            "{} transactions, {} rows in {} commits",
            count(transactions),
            count(rows),
            count(groups)
        );
        put(line, "total", &text);
    }
    if let (Some(raw), Some(wire)) = (view.bytes_raw, view.bytes_wire) {
        put(line, "link", &format!("{} sent for {} of changes", bytes(wire), bytes(raw)));
    }
    let events = [
        ("conflicts", view.conflicts),
        ("restarts", view.restarts),
        ("moves", view.owner_changes),
    ];
    let counts: Vec<String> = events
        .iter()
        .filter_map(|(word, n)| n.map(|n| format!("{n} {word}")))
        .collect();
    if !counts.is_empty() {
        put(line, "troubles", &counts.join(", "));
    }
}

/// How much of a large transaction is on the target.
fn put_large_transaction(line: &mut String, view: &StatusView, width: u16) {
    if let Some(large) = &view.transaction {
        let size = if large.bytes > 0 {
            format!(" ({})", bytes(large.bytes))
        } else {
            String::new()
        };
        let text = format!(
            "{} rows{size} of {}, none of them visible before its end",
            count(large.rows),
            large.gtid
        );
        put_wrapped(line, "applying", &text, width);
    }
}

/// How large the commits of the last minute were, and what did not go into a statement with others.
fn put_commits(line: &mut String, view: &StatusView, width: u16) {
    if let Some(recent) = &view.commits {
        let text = format!(
            "{} in the last {}, {} transactions and {} row changes in each, at most {} and {}",
            count(recent.commits),
            duration_ms(recent.span_ms),
            mean(recent.transactions),
            mean(recent.rows),
            count(recent.transactions.largest),
            count(recent.rows.largest)
        );
        put_wrapped(line, "commits", &text, width);
    }
    for table in view.row_by_row.iter().take(LIST_MAX) {
        let text = format!(
            "{} changes of {}.{} one by one, the last {} ago: {}",
            count(table.rows),
            table.schema,
            table.table,
            duration_ms(table.last_ago_ms),
            table.why
        );
        put_wrapped(line, "row-wise", &text, width);
    }
    if view.row_by_row.len() > LIST_MAX {
        put(line, "", &format!("and {} more tables", view.row_by_row.len() - LIST_MAX));
    }
}

/// What is known of the two sides being equal, and how old that is.
fn compared(report: &ContinuousReport) -> String {
    let equal = |differences: u64| match differences {
        0 => "equal".to_owned(),
        1 => "1 row differs".to_owned(),
        rows => format!("{} rows differ", count(rows)),
    };
    let mut parts = Vec::new();
    if let Some(reason) = &report.reason {
        parts.push(format!("held up: {reason}"));
    }
    match &report.last_pass {
        Some(last) => {
            // Of a table that could not be compared nobody knows whether it is equal.
            let all = if last.failed_tables == 0 { "all " } else { "" };
            parts.push(format!(
                "{all}{} rows {} ago: {}",
                count(last.rows),
                duration_ms(last.age_s * 1000),
                equal(last.differences)
            ));
            if let Some(failure) = &last.failure {
                let tables = if last.failed_tables == 1 { "table" } else { "tables" };
                parts.push(format!("{} {tables} could not be compared ({failure})", last.failed_tables));
            }
        }
        None => parts.push("not all rows yet".to_owned()),
    }
    if let Some(pass) = &report.pass {
        let differences = match pass.differences {
            0 => String::new(),
            rows => format!(", {}", equal(rows)),
        };
        parts.push(format!(
            "again since {}: {} of about {}{differences}",
            pass.started_at,
            count(pass.rows),
            count(pass.rows_estimate.max(pass.rows))
        ));
    }
    let changed = &report.changed;
    parts.push(format!(
        "of {} changed rows {}: {}",
        count(changed.seen),
        count(changed.compared),
        equal(changed.differences)
    ));
    if let Some(row) = &changed.last_difference {
        parts.push(format!("such as {row}; `peer verify` names them"));
    }
    parts.join("; ")
}

/// One decimal where it matters.
fn mean(sizes: Sizes) -> String {
    if sizes.mean < 100.0 {
        format!("{:.1}", sizes.mean)
    } else {
        count(sizes.mean.round() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::inspect::headline::tests::{error, retry};
    use crate::core::apply::commit_sizes::RecentCommits;
    use crate::core::apply::row_by_row::{Reason, RowByRow};
    use crate::core::error_code::ErrorCode;
    use crate::core::job::status::{CopyHeld, LargeTransaction, SinkStatus};
    use crate::core::verify::continuous::PassResult;

    #[test]
    fn what_is_unknown_is_not_shown_as_zero() {
        let text = StatusView::unmeasured("orders", 1, 1, Desired::Stop).text(80);
        assert_eq!(
            text,
            "job       orders, version 1\nstate     unplaced, meant to be out of use\nsource    -, no peer works on it\n\
             target    -, no peer works on it\nlag       unknown\n"
        );
    }

    #[test]
    fn a_table_that_could_not_be_compared_is_not_called_equal() {
        let report = ContinuousReport {
            last_pass: Some(PassResult {
                rows: 10,
                failed_tables: 1,
                failure: Some("shop.log: no key".into()),
                ..PassResult::default()
            }),
            ..ContinuousReport::default()
        };
        let text = compared(&report);
        assert!(text.starts_with("10 rows "), "{text}");
        assert!(text.contains("; 1 table could not be compared (shop.log: no key)"), "{text}");
    }

    #[test]
    fn a_copy_that_is_held_says_why() {
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.copy = CopyView {
            tables_done: Some(0),
            tables: Some(1),
            held: Some(CopyHeld {
                lag_ms: 12_000,
                lag_max_ms: 10_000,
            }),
            ..CopyView::default()
        };
        let text = view.text(80);
        let expected = format!(
            "held: lag {}; goes on when the lag is at most {}",
            duration_ms(12_000),
            duration_ms(10_000)
        );
        assert!(text.contains(&expected), "{text}");
    }

    #[test]
    fn the_same_error_is_said_once_and_a_solved_one_only_counted() {
        let error = ErrorReport {
            class: crate::core::disposition::Disposition::Replace,
            repeated: Some(crate::core::job::status::Repeated {
                times: 6,
                since: "2026-12-23T13:00:00Z".into(),
            }),
            ..error(ErrorCode::LoginRefused, "access denied", "check the password")
        };
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.state = JobPhase::Starting;
        view.retries = vec![retry(error.clone(), 0)];
        view.errors = vec![error.clone()];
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
    fn a_long_gtid_set_is_cut_to_the_screen() {
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.position.applied = Some("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-140,".repeat(9));
        let text = view.text(80);
        assert!(
            text.contains("…") && text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
    }

    fn shown(sink: &SinkStatus) -> String {
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.absorb(sink);
        let mut text = String::new();
        put_large_transaction(&mut text, &view, 200);
        put_commits(&mut text, &view, 200);
        text
    }

    #[test]
    fn commits_are_shown_by_mean_and_largest() {
        let sizes = |mean, largest| Sizes { mean, largest };
        let recent = RecentCommits {
            span_ms: 60_000,
            commits: 1240,
            transactions: sizes(31.25, 1000),
            rows: sizes(312.5, 4000),
        };
        let text = shown(&SinkStatus {
            commits: Some(recent),
            ..SinkStatus::default()
        });
        let (span, commits, largest) = (duration_ms(60_000), count(1240), count(4000));
        assert_eq!(
            text,
            format!(
                "commits   {commits} in the last {span}, 31.2 transactions and 313 row changes in each, at most {} and {largest}\n",
                count(1000)
            )
        );
    }

    #[test]
    fn a_table_whose_rows_go_one_by_one_is_named_with_the_reason() {
        let text = shown(&SinkStatus {
            row_by_row: vec![RowByRow {
                schema: "shop".into(),
                table: "log".into(),
                reason: Reason::NoKey,
                rows: 12,
                last_ago_ms: 3000,
            }],
            ..SinkStatus::default()
        });
        assert!(
            text.starts_with("row-wise  12 changes of shop.log one by one, the last 3"),
            "{text}"
        );
        assert!(text.contains("it has no primary key"), "{text}");
    }

    #[test]
    fn a_large_transaction_is_shown_with_its_rows_and_bytes() {
        let text = shown(&SinkStatus {
            transaction: Some(LargeTransaction {
                gtid: "u:7".into(),
                rows: 9,
                bytes: 2048,
            }),
            ..SinkStatus::default()
        });
        let expected = format!(
            "applying  9 rows ({}) of u:7, none of them visible before its end\n",
            bytes(2048)
        );
        assert_eq!(text, expected);
    }
}
