//! A job and an error report for unit tests, in this crate and in those that depend on it.

use crate::diagnostic::disposition::Disposition;
use crate::diagnostic::error_code::ErrorCode;
use crate::job::database::{DatabaseSpec, Secret, TlsMode};
use crate::job::spec::{
    ApplySpec, Compression, Constraint, JobSpec, LinkSpec, MysqlSink, Preferences, SinkSpec, SinkTaskSpec, SourceSpec, StartPoint,
};
use crate::job::status::ErrorReport;
use crate::scope::selection::Selection;

fn database() -> DatabaseSpec {
    DatabaseSpec {
        host: "h".into(),
        port: 3306,
        user: "u".into(),
        password: Secret::Text(String::new()),
        tls: TlsMode::Preferred,
        tls_ca: None,
        tls_certificate: None,
        ignores_binlog: false,
    }
}

pub fn constraint(attribute: &str, value: &str) -> Constraint {
    Constraint {
        attribute: attribute.into(),
        operator: "=".into(),
        value: value.into(),
    }
}

pub fn spec(name: &str) -> JobSpec {
    JobSpec {
        name: crate::ids::JobName(name.into()),
        datacenters: vec![],
        constraints: vec![],
        source: SourceSpec {
            relay_bytes: None,
            standbys: Vec::new(),
            endpoint: database(),
            start: StartPoint::Now,
            constraints: vec![constraint("${node.datacenter}", "shanghai")],
            snapshot: Default::default(),
            preferences: Preferences::default(),
        },
        sink: SinkTaskSpec {
            constraints: vec![constraint("${node.datacenter}", "beijing")],
            preferences: Preferences::default(),
            kind: SinkSpec::Mysql(MysqlSink {
                newest_column: None,
                reverse_job: None,
                has_loop_guard: false,
                endpoint: database(),
                meta_schema: "m".into(),
                on_ddl: Default::default(),
                on_conflict: Default::default(),
                drop_triggers: false,
                existing_table: Default::default(),
            }),
        },
        selection: Selection::default(),
        resyncs: Default::default(),
        imported: None,
        verify: None,
        tables: vec![],
        link: LinkSpec {
            compression: Compression::None,
            rate_bytes: 0,
            batch_bytes: 1,
            batch_delay_ms: 0,
        },
        apply: ApplySpec {
            connections: Default::default(),
            max_threads_running: Default::default(),
            group_transactions: 1,
            group_bytes: 1,
            check: Default::default(),
        },
        preferences: Preferences::default(),
        restart: Default::default(),
        reschedule: Default::default(),
    }
}

impl ErrorReport {
    pub fn fatal(code: ErrorCode, text: &str, fix: &str) -> Self {
        Self {
            at: "t".into(),
            class: Disposition::Fatal,
            code,
            text: text.into(),
            summary: None,
            gtid: None,
            fix: fix.into(),
            remedy: None,
            faults: Vec::new(),
            repeated: None,
        }
    }
}
