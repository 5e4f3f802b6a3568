//! Parses a statement that defines tables, to find its kind and the tables that it names. It returns a result only if that
//! result is certain.
//!
//! `mysql::source::binlog::scope` passes in the text of Query events and the session's parsing settings, and the result goes to
//! `ddl_plan`. The parser knows the beginnings of a few statements, and the ALTER TABLE clauses that involve other tables or rows
//! from elsewhere. Anything that it does not understand with certainty is left to `core::ddl::scope`, which refuses statements
//! that may concern a replicated table.

use crate::core::sql::token::{FOREIGN, ParseMode, SqlToken, characters, tokens};
use crate::core::sql::versioned_comment::depends_on_version;
use crate::core::stream::schema_change::{DdlKind, RowEffect};
use crate::core::table::schema::TableName;

/// Functions whose result depends on the server or the session. `CONVERT_TZ` is included because the time zone `SYSTEM` differs
/// between hosts.
const SESSION_FUNCTIONS: [&str; 8] = [
    "connection_id",
    "current_user",
    "user",
    "session_user",
    "system_user",
    "version",
    "database",
    "convert_tz",
];

/// A statement and its tables, as written: case is not folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DdlStatement {
    CreateTable {
        table: TableName,
        body: TableBody,
        /// `IF NOT EXISTS`: the server logs the statement even if it did nothing.
        is_optional: bool,
    },
    AlterTable {
        table: TableName,
        drops_column: bool,
        rows: RowEffect,
        /// The new name, if the statement also renames the table.
        renamed: Option<TableName>,
    },
    ExchangePartition {
        table: TableName,
        with: TableName,
    },
    CreateIndex(TableName),
    DropIndex(TableName),
    DropTable(Vec<TableName>),
    /// `RENAME TABLE`, or an `ALTER TABLE` that only renames. Holds the `(from, to)` pairs in execution order.
    RenameTable(Vec<(TableName, TableName)>),
    Truncate(TableName),
    DropDatabase(String),
    AlterDatabase(String),
    CreateDatabase {
        schema: String,
        is_optional: bool,
    },
    /// An `AFTER INSERT` trigger. Other triggers are not parsed.
    CreateTrigger {
        name: String,
        table: TableName,
    },
    DropTrigger(String),
}

/// Where `CREATE TABLE` takes the definition from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableBody {
    Columns,
    /// `CREATE TABLE … SELECT` in row format: the server logs the columns, and the rows follow in the same transaction.
    ColumnsAndRows,
    Like(TableName),
    /// `CREATE TABLE … SELECT` in statement format: the log has neither the columns nor the rows.
    Query,
}

impl DdlStatement {
    /// Returns the statement's kind, as used in `on_ddl`.
    pub fn kind(&self) -> DdlKind {
        match self {
            Self::CreateTable { .. } => DdlKind::CreateTable,
            Self::AlterTable { drops_column: true, .. } => DdlKind::DropColumn,
            Self::RenameTable(_) | Self::AlterTable { renamed: Some(_), .. } => DdlKind::RenameTable,
            Self::AlterTable { .. }
            | Self::ExchangePartition { .. }
            | Self::AlterDatabase(_)
            | Self::CreateDatabase { .. }
            | Self::CreateTrigger { .. }
            | Self::DropTrigger(_) => DdlKind::AlterTable,
            Self::CreateIndex(_) => DdlKind::CreateIndex,
            Self::DropIndex(_) => DdlKind::DropIndex,
            Self::DropTable(_) => DdlKind::DropTable,
            Self::Truncate(_) => DdlKind::Truncate,
            Self::DropDatabase(_) => DdlKind::DropDatabase,
        }
    }

    /// Returns the tables that the statement names, except for the parents of foreign keys.
    pub fn tables_mut(&mut self) -> Vec<&mut TableName> {
        match self {
            Self::CreateTable {
                table,
                body: TableBody::Like(other),
                ..
            }
            | Self::AlterTable {
                table,
                renamed: Some(other),
                ..
            }
            | Self::ExchangePartition { table, with: other } => vec![table, other],
            Self::CreateTable { table, .. }
            | Self::AlterTable { table, .. }
            | Self::CreateIndex(table)
            | Self::DropIndex(table)
            | Self::Truncate(table)
            | Self::CreateTrigger { table, .. } => vec![table],
            Self::DropTable(tables) => tables.iter_mut().collect(),
            Self::RenameTable(pairs) => pairs.iter_mut().flat_map(|(from, to)| [from, to]).collect(),
            Self::DropDatabase(_) | Self::AlterDatabase(_) | Self::CreateDatabase { .. } | Self::DropTrigger(_) => Vec::new(),
        }
    }

