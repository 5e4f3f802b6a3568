//! Rewrites a statement so that it has the same effect on another server, or another table, as it had on the source.
//!
//! Also extracts the columns that an `ALTER TABLE` drops or renames. Comparing the old and new definitions is not enough, because
//! one statement can drop a column and add another of the same name.

use std::ops::Range;

use crate::core::ddl::statement::clauses;
use crate::core::sql::token::{FOREIGN, ParseMode, SqlToken, byte_range, characters, spanned};
use crate::core::stream::schema_change::DdlSession;
use crate::core::table::mapping::is_same;
use crate::core::table::schema::TableName;

pub mod dialect;

/// The first keywords of partition maintenance clauses. Such a clause either removes rows without logging row events, or
/// leaves the definition unchanged.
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

/// Words that are reserved in only some MySQL versions since 8.0. The source may accept them as unquoted names while the target
/// does not. They are never keywords in a table definition, so it is always safe to quote them. A test checks this list against
/// real servers.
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

/// Storage engines whose tables are created as InnoDB on the target.
const OTHER_ENGINES: [&str; 7] = ["aria", "myisam", "memory", "heap", "archive", "csv", "rocksdb"];
/// Storage engines whose rows are stored elsewhere or nowhere.
const WITHOUT_OWN_ROWS: [&str; 4] = ["blackhole", "merge", "mrg_myisam", "federated"];

/// First words of the clauses of `ALTER TABLE` that hold no table options.
const CLAUSE_VERBS: [&str; 8] = ["add", "alter", "change", "convert", "drop", "modify", "order", "rename"];

/// The storage engine that a statement names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    InnoDb,
    /// An engine whose tables are created as InnoDB on the target.
    Other,
    /// An engine that stores no rows itself, so its tables cannot be replicated.
    WithoutOwnRows,
}

/// The foreign keys that a server parses and then ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IgnoredKeys {
    /// `REFERENCES` in a column definition, before MySQL 9.0.
    Inline,
    /// All foreign keys of a non-InnoDB table. The server still creates their indexes.
    All,
}

/// The role in which a statement names a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameRole {
    /// The table that the statement creates or alters.
    Subject,
    /// The table after `REFERENCES`.
    Parent,
    /// The table after `LIKE` or `WITH TABLE`.
    Other,
}

/// The column changes of an `ALTER TABLE`, with the source's column names as written in the statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnChanges {
    pub dropped: Vec<String>,
    /// Old and new name.
    pub renamed: Vec<(String, String)>,
    /// Whether the statement operates on partitions by name.
    pub is_partition_work: bool,
    /// Whether the statement drops or truncates partitions.
    pub removes_rows: bool,
}

/// Replaces each table name with the qualified name that `rename` returns. Returns `None` if `rename` returns `None`, if the
/// statement cannot be parsed, or if a new name cannot be encoded in the client's character set.
pub fn relocated(
    text: &[u8],
    session: &DdlSession,
    rename: &mut impl FnMut(TableName, NameRole) -> Option<TableName>,
) -> Option<Vec<u8>> {
    let read = Tokenized::new(text, session.parse_mode())?;
    let mut edits = Vec::new();
    for (span, name, role) in read.tables(&session.default_schema)? {
        let new = rename(name, role)?;
        edits.push((span, format!("{}.{}", read.written(&new.schema)?, read.written(&new.table)?)));
    }
    Some(read.edited(edits))
}

