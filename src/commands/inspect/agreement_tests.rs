//! Tests that `status`, `jobs` and `alerts` agree about a job. The overview and `/metrics` are derived from `jobs`.

use peer_cluster::alert::AlertReading;
use peer_cluster::alert::AlertRule::{Conflict, Failed, Held, Lag, Paused, Stalled, Unplaced};
use peer_cluster::fixtures::{Fixture, NOW_MS};
use serde_json::json;

use crate::actors::placement_message::PlacementReport;
use crate::alerting::readings;
use crate::commands::inspect::jobs::JobLine;
use crate::commands::inspect::status::StatusView;

#[test]
fn status_jobs_and_alerts_agree() {
    for (facts, situation, words, rules) in [
        (json!({}), "streaming", "is streaming and up to date", vec![]),
        (
            json!({"lag_ms": 600_000, "rows_per_s": 9}),
            "late",
            "10 min behind",
            vec![Lag],
        ),
        (json!({"error": "gone"}), "stuck", "is stalled", vec![Stalled]),
        (json!({"no_sink": true}), "starting", "is starting", vec![Stalled]),
        (
            json!({"no_sink": true, "owner": "dead"}),
            "unplaced",
            "is not running",
            vec![Unplaced],
        ),
        (json!({"holds": ["pause"]}), "paused", "by an operator", vec![Paused]),
        (
            json!({"holds": ["conflict", "pause"]}),
            "conflict",
            "conflicting row",
            vec![Conflict],
        ),
        (
            json!({"holds": ["pause", "ddl"]}),
            "schema_change",
            "waiting for approval",
            vec![Held],
        ),
        (json!({"holds": ["failed"]}), "failed", "has failed", vec![Failed]),
        (json!({"holds": ["conflict", "stop"]}), "stopped", "has been stopped", vec![]),
    ] {
        let scene = Fixture::new(&facts);
        let job = scene.job();
        let report = scene.report();
        let line = JobLine::new(&job, scene.judge(&job), NOW_MS);
        let asked = scene.job().with_report(&report);
        let status = StatusView::new(&asked, scene.judge(&asked), report, PlacementReport::default(), NOW_MS);
        assert_eq!(
            (&status.health, status.state, status.lag_ms),
            (&line.health, line.state, line.lag_ms)
        );
        assert_eq!(json!(line)["situation"], situation, "{facts}");
        assert!(status.headline.contains(words), "{facts}: {}", status.headline);

        let readings = readings::health_readings(&job, &line.health).into_iter();
        let troubled = readings.filter(|(rule, reading)| match reading {
            Some(AlertReading::Level(ms)) => *ms > rule.default_ms(),
            reading => matches!(reading, Some(AlertReading::Present(_))),
        });
        assert_eq!(troubled.map(|(rule, _)| rule).collect::<Vec<_>>(), rules, "{facts}");
    }
}
