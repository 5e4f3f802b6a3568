//! The text of a statement turned to another table or made readable for other servers, and what it does to columns by name.
//!
//! Used by `mysql::sink::ddl::mapped` for tables that are not on the target as they are on the source: the source's own text runs on
//! an empty table of the same name in another schema, and tells which definition comes out. Which column of before a column of
//! after is cannot be told from definitions alone: a column may go and another of its name come in one statement.

use std::ops::Range;

use crate::core::ddl::statement::clauses;
use crate::core::sql::token::{FOREIGN, Reading, SqlToken, bytes_of_characters, characters, spanned};
use crate::core::table::schema::TableName;

/// Begins of clauses that move or empty partitions: rows go without a row event, or the definition stays.
const PARTITION_WORK: [&str; 11] = [
    "add",
    "drop",
    "truncate",
    "coalesce",
    "reorganize",
    "rebuild",
    "optimize",
    "analyze",
    "check",
    "repair",
    "exchange",
];

/// Words that some server from 8.0 on reserves and another does not. In the statements that are run again they can only be names; the
/// servers that do not reserve them take them without quotes. A test compares the list with what real servers say.
pub const NEWLY_RESERVED: [&str; 10] = [
    "external",
    "intersect",
    "lateral",
    "library",
    "manual",
    "master_bind",
    "master_ssl_verify_server_cert",
    "parallel",
    "qualify",
    "tablesample",
];

/// What an ALTER TABLE says about columns, in the source's names as written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnChanges {
    pub dropped: Vec<String>,
    /// Old and new name.
    pub renamed: Vec<(String, String)>,
    /// It works on partitions by name.
    pub is_partition_work: bool,
}

/// The text about the table of the same name in `schema`; None: not surely understood.
pub fn in_schema(text: &[u8], reading: Reading, schema: &str) -> Option<Vec<u8>> {
    let read = Read::of(text, reading)?;
    let first = read.name_at()?;
    let schema = read.written(schema)?;
    let (span, inserted) = if read.is_dot(first + 1) {
        (read.tokens[first].1.clone(), schema)
    } else {
        let start = read.tokens[first].1.start;
        (start..start, format!("{schema}."))
    };
    Some(read.with(span, &inserted))
}

/// The text about this table; None: not surely understood, or the name cannot be written in the client's character set.
pub fn about(text: &[u8], reading: Reading, table: &TableName) -> Option<Vec<u8>> {
    let read = Read::of(text, reading)?;
    let first = read.name_at()?;
    let last = if read.is_dot(first + 1) { first + 2 } else { first };
    let span = read.tokens[first].1.start..read.tokens.get(last)?.1.end;
    let name = format!("{}.{}", read.written(&table.schema)?, read.written(&table.table)?);
    Some(read.with(span, &name))
}

/// The text of ALTER TABLE, CREATE INDEX or DROP INDEX as any server reads it: names that are reserved words elsewhere are quoted, and
/// tables are called what `spelled` says (a source that folds names may have been given them in capitals). What cannot be read stays.
pub fn portable(text: &[u8], reading: Reading, default_schema: &str, spelled: &impl Fn(TableName) -> TableName) -> Vec<u8> {
    let Some(read) = Read::of(text, reading) else {
        return text.to_vec();
    };
    let mut changes: Vec<(Range<usize>, String)> = Vec::new();
    let is_parent = |at: usize| at > 0 && read.word(at - 1, "references");
    let tables = read
        .name_at()
        .into_iter()
        .chain((0..read.tokens.len()).filter(|at| is_parent(*at)));
    for at in tables {
        changes.extend(read.respelled(at, default_schema, spelled));
    }
    for (token, span) in &read.tokens {
        let is_reserved = NEWLY_RESERVED.iter().any(|word| token.is_word(word));
        if is_reserved && !changes.iter().any(|(changed, _)| changed == span) {
            changes.push((span.clone(), format!("`{}`", &read.characters[span.clone()])));
        }
    }
    // From the end on: what stands before keeps its place.
    changes.sort_by_key(|(span, _)| std::cmp::Reverse(span.start));
    let mut written = text.to_vec();
    for (span, name) in changes {
        written.splice(read.bytes(span), name.into_bytes());
    }
    written
}

/// What it does to columns; None: a name in it is not known.
pub fn column_changes(text: &[u8], reading: Reading) -> Option<ColumnChanges> {
    let read = Read::of(text, reading)?;
    let mut changes = ColumnChanges::default();
    if !read.word(0, "alter") {
        return Some(changes);
    }
    let first = read.name_at()?;
    let from = first + if read.is_dot(first + 1) { 3 } else { 1 };
    let tokens: Vec<SqlToken> = read.tokens.get(from..)?.iter().map(|(token, _)| token.clone()).collect();
    for clause in clauses(&tokens) {
        let begins = |words: &[&str]| words.iter().enumerate().all(|(at, word)| is_word(clause, at, word));
        let name = |at: usize| column_name(clause.get(at)?, reading);
        let behind = |at: usize| at + usize::from(is_word(clause, at, "column"));
        changes.is_partition_work |= PARTITION_WORK.iter().any(|word| begins(&[word, "partition"]));
        if begins(&["rename", "column"]) {
            changes.renamed.push((name(2)?, name(4)?));
        } else if begins(&["change"]) {
            let at = behind(1);
            changes.renamed.push((name(at)?, name(at + 1)?));
        } else if begins(&["drop"]) {
            let others = ["index", "key", "primary", "foreign", "check", "constraint", "partition"];
            if !others.iter().any(|word| is_word(clause, 1, word)) {
                changes.dropped.push(name(behind(1))?);
            }
        }
    }
    Some(changes)
}