    /// Returns the database that the statement creates, alters or drops.
    pub fn database_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::DropDatabase(schema) | Self::AlterDatabase(schema) | Self::CreateDatabase { schema, .. } => Some(schema),
            _ => None,
        }
    }
}

/// Parses a statement. Returns `None` if it is of an unsupported kind or cannot be parsed with certainty.
pub fn read(text: &[u8], reading: ParseMode, default_schema: &str) -> Option<DdlStatement> {
    let text = characters(text, reading.client_collation)?;
    if depends_on_version(&text, reading.escapes()) {
        return None;
    }
    let tokens = tokens(&text, reading.escapes());
    let mut cursor = Cursor {
        tokens: &tokens,
        has_ansi_quotes: reading.has_ansi_quotes(),
        default_schema,
    };
    let statement = match cursor.word()?.as_str() {
        "create" => cursor.create(),
        "alter" => cursor.alter(),
        "drop" => cursor.drop(),
        "rename" => cursor.rename(),
        "truncate" => {
            cursor.skip("table");
            Some(DdlStatement::Truncate(cursor.table()?))
        }
        _ => None,
    }?;
    // Some kinds of statement are parsed in full. For those, any remaining token is unknown syntax.
    let is_open = !matches!(
        statement,
        DdlStatement::DropTable(_) | DdlStatement::Truncate(_) | DdlStatement::DropDatabase(_)
    );
    (is_open || cursor.tokens.is_empty()).then_some(statement)
}

/// The remaining tokens of a statement. Methods consume tokens from the front.
struct Cursor<'a> {
    tokens: &'a [SqlToken],
    has_ansi_quotes: bool,
    default_schema: &'a str,
}

impl<'a> Cursor<'a> {
    /// Consumes the next unquoted word and returns it in lower case.
    fn word(&mut self) -> Option<String> {
        let (SqlToken::Word(word), rest) = self.tokens.split_first()? else {
            return None;
        };
        self.tokens = rest;
        Some(word.to_lowercase())
    }

    /// Consumes `word` if it is the next token, and returns whether it was.
    fn skip(&mut self, word: &str) -> bool {
        let is_next = self.tokens.first().is_some_and(|token| token.is_word(word));
        if is_next {
            self.tokens = &self.tokens[1..];
        }
        is_next
    }

    fn skip_any(&mut self, words: &[&str]) -> bool {
        words.iter().any(|word| self.skip(word))
    }

    fn skip_sign(&mut self, sign: char) -> bool {
        let is_next = self.tokens.first() == Some(&SqlToken::Other(sign));
        if is_next {
            self.tokens = &self.tokens[1..];
        }
        is_next
    }

    /// Consumes an optional `IF EXISTS` or `IF NOT EXISTS`, and returns whether one was present.
    fn skip_if(&mut self) -> bool {
        let has_condition = self.skip("if");
        if has_condition {
            self.skip("not");
            self.skip("exists");
        }
        has_condition
    }

    fn name(&mut self) -> Option<String> {
        let (token, rest) = self.tokens.split_first()?;
        let name = match token {
            SqlToken::Word(name) | SqlToken::Quoted(name) => name,
            SqlToken::DoubleQuoted(name) if self.has_ansi_quotes => name,
            _ => return None,
        };
        // A name with undecodable characters could refer to any table.
        if name.contains(FOREIGN) || name.is_empty() {
            return None;
        }
        self.tokens = rest;
        Some(name.clone())
    }

    fn table(&mut self) -> Option<TableName> {
        let first = self.name()?;
        if self.skip_sign('.') {
            let table = self.name()?;
            return Some(TableName { schema: first, table });
        }
        (!self.default_schema.is_empty()).then(|| TableName::new(self.default_schema, first))
    }

    /// Parses `ALTER DATABASE`. If the name is omitted, the statement applies to the default schema.
    fn altered_database(&mut self) -> Option<DdlStatement> {
        let options = ["default", "character", "charset", "collate", "encryption", "read"];
        let is_unnamed = options
            .iter()
            .any(|word| self.tokens.first().is_some_and(|token| token.is_word(word)));
        let name = if is_unnamed {
            self.default_schema.to_owned()
        } else {
            self.name()?
        };
        Some(DdlStatement::AlterDatabase(name))
    }

