//! Reads the settings that keep changes out of a source's binary log. `peer_replication::check::log_coverage` judges them.

use mysql_async::Row;
use peer_replication::check::{LogSettings, SchemaFilter};
use peer_replication::diagnostic::{Diagnostic, Severity};
use peer_replication::job::JobSpec;

use crate::error::Error;
use crate::session::{Session, text_of};
use crate::topology;

/// A server's log settings, which any number of jobs can be checked against.
#[derive(Clone, Debug)]
pub(crate) struct LogCoverage {
    /// `None` if the jobs ignore the binary log.
    settings: Option<LogSettings>,
    /// The server's schemas; empty if the binary log has no filter.
    schemas: Vec<String>,
}

impl LogCoverage {
    /// Requires REPLICATION CLIENT.
    pub(crate) async fn read(session: &mut Session, has_loop_guard: bool) -> Result<Self, Error> {
        if session.ignores_binlog() {
            let schemas = Vec::new();
            return Ok(Self { settings: None, schemas });
        }
        let settings = read(session, has_loop_guard).await?;
        let schemas = if settings.binlog_filter.is_empty() {
            Vec::new()
        } else {
            session.rows("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA").await?
        };
        let settings = Some(settings);
        Ok(Self { settings, schemas })
    }

    /// Returns the findings for `peer check`.
    pub(super) fn findings(&self, spec: &JobSpec) -> Vec<Diagnostic> {
        let Some(settings) = &self.settings else { return Vec::new() };
        let mut schemas = self.schemas.clone();
        if !schemas.is_empty() {
            let wanted = spec.scope().selector();
            schemas.retain(|schema| wanted.has_schema(schema) && schema != spec.sink.meta_schema());
        }
        let marks = spec.has_loop_guard().then(|| spec.sink.meta_schema());
        settings.findings(spec, &schemas, marks).into()
    }

    /// Fails unless the binary log holds every change that the job needs.
    pub(crate) fn require(&self, spec: &JobSpec) -> Result<(), Error> {
        let failed = self
            .findings(spec)
            .into_iter()
            .find(|finding| finding.severity == Severity::Fail);
        failed.map_or(Ok(()), |finding| Err(Error::refused(finding.clone())))
    }
}

/// Like `LogCoverage::require`, with the settings that the server has now.
pub(crate) async fn require(session: &mut Session, spec: &JobSpec) -> Result<(), Error> {
    LogCoverage::read(session, spec.has_loop_guard()).await?.require(spec)
}

async fn read(session: &mut Session, has_loop_guard: bool) -> Result<LogSettings, Error> {
    // With binlog_error_action = IGNORE_ERROR a server stops logging after a write error, and this row disappears.
    let status = session.first::<Row>(session.flavor().binlog_status()).await?;
    let status = status.ok_or_else(|| {
        Error::unsuitable(
            session.address().to_owned(),
            "no open binary log",
            "a server that logs its changes",
            "start the server with log_bin; if logging stopped unexpectedly, check the server's error log",
        )
    })?;
    let sql = "SELECT @@GLOBAL.lower_case_table_names > 0, @@GLOBAL.log_slave_updates, @@GLOBAL.read_only";
    let (ignores_case, logs_updates, is_read_only) = session.first::<(bool, bool, bool)>(sql).await?.unwrap_or_default();
    // The replication channels matter in two cases: the server does not log replicated changes, or it is a replica whose channel
    // filters could drop the loop guard's marks. On a primary, the marks are written locally.
    let mut channels = if logs_updates && !(has_loop_guard && is_read_only) {
        Vec::new()
    } else {
        topology::channel_rows(session).await?
    };
    channels.retain(|channel| channel.get("Replica_SQL_Running").is_some_and(|state| state == "Yes"));
    // A node of a Galera cluster applies the other nodes' writes without a channel.
    let is_galera = !logs_updates && session.globals(&["wsrep_on"]).await?.values().any(|value| value == "ON");
    let of_status = |column| schemas(text_of(&status, column), column);
    let of_channels = |columns: [&str; 3]| {
        channels
            .iter()
            .flat_map(|row| columns.map(|name| schemas(row.get(name).cloned(), name)))
            .flatten()
            .collect::<Vec<_>>()
    };
    Ok(LogSettings {
        binlog_filter: SchemaFilter {
            included: of_status("Binlog_Do_DB"),
            ignored: of_status("Binlog_Ignore_DB"),
            has_wildcards: false,
            ignores_case,
        },
        has_unlogged_replication: is_galera || !logs_updates && !channels.is_empty(),
        replica_filter: SchemaFilter {
            included: of_channels(["Replicate_Do_DB", "Replicate_Do_Table", "Replicate_Wild_Do_Table"]),
            ignored: of_channels(["Replicate_Ignore_DB", "Replicate_Ignore_Table", "Replicate_Wild_Ignore_Table"]),
            has_wildcards: true,
            ignores_case,
        },
    })
}

/// Returns the schemas in a comma-separated list of schemas, tables or table patterns.
fn schemas(list: Option<String>, column: &str) -> Vec<String> {
    let list = list.unwrap_or_default();
    let schema = |rule: &str| match rule.split_once('.').filter(|_| column.ends_with("_Table")) {
        Some((schema, _)) => schema.replace('\\', ""),
        None => rule.to_owned(),
    };
    list.split(',').filter(|rule| !rule.is_empty()).map(schema).collect()
}
