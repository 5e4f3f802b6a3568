//! The meta schema that peer keeps in every target: its tables and its version check (docs/algorithms/fenced-commit.md).
//!
//! The comment of the table `fence` identifies a meta schema. Such a schema is never replicated, whatever
//! its name. All tables are InnoDB, because they must commit and roll back together with the replicated rows.

use itertools::Itertools;
use peer_replication::formats;
use peer_replication::ids::JobId;
use peer_replication::scope::ProtectedSchemas;
use peer_schema::quote;
use peer_upgrade::Unreadable;
use peer_upgrade::meta_schema::{FENCE_COMMENT, format_statement};

use crate::error::Error;
use crate::meta::meta_schema;
use crate::session::Session;

/// The first columns of every table. `config` accepts only ASCII job names.
const JOB: &str = "job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, incarnation BIGINT UNSIGNED NOT NULL";
const NAME: &str = "VARCHAR(64) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL";
const WORD: &str = "VARCHAR(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL";
const SENTENCE: &str = "VARCHAR(1000) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL";
const KEYWORD: &str = "VARCHAR(32) CHARACTER SET ascii COLLATE ascii_bin NOT NULL";
const NUMBER: &str = "BIGINT UNSIGNED NOT NULL";
const COUNTER: &str = "BIGINT UNSIGNED NOT NULL DEFAULT 0";
const TIME: &str = "TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)";
const ASCII: &str = "MEDIUMTEXT CHARACTER SET ascii NOT NULL";
const TEXT: &str = "MEDIUMTEXT CHARACTER SET utf8mb4 NOT NULL";
const NULLABLE_TEXT: &str = "MEDIUMTEXT CHARACTER SET utf8mb4";

/// The sentinel row in `progress`. It makes a commit fail if the job's progress row is missing. A commit is an upsert that
/// normally updates the job's row. Without that row, the upsert collides with the sentinel on the unique column `sentinel_key`,
/// and then fails the epoch check. That column is NULL in all other rows.
const SENTINEL_ROW: &str = "(job, incarnation, sentinel_key, commit_seq, epoch, gtid_set, source_uuid, binlog_file, binlog_pos, origin, \
    source_commit_us) VALUES ('', 0, 1, 18446744073709551615, 0, '', '', '', 0, '', 0)";

struct MetaTable {
    name: &'static str,
    comment: &'static str,
    /// The names and types of the columns after `JOB`.
    columns: &'static [(&'static str, &'static str)],
    key: &'static str,
}