    fn create(&mut self) -> Option<DdlStatement> {
        if self.skip("table") {
            let is_optional = self.skip_if();
            let table = self.table()?;
            let body = self.table_body()?;
            return Some(DdlStatement::CreateTable {
                table,
                body,
                is_optional,
            });
        }
        if self.skip_any(&["database", "schema"]) {
            let is_optional = self.skip_if();
            return Some(DdlStatement::CreateDatabase {
                schema: self.name()?,
                is_optional,
            });
        }
        if self.skip("definer") {
            return self.trigger();
        }
        self.skip_any(&["unique", "fulltext", "spatial"]);
        Some(DdlStatement::CreateIndex(self.table_of_index()?))
    }

    fn table_body(&mut self) -> Option<TableBody> {
        if ["select", "table"].iter().any(|word| self.contains(word)) {
            return Some(TableBody::Query);
        }
        let has_parenthesis = self.skip_sign('(');
        if self.skip("like") {
            return Some(TableBody::Like(self.table()?));
        }
        Some(match self.tokens {
            _ if !has_parenthesis => TableBody::Query,
            [.., start, transaction] if start.is_word("start") && transaction.is_word("transaction") => TableBody::ColumnsAndRows,
            _ => TableBody::Columns,
        })
    }

    /// Parses `= user@host TRIGGER name AFTER INSERT ON table`. The server logs every trigger with its definer.
    fn trigger(&mut self) -> Option<DdlStatement> {
        self.tokens = self.tokens.get(4..)?;
        if !self.skip("trigger") {
            return None;
        }
        self.skip_if();
        let name = self.last_name()?;
        let table = (self.skip("after") && self.skip("insert") && self.skip("on")).then(|| self.table())??;
        Some(DdlStatement::CreateTrigger { name, table })
    }

    /// Consumes `[schema.]name` and returns the name.
    fn last_name(&mut self) -> Option<String> {
        let first = self.name()?;
        if self.skip_sign('.') { self.name() } else { Some(first) }
    }

    /// Parses `INDEX name [USING type] ON table` and returns the table.
    fn table_of_index(&mut self) -> Option<TableName> {
        if !self.skip("index") {
            return None;
        }
        self.name()?;
        if self.skip_any(&["using", "type"]) {
            self.word()?;
        }
        if self.skip("on") { self.table() } else { None }
    }

    fn drop(&mut self) -> Option<DdlStatement> {
        if self.skip_any(&["table", "tables"]) {
            self.skip_if();
            let mut tables = vec![self.table()?];
            while self.skip_sign(',') {
                tables.push(self.table()?);
            }
            self.skip_any(&["restrict", "cascade"]);
            return Some(DdlStatement::DropTable(tables));
        }
        if self.skip_any(&["database", "schema"]) {
            self.skip_if();
            return Some(DdlStatement::DropDatabase(self.name()?));
        }
        if self.skip("trigger") {
            self.skip_if();
            return Some(DdlStatement::DropTrigger(self.last_name()?));
        }
        Some(DdlStatement::DropIndex(self.table_of_index()?))
    }

    fn rename(&mut self) -> Option<DdlStatement> {
        if !self.skip_any(&["table", "tables"]) {
            return None;
        }
        let mut pairs = Vec::new();
        loop {
            let from = self.table()?;
            if !self.skip("to") {
                return None;
            }
            pairs.push((from, self.table()?));
            if !self.skip_sign(',') {
                break;
            }
        }
        self.tokens.is_empty().then_some(DdlStatement::RenameTable(pairs))
    }