/// Returns the statement in a form that every server parses identically. Names that other servers reserve are quoted, and table
/// names are normalized by `spelled`, because a case-insensitive source accepts any spelling. A statement that cannot be parsed
/// is returned unchanged.
pub fn portable(text: &[u8], reading: ParseMode, default_schema: &str, spelled: &impl Fn(TableName) -> TableName) -> Vec<u8> {
    let Some(read) = Tokenized::new(text, reading) else {
        return text.to_vec();
    };
    let mut edits: Vec<Edit> = Vec::new();
    let renames = read.top_level_parts().iter().any(|part| read.word(part[0], "rename"));
    for (span, name, role) in read.tables(default_schema).unwrap_or_default() {
        let new = spelled(name.clone());
        // An unqualified parent table is looked up in the schema that the child is renamed into. The target performs the rename
        // in a separate statement, so the parent's schema must be made explicit.
        let is_due = new != name || (renames && role == NameRole::Parent);
        if let (true, Some(schema), Some(table)) = (is_due, read.written(&new.schema), read.written(&new.table)) {
            edits.push((span, format!("{schema}.{table}")));
        }
    }
    for (token, span) in &read.tokens {
        let is_reserved = NEWLY_RESERVED.iter().any(|word| token.is_word(word));
        if is_reserved && !edits.iter().any(|(edited, _)| edited.contains(&span.start)) {
            edits.push((span.clone(), format!("`{}`", &read.characters[span.clone()])));
        }
    }
    read.edited(edits)
}

/// Rewrites a `CREATE TABLE` or `ALTER TABLE` to be self-contained. `collation` is the default collation of the source's schema,
/// and is written into the statement wherever the statement relies on that default. Other engines are replaced with InnoDB.
/// General tablespaces, directories, `RENAME` and `START TRANSACTION` are removed.
pub fn self_contained(text: &[u8], reading: ParseMode, collation: Option<&str>) -> Vec<u8> {
    let Some(read) = Tokenized::new(text, reading).filter(|read| read.word(1, "table")) else {
        return text.to_vec();
    };
    let mut edits = Vec::new();
    let parts = read.top_level_parts();
    let options = read.options();
    for (at, value, name) in options.iter().filter_map(|at| read.option(*at)) {
        if (read.word(at, "engine") && OTHER_ENGINES.contains(&name.as_str()))
            || (read.word(at, "tablespace") && !name.starts_with("innodb_"))
        {
            edits.push((read.span(at, value), "ENGINE=InnoDB".to_owned()));
        } else if read.word(at, "directory") && read.is_any(at - 1, &["data", "index"]) {
            edits.push((read.span(at - 1, value), "ENGINE=InnoDB".to_owned()));
        } else if read.word(at, "start") && name == "transaction" {
            edits.push((read.span(at, value), String::new()));
        }
    }
    for part in &parts {
        let first = part[0];
        let last = part[part.len() - 1];
        let default = part
            .iter()
            .find(|at| read.word(first, "convert") && read.word(**at, "default"));
        if read.word(first, "rename") && !read.is_any(first + 1, &["column", "index", "key"]) {
            let name = first + 1 + usize::from(read.is_any(first + 1, &["to", "as"]) || read.is_sign(first + 1, '='));
            let end = if read.is_dot(name + 1) { name + 2 } else { name };
            edits.push((read.span(first, end.min(last)), "LOCK=DEFAULT".to_owned()));
        } else if let (Some(at), Some(collation)) = (default, collation) {
            let charset = collation.split('_').next().unwrap_or(collation);
            let collate = if *at == last {
                format!(" COLLATE `{collation}`")
            } else {
                String::new()
            };
            edits.push((read.span(*at, *at), format!("`{charset}`{collate}")));
        }
    }
    let has_charset = options
        .iter()
        .any(|at| read.is_any(*at, &["charset", "character", "char", "collate"]));
    if let (Some(end), Some(collation), false) = (read.column_list_end(), collation, has_charset) {
        edits.push((read.span(end, end), format!(") COLLATE=`{collation}` ")));
    }
    read.edited(edits)
}

/// Returns the engine that a `CREATE TABLE` or `ALTER TABLE` names.
pub fn engine(text: &[u8], reading: ParseMode) -> Option<Engine> {
    let read = Tokenized::new(text, reading).filter(|read| read.word(1, "table"))?;
    let (_, _, name) = read.option(read.options().into_iter().rfind(|at| read.word(*at, "engine"))?)?;
    Some(match name.as_str() {
        name if OTHER_ENGINES.contains(&name) => Engine::Other,
        name if WITHOUT_OWN_ROWS.contains(&name) => Engine::WithoutOwnRows,
        _ => Engine::InnoDb,
    })
}