/// The meta tables, in the order in which they are created and purged. `fence` comes last. `source::binlog::origin_mark` decodes
/// `progress` by the position and type of its columns.
const TABLES: [MetaTable; 12] = [
    MetaTable {
        name: "progress",
        comment: "The source position that each job has committed",
        columns: &[
            ("sentinel_key", "TINYINT UNSIGNED UNIQUE"),
            ("commit_seq", NUMBER),
            ("epoch", NUMBER),
            ("gtid_set", ASCII),
            ("source_uuid", WORD),
            ("binlog_file", WORD),
            ("binlog_pos", NUMBER),
            ("origin", "VARCHAR(1024) CHARACTER SET ascii NOT NULL"),
            ("source_commit_us", NUMBER),
            ("updated_at", TIME),
            ("fingerprint", "VARCHAR(512) CHARACTER SET ascii NOT NULL DEFAULT ''"),
        ],
        key: "job, incarnation",
    },
    MetaTable {
        name: "session",
        comment: "The connections of each owner, which the next owner kills",
        columns: &[
            ("epoch", NUMBER),
            ("connection_id", NUMBER),
            ("lock_name", NAME),
            ("connected_at", TIME),
        ],
        key: "job, incarnation, epoch, lock_name",
    },
    MetaTable {
        name: "copy",
        comment: "The progress of the initial copy of each table",
        columns: &[
            ("schema_name", NAME),
            ("table_name", NAME),
            ("state", KEYWORD),
            ("existing_rows", KEYWORD),
            ("start_gtid_set", ASCII),
            ("last_key", ASCII),
            ("rows_copied", NUMBER),
            ("rows_estimate", "BIGINT UNSIGNED"),
            ("ordinal", "INT UNSIGNED NOT NULL"),
            ("rows_written", COUNTER),
            ("rows_deleted", COUNTER),
            ("rows_left", COUNTER),
        ],
        key: "job, incarnation, schema_name, table_name",
    },
    MetaTable {
        name: "table_definition",
        comment: "The definitions of the source tables at the committed position",
        columns: &[
            ("schema_name", NAME),
            ("table_name", NAME),
            ("commit_seq", NUMBER),
            ("definition", TEXT),
            ("ordinal", "INT UNSIGNED NOT NULL"),
        ],
        key: "job, incarnation, schema_name, table_name, commit_seq",
    },
    MetaTable {
        name: "ddl_journal",
        comment: "The last schema change of each job",
        columns: &[
            ("commit_seq", NUMBER),
            ("gtid", WORD),
            ("statement", TEXT),
            ("state", "ENUM('intent','done') NOT NULL"),
            ("before_hash", NAME),
            ("after_hash", NAME),
        ],
        key: "job, incarnation, commit_seq",
    },
    MetaTable {
        name: "conflict",
        comment: "Conflicting rows and skipped transactions",
        columns: &[
            ("commit_seq", NUMBER),
            ("number", "INT UNSIGNED NOT NULL"),
            ("recorded_at", TIME),
            ("schema_name", NAME),
            ("table_name", NAME),
            ("kind", KEYWORD),
            ("row_key", SENTENCE),
            ("source_change", TEXT),
            ("target_rows", TEXT),
            ("gtid", "VARCHAR(255) CHARACTER SET ascii COLLATE ascii_bin NOT NULL"),
            ("binlog_file", WORD),
            ("binlog_pos", NUMBER),
            ("decision", KEYWORD),
            ("author", WORD),
            ("reason", SENTENCE),
        ],
        key: "job, incarnation, commit_seq, number",
    },
    MetaTable {
        name: "verification",
        comment: "The last reports of peer verify",
        columns: &[("requested_report", NULLABLE_TEXT), ("continuous_report", NULLABLE_TEXT)],
        key: "job, incarnation",
    },
    MetaTable {
        name: "scope",
        comment: "The tables, columns and filters that each job replicates",
        columns: &[("definition", TEXT)],
        key: "job, incarnation",
    },
    MetaTable {
        name: "catalog",
        comment: "Schema defaults and ghost tables of the source at the committed position",
        columns: &[("definition", TEXT)],
        key: "job, incarnation",
    },
    MetaTable {
        name: "acknowledged",
        comment: "Transactions of this server that the other site of a two-way pair has applied",
        columns: &[("gtid_set", ASCII)],
        key: "job, incarnation",
    },
    MetaTable {
        name: "heartbeat",
        comment: "The last heartbeat of an idle owner",
        columns: &[("epoch", NUMBER), ("sent_at", TIME)],
        key: "job, incarnation",
    },
    MetaTable {
        name: "fence",
        comment: FENCE_COMMENT,
        columns: &[
            ("cluster_id", NAME),
            ("job_instance_id", NAME),
            ("epoch", NUMBER),
            ("owner_id", WORD),
            ("owner_name", WORD),
            ("owner_generation", NUMBER),
            ("source_epoch", NUMBER),
            ("source_peer_id", WORD),
            ("acquired_at", TIME),
            ("consecutive_crashes", "INT UNSIGNED NOT NULL DEFAULT 0"),
        ],
        key: "job, incarnation",
    },
];

/// Names the tables of one meta schema.
#[derive(Clone, Debug)]
pub struct Meta {
    schema: String,
}

impl Meta {
    pub fn new(schema: impl Into<String>) -> Self {
        Self { schema: schema.into() }
    }

    /// `` `schema`.`table` ``.
    pub(crate) fn table(&self, table: &str) -> String {
        quote::qualified(&self.schema, table)
    }

    /// Returns `TABLE WHERE CONDITION`, which follows `FROM` to select a job's rows in a meta table.
    pub(crate) fn job_rows(&self, table: &str, job: &JobId) -> String {
        format!("{} WHERE {}", self.table(table), job_condition(job))
    }

    /// The schema's name, unquoted.
    pub(crate) fn schema(&self) -> &str {
        &self.schema
    }

    /// Returns whether the meta schema exists. It changes nothing.
    ///
    /// # Errors
    /// `Unsuitable` if the schema belongs to an application or a later version, and `Blocked` if it has yet to be upgraded.
    pub(crate) async fn exists(&self, session: &mut Session) -> Result<bool, Error> {
        let Some(facts) = meta_schema::read_facts(session, &self.schema).await? else {
            return Ok(false);
        };
        if facts.is_readable() {
            return Ok(true);
        }
        facts.plan(&self.schema).map_err(|error| self.refusal(&error))?;
        Err(Error::blocked(
            format!("schema {}", self.schema),
            "its upgrade, because an older version of peer has created it",
            "a meta schema in the current format",
            "resume a job that writes to this server, which upgrades the schema",
        ))
    }

