//! Decides whether a statement from the binlog can touch a replicated table.
//!
//! The reader passes in the text of Query events. The check is conservative: a statement that cannot be read, or that names a
//! replicated table or schema, is refused, and only statements that certainly concern something else are skipped. It uses no SQL
//! parser, only a tokenizer that knows quotes, comments, versioned comments and the relevant keywords. A row change in statement
//! format is judged by the schemas that the server reports as accessed; `row_statement` analyses the statements that accessed a
//! replicated schema.

use std::collections::{HashMap, HashSet};

use peer_schema::sql::name::TableName;
use peer_schema::sql::token::{Escapes, SqlToken, tokens};

/// What a statement can do to the replicated tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableImpact {
    No,
    /// The statement may alter or drop a replicated table.
    Definition,
    /// The statement may change rows of a replicated table in statement format.
    Rows,
    Unclear,
}

/// Names of the replicated tables, folded to lower case.
#[derive(Clone, Debug, Default)]
pub struct ReplicatedNames {
    schemas: HashMap<String, HashSet<String>>,
}

impl ReplicatedNames {
    pub fn new<'a>(tables: impl IntoIterator<Item = &'a TableName>) -> Self {
        let mut schemas: HashMap<String, HashSet<String>> = HashMap::new();
        for name in tables {
            schemas
                .entry(name.schema.to_lowercase())
                .or_default()
                .insert(name.table.to_lowercase());
        }
        Self { schemas }
    }

    /// Returns how a row change in statement format can affect the replicated tables. `updated_schemas` lists the schemas that it
    /// read or wrote, or is `None` if they are unknown.
    pub fn touched_by_rows(&self, updated_schemas: Option<&[String]>) -> TableImpact {
        let is_replicated = |schema: &String| self.schemas.contains_key(&schema.to_lowercase());
        match updated_schemas {
            Some(schemas) if !schemas.iter().any(is_replicated) => TableImpact::No,
            Some(_) | None => TableImpact::Rows,
        }
    }

    /// Returns how a statement that ran with `default_schema` can affect the replicated tables.
    pub fn touched_by(&self, statement: &[u8], default_schema: &str) -> TableImpact {
        let Ok(text) = std::str::from_utf8(statement) else {
            return self.unreadable(statement, default_schema);
        };
        // The session's `sql_mode` determines where quoted strings end but is unknown here, so the statement must be harmless
        // under every mode.
        let readings = if text.contains('\\') {
            Escapes::ALL.as_slice()
        } else {
            &Escapes::ALL[..1]
        };
        let mut touches = readings
            .iter()
            .map(|escapes| self.decide(&tokens(text, *escapes), default_schema));
        touches.find(|touch| *touch != TableImpact::No).unwrap_or(TableImpact::No)
    }

    fn decide(&self, tokens: &[SqlToken], default_schema: &str) -> TableImpact {
        let class = Class::of(tokens);
        let is_hit = match class {
            Class::Harmless => false,
            Class::Unclear => return TableImpact::Unclear,
            Class::DropSchema => tokens
                .iter()
                .any(|token| name_of(token).is_some_and(|name| self.schemas.contains_key(&name))),
            Class::Table | Class::Rows => self.mentioned(tokens, default_schema),
            // Only the created table counts, because `LIKE`, `SELECT` and `REFERENCES` only read other tables.
            Class::CreateTable(at) => self.mentioned(&tokens[at..(at + 3).min(tokens.len())], default_schema),
        };
        match (is_hit, class) {
            (false, _) => TableImpact::No,
            (true, Class::Rows) => TableImpact::Rows,
            (true, _) => TableImpact::Definition,
        }
    }

    /// Whether any token names a replicated table, either qualified or in the default schema.
    fn mentioned(&self, tokens: &[SqlToken], default_schema: &str) -> bool {
        let in_default = self.schemas.get(&default_schema.to_lowercase());
        tokens.iter().enumerate().any(|(at, token)| {
            let Some(name) = name_of(token) else { return false };
            let is_dot = |at: usize| tokens.get(at).is_some_and(|token| *token == SqlToken::Other('.'));
            let qualified = || {
                let tables = self.schemas.get(&name)?;
                let table = name_of(tokens.get(at + 2).filter(|_| is_dot(at + 1))?)?;
                Some(tables.contains(&table))
            };
            let is_part = at > 0 && is_dot(at - 1);
            qualified() == Some(true) || (!is_part && in_default.is_some_and(|tables| tables.contains(&name)))
        })
    }

    /// Classifies a statement that is not valid UTF-8. It cannot be tokenized reliably, because a backtick (0x60) may be the
    /// second byte of a GBK character. Account statements often end up here because they contain binary password hashes, so they
    /// are recognized as harmless by their first words.
    fn unreadable(&self, statement: &[u8], default_schema: &str) -> TableImpact {
        let text = String::from_utf8_lossy(statement).to_lowercase();
        let is_account = matches!(Class::of(&tokens(&text, Escapes::Strings)), Class::Harmless);
        let is_near = self.schemas.contains_key(&default_schema.to_lowercase())
            || self
                .schemas
                .keys()
                .any(|schema| !schema.is_ascii() || text.contains(schema.as_str()));
        if is_near && !is_account {
            TableImpact::Unclear
        } else {
            TableImpact::No
        }
    }
}

