//! Works out which definition a table had at an earlier place of the binlog, from its definition now and from what happened to it since.
//!
//! Fed by `mysql::source::schema::lookahead` for sinks that have no server to interpret a statement (docs/algorithms/kafka.md#definitions).
//! It never guesses: of all statements it takes back only those that add columns, and knows those that leave columns and key alone.

use crate::core::ddl::scope::{ReplicatedNames, Touch};
use crate::core::ddl::statement::{self, DdlStatement, clauses};
use crate::core::sql::token::{FOREIGN, SqlToken, characters, tokens};
use crate::core::stream::schema_change::DdlSession;
use crate::core::table::reshape;
use crate::core::table::schema::{TableName, TableSchema};

/// The first words of those clauses of ALTER TABLE that change no column and no key.
const TABLE_OPTIONS: [&str; 19] = [
    "algorithm",
    "analyze",
    "auto_increment",
    "coalesce",
    "comment",
    "disable",
    "enable",
    "engine",
    "force",
    "key_block_size",
    "lock",
    "optimize",
    "partition",
    "rebuild",
    "remove",
    "reorganize",
    "row_format",
    "stats_persistent",
    "truncate",
];
/// The words behind ADD, DROP and RENAME that mean something else than a column.
const NOT_COLUMNS: [&str; 9] = [
    "check",
    "constraint",
    "foreign",
    "fulltext",
    "index",
    "key",
    "partition",
    "spatial",
    "unique",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TableEvent {
    Rows,
    /// It got these columns, and all others and its key stayed as they were.
    ColumnsAdded(Vec<String>),
    /// Its columns or its key may have changed in any way.
    Altered,
    Renamed(TableName),
    /// It was dropped, or so changed that the job copies it anew.
    Ended,
}

/// What is known of a table's definition at the beginning of its history.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PastDefinition {
    /// Its next rows have this one.
    Known(Box<TableSchema>),
    /// No rows follow, and the table is gone.
    NotNeeded,
    /// Rows follow, and behind them a change that cannot be taken back.
    Unknown,
}

/// What happened to one table, in order.
#[derive(Debug)]
pub(crate) struct TableHistory {
    name: TableName,
    has_primary_key: bool,
    events: Vec<TableEvent>,
}

impl TableHistory {
    /// The history of the table with this name. `known` is its definition at either end of the history: only beside a primary key do other
    /// indexes not matter.
    pub(crate) fn new(name: TableName, known: Option<&TableSchema>) -> Self {
        let key = known.and_then(|table| table.key.as_ref());
        Self {
            name,
            has_primary_key: key.is_some_and(|key| key.index == "PRIMARY"),
            events: Vec::new(),
        }
    }

    /// Returns the name that the table has by now.
    pub(crate) fn name(&self) -> &TableName {
        &self.name
    }

    pub(crate) fn has_rows(&self) -> bool {
        self.events.contains(&TableEvent::Rows)
    }

    /// Whether nothing that follows can change the answer of `definition`.
    pub(crate) fn is_decided(&self) -> bool {
        match self.events.last() {
            Some(TableEvent::Altered) => self.has_rows(),
            last => last == Some(&TableEvent::Ended),
        }
    }

    pub(crate) fn push(&mut self, event: TableEvent) {
        match event {
            TableEvent::Renamed(name) => self.name = name,
            event => self.events.push(event),
        }
    }

    /// Returns what a statement means for the table; `None` if it leaves name, columns and key alone. `spelled` gives names as the server does.
    pub(crate) fn event_of(
        &self,
        text: &[u8],
        session: &DdlSession,
        spelled: &impl Fn(TableName) -> TableName,
    ) -> Option<TableEvent> {
        let Some(statement) = statement::read(text, session.reading(), &session.default_schema) else {
            let touch = ReplicatedNames::new([&self.name]).touched_by(text, &session.default_schema);
            return matches!(touch, Touch::Definition | Touch::Unclear).then_some(TableEvent::Altered);
        };
        match statement.with_names(spelled) {
            DdlStatement::AlterTable { table, .. } | DdlStatement::NumberRows { table, .. } if table == self.name => {
                match self.added_columns(text, session) {
                    Some(added) => (!added.is_empty()).then_some(TableEvent::ColumnsAdded(added)),
                    None => Some(TableEvent::Altered),
                }
            }
            DdlStatement::CreateIndex(table) | DdlStatement::DropIndex(table) if table == self.name => {
                let tokens = tokens(&String::from_utf8_lossy(text), session.reading().escapes());
                self.may_change_key(&tokens).then_some(TableEvent::Altered)
            }
            DdlStatement::RenameTable(pairs) => {
                let name = pairs
                    .into_iter()
                    .fold(self.name.clone(), |name, (from, to)| if name == from { to } else { name });
                (name != self.name).then_some(TableEvent::Renamed(name))
            }
            DdlStatement::DropTable(tables) | DdlStatement::ReplaceRows(tables) if tables.contains(&self.name) => {
                Some(TableEvent::Ended)
            }
            DdlStatement::AlterAndRename(from, _) if from == self.name => Some(TableEvent::Ended),
            DdlStatement::DropDatabase(schema) => {
                (spelled(TableName::new(schema, &self.name.table)) == self.name).then_some(TableEvent::Ended)
            }
            _ => None,
        }
    }

