//! Fuzz targets for statements, table definitions, job files and the tables that peers merge.

use peer_cluster::access::{Provenance, RevocationList, TokenTable};
use peer_cluster::job_table::HoldKind;
use peer_cluster::job_table::merge::{effective, merge};
use peer_cluster::job_table::operations::{self, Actor};
use peer_cluster::record_admission::admit;
use peer_replication::check::JobGrants;
use peer_replication::ddl::{ReplicatedNames, statement};
use peer_replication::job::document::to_document;
use peer_replication::text::Label;
use peer_schema::definition::{
    ChangeIntent, Circumstances, DdlSession, ServerVersion, SqlCollation, StatementContext, TableChange, TableDefinition,
    for_target, row_risk, unportable_columns,
};
use peer_schema::filter::parse;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::config::job::parse_job;

/// Parses the input as a statement and as a row filter, with varying SQL modes and character sets, because these change how
/// quotes and escapes are parsed.
pub(super) fn ddl(data: &[u8]) {
    let Some((&mode, text)) = data.split_first() else { return };
    // ANSI_QUOTES is 4, NO_BACKSLASH_ESCAPES 0x10_0000; utf8mb4 is 45, gbk 28, sjis 13, latin1 8, binary 63.
    let session = DdlSession {
        sql_mode: u64::from(mode & 1) * 4 + u64::from(mode & 2) * 0x8_0000,
        collations: Some([[45, 28, 13, 8, 63, 255, 0, 33][usize::from(mode >> 2) % 8]; 3]),
        default_schema: "s".into(),
        ..DdlSession::default()
    };
    let _ = statement::read(text, &session);
    let _ = ReplicatedNames::new(&[TableName::new("s", "t")]).touched_by(text, "s");
    let _ = parse::parse(&String::from_utf8_lossy(text));
}

/// Parses the input as a table definition, optionally followed by `|` and a statement that alters the table, in each dialect. Printing
/// what was accepted must never give text that parses as a table with other columns.
pub(super) fn definition(data: &[u8]) {
    const SERVERS: [ServerVersion; 3] = [
        ServerVersion::mysql(50_744),
        ServerVersion::mysql(90_700),
        ServerVersion::mariadb(110_809),
    ];
    let text = String::from_utf8_lossy(data);
    let (create, alter) = text.split_once('|').unwrap_or((&text, ""));
    let name = &TableName::new("s", "t");
    for server in SERVERS {
        let session = &DdlSession {
            server,
            sql_mode: data.len() as u64 % 8,
            ..DdlSession::default()
        };
        let context = StatementContext {
            text: create.as_bytes(),
            session,
            table: name,
            schema_collation: &SqlCollation::default(),
            current_indexes: &[],
        };
        let parsed = TableDefinition::create(context).or_else(|_| TableDefinition::from_server(create, "s", server));
        let Ok(before) = parsed else { continue };
        let altered = before.alter(StatementContext {
            text: alter.as_bytes(),
            ..context
        });
        let (after, intent) = altered.unwrap_or_else(|_| (before.clone(), ChangeIntent::default()));
        let _ = SourceTable::defined(name.clone(), after.clone());
        for target in SERVERS {
            let circumstances = Circumstances {
                session,
                target,
                is_by_tool: data.len().is_multiple_of(2),
                has_all_rows: true,
                may_keep_wider_columns: false,
                plain_columns: &unportable_columns(&after, target),
                omitted_columns: &[],
            };
            let _ = row_risk(
                TableChange {
                    before: &before,
                    after: &after,
                    intent: &intent,
                },
                circumstances,
            );
            let [before, after] = [&before, &after].map(|table| for_target(table, "t", target).table);
            let change = TableChange {
                before: &before,
                after: &after,
                intent: &intent,
            };
            let _ = (change.statement(name, &before, target), change.unmet(&before));
            let printed = after.create_statement(name);
            let parsed = TableDefinition::parse(&printed, "s").map(|table| table.columns.len());
            assert!(parsed.is_err() || parsed == Ok(after.columns.len()), "{printed}");
        }
    }
}

pub(super) fn job(data: &[u8]) {
    if let Ok(spec) = parse_job(&String::from_utf8_lossy(data)) {
        let _ = JobGrants::new(&spec);
        assert_eq!(
            serde_json::from_value(to_document(&spec)).ok(),
            Some(spec),
            "a job is stored as itself"
        );
    }
}

/// Parses the input as two job records separated by a line feed. Whatever they contain, a later stop or purge must win the merge
/// against both.
pub(super) fn records(data: &[u8]) {
    let mut records = data.split(|byte| *byte == b'\n').filter_map(|json| admit(json, 0).ok());
    let (Some(one), Some(mut other)) = (records.next(), records.next()) else {
        return;
    };
    other.name = one.name.clone();
    let merged = merge(&one, &other);
    let _ = (effective(&merged), merged.job_spec());
    let mut actor = Actor {
        id: "a".into(),
        next: 1,
        author: String::new(),
        at: String::new(),
    };
    let Ok(stopped) = operations::hold(&merged, HoldKind::Stop, "", &mut actor) else {
        return;
    };
    let purged = operations::purge(&merged, &mut actor).expect("it is alive");
    for record in [one, other] {
        assert!(!merge(&stopped, &record).holds.is_empty() && !merge(&purged, &record).is_alive());
    }
}

/// Parses the input as another peer's token table. Whatever it contains, a token's removal must win the merge against it.
pub(super) fn tokens(data: &[u8]) {
    let Ok(theirs) = serde_json::from_slice::<TokenTable>(data) else {
        return;
    };
    let mut own = TokenTable::default();
    let sender = Provenance::default();
    let revoked = RevocationList::default();
    for token in own.merge(theirs.clone(), &sender, &revoked, 0) {
        let name = Label::parse(token.name()).expect("a command can name every token");
        let _ = own.remove(&name, "", "");
    }
    own.merge(theirs, &sender, &revoked, 0);
    assert_eq!(own.active().count(), 0);
}