fn is_word(tokens: &[SqlToken], at: usize, word: &str) -> bool {
    tokens.get(at).is_some_and(|token| token.is_word(word))
}

fn column_name(token: &SqlToken, reading: Reading) -> Option<String> {
    let name = match token {
        SqlToken::Word(name) | SqlToken::Quoted(name) => name,
        SqlToken::DoubleQuoted(name) if reading.has_ansi_quotes() => name,
        _ => return None,
    };
    (!name.contains(FOREIGN)).then(|| name.clone())
}

struct Read<'a> {
    text: &'a [u8],
    characters: String,
    tokens: Vec<(SqlToken, Range<usize>)>,
    reading: Reading,
}

impl<'a> Read<'a> {
    fn of(text: &'a [u8], reading: Reading) -> Option<Self> {
        let characters = characters(text, reading.client_collation)?;
        let tokens = spanned(&characters, reading.escapes());
        Some(Self {
            text,
            characters,
            tokens,
            reading,
        })
    }

    fn word(&self, at: usize, word: &str) -> bool {
        self.tokens.get(at).is_some_and(|(token, _)| token.is_word(word))
    }

    fn is_dot(&self, at: usize) -> bool {
        self.tokens.get(at).is_some_and(|(token, _)| *token == SqlToken::Other('.'))
    }

    /// Where the name of the table begins, in ALTER TABLE, CREATE INDEX and DROP INDEX.
    fn name_at(&self) -> Option<usize> {
        if self.word(0, "alter") && self.word(1, "table") {
            return (self.tokens.len() > 2).then_some(2);
        }
        let kind = ["unique", "fulltext", "spatial"].iter().any(|word| self.word(1, word));
        let index = 1 + usize::from(kind);
        let has_type = self.word(index + 2, "using") || self.word(index + 2, "type");
        let on = index + if has_type { 4 } else { 2 };
        let is_index = (self.word(0, "create") || self.word(0, "drop")) && self.word(index, "index");
        (is_index && self.word(on, "on") && self.tokens.len() > on + 1).then_some(on + 1)
    }

    /// The parts of a table's name that `spelled` writes otherwise; the name begins at this token.
    fn respelled(
        &self,
        at: usize,
        default_schema: &str,
        spelled: &impl Fn(TableName) -> TableName,
    ) -> Vec<(Range<usize>, String)> {
        let name = |at: usize| column_name(&self.tokens.get(at)?.0, self.reading);
        let schema_at = self.is_dot(at + 1).then_some(at);
        let table_at = if schema_at.is_some() { at + 2 } else { at };
        let Some(table) = name(table_at) else { return Vec::new() };
        let schema = schema_at.map_or_else(|| Some(default_schema.to_owned()), name);
        let Some(schema) = schema else { return Vec::new() };
        let found = spelled(TableName {
            schema: schema.clone(),
            table: table.clone(),
        });
        let change = |at: Option<usize>, old: &str, new: &str| {
            let at = at.filter(|_| old != new)?;
            Some((self.tokens[at].1.clone(), self.written(new)?))
        };
        let schema = change(schema_at, &schema, &found.schema);
        schema
            .into_iter()
            .chain(change(Some(table_at), &table, &found.table))
            .collect()
    }

    /// A name in the client's character set, where that is known here.
    fn written(&self, name: &str) -> Option<String> {
        let quoted = format!("`{}`", name.replace('`', "``"));
        let is_same = name.is_ascii() || characters(name.as_bytes(), self.reading.client_collation).as_deref() == Some(name);
        is_same.then_some(quoted)
    }

    /// The text with other bytes in place of these of its characters.
    fn with(&self, span: Range<usize>, written: &str) -> Vec<u8> {
        let bytes = self.bytes(span);
        [&self.text[..bytes.start], written.as_bytes(), &self.text[bytes.end..]].concat()
    }

