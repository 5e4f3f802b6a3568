//! Where the tasks of a job run or would run, and why: a part of the answers of `status` and `plan`.
//!
//! This module only renders the verdicts of `peer_cluster::placement`.

use peer_cluster::membership::member::{Member, name_of};
use peer_cluster::placement::ranking::{Outcome, PeerVerdict, Ranking};
use peer_cluster::placement::{JobRankings, VerdictTotals, explain_choice};
use peer_replication::ids::NodeId;
use peer_replication::job::Task;
use serde::{Deserialize, Serialize};

use crate::commands::text::{UNKNOWN, or_unknown, table, write_wrapped};

/// The placement verdict of one peer for one task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlacementView {
    /// `source` or `sink`.
    pub task: String,
    pub peer: String,
    /// `owner`, `eligible`, or a short reason why the peer is not eligible.
    pub verdict: String,
    /// The first placement rule that this peer fails, as written in the job file.
    pub rule: Option<String>,
    /// The tie-breaker between eligible peers of equal affinity and spread, from 0 to 1. The highest score wins.
    pub score: Option<f64>,
    /// How well the affinities match, -1 to 1; takes precedence over `spread` and `score`. Absent without affinities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<f64>,
    /// How well the spreads match, -1 to 1; takes precedence over `score`. Absent without spreads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<f64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlacementSummaryView {
    /// `source` or `sink`.
    pub task: String,
    /// The highest-ranked peer; `None` if no peer is eligible.
    pub chosen: Option<String>,
    pub score: Option<f64>,
    /// The peer that currently runs the task.
    pub running: Option<String>,
    /// Why this peer was chosen, or why the task stays on its current peer.
    pub why: String,
    pub totals: VerdictTotals,
}

/// Returns every peer's verdict, first for the source task and then for the sink task.
pub fn placement_rows(placed: &JobRankings) -> Vec<PlacementView> {
    let line = |task: Task, verdict: &PeerVerdict| {
        let is_candidate = matches!(verdict.verdict, Outcome::Eligible | Outcome::Avoided);
        PlacementView {
            task: task.as_str().to_owned(),
            peer: verdict.name.clone(),
            verdict: verdict.verdict.as_str().to_owned(),
            rule: (!verdict.rule.is_empty()).then(|| verdict.rule.clone()),
            score: is_candidate.then_some(normalize_score(verdict.score)),
            affinity: verdict.affinity.filter(|_| is_candidate).map(from_thousandths),
            spread: verdict.spread.filter(|_| is_candidate).map(from_thousandths),
        }
    };
    let of = |task: Task, ranking: &Ranking| ranking.verdicts.iter().map(|verdict| line(task, verdict)).collect::<Vec<_>>();
    [of(Task::Source, &placed.source), of(Task::Sink, &placed.sink)].concat()
}

/// Returns the verdict counts and the chosen peer for both tasks. `owner` and `source` are the peers that run them now.
pub fn placement_summary(
    placed: &JobRankings,
    roster: &[Member],
    owner: Option<&NodeId>,
    source: Option<&NodeId>,
) -> Vec<PlacementSummaryView> {
    let of = |task: Task, ranking: &Ranking, running: Option<&NodeId>| {
        let best = ranking.eligible.first();
        PlacementSummaryView {
            task: task.as_str().to_owned(),
            chosen: best.map(|(id, _)| name_of(roster, id)),
            score: best.map(|(_, score)| normalize_score(*score)),
            running: running.map(|id| name_of(roster, id)),
            why: explain_choice(ranking, task, roster, running),
            totals: VerdictTotals::new(ranking),
        }
    };
    vec![of(Task::Source, &placed.source, source), of(Task::Sink, &placed.sink, owner)]
}

fn normalize_score(score: u64) -> f64 {
    score as f64 / u64::MAX as f64
}

fn from_thousandths(thousandths: i32) -> f64 {
    f64::from(thousandths) / 1000.0
}

/// Renders which peers are eligible for each task, and which rule excludes the others. The chosen peer is marked with `*`.
/// Each task's verdict counts and choice follow the table.
pub fn placement_text(rows: &[PlacementView], summaries: &[PlacementSummaryView], width: u16) -> String {
    let is_chosen = |row: &PlacementView| {
        let mut of_task = summaries.iter().filter(|summary| summary.task == row.task);
        row.score.is_some() && of_task.any(|summary| summary.chosen.as_ref() == Some(&row.peer))
    };
    let cells = rows.iter().map(|row| {
        let mark = if is_chosen(row) { "*" } else { "" };
        vec![
            row.task.clone(),
            format!("{}{mark}", row.peer),
            row.verdict.clone(),
            score(row),
            or_unknown(row.rule.as_deref()),
        ]
    });
    let mut text = table(&["TASK", "PEER", "VERDICT", "SCORE", "RULE"], cells, width);
    for summary in summaries {
        write_wrapped(&mut text, &summary.task, &summary_line(summary), width);
    }
    text
}

fn summary_line(summary: &PlacementSummaryView) -> String {
    let totals = summary.totals;
    let counts = [
        ("eligible", totals.eligible),
        ("excluded by rule", totals.excluded),
        ("dead", totals.dead),
        ("draining", totals.draining),
        ("full", totals.full),
    ];
    let shown: Vec<String> = counts
        .into_iter()
        .filter(|(word, count)| *count > 0 || *word == "eligible")
        .map(|(word, count)| format!("{count} {word}"))
        .collect();
    let choice = summary.chosen.as_ref().map(|peer| {
        let score = summary.score.map(|score| format!(" (score {score:.3})")).unwrap_or_default();
        format!("*{peer}{score}: ")
    });
    format!("{}; {}{}", shown.join(", "), choice.unwrap_or_default(), summary.why)
}

/// Formats the components of a peer's rank, in order of precedence.
fn score(row: &PlacementView) -> String {
    let part = |word: &str, value: Option<f64>| value.map(|value| format!("{word}{value:.3}"));
    let parts = [
        part("affinity ", row.affinity),
        part("spread ", row.spread),
        part("", row.score),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() {
        UNKNOWN.to_owned()
    } else {
        parts.join(", ")
    }
}