/// Removes the foreign keys that the source ignored but the target would enforce.
pub fn without_ignored_keys(text: &[u8], reading: ParseMode, ignored: IgnoredKeys) -> Vec<u8> {
    let Some(read) = Tokenized::new(text, reading).filter(|read| read.word(1, "table")) else {
        return text.to_vec();
    };
    let mut edits = Vec::new();
    for at in (2..read.tokens.len()).filter(|at| read.is_references(*at)) {
        let foreign = read.foreign_key_before(at);
        if foreign.is_some() && ignored == IgnoredKeys::Inline {
            continue;
        }
        edits.push((read.span(at, read.reference_end(at)), String::new()));
        let Some(foreign) = foreign else { continue };
        // Turn the foreign key into a plain index, which the source did create. If the constraint has a name, the index gets that
        // name.
        let open = foreign + if read.is_sign(foreign + 2, '(') { 2 } else { 3 };
        edits.push(if read.word(foreign - 2, "constraint") {
            let name = &read.characters[read.span(foreign - 1, foreign - 1)];
            (read.span(foreign - 2, open - 1), format!("KEY {name}"))
        } else {
            let first = foreign - usize::from(read.word(foreign - 1, "constraint"));
            (read.span(first, foreign), String::new())
        });
    }
    read.edited(edits)
}

/// Redefines the generated columns named in `columns` as ordinary columns. Returns `None` if the statement defines none of them.
pub fn with_plain_columns(text: &[u8], reading: ParseMode, columns: &[String]) -> Option<Vec<u8>> {
    let read = Tokenized::new(text, reading)?;
    let mut edits = Vec::new();
    let mut starts = vec![read.body_at()?];
    for at in starts[0]..read.tokens.len() {
        match &read.tokens[at].0 {
            SqlToken::Other('(') => starts.push(at + 1),
            SqlToken::Other(')') => drop(starts.pop()),
            SqlToken::Other(',') => *starts.last_mut()? = at + 1,
            token if token.is_word("as") && read.is_sign(at + 1, '(') => {
                let start = *starts.last()?;
                let verb = usize::from(read.is_any(start, &["add", "modify", "change"]));
                let name_at =
                    start + verb + usize::from(read.word(start + verb, "column")) + usize::from(read.word(start, "change"));
                let name = column_name(&read.tokens.get(name_at)?.0, reading);
                if name.is_some_and(|name| columns.iter().any(|column| is_same(column, &name))) {
                    let first = if read.word(at - 1, "always") { at - 2 } else { at };
                    let last = read.closing(at + 1)?;
                    let last = last + usize::from(read.is_any(last + 1, &["virtual", "stored"]));
                    edits.push((read.span(first, last), String::new()));
                }
            }
            _ => {}
        }
    }
    (!edits.is_empty()).then(|| read.edited(edits))
}