    /// Where these characters stand in the text.
    fn bytes(&self, span: Range<usize>) -> Range<usize> {
        bytes_of_characters(self.text, self.reading.client_collation, &self.characters, span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Reading = Reading {
        sql_mode: 0,
        client_collation: 255,
    };
    const GBK: Reading = Reading {
        sql_mode: 0,
        client_collation: 28,
    };

    fn moved(text: &str) -> Option<String> {
        in_schema(text.as_bytes(), PLAIN, "sh`ape").map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn only_the_schema_of_the_table_is_another() {
        for (text, expected) in [
            ("ALTER TABLE t ADD t INT", "ALTER TABLE `sh``ape`.t ADD t INT"),
            ("ALTER TABLE é.`t x` ADD c INT", "ALTER TABLE `sh``ape`.`t x` ADD c INT"),
            (
                "/* a.t */ alter table s . t DROP c",
                "/* a.t */ alter table `sh``ape` . t DROP c",
            ),
            (
                "CREATE UNIQUE INDEX i USING BTREE ON t (a)",
                "CREATE UNIQUE INDEX i USING BTREE ON `sh``ape`.t (a)",
            ),
            ("DROP INDEX i ON s.t", "DROP INDEX i ON `sh``ape`.t"),
            (
                "ALTER TABLE /*!50000 s.t */ FORCE",
                "ALTER TABLE /*!50000 `sh``ape`.t */ FORCE",
            ),
        ] {
            assert_eq!(moved(text).as_deref(), Some(expected));
        }
        assert_eq!(moved("DROP TABLE t"), None);
        assert_eq!(moved("ALTER TABLE"), None);
    }

    #[test]
    fn bytes_of_another_character_set_stay_as_they_are() {
        let text = b"ALTER TABLE s.t COMMENT '\xb0\x5c', ADD `\xb0\x60` INT";
        let expected = b"ALTER TABLE `x`.t COMMENT '\xb0\x5c', ADD `\xb0\x60` INT";
        assert_eq!(in_schema(text, GBK, "x").as_deref(), Some(&expected[..]));
        let name = |table: &str| TableName::new("x", table);
        let behind = b"/* \xb0\x5c */ ALTER TABLE s.t FORCE";
        let expected = b"/* \xb0\x5c */ ALTER TABLE `x`.`u` FORCE";
        assert_eq!(about(behind, GBK, &name("u")).as_deref(), Some(&expected[..]));
        assert_eq!(about(behind, GBK, &name("é")), None, "not written in GBK here");
    }

    #[test]
    fn a_name_that_is_a_reserved_word_elsewhere_is_quoted() {
        let same = |name: TableName| name;
        let written = |text: &[u8], reading| portable(text, reading, "s", &same);
        let text =
            "ALTER TABLE t ADD Qualify INT COMMENT 'qualify', ADD INDEX (`qualify`, tablesample), DROP qualify_x /* manual */";
        let expected = "ALTER TABLE t ADD `Qualify` INT COMMENT 'qualify', ADD INDEX (`qualify`, `tablesample`), DROP qualify_x /* manual */";
        assert_eq!(String::from_utf8(written(text.as_bytes(), PLAIN)).unwrap(), expected);
        let text = b"ALTER TABLE t COMMENT '\xb0\x5c', ADD library INT";
        let expected = b"ALTER TABLE t COMMENT '\xb0\x5c', ADD `library` INT";
        assert_eq!(written(text, GBK), expected);
        assert_eq!(written(b"ALTER TABLE t ADD c INT", PLAIN), b"ALTER TABLE t ADD c INT");
    }

    #[test]
    fn tables_are_called_as_the_server_that_folded_their_names_has_them() {
        let folded = |name: TableName| TableName {
            schema: name.schema.to_lowercase(),
            table: name.table.to_lowercase(),
        };
        for (text, expected) in [
            (
                "ALTER TABLE SHOP.Orders ADD Note INT, ADD FOREIGN KEY (A) REFERENCES `Customers` (Id)",
                "ALTER TABLE `shop`.`orders` ADD Note INT, ADD FOREIGN KEY (A) REFERENCES `customers` (Id)",
            ),
            ("CREATE INDEX I ON ORDERS (A)", "CREATE INDEX I ON `orders` (A)"),
            ("DROP INDEX I ON shop.LIBRARY", "DROP INDEX I ON shop.`library`"),
            ("ALTER TABLE orders FORCE", "ALTER TABLE orders FORCE"),
        ] {
            let found = portable(text.as_bytes(), PLAIN, "shop", &folded);
            assert_eq!(String::from_utf8(found).unwrap(), expected);
        }
    }

    #[test]
    fn columns_that_go_or_change_their_names_are_reported() {
        let text = "ALTER TABLE s.t DROP a, DROP COLUMN `b`, DROP INDEX c, CHANGE d e INT, CHANGE COLUMN f f BIGINT, \
                    RENAME COLUMN g TO h, ADD x DECIMAL(3,1), MODIFY y INT";
        let found = column_changes(text.as_bytes(), PLAIN).unwrap();
        let pair = |old: &str, new: &str| (old.to_owned(), new.to_owned());
        assert_eq!(found.dropped, ["a", "b"]);
        assert_eq!(found.renamed, [pair("d", "e"), pair("f", "f"), pair("g", "h")]);
        assert!(!found.is_partition_work);
        for text in ["ALTER TABLE t DROP PARTITION p, q", "ALTER TABLE s.t TRUNCATE PARTITION ALL"] {
            assert!(column_changes(text.as_bytes(), PLAIN).unwrap().is_partition_work, "{text}");
        }
        assert_eq!(column_changes(b"DROP INDEX a ON t", PLAIN), Some(ColumnChanges::default()));
        assert_eq!(
            column_changes(b"ALTER TABLE t DROP `\xb0\x60`", GBK),
            None,
            "a name that is not known"
        );
    }
}