    fn alter(&mut self) -> Option<DdlStatement> {
        if self.skip_any(&["database", "schema"]) {
            return self.altered_database();
        }
        if !self.skip("table") {
            return None;
        }
        let table = self.table()?;
        let clauses = clauses(self.tokens);
        let mut is_alone = clauses.len() == 1;
        let mut rows = RowEffect::Derived;
        let mut renamed = None;
        let mut drops_column = false;
        for clause in clauses {
            let mut clause = Cursor {
                tokens: clause,
                has_ansi_quotes: self.has_ansi_quotes,
                default_schema: self.default_schema,
            };
            // MariaDB's CONVERT PARTITION and CONVERT TABLE move rows between two tables.
            let moves_table = matches!(clause.tokens, [verb, object, ..] if verb.is_word("convert") && !object.is_word("to"));
            if moves_table || clause.skip_any(&["import", "discard"]) {
                return None;
            } else if clause.skip("rename") {
                if !clause.skip_any(&["column", "index", "key"]) {
                    renamed = Some(clause.new_name()?).filter(|name| *name != table);
                    is_alone &= clause.tokens.is_empty();
                }
            } else if clause.skip("exchange") {
                return Some(DdlStatement::ExchangePartition {
                    table,
                    with: clause.exchanged()?,
                });
            } else if clause.skip("drop") {
                // `DROP` must be followed by a keyword such as `INDEX`, except when it drops a column, where `COLUMN` is
                // optional.
                drops_column |= !clause.skip_any(&["index", "key", "primary", "foreign", "check", "constraint", "partition"]);
            } else {
                rows = rows.max(clause.row_effect());
            }
        }
        Some(match renamed {
            Some(to) if is_alone => DdlStatement::RenameTable(vec![(table, to)]),
            renamed => DdlStatement::AlterTable {
                table,
                drops_column,
                rows,
                renamed,
            },
        })
    }

    fn row_effect(&self) -> RowEffect {
        let begins = |word: &str| self.tokens.first().is_some_and(|token| token.is_word(word));
        let is_counter = self.contains("auto_increment") || self.contains("serial");
        if begins("add") && self.depends_on_session() {
            RowEffect::Unpredictable
        } else if begins("add") && is_counter {
            RowEffect::Numbered
        } else if (begins("modify") || begins("change")) && is_counter {
            RowEffect::Renumbered
        } else {
            RowEffect::Derived
        }
    }

    fn depends_on_session(&self) -> bool {
        let is_call =
            |pair: &[SqlToken]| pair[1] == SqlToken::Other('(') && SESSION_FUNCTIONS.iter().any(|name| pair[0].is_word(name));
        self.contains("default") && self.tokens.windows(2).any(is_call)
    }

    fn contains(&self, word: &str) -> bool {
        self.tokens.iter().any(|token| token.is_word(word))
    }

    fn new_name(&mut self) -> Option<TableName> {
        if !self.skip_any(&["to", "as"]) {
            self.skip_sign('=');
        }
        let name = self.table()?;
        let may_follow = |token: &SqlToken| token.is_word("partition") || token.is_word("remove");
        self.tokens.first().is_none_or(may_follow).then_some(name)
    }

    /// Parses `PARTITION p WITH TABLE t …` and returns `t`.
    fn exchanged(&mut self) -> Option<TableName> {
        let is_partition = self.skip("partition");
        self.name()?;
        (is_partition && self.skip("with") && self.skip("table"))
            .then(|| self.table())
            .flatten()
    }
}