/// Whether the statement changes rows, or calls a routine that might.
pub fn changes_rows(statement: &[u8]) -> bool {
    let text = String::from_utf8_lossy(statement);
    Class::of(&tokens(&text, Escapes::Strings)) == Class::Rows
}

/// The kinds of statement that affect replicated tables in different ways.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    /// Cannot touch rows or definitions of base tables.
    Harmless,
    /// CREATE TABLE whose name begins at this token.
    CreateTable(usize),
    /// Any other statement about tables or indexes.
    Table,
    DropSchema,
    /// A change of rows in statement format.
    Rows,
    Unclear,
}

impl Class {
    fn of(tokens: &[SqlToken]) -> Self {
        let words: Vec<String> = tokens.iter().map(first_word).take(24).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words.first().copied().unwrap_or_default() {
            // MariaDB's SET STATEMENT … FOR can prefix any statement, and the binlog records both the prefix and the statement.
            "set" if words.get(1) == Some(&"statement") => Self::Table,
            "grant" | "revoke" | "set" | "flush" | "analyze" | "optimize" | "repair" | "check" | "install" | "uninstall"
            | "savepoint" | "release" | "use" | "show" | "reset" | "kill" | "lock" | "unlock" => Self::Harmless,
            "create" | "alter" | "drop" => Self::from_object(tokens, &words),
            "rename" if words.get(1) == Some(&"user") => Self::Harmless,
            "rename" | "truncate" => Self::Table,
            "insert" | "update" | "delete" | "replace" | "load" | "call" | "do" | "with" | "select" | "(" | "values"
            | "table" => Self::Rows,
            _ => Self::Unclear,
        }
    }

    /// Classifies a `CREATE`, `ALTER` or `DROP` by its object type.
    fn from_object(tokens: &[SqlToken], words: &[&str]) -> Self {
        let is_temporary = words.contains(&"temporary");
        for (at, word) in words.iter().enumerate().skip(1) {
            match *word {
                // Dropping a temporary table is harmless, but creating one is treated like any `CREATE TABLE`. If a temporary
                // table shadows a replicated table, later statements on the two tables cannot be told apart.
                "table" | "tables" if is_temporary && words[0] != "create" => return Self::Harmless,
                "table" if words[0] == "create" => {
                    let name_at = if words.get(at + 1) == Some(&"if") { at + 4 } else { at + 1 };
                    return Self::CreateTable(name_at.min(tokens.len()));
                }
                "table" | "tables" | "index" => return Self::Table,
                "database" | "schema" if words[0] == "drop" => return Self::DropSchema,
                "database" | "schema" | "view" | "procedure" | "function" | "event" | "trigger" | "user" | "role" | "server"
                | "tablespace" | "instance" | "library" | "logfile" | "resource" | "spatial" | "sequence" | "package"
                    if words.get(at + 1) != Some(&"index") =>
                {
                    return Self::Harmless;
                }
                _ => {}
            }
        }
        Self::Unclear
    }
}

/// Returns the token as a lowercase name. Double-quoted strings count as names in every `sql_mode`.
fn name_of(token: &SqlToken) -> Option<String> {
    token.any_name().map(str::to_lowercase)
}