    pub(super) fn refusal(&self, error: &Unreadable) -> Error {
        Error::unsuitable(
            format!("schema {} on the target", self.schema),
            error.to_string(),
            "a meta schema of this or an earlier version of peer, or no table named `fence`",
            "set meta_schema under [sink] to a schema that only peer uses. If a later version of peer created this schema, run \
                that version",
        )
    }

    /// Returns the target schemas that the job must not write to, including the meta schemas of other jobs.
    pub(crate) async fn protected(&self, session: &mut Session) -> Result<ProtectedSchemas, Error> {
        let found = meta_schema::own_schemas(session).await?;
        Ok(ProtectedSchemas::for_job(&self.schema)
            .with(found)
            .limited_to(session.allowed_schemas().clone()))
    }

    pub(super) fn purge_statement(&self, job: &JobId) -> String {
        let deletes = TABLES.map(|table| format!("DELETE FROM {}", self.job_rows(table.name, job)));
        deletes.join("; ")
    }

    /// Creates the schema and its tables. `fence` is created last because it marks the schema as complete. If creation is
    /// interrupted, the next owner therefore finishes it.
    pub(super) async fn create(&self, session: &mut Session) -> Result<(), Error> {
        let sql = format!(
            "SELECT schema_name FROM information_schema.schemata WHERE schema_name = {}",
            quote::text(&self.schema)
        );
        let exists: Option<String> = session.first(sql).await?;
        if exists.is_none() {
            let sql = format!("CREATE SCHEMA IF NOT EXISTS {}", quote::identifier(&self.schema));
            session.execute(sql).await?;
        }
        // A later format may have no table `fence`.
        let format = meta_schema::read_format(session, &self.schema).await?;
        Unreadable::check_format(format.unwrap_or_default(), formats::META_SCHEMA).map_err(|error| self.refusal(&error))?;
        self.create_tables(session).await?;
        session.execute(format_statement(&self.schema)).await.map(drop)
    }

    pub(super) async fn create_tables(&self, session: &mut Session) -> Result<(), Error> {
        for sql in self.create_statements() {
            session.execute(sql).await?;
        }
        Ok(())
    }

    fn create_statements(&self) -> Vec<String> {
        let mut statements = Vec::new();
        for table in TABLES {
            let name = self.table(table.name);
            let key = table.key;
            let comment = table.comment;
            let columns = table.columns.iter().map(|(name, kind)| format!("{name} {kind}")).join(", ");
            statements.push(format!(
                "CREATE TABLE IF NOT EXISTS {name} ({JOB}, {columns}, PRIMARY KEY ({key})) ENGINE=InnoDB COMMENT='{comment}'"
            ));
            if table.name == "progress" {
                statements.push(format!("INSERT IGNORE INTO {name} {SENTINEL_ROW}"));
            }
        }
        statements
    }
}

/// Returns the SQL condition `job = … AND incarnation = …`.
pub(crate) fn job_condition(job: &JobId) -> String {
    format!("job = {} AND incarnation = {}", quote::text(&job.name.0), job.incarnation)
}

/// Returns the job's name and incarnation as SQL, which are the first two values of every row.
pub(crate) fn job_values(job: &JobId) -> String {
    format!("{}, {}", quote::text(&job.name.0), job.incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Any change to this definition requires a new `formats::META_SCHEMA` and a migration (docs/reference/stability.md).
    #[test]
    fn meta_schema_matches_golden_file() {
        let golden = include_str!("../../../../../tests/golden/v1/peer_meta.sql").lines();
        let on_demand = ["`cutover`", "`dropped_trigger`", "`lost_rows`", "`shared_table`", "_object`"];
        let is_created_on_demand = |line: &str| on_demand.iter().any(|name| line.contains(name));
        let expected = golden.filter(|line| !is_created_on_demand(line));
        let expected: Vec<_> = expected.map(|line| line.trim_end_matches(';')).collect();
        assert_eq!(Meta::new("peer_meta").create_statements(), expected);
    }

    #[test]
    fn readers_recognize_every_table_of_the_meta_schema() {
        assert!(TABLES.iter().all(|table| meta_schema::is_own_table(table.name)));
    }
}
