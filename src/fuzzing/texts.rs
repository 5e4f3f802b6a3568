//! Fuzz targets for statements, table definitions, job files and the tables that peers merge.

use crate::config::job::parse_job;
use crate::core::access::provenance::Provenance;
use crate::core::access::revocation::RevocationList;
use crate::core::access::token::TokenTable;
use crate::core::check::grants::JobGrants;
use crate::core::ddl::scope::ReplicatedNames;
use crate::core::ddl::{confinement, interpreter, rewrite, statement};
use crate::core::filter::parse;
use crate::core::job::merge::{effective, merge};
use crate::core::job::operations::{self, Actor};
use crate::core::job::record::HoldKind;
use crate::core::label::Label;
use crate::core::record_admission::admit;
use crate::core::sql::token::ParseMode;
use crate::core::stream::schema_change::DdlSession;
use crate::core::table::schema::TableName;
use crate::core::table::{definition, difference};

/// Parses the input as a statement and as a row filter, with varying SQL modes and character sets, because these change how
/// quotes and escapes are parsed.
pub(super) fn ddl(data: &[u8]) {
    let Some((&mode, text)) = data.split_first() else { return };
    // ANSI_QUOTES is 4, NO_BACKSLASH_ESCAPES 0x10_0000; utf8mb4 is 45, gbk 28, sjis 13, latin1 8, binary 63.
    let reading = ParseMode {
        sql_mode: u64::from(mode & 1) * 4 + u64::from(mode & 2) * 0x8_0000,
        client_collation: [45, 28, 13, 8, 63, 255, 0, 33][usize::from(mode >> 2) % 8],
    };
    let _ = statement::read(text, reading, "s");
    let _ = confinement::confined(text, reading, "s", 80_400);
    let _ = (
        rewrite::column_changes(text, reading),
        rewrite::self_contained(text, reading, Some("latin1_bin")),
    );
    let _ = ReplicatedNames::new(&[TableName::new("s", "t")]).touched_by(text, "s");
    let _ = parse::parse(&String::from_utf8_lossy(text));
}

/// Parses the input as the output of `SHOW CREATE TABLE`, optionally followed by `|` and an `ALTER TABLE` statement for that
/// table.
pub(super) fn definition(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (sql, alter) = text.split_once('|').unwrap_or((&text, ""));
    let _ = (
        definition::constraints(sql),
        definition::parents(sql),
        definition::cascading_keys(sql),
        definition::plain_indexes(sql),
    );
    let _ = (
        definition::as_innodb(sql),
        definition::without_counter(sql),
        definition::without_foreign_keys(sql),
        definition::labels(sql),
    );
    let _ = (
        definition::dependent_expressions(sql, &["at"]),
        definition::literal_default(sql, "e"),
        definition::with_plain_columns(sql, &["g".into()]),
    );
    let _ = (difference::is_same(sql, sql), difference::clauses(sql, sql, &[]));
    let session = DdlSession::default();
    let collation = "utf8mb4_0900_ai_ci";
    if let Ok(table) = interpreter::created(&TableName::new("s", "t"), sql.as_bytes(), &session, collation) {
        let _ = interpreter::altered(&table, alter.as_bytes(), &session, collation);
    }
}

pub(super) fn job(data: &[u8]) {
    if let Ok(spec) = parse_job(&String::from_utf8_lossy(data)) {
        let _ = JobGrants::new(&spec);
        let stored = serde_json::to_value(&spec).expect("a job has only text keys");
        assert_eq!(serde_json::from_value(stored).ok(), Some(spec), "a job is stored as itself");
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