    /// Returns the definition at the beginning, given the one at the end, which is `None` if the job has no such table any more.
    pub(crate) fn definition(&self, now: Option<&TableSchema>) -> PastDefinition {
        let (mut table, mut events) = (now.filter(|_| !self.is_decided()).cloned(), self.events.iter().rev());
        while let Some(later) = &table {
            let earlier = match events.next() {
                Some(TableEvent::Rows) => continue,
                Some(TableEvent::ColumnsAdded(added)) => reshape::without_columns(later, added),
                _ => None,
            };
            // A statement before the first rows need not be taken back: the job asks again when it gets there.
            let Some(earlier) = earlier else { break };
            table = Some(earlier);
        }
        match table {
            _ if events.any(|event| *event == TableEvent::Rows) => PastDefinition::Unknown,
            Some(table) => PastDefinition::Known(Box::new(table)),
            None => PastDefinition::NotNeeded,
        }
    }

    /// Returns the columns that an ALTER TABLE adds; `None` if it may also change other columns or the key.
    fn added_columns(&self, text: &[u8], session: &DdlSession) -> Option<Vec<String>> {
        let reading = session.reading();
        let tokens = tokens(&characters(text, reading.client_collation)?, reading.escapes());
        // The clauses follow `ALTER TABLE name` or `ALTER TABLE schema . name`.
        let head = if tokens.get(3) == Some(&SqlToken::Other('.')) { 5 } else { 3 };
        let is_any = |token: &SqlToken, words: &[&str]| words.iter().any(|word| token.is_word(word));
        let mut added = Vec::new();
        for clause in clauses(tokens.get(head..)?) {
            match clause {
                _ if self.may_change_key(clause) => return None,
                [option, ..] if is_any(option, &TABLE_OPTIONS) => {}
                [verb, object, ..] if is_any(verb, &["add", "drop", "rename"]) && is_any(object, &NOT_COLUMNS) => {}
                // KEY by itself makes a new column the primary key.
                [verb, rest @ ..] if verb.is_word("add") && !rest.iter().any(|token| is_any(token, &["key", "serial"])) => {
                    let name = rest.iter().find(|token| !token.is_word("column"))?.any_name();
                    added.push(name.filter(|name| !name.contains(FOREIGN))?.to_owned());
                }
                _ => return None,
            }
        }
        Some(added)
    }

    fn may_change_key(&self, tokens: &[SqlToken]) -> bool {
        let words: &[&str] = if self.has_primary_key {
            &["primary"]
        } else {
            &["primary", "unique", "drop", "rename"]
        };
        let mut names = tokens.iter().filter_map(SqlToken::any_name);
        names.any(|name| words.iter().any(|word| name.eq_ignore_ascii_case(word)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::table::schema::{Column, ColumnKind};

    /// Returns the columns that `s.t (id, a, b)` had before these statements, of which `rows` stands for a change of rows.
    fn before(statements: &[&str]) -> String {
        let columns = ["id", "a", "b"].map(|name| Column::new(name, ColumnKind::Year));
        let now = TableSchema {
            create_sql: "CREATE TABLE `t` (\n  `id` year,\n  `a` year,\n  `b` year,\n  PRIMARY KEY (`id`)\n)".into(),
            ..TableSchema::new(TableName::new("s", "t"), columns.to_vec(), 1)
        };
        let session = DdlSession {
            default_schema: "s".into(),
            ..DdlSession::default()
        };
        let mut history = TableHistory::new(now.name.clone(), Some(&now));
        for text in statements {
            let event = if *text == "rows" {
                Some(TableEvent::Rows)
            } else {
                history.event_of(text.as_bytes(), &session, &|name| name)
            };
            event.into_iter().for_each(|event| history.push(event));
        }
        match history.definition(Some(&now)) {
            PastDefinition::Known(table) => Vec::from_iter(table.columns.into_iter().map(|column| column.name)).join(" "),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn added_columns_are_taken_back() {
        assert_eq!(
            before(&[
                "rows",
                "ALTER TABLE s.t ADD COLUMN `A` YEAR AFTER id, ADD INDEX (a, id), ALGORITHM=INPLACE"
            ]),
            "id b"
        );
        assert_eq!(
            before(&[
                "ALTER TABLE t ADD a YEAR",
                "rows",
                "RENAME TABLE t TO u",
                "ALTER TABLE u ADD b YEAR"
            ]),
            "id"
        );
    }

    #[test]
    fn indexes_and_other_tables_do_not_matter() {
        assert_eq!(
            before(&[
                "rows",
                "CREATE UNIQUE INDEX i ON t (a)",
                "TRUNCATE t",
                "ALTER TABLE u DROP a",
                "DROP TABLE u"
            ]),
            "id a b"
        );
    }

    #[test]
    fn any_other_change_matters_only_behind_rows() {
        for clause in [
            "DROP c",
            "MODIFY a YEAR",
            "RENAME COLUMN c TO a",
            "ADD (a YEAR)",
            "ADD PRIMARY KEY (id)",
            "ADD gone YEAR",
            "ADD a YEAR, DROP a",
        ] {
            let alter = format!("ALTER TABLE t {clause}");
            assert_eq!(before(&["rows", &alter]), "Unknown", "{clause}");
            assert_eq!(before(&[&alter, "rows"]), "id a b", "{clause}");
        }
    }

    #[test]
    fn a_later_table_of_the_same_name_says_nothing() {
        assert_eq!(before(&["rows", "DROP DATABASE s"]), "Unknown");
        assert_eq!(before(&["DROP TABLE t"]), "NotNeeded");
    }
}