/// Returns the token's text for keyword matching. A quoted token gives an empty string, so it matches no keyword but does not end
/// the search for one.
fn first_word(token: &SqlToken) -> String {
    match token {
        SqlToken::Word(word) => word.to_lowercase(),
        SqlToken::Other('(') => "(".into(),
        SqlToken::Other(_) | SqlToken::Text | SqlToken::Quoted(_) | SqlToken::DoubleQuoted(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn touch(statement: &str, default_schema: &str) -> TableImpact {
        let tables = [("Shop", "orders"), ("shop", "客户"), ("crm", "people")];
        let tables = tables.map(|(schema, table)| TableName::new(schema, table));
        ReplicatedNames::new(&tables).touched_by(statement.as_bytes(), default_schema)
    }

    #[test]
    fn detects_ddl_in_any_spelling() {
        for statement in [
            "ALTER TABLE shop.orders ADD c INT",
            "alter table `SHOP` . `Orders` add c int",
            "DROP TABLE IF EXISTS other.x, shop.orders /* generated by server */",
            "RENAME TABLE other.x TO shop.`orders`",
            "TRUNCATE shop.orders",
            "CREATE UNIQUE INDEX i ON shop.orders (a)",
            "CREATE SPATIAL INDEX i ON shop.orders (a)",
            "DROP INDEX i ON shop.orders",
            "/* x */ ALTER -- y\n TABLE #z\n shop./*!50000 orders */ ENGINE=InnoDB",
            "/*!40000 ALTER TABLE shop.orders DISABLE KEYS */",
            "CREATE TABLE IF NOT EXISTS shop.orders (a INT)",
            "ALTER TABLE other.x EXCHANGE PARTITION p WITH TABLE shop.orders",
            "DROP DATABASE shop",
            "DROP SCHEMA IF EXISTS `Crm`",
            "ALTER TABLE other.x COMMENT 'a\\' , RENAME shop.orders , COMMENT '",
            "DROP TABLE \"shop\".\"orders\"",
            "ALTER TABLE shop.客户 ADD c INT",
        ] {
            assert_eq!(touch(statement, "other"), TableImpact::Definition, "{statement}");
        }
        assert_eq!(touch("ALTER TABLE orders ADD c INT", "SHOP"), TableImpact::Definition);
        assert_eq!(touch("DROP TABLE a, orders", "shop"), TableImpact::Definition);
    }

    #[test]
    fn unrelated_statements_are_skipped() {
        for statement in [
            "ALTER TABLE orders ADD c INT",
            "ALTER TABLE other.orders COMMENT 'shop.orders'",
            "CREATE TABLE other.x LIKE shop.orders",
            "CREATE TABLE x (a INT, FOREIGN KEY (a) REFERENCES shop.orders (id)) START TRANSACTION",
            "DROP TABLE other.people",
            "DROP DATABASE other",
            "CREATE DATABASE shop2",
            "CREATE USER 'shop'@'%' IDENTIFIED BY 'x'",
            "GRANT ALL ON shop.orders TO 'a'@'%'",
            "ANALYZE TABLE shop.orders",
            "FLUSH TABLES",
            "CREATE DEFINER=`root`@`%` VIEW shop.v AS SELECT * FROM shop.orders",
            "CREATE DEFINER=`root`@`%` TRIGGER shop.tr BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.a = 1",
            "DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `shop`.`orders`",
            "CREATE TEMPORARY TABLE shop.draft LIKE shop.orders",
            "/* shop.orders */ DROP TABLE other.x",
            "INSERT INTO other.x VALUES ('shop.orders')",
        ] {
            assert_eq!(touch(statement, "other"), TableImpact::No, "{statement}");
        }
    }

    #[test]
    fn distinguishes_dml_from_unknown_statements() {
        assert_eq!(touch("UPDATE shop.orders SET a = 1", "other"), TableImpact::Rows);
        assert_eq!(touch("INSERT INTO other.x SELECT * FROM orders", "shop"), TableImpact::Rows);
        assert_eq!(touch("FROBNICATE EVERYTHING", "other"), TableImpact::Unclear);
        assert_eq!(touch("IMPORT TABLE FROM 'x.sdi'", "other"), TableImpact::Unclear);
        assert_eq!(touch("", "other"), TableImpact::Unclear);
    }

    #[test]
    fn dml_is_classified_by_updated_schemas() {
        let names = ReplicatedNames::new(&[TableName::new("Shop", "orders")]);
        let touch = |schemas: Option<&[&str]>| {
            let schemas: Option<Vec<String>> = schemas.map(|schemas| schemas.iter().map(|name| (*name).into()).collect());
            names.touched_by_rows(schemas.as_deref())
        };
        assert_eq!(touch(Some(&["other", "crm"])), TableImpact::No);
        assert_eq!(touch(Some(&["other", "shop"])), TableImpact::Rows);
        assert_eq!(touch(Some(&[])), TableImpact::No);
        assert_eq!(touch(None), TableImpact::Rows);
        for text in [
            "insert into v values (1)",
            "/* x */ SELECT `c`.`f`(4)",
            "LOAD DATA INFILE 'x' INTO TABLE t",
            "UPDATE \u{fffd} SET a = 1",
        ] {
            assert!(changes_rows(text.as_bytes()), "{text}");
        }
        assert!(!changes_rows(b"ALTER TABLE t ADD c INT") && !changes_rows(b"GRANT INSERT ON t TO u"));
    }

    #[test]
    fn non_utf8_text_is_rejected_only_if_relevant() {
        let names = ReplicatedNames::new(&[TableName::new("shop", "orders")]);
        assert_eq!(
            names.touched_by(b"ALTER TABLE shop.\xb0\x60 ADD c INT", "other"),
            TableImpact::Unclear
        );
        assert_eq!(
            names.touched_by(b"ALTER TABLE x.\xb0\x60 ADD c INT", "other"),
            TableImpact::No
        );
        assert_eq!(
            names.touched_by(b"CREATE USER 'a'@'%' IDENTIFIED WITH x AS '\xff\x60shop'", "shop"),
            TableImpact::No
        );
    }

    proptest! {
        #[test]
        fn classifies_arbitrary_text(text in "[-#/*!'\"`\\\\.a-z (]{0,40}|\\PC{0,40}") {
            let _ = touch(&text, "shop");
        }

        #[test]
        fn comments_cannot_hide_replicated_table(comment in "[a-z ']{0,10}") {
            let statement = format!("DROP /* {comment} */ TABLE -- {comment}\n shop.orders");
            prop_assert_eq!(touch(&statement, "other"), TableImpact::Definition);
        }
    }
}