/// Returns the column changes of an `ALTER TABLE`; `None` if the statement or a name in it cannot be decoded.
pub fn column_changes(text: &[u8], reading: ParseMode) -> Option<ColumnChanges> {
    let read = Tokenized::new(text, reading)?;
    let mut changes = ColumnChanges::default();
    if !read.word(0, "alter") {
        return Some(changes);
    }
    let from = read.body_at()?;
    let tokens: Vec<SqlToken> = read.tokens.get(from..)?.iter().map(|(token, _)| token.clone()).collect();
    for clause in clauses(&tokens) {
        let begins = |words: &[&str]| words.iter().enumerate().all(|(at, word)| is_word(clause, at, word));
        let name = |at: usize| column_name(clause.get(at)?, reading);
        let behind = |at: usize| at + usize::from(is_word(clause, at, "column"));
        changes.is_partition_work |= PARTITION_WORK.iter().any(|word| begins(&[word, "partition"]));
        changes.removes_rows |= begins(&["drop", "partition"]) || begins(&["truncate", "partition"]);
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

fn column_name(token: &SqlToken, reading: ParseMode) -> Option<String> {
    let name = match token {
        SqlToken::Word(name) | SqlToken::Quoted(name) => name,
        SqlToken::DoubleQuoted(name) if reading.has_ansi_quotes() => name,
        _ => return None,
    };
    (!name.contains(FOREIGN)).then(|| name.clone())
}

/// A range of characters and its replacement.
type Edit = (Range<usize>, String);

struct Tokenized<'a> {
    text: &'a [u8],
    characters: String,
    tokens: Vec<(SqlToken, Range<usize>)>,
    reading: ParseMode,
}

impl<'a> Tokenized<'a> {
    fn new(text: &'a [u8], reading: ParseMode) -> Option<Self> {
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

    fn is_any(&self, at: usize, words: &[&str]) -> bool {
        words.iter().any(|word| self.word(at, word))
    }

    fn is_sign(&self, at: usize, sign: char) -> bool {
        self.tokens.get(at).is_some_and(|(token, _)| *token == SqlToken::Other(sign))
    }

    fn is_dot(&self, at: usize) -> bool {
        self.is_sign(at, '.')
    }

    fn span(&self, first: usize, last: usize) -> Range<usize> {
        self.tokens[first].1.start..self.tokens[last].1.end
    }

    /// Returns the parenthesis that closes the one at `open`.
    fn closing(&self, open: usize) -> Option<usize> {
        let mut depth = 0;
        (open..self.tokens.len()).find(|at| {
            depth += i32::from(self.is_sign(*at, '(')) - i32::from(self.is_sign(*at, ')'));
            depth == 0
        })
    }

    /// Returns the first token after the name of the table.
    fn body_at(&self) -> Option<usize> {
        let first = self.name_at()?;
        Some(first + if self.is_dot(first + 1) { 3 } else { 1 })
    }

    /// Returns the parenthesis that closes the column list of `CREATE TABLE`.
    fn column_list_end(&self) -> Option<usize> {
        let open = self.body_at()?;
        (self.word(0, "create") && self.is_sign(open, '(') && !self.word(open + 1, "like")).then(|| self.closing(open))?
    }

    /// Returns the tokens after the name of the table that are outside parentheses, split at commas. No part is empty.
    fn top_level_parts(&self) -> Vec<Vec<usize>> {
        let next = |at: &usize| {
            if self.is_sign(*at, '(') {
                self.closing(*at)
            } else {
                Some(at + 1)
            }
        };
        let tokens: Vec<usize> = std::iter::successors(self.body_at(), next)
            .take_while(|at| *at < self.tokens.len())
            .collect();
        let parts = tokens.split(|at| self.is_sign(*at, ',')).filter(|part| !part.is_empty());
        parts.map(<[usize]>::to_vec).collect()
    }

    /// Returns the top-level tokens that can belong to table options.
    fn options(&self) -> Vec<usize> {
        let parts = self.top_level_parts().into_iter();
        parts.filter(|part| !self.is_any(part[0], &CLAUSE_VERBS)).flatten().collect()
    }

    /// Parses `NAME [=] VALUE`. Returns the token indexes of the name and the value, and the value in lower case.
    fn option(&self, at: usize) -> Option<(usize, usize, String)> {
        let value = at + 1 + usize::from(self.is_sign(at + 1, '='));
        let text = &self.characters[self.tokens.get(value)?.1.clone()];
        Some((at, value, text.trim_matches(['`', '\'', '"']).to_lowercase()))
    }

    /// Whether the token is the keyword `REFERENCES`. After a dot, a reserved word is an identifier instead.
    fn is_references(&self, at: usize) -> bool {
        self.word(at, "references") && !self.is_dot(at - 1)
    }

    /// Returns the index of the `FOREIGN` token if `FOREIGN KEY [name] (columns)` precedes this `REFERENCES`.
    fn foreign_key_before(&self, references: usize) -> Option<usize> {
        let open = (0..references).rfind(|at| self.is_sign(*at, '(') && self.closing(*at) == Some(references - 1))?;
        (open.saturating_sub(3)..open).find(|at| self.word(*at, "foreign") && self.word(at + 1, "key"))
    }

    /// Returns the last token of `REFERENCES table [(columns)] [MATCH …] [ON DELETE …] [ON UPDATE …]`.
    fn reference_end(&self, references: usize) -> usize {
        let mut end = references + if self.is_dot(references + 2) { 3 } else { 1 };
        if self.is_sign(end + 1, '(') {
            end = self.closing(end + 1).unwrap_or(end);
        }
        end += if self.word(end + 1, "match") { 2 } else { 0 };
        while self.word(end + 1, "on") {
            end += if self.is_any(end + 3, &["set", "no"]) { 4 } else { 3 };
        }
        end.min(self.tokens.len() - 1)
    }

    /// Returns the tables that the statement names, each with its span and role; `None` if a name cannot be read.
    fn tables(&self, default_schema: &str) -> Option<Vec<(Range<usize>, TableName, NameRole)>> {
        let table = |at: usize, schema: &str, role: NameRole| {
            let name = |at: usize| column_name(&self.tokens.get(at)?.0, self.reading);
            let (last, schema) = if self.is_dot(at + 1) {
                (at + 2, name(at)?)
            } else {
                (at, schema.to_owned())
            };
            let name = TableName::new(schema, name(last)?);
            Some((self.span(at, last), name, role))
        };
        let mut tables = vec![table(self.name_at()?, default_schema, NameRole::Subject)?];
        let body = self.body_at()?;
        let mut own_schema = tables[0].1.schema.clone();
        let is_rename = |at: &usize| self.word(*at, "rename") && !self.is_any(at + 1, &["column", "index", "key"]);
        if let Some(at) = self.top_level_parts().iter().map(|part| part[0]).rfind(is_rename) {
            let name = at + 1 + usize::from(self.is_any(at + 1, &["to", "as"]) || self.is_sign(at + 1, '='));
            own_schema = table(name, default_schema, NameRole::Other)?.1.schema;
        }
        for at in body..self.tokens.len() {
            let is_model = self.word(0, "create") && self.word(at, "like") && at <= body + 1;
            if self.is_references(at) {
                // An unqualified parent belongs to the schema that the child is in after the statement, not to the default
                // schema.
                tables.push(table(at + 1, &own_schema, NameRole::Parent)?);
            } else if is_model || (self.word(at - 1, "with") && self.word(at, "table")) {
                tables.push(table(at + 1, default_schema, NameRole::Other)?);
            }
        }
        Some(tables)
    }

    /// Returns the index of the token at which the table name starts in `CREATE TABLE`, `ALTER TABLE`, `CREATE INDEX` or
    /// `DROP INDEX`.
    fn name_at(&self) -> Option<usize> {
        if self.is_any(0, &["create", "alter"]) && self.word(1, "table") {
            let at = if self.word(2, "if") { 5 } else { 2 };
            return (self.tokens.len() > at).then_some(at);
        }
        let kind = ["unique", "fulltext", "spatial"].iter().any(|word| self.word(1, word));
        let index = 1 + usize::from(kind);
        let has_type = self.word(index + 2, "using") || self.word(index + 2, "type");
        let on = index + if has_type { 4 } else { 2 };
        let is_index = (self.word(0, "create") || self.word(0, "drop")) && self.word(index, "index");
        (is_index && self.word(on, "on") && self.tokens.len() > on + 1).then_some(on + 1)
    }

    /// Returns the quoted name; `None` if it cannot be encoded in the client's character set.
    fn written(&self, name: &str) -> Option<String> {
        let quoted = format!("`{}`", name.replace('`', "``"));
        let is_same = name.is_ascii() || characters(name.as_bytes(), self.reading.client_collation).as_deref() == Some(name);
        is_same.then_some(quoted)
    }

    /// Applies edits that do not overlap.
    fn edited(&self, mut edits: Vec<Edit>) -> Vec<u8> {
        edits.sort_by_key(|(span, _)| std::cmp::Reverse((span.start, span.end)));
        let mut text = self.text.to_vec();
        for (span, replacement) in edits {
            text.splice(self.bytes(span), replacement.into_bytes());
        }
        text
    }

    /// Converts a span of the decoded text to a byte range in the original statement.
    fn bytes(&self, span: Range<usize>) -> Range<usize> {
        byte_range(self.text, self.reading.client_collation, &self.characters, span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_keys_that_the_source_ignored_are_removed() {
        let text = "CREATE TABLE c (a INT REFERENCES d.references (id) ON DELETE SET NULL, b DECIMAL(5) REFERENCES p, \
            CONSTRAINT f FOREIGN KEY i (a) REFERENCES p (id) MATCH FULL ON UPDATE CASCADE, FOREIGN KEY (b) REFERENCES p (id))";
        let without = |ignored| {
            let text = without_ignored_keys(text.as_bytes(), DdlSession::default().parse_mode(), ignored);
            String::from_utf8(text)
                .unwrap()
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
        };
        let columns = "CREATE TABLE c (a INT , b DECIMAL(5) , ";
        let keys = &text[text.find("CONSTRAINT").unwrap()..];
        assert_eq!(without(IgnoredKeys::Inline), format!("{columns}{keys}"));
        assert_eq!(without(IgnoredKeys::All), format!("{columns}KEY f (a) , KEY (b) )"));
    }

    const PLAIN: ParseMode = ParseMode {
        sql_mode: 0,
        client_collation: 255,
    };
    const GBK: ParseMode = ParseMode {
        sql_mode: 0,
        client_collation: 28,
    };

    fn moved(text: &str) -> Option<String> {
        let session = DdlSession {
            default_schema: "d".into(),
            ..DdlSession::default()
        };
        let text = relocated(text.as_bytes(), &session, &mut |name, _| {
            Some(TableName::new("sh`ape", name.table))
        });
        text.map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn only_the_name_of_the_table_changes() {
        for (text, expected) in [
            ("ALTER TABLE t ADD t INT", "ALTER TABLE `sh``ape`.`t` ADD t INT"),
            ("ALTER TABLE é.`t x` ADD c INT", "ALTER TABLE `sh``ape`.`t x` ADD c INT"),
            (
                "/* a.t */ alter table s . t DROP c",
                "/* a.t */ alter table `sh``ape`.`t` DROP c",
            ),
            (
                "CREATE UNIQUE INDEX i USING BTREE ON t (a)",
                "CREATE UNIQUE INDEX i USING BTREE ON `sh``ape`.`t` (a)",
            ),
            ("DROP INDEX i ON s.t", "DROP INDEX i ON `sh``ape`.`t`"),
            (
                "ALTER TABLE /*!50000 s.t */ FORCE",
                "ALTER TABLE /*!50000 `sh``ape`.`t` */ FORCE",
            ),
        ] {
            assert_eq!(moved(text).as_deref(), Some(expected));
        }
        assert_eq!(moved("DROP TABLE t"), None);
        assert_eq!(moved("ALTER TABLE"), None);
    }

    #[test]
    fn non_utf8_bytes_are_preserved() {
        let name = |table: &str| TableName::new("x", table);
        let behind = b"/* \xb0\x5c */ ALTER TABLE s.t FORCE";
        let expected = b"/* \xb0\x5c */ ALTER TABLE `x`.`u` FORCE";
        let session = DdlSession {
            collations: Some([28; 3]),
            ..DdlSession::default()
        };
        let about = |table: &str| relocated(behind, &session, &mut |_, _| Some(name(table)));
        assert_eq!(about("u").as_deref(), Some(&expected[..]));
        assert_eq!(about("é"), None, "not written in GBK here");
    }

    #[test]
    fn unqualified_parent_uses_child_schema() {
        let session = DdlSession {
            default_schema: "d".into(),
            ..DdlSession::default()
        };
        let text = b"CREATE TABLE IF NOT EXISTS s.c (p INT, FOREIGN KEY (p) REFERENCES p (id), CHECK (p LIKE 1))";
        let found = relocated(text, &session, &mut |name, _| {
            Some(TableName::new(format!("{}2", name.schema), name.table))
        });
        let expected = "CREATE TABLE IF NOT EXISTS `s2`.`c` (p INT, FOREIGN KEY (p) REFERENCES `s2`.`p` (id), CHECK (p LIKE 1))";
        assert_eq!(String::from_utf8(found.unwrap()).unwrap(), expected);
    }

    #[test]
    fn self_contained_statement_has_no_dependencies() {
        for (text, expected) in [
            (
                "CREATE TABLE t (a TEXT CHARSET gbk)ENGINE MyISAM",
                "CREATE TABLE t (a TEXT CHARSET gbk) COLLATE=`latin1_bin` ENGINE=InnoDB",
            ),
            (
                "CREATE TABLE t (engine INT) CHARSET=gbk START TRANSACTION",
                "CREATE TABLE t (engine INT) CHARSET=gbk ",
            ),
            ("CREATE TABLE t (LIKE u)", "CREATE TABLE t (LIKE u)"),
            (
                "ALTER TABLE t CHANGE engine memory INT, TABLESPACE big",
                "ALTER TABLE t CHANGE engine memory INT, ENGINE=InnoDB",
            ),
            (
                "ALTER TABLE t RENAME TO s.u, RENAME KEY a TO b",
                "ALTER TABLE t LOCK=DEFAULT, RENAME KEY a TO b",
            ),
            (
                "ALTER TABLE t CONVERT TO CHARSET DEFAULT",
                "ALTER TABLE t CONVERT TO CHARSET `latin1` COLLATE `latin1_bin`",
            ),
        ] {
            let found = self_contained(text.as_bytes(), PLAIN, Some("latin1_bin"));
            assert_eq!(String::from_utf8(found).unwrap(), expected);
        }
    }

    #[test]
    fn plain_column_loses_its_expression() {
        let text = b"ALTER TABLE t ADD h BINARY(16) GENERATED ALWAYS AS (UNHEX(MD5(u))) STORED NOT NULL, ADD g INT AS (1)";
        let found = with_plain_columns(text, PLAIN, &["H".to_owned()]).unwrap();
        assert_eq!(found, b"ALTER TABLE t ADD h BINARY(16)  NOT NULL, ADD g INT AS (1)");
        assert_eq!(with_plain_columns(text, PLAIN, &["u".to_owned()]), None);
    }

    #[test]
    fn reserved_words_are_quoted() {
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
    fn table_names_follow_source_case_folding() {
        let folded = |name: TableName| TableName {
            schema: name.schema.to_lowercase(),
            table: name.table.to_lowercase(),
        };
        for (text, expected) in [
            (
                "ALTER TABLE SHOP.Orders ADD Note INT, ADD FOREIGN KEY (A) REFERENCES `Customers` (Id)",
                "ALTER TABLE `shop`.`orders` ADD Note INT, ADD FOREIGN KEY (A) REFERENCES `shop`.`customers` (Id)",
            ),
            ("CREATE INDEX I ON ORDERS (A)", "CREATE INDEX I ON `shop`.`orders` (A)"),
            ("DROP INDEX I ON shop.LIBRARY", "DROP INDEX I ON `shop`.`library`"),
            ("ALTER TABLE orders FORCE", "ALTER TABLE orders FORCE"),
        ] {
            let found = portable(text.as_bytes(), PLAIN, "shop", &folded);
            assert_eq!(String::from_utf8(found).unwrap(), expected);
        }
    }

    #[test]
    fn reports_dropped_and_renamed_columns() {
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