/// Splits at commas outside of parentheses.
pub(crate) fn clauses(tokens: &[SqlToken]) -> Vec<&[SqlToken]> {
    let mut depth = 0i32;
    tokens
        .split(|token| {
            match token {
                SqlToken::Other('(') => depth += 1,
                SqlToken::Other(')') => depth -= 1,
                _ => {}
            }
            depth == 0 && *token == SqlToken::Other(',')
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ANSI: u64 = 4;
    const NO_ESCAPES: u64 = 1 << 20;

    fn table(text: &str) -> TableName {
        let (schema, table) = text.split_once('.').unwrap();
        TableName::new(schema, table)
    }

    fn alter(table: TableName) -> DdlStatement {
        altered(table, RowEffect::Derived, None)
    }

    fn altered(table: TableName, rows: RowEffect, renamed: Option<TableName>) -> DdlStatement {
        DdlStatement::AlterTable {
            table,
            drops_column: false,
            rows,
            renamed,
        }
    }

    fn create(table: TableName, body: TableBody, is_optional: bool) -> DdlStatement {
        DdlStatement::CreateTable {
            table,
            body,
            is_optional,
        }
    }

    fn read_as(text: &[u8], sql_mode: u64, client_collation: u16) -> Option<DdlStatement> {
        let reading = ParseMode {
            sql_mode,
            client_collation,
        };
        read(text, reading, "shop")
    }

    fn read_plain(text: &str) -> Option<DdlStatement> {
        read_as(text.as_bytes(), 0, 255)
    }

    #[test]
    fn parses_every_kind_with_its_tables() {
        let t = || table("shop.t");
        let u = || table("crm.U");
        for (text, expected) in [
            ("CREATE TABLE t (a INT)", create(t(), TableBody::Columns, false)),
            (
                "create table if not exists crm.`U` LIKE t",
                create(u(), TableBody::Like(t()), true),
            ),
            (
                "CREATE TABLE `crm` . `U` (a INT) START TRANSACTION",
                create(u(), TableBody::ColumnsAndRows, false),
            ),
            (
                "ALTER TABLE t ADD c INT, DROP INDEX d, DROP PRIMARY KEY, DROP CHECK c, DROP PARTITION p",
                alter(t()),
            ),
            ("ALTER TABLE t RENAME COLUMN a TO b, RENAME INDEX i TO j", alter(t())),
            ("ALTER TABLE t AUTO_INCREMENT = 7", alter(t())),
            (
                "ALTER TABLE t ADD INDEX (a, b), ADD PARTITION (PARTITION p VALUES IN (1,2))",
                alter(t()),
            ),
            ("ALTER TABLE t RENAME TO crm.U", DdlStatement::RenameTable(vec![(t(), u())])),
            ("ALTER TABLE t RENAME AS crm.U", DdlStatement::RenameTable(vec![(t(), u())])),
            ("ALTER TABLE t RENAME crm.U", DdlStatement::RenameTable(vec![(t(), u())])),
            (
                "ALTER TABLE t ADD c INT, RENAME TO crm.U",
                altered(t(), RowEffect::Derived, Some(u())),
            ),
            (
                "ALTER TABLE t ADD id INT AUTO_INCREMENT PRIMARY KEY",
                altered(t(), RowEffect::Numbered, None),
            ),
            (
                "ALTER TABLE t ADD who BIGINT DEFAULT (CONNECTION_ID())",
                altered(t(), RowEffect::Unpredictable, None),
            ),
            ("ALTER TABLE t ADD INDEX who (user(10))", alter(t())),
            (
                "ALTER TABLE t MODIFY id INT AUTO_INCREMENT, ADD PRIMARY KEY (id), DROP c",
                DdlStatement::AlterTable {
                    table: t(),
                    drops_column: true,
                    rows: RowEffect::Renumbered,
                    renamed: None,
                },
            ),
            ("CREATE TABLE t (a INT) SELECT 1 AS a", create(t(), TableBody::Query, false)),
            (
                "CREATE DATABASE IF NOT EXISTS crm",
                DdlStatement::CreateDatabase {
                    schema: "crm".into(),
                    is_optional: true,
                },
            ),
            (
                "CREATE DEFINER=`root`@`%` TRIGGER `shop`.`g` AFTER INSERT ON t FOR EACH ROW DO 1",
                DdlStatement::CreateTrigger {
                    name: "g".into(),
                    table: t(),
                },
            ),
            ("DROP TRIGGER IF EXISTS `shop`.`g`", DdlStatement::DropTrigger("g".into())),
            (
                "ALTER TABLE t EXCHANGE PARTITION p WITH TABLE crm.U WITHOUT VALIDATION",
                DdlStatement::ExchangePartition { table: t(), with: u() },
            ),
            (
                "CREATE UNIQUE INDEX i USING BTREE ON crm.U (a)",
                DdlStatement::CreateIndex(u()),
            ),
            ("DROP INDEX `i` ON t ALGORITHM=INPLACE", DdlStatement::DropIndex(t())),
            (
                "DROP TABLE IF EXISTS t, crm.U /* generated by server */",
                DdlStatement::DropTable(vec![t(), u()]),
            ),
            ("DROP TABLES t CASCADE", DdlStatement::DropTable(vec![t()])),
            (
                "RENAME TABLE t TO crm.U, crm.U TO t",
                DdlStatement::RenameTable(vec![(t(), u()), (u(), t())]),
            ),
            ("TRUNCATE t", DdlStatement::Truncate(t())),
            ("truncate TABLE crm.U", DdlStatement::Truncate(u())),
            ("DROP SCHEMA IF EXISTS `crm`", DdlStatement::DropDatabase("crm".into())),
            ("ALTER SCHEMA `crm` CHARSET latin1", DdlStatement::AlterDatabase("crm".into())),
            (
                "ALTER DATABASE COLLATE = latin1_bin",
                DdlStatement::AlterDatabase("shop".into()),
            ),
            ("/* x */ ALTER -- y\n TABLE #z\n shop./*!50000 t */ ENGINE=InnoDB", alter(t())),
        ] {
            assert_eq!(read_plain(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn drop_column_has_its_own_kind() {
        for text in [
            "ALTER TABLE t DROP c",
            "ALTER TABLE t ADD c INT, DROP COLUMN `index`",
            "ALTER TABLE t DROP IF EXISTS c",
        ] {
            let kind = read_plain(text).map(|statement| statement.kind());
            assert_eq!(kind, Some(DdlKind::DropColumn), "{text}");
        }
    }

    #[test]
    fn ambiguous_statement_is_not_parsed() {
        for text in [
            "CREATE TEMPORARY TABLE t (a INT)",
            "DROP TEMPORARY TABLE t",
            "ALTER TABLE t DISCARD TABLESPACE",
            "ALTER TABLE t IMPORT PARTITION p TABLESPACE",
            "ALTER TABLE t /*!90100 ADD c INT */",
            "ALTER IGNORE TABLE t ADD c INT",
            "CREATE VIEW t AS SELECT 1",
            "DROP TABLE t u",
            "TRUNCATE t u",
            "RENAME USER a TO b",
            "DROP TABLE 't'",
            "INSERT INTO t VALUES (1)",
            "",
        ] {
            assert_eq!(read_plain(text), None, "{text}");
        }
        assert_eq!(
            read(
                b"DROP TABLE t",
                ParseMode {
                    sql_mode: 0,
                    client_collation: 255
                },
                ""
            ),
            None,
            "no schema"
        );
    }

    #[test]
    fn double_quotes_are_names_under_ansi_quotes_only() {
        let text = b"DROP TABLE \"t\"";
        assert_eq!(read_as(text, ANSI, 255), Some(DdlStatement::DropTable(vec![table("shop.t")])));
        assert_eq!(read_as(text, 0, 255), None);
    }

    #[test]
    fn backslash_escapes_follow_sql_mode() {
        // With backslash escapes, the rest of the statement is one string. Without them, the second clause renames the table.
        let text = b"ALTER TABLE t COMMENT 'a\\' , RENAME u , COMMENT 'b'";
        assert_eq!(read_as(text, 0, 255), Some(alter(table("shop.t"))));
        assert_eq!(
            read_as(text, NO_ESCAPES, 255),
            Some(altered(table("shop.t"), RowEffect::Derived, Some(table("shop.u"))))
        );
    }

    #[test]
    fn parses_gbk_statement_with_ascii_names() {
        let text = b"ALTER TABLE t COMMENT '\xb0\x5c', ADD `\xb0\x60` INT";
        assert_eq!(read_as(text, 0, 28), Some(alter(table("shop.t"))));
        assert_eq!(read_as(b"DROP TABLE `\xb0\x60`", 0, 28), None);
        assert_eq!(
            read_as("DROP TABLE `客户`".as_bytes(), 0, 255),
            Some(DdlStatement::DropTable(vec![table("shop.客户")]))
        );
    }

    fn name() -> impl Strategy<Value = String> {
        "[a-zA-Z0-9_ .`'\"\\\\é-]{1,10}"
    }

    fn quoted(name: &str) -> String {
        format!("`{}`", name.replace('`', "``"))
    }

    proptest! {
        #[test]
        fn parses_any_name_after_any_comment(schema in name(), one in name(), comment in "[a-z ';`]{0,8}") {
            let text = format!("DROP /* {comment} */ TABLE -- {comment}\n {} . {}", quoted(&schema), quoted(&one));
            let expected = DdlStatement::DropTable(vec![TableName { schema, table: one }]);
            prop_assert_eq!(read_plain(&text), Some(expected));
        }

        #[test]
        fn parser_terminates_on_arbitrary_text(text in prop::collection::vec(any::<u8>(), 0..80), sql_mode in any::<u64>(), collation in 0..330u16) {
            let _ = read_as(&text, sql_mode, collation);
        }

        #[test]
        fn string_content_is_never_parsed_as_clause(content in "[a-z,() ]{0,20}") {
            let text = format!("ALTER TABLE t COMMENT '{content}', COMMENT = \"{content}\", ADD `{content}x` INT");
            prop_assert_eq!(read_plain(&text), Some(alter(table("shop.t"))));
        }
    }
}
