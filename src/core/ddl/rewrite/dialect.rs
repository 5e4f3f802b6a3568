//! Translates table definitions between MySQL 5.7, later MySQL and MariaDB
//! (docs/reference/servers.md#translation-of-table-definitions).
//!
//! The source task removes the syntax that only its server understands or ignores. For a MySQL target, MariaDB's types and
//! collations are then replaced. Every replacement has the same encoding in the binary log as the original, so no row is ever
//! converted.

use core::net::{Ipv4Addr, Ipv6Addr};

use data_encoding::HEXUPPER;

use crate::core::ddl::rewrite::{Edit, Tokenized};
use crate::core::sql::token::{ParseMode, SqlToken};
use crate::core::table::schema::TableName;

/// MariaDB's types that are stored as BINARY, with their lengths.
pub(crate) const BINARY_TYPES: [(&str, u32); 3] = [("uuid", 16), ("inet6", 16), ("inet4", 4)];
/// First words of the parts of a definition that are not columns.
const NOT_COLUMNS: [&str; 12] = [
    "constraint",
    "primary",
    "unique",
    "key",
    "index",
    "fulltext",
    "spatial",
    "foreign",
    "check",
    "period",
    "like",
    "partition",
];
/// Words that became reserved in MySQL 8.0. In a definition from an earlier version or from MariaDB, they are ordinary names.
const RESERVED_SINCE_8_0: &str = "cube cume_dist dense_rank empty except first_value function grouping groups json_table lag last_value \
    lead nth_value ntile of over percent_rank rank recursive row row_number rows system window";
/// The functions that MySQL accepts without parentheses as the default of a TIMESTAMP or DATETIME.
const CLOCKS: [&str; 4] = ["current_timestamp", "now", "localtime", "localtimestamp"];
/// Placeholder for an `ALTER TABLE` clause that had no effect on the source.
const NO_OPERATION: &str = "LOCK=DEFAULT";

/// Returns the MySQL collation that replaces a MariaDB collation; `None` if no replacement is needed or none exists.
pub(crate) fn mysql_collation(name: &str) -> Option<String> {
    let name = name.to_lowercase();
    let (charset, rules) = name.split_once("uca1400_").unwrap_or((&name, ""));
    match (charset, rules.trim_start_matches("nopad_")) {
        ("utf8mb4_nopad_bin", _) => Some("utf8mb4_0900_bin".to_owned()),
        ("utf8mb4_" | "", rules @ ("ai_ci" | "as_ci" | "as_cs")) => Some(format!("utf8mb4_0900_{rules}")),
        ("utf8mb3_" | "utf8_" | "ucs2_" | "utf16_" | "utf32_", "ai_ci") => Some(format!("{charset}unicode_520_ci")),
        _ => None,
    }
}

/// Converts the default of a `BINARY_TYPES` column for the `BINARY` column that replaces it. `value` is a function call or an
/// unquoted literal.
pub(crate) fn binary_default(type_name: &str, value: &str) -> Option<String> {
    let bytes = match type_name {
        "uuid" if value.ends_with(')') => return Some(format!("uuid_to_bin({value})")),
        "uuid" => HEXUPPER.decode(value.replace('-', "").to_uppercase().as_bytes()).ok()?,
        "inet6" => value.parse::<Ipv6Addr>().ok()?.octets().to_vec(),
        _ => value.parse::<Ipv4Addr>().ok()?.octets().to_vec(),
    };
    Some(format!("0x{}", HEXUPPER.encode(&bytes)))
}

/// Makes the default collation of utf8mb4 explicit in a definition from MySQL 5.7, because later servers have a different
/// default.
pub(crate) fn with_utf8mb4_collation(create_sql: &str, reading: ParseMode) -> String {
    let text = edit(create_sql.as_bytes(), reading, |read| {
        let lacks_it = |at: &usize| read.word(*at, "utf8mb4") && !read.word(at + 1, "collate");
        let explicit = |at: usize| {
            let separator = if read.is_sign(at - 1, '=') { '=' } else { ' ' };
            (read.span(at, at), format!("utf8mb4 COLLATE{separator}utf8mb4_general_ci"))
        };
        (1..read.tokens.len()).filter(lacks_it).map(explicit).collect()
    });
    String::from_utf8_lossy(&text).into_owned()
}

/// Rewrites a MySQL 5.7 statement for later servers by removing the `CHECK` constraints, which 5.7 parses but ignores.
pub(crate) fn from_mysql_5_7(text: &[u8], reading: ParseMode) -> Vec<u8> {
    let text = edit(text, reading, |read| {
        let Some(body) = read.body_at().filter(|_| read.word(1, "table")) else {
            return Vec::new();
        };
        let checks = (body..read.tokens.len()).filter(|at| read.word(*at, "check") && read.is_sign(at + 1, '('));
        let removal = |at: usize| {
            let last = read.closing(at + 1)?;
            let first = (at.saturating_sub(2)..at)
                .find(|at| read.word(*at, "constraint"))
                .unwrap_or(at);
            Some(if read.word(first - 1, "add") {
                (read.span(first - 1, last), NO_OPERATION.to_owned())
            } else if read.is_sign(first - 1, ',') {
                (read.span(first - 1, last), String::new())
            } else if read.is_sign(first - 1, '(') {
                (read.span(first, last + 1), String::new())
            } else {
                (read.span(first, last), String::new())
            })
        };
        checks.filter_map(removal).collect()
    });
    with_quoted_words(&text, reading)
}

/// Rewrites MariaDB-specific syntax, and also returns whether the statement was `CREATE OR REPLACE TABLE`. `definition_of`
/// returns a table's `SHOW CREATE TABLE` from before the statement, which is used to resolve each `IF EXISTS`.
pub(crate) fn from_mariadb<'a>(
    text: &[u8],
    reading: ParseMode,
    default_schema: &str,
    definition_of: impl Fn(TableName) -> Option<&'a str>,
) -> (Vec<u8>, bool) {
    let text = edit(text, reading, |read| {
        let has_settings = read.word(0, "set") && read.word(1, "statement");
        let end = (0..read.tokens.len()).find(|at| has_settings && read.word(*at, "for"));
        end.map(|end| (read.span(0, end), String::new()))
            .into_iter()
            .collect::<Vec<_>>()
    });
    let text = edit(&text, reading, |read| {
        // Treat `CREATE OR REPLACE DATABASE` as `DROP DATABASE`. The target recreates the schema when its first table is created.
        let is_replaced =
            read.word(0, "create") && read.word(2, "replace") && read.is_any(3, &["database", "schema"]) && read.tokens.len() > 4;
        is_replaced
            .then(|| {
                (
                    read.span(0, read.tokens.len() - 1),
                    format!("DROP DATABASE {}", read.text_of(4, 4)),
                )
            })
            .into_iter()
            .collect::<Vec<_>>()
    });
    let is_replace = |read: &Tokenized<'_>| read.word(0, "create") && read.word(2, "replace") && read.word(3, "table");
    let replaces_table = Tokenized::new(&text, reading).is_some_and(|read| is_replace(&read));
    let text = edit(&text, reading, |read| read.standard_head());
    let text = edit(&text, reading, |read| read.index_as_alter().unwrap_or_default());
    let text = edit(&text, reading, |read| {
        let table = read.tables(default_schema).and_then(|tables| tables.into_iter().next());
        read.resolve_conditions(table.and_then(|(_, name, _)| definition_of(name)))
    });
    let text = edit(&text, reading, |read| {
        read.columns()
            .into_iter()
            .flat_map(|column| read.standard_column(&column))
            .collect()
    });
    (with_quoted_words(&text, reading), replaces_table)
}

/// Returns a definition in which MariaDB's types, collations, defaults and options are replaced by MySQL's.
pub(crate) fn for_mysql(text: &[u8], reading: ParseMode) -> Vec<u8> {
    edit(text, reading, |read| {
        let columns = read.columns();
        let mut edits: Vec<_> = columns.iter().flat_map(|column| read.mysql_column(column)).collect();
        edits.extend((1..read.tokens.len()).filter_map(|at| read.mysql_word(at)));
        let is_attribute = |at: &usize| {
            let is_named = matches!(read.tokens[*at].0, SqlToken::Quoted(_));
            read.is_sign(at + 1, '=')
                && (is_named
                    || read.is_any(
                        *at,
                        &["page_compressed", "page_compression_level", "page_checksum", "transactional"],
                    ))
        };
        let attributes = read
            .options()
            .into_iter()
            .filter(is_attribute)
            .filter_map(|at| read.option(at));
        edits.extend(attributes.map(|(at, value, _)| (read.span(at, value), "ENGINE=InnoDB".to_owned())));
        edits
    })
}

/// Replaces MySQL's `DROP CHECK` with `DROP CONSTRAINT`, which MariaDB understands.
pub(crate) fn for_mariadb(text: &[u8], reading: ParseMode) -> Vec<u8> {
    edit(text, reading, |read| {
        let drops = read
            .alter_clauses()
            .into_iter()
            .filter(|(at, _)| read.word(*at, "drop") && read.word(at + 1, "check"));
        drops
            .map(|(at, _)| (read.span(at + 1, at + 1), "CONSTRAINT".to_owned()))
            .collect()
    })
}

/// Returns a definition without `ALGORITHM=INSTANT`, which MySQL 5.7 does not know.
pub(crate) fn for_mysql_5_7(text: &[u8], reading: ParseMode) -> Vec<u8> {
    edit(text, reading, |read| {
        let algorithms = (0..read.tokens.len())
            .filter(|at| read.word(*at, "algorithm"))
            .filter_map(|at| read.option(at));
        let instant = algorithms.filter(|(.., name)| name == "instant");
        instant.map(|(_, at, _)| (read.span(at, at), "DEFAULT".to_owned())).collect()
    })
}

/// Whether a statement names utf8mb4 without a collation. Also true if the statement cannot be decoded.
pub(crate) fn has_implicit_utf8mb4(text: &[u8], reading: ParseMode) -> bool {
    let is_implicit = |read: &Tokenized<'_>, at| {
        read.bare(at).is_some_and(|name| name.eq_ignore_ascii_case("utf8mb4")) && !read.word(at + 1, "collate")
    };
    Tokenized::new(text, reading).is_none_or(|read| (0..read.tokens.len()).any(|at| is_implicit(&read, at)))
}

/// Whether a statement has `AS (`, as the definition of a generated column does.
pub(crate) fn has_generated_column(text: &[u8], reading: ParseMode) -> bool {
    Tokenized::new(text, reading)
        .is_some_and(|read| (0..read.tokens.len()).any(|at| read.word(at, "as") && read.is_sign(at + 1, '(')))
}

/// Applies the edits that `find` returns. A text that cannot be read is unchanged.
fn edit(text: &[u8], reading: ParseMode, find: impl FnOnce(&Tokenized<'_>) -> Vec<Edit>) -> Vec<u8> {
    let Some(read) = Tokenized::new(text, reading) else {
        return text.to_vec();
    };
    let mut edits = find(&read);
    // A malformed statement may produce overlapping edits. Dropping the later ones is safe, because the server rejects such a
    // statement anyway.
    edits.sort_by_key(|(span, _)| (span.start, span.end));
    edits.dedup_by(|later, earlier| later.0.start < earlier.0.end);
    read.edited(edits)
}

fn with_quoted_words(text: &[u8], reading: ParseMode) -> Vec<u8> {
    edit(text, reading, |read| {
        let is_name = |at: &usize| {
            let is_call = read.is_any(*at, &["row", "last_value"]) && read.is_sign(at + 1, '(');
            !is_call && RESERVED_SINCE_8_0.split_whitespace().any(|word| read.word(*at, word))
        };
        let names = (0..read.tokens.len()).filter(|_| read.name_at().is_some()).filter(is_name);
        names
            .map(|at| (read.span(at, at), format!("`{}`", read.text_of(at, at))))
            .collect()
    })
}

/// The tokens of one column definition.
struct ColumnSpan {
    name: usize,
    /// The definition's last token, excluding any `FIRST` or `AFTER`.
    last: usize,
    /// The last token of the enclosing clause.
    end: usize,
    /// Whether the definition is its own `ALTER TABLE` clause rather than part of a column list.
    is_clause: bool,
}

impl Tokenized<'_> {
    fn text_of(&self, first: usize, last: usize) -> &str {
        &self.characters[self.span(first, last)]
    }

    /// Returns the token's text without quotes, whether it is a name or a string.
    fn bare(&self, at: usize) -> Option<&str> {
        let (token, span) = self.tokens.get(at)?;
        token.any_name().or(Some(self.characters[span.clone()].trim_matches('\'')))
    }

    /// Splits the tokens in `first..end` at commas outside parentheses. Returns the first and last token of each part.
    fn list(&self, first: usize, end: usize) -> Vec<(usize, usize)> {
        let mut parts = Vec::new();
        let mut start = first;
        let mut at = first;
        while at <= end {
            if at == end || self.is_sign(at, ',') {
                parts.extend((at > start).then(|| (start, at - 1)));
                start = at + 1;
            }
            at = if at < end && self.is_sign(at, '(') {
                self.closing(at).unwrap_or(at).min(end - 1)
            } else {
                at
            } + 1;
        }
        parts
    }

    fn alter_clauses(&self) -> Vec<(usize, usize)> {
        let body = self.body_at().filter(|_| self.word(0, "alter"));
        body.map_or_else(Vec::new, |body| self.list(body, self.tokens.len()))
    }

    /// Finds the column definitions of `CREATE TABLE` and `ALTER TABLE`.
    fn columns(&self) -> Vec<ColumnSpan> {
        let in_list = |open: usize| {
            let parts = self.closing(open).map_or_else(Vec::new, |close| self.list(open + 1, close));
            parts.into_iter().map(|(name, last)| (name, last, false)).collect::<Vec<_>>()
        };
        let mut found = self.column_list_end().and(self.body_at()).map_or_else(Vec::new, in_list);
        for (verb, last) in self.alter_clauses() {
            let name = verb + 1 + usize::from(self.word(verb + 1, "column")) + usize::from(self.word(verb, "change"));
            if self.is_any(verb, &["add", "modify", "change"]) {
                if self.is_sign(name, '(') {
                    found.extend(in_list(name))
                } else {
                    found.push((name, last, true))
                }
            }
        }
        let column = |(name, end, is_clause): (usize, usize, bool)| {
            let is_column =
                name < end && (!self.is_any(name, &NOT_COLUMNS) || self.word(name, "period") && !self.word(name + 1, "for"));
            let place = usize::from(self.word(end, "first")).max(2 * usize::from(self.word(end.saturating_sub(1), "after")));
            is_column.then(|| ColumnSpan {
                name,
                last: (end - place).max(name + 1),
                end,
                is_clause,
            })
        };
        found.into_iter().filter_map(column).collect()
    }

    /// The tokens after a column's name that are outside parentheses.
    fn attributes(&self, column: &ColumnSpan) -> impl Iterator<Item = usize> {
        let next = |at: &usize| Some(if self.is_sign(*at, '(') { self.closing(*at)? } else { *at } + 1);
        std::iter::successors(Some(column.name + 1), next).take_while(|at| *at <= column.last)
    }

    /// Removes `OR REPLACE`, `ONLINE`, lock wait limits, and the statement-level `IF EXISTS` of an `ALTER TABLE` or
    /// `RENAME TABLE`.
    fn standard_head(&self) -> Vec<Edit> {
        let mut cuts = Vec::new();
        let mut at = 1;
        if self.word(1, "or") && self.word(3, "table") {
            cuts.push((1, 2));
        } else if self.word(0, "alter") && self.word(1, "online") {
            cuts.push((1, 1));
            at = 2;
        }
        if self.is_any(0, &["alter", "rename"])
            && self.is_any(at, &["table", "tables"])
            && self.word(at + 1, "if")
            && self.word(at + 2, "exists")
        {
            cuts.push((at + 1, at + 2));
            at += 2;
        }
        let name = if self.word(0, "truncate") {
            Some(1 + usize::from(self.word(1, "table")))
        } else if self.is_any(0, &["alter", "rename"]) && self.is_any(at, &["table", "tables", "exists"]) {
            Some(at + 1)
        } else {
            None
        };
        if let Some(after) = name.map(|name| name + if self.is_dot(name + 1) { 3 } else { 1 }) {
            if self.word(after, "nowait") {
                cuts.push((after, after));
            } else if self.word(after, "wait") && after + 1 < self.tokens.len() {
                cuts.push((after, after + 1));
            }
        }
        cuts.into_iter()
            .map(|(first, last)| (self.span(first, last), String::new()))
            .collect()
    }

    /// Writes a conditional `CREATE INDEX` or `DROP INDEX` as `ALTER TABLE`.
    fn index_as_alter(&self) -> Option<Vec<Edit>> {
        let index = (1..5)
            .find(|at| self.word(*at, "index"))
            .filter(|_| self.is_any(0, &["create", "drop"]))?;
        let replaces = self.word(1, "or");
        let kind = index - usize::from(self.is_any(index - 1, &["unique", "fulltext", "spatial"]));
        if kind != if replaces { 3 } else { 1 } || !replaces && !self.word(index + 1, "if") {
            return None;
        }
        let on = (index + 2..self.tokens.len() - 1).find(|at| self.word(*at, "on"))?;
        let table_end = (on + if self.is_dot(on + 2) { 3 } else { 1 }).min(self.tokens.len() - 1);
        let table = self.text_of(on + 1, table_end);
        let head = self.text_of(kind, on - 1);
        if self.word(0, "drop") {
            return Some(vec![(
                self.span(0, self.tokens.len() - 1),
                format!("ALTER TABLE {table} DROP {head}"),
            )]);
        }
        let dropping = if replaces {
            format!("DROP INDEX IF EXISTS {}, ", self.text_of(index + 1, index + 1))
        } else {
            String::new()
        };
        let options = (table_end + 1..self.tokens.len()).find(|at| {
            self.is_any(*at, &["algorithm", "lock", "wait", "nowait"]) && !self.is_sign(at - 1, '(') && !self.is_sign(at - 1, ',')
        });
        let cut = options.map(|at| (self.span(at, self.tokens.len() - 1), String::new()));
        Some(
            [(self.span(0, table_end), format!("ALTER TABLE {table} {dropping}ADD {head}"))]
                .into_iter()
                .chain(cut)
                .collect(),
        )
    }

    /// Resolves each `IF [NOT] EXISTS` of an `ALTER TABLE`, and removes `ALGORITHM` and `LOCK`, whose restrictions differ between
    /// servers.
    fn resolve_conditions(&self, definition: Option<&str>) -> Vec<Edit> {
        let decide = |(first, last): (usize, usize)| {
            if self.is_any(first, &["algorithm", "lock"]) {
                return self
                    .option(first)
                    .map(|(_, value, _)| (self.span(first, value), NO_OPERATION.to_owned()));
            }
            let condition =
                (first + 1..last.min(first + 6)).find(|at| self.word(*at, "if") && self.is_any(at + 1, &["not", "exists"]))?;
            let must_exist = self.word(condition + 1, "exists");
            let exists_at = (condition + if must_exist { 1 } else { 2 }).min(last);
            // An unnamed index is named after its first column.
            let name = self.bare(exists_at + 1 + usize::from(self.is_sign(exists_at + 1, '(')))?;
            let name = if self.word(first + 1, "constraint") && condition > first + 2 {
                self.bare(first + 2)?
            } else {
                name
            };
            let quoted = format!("`{}`", name.replace('`', "``").to_lowercase());
            let has = |words: &[&str]| (first..condition).any(|at| self.is_any(at, words));
            let patterns = if has(&["primary"]) {
                vec!["\n  primary key ".to_owned()]
            } else if has(&["partition"]) {
                vec![format!("partition {quoted}"), format!("partition {} ", name.to_lowercase())]
            } else if has(&["foreign", "check"]) {
                vec![format!("\n  constraint {quoted} ")]
            } else if has(&["constraint"]) {
                vec![format!("\n  constraint {quoted} "), format!("\n  unique key {quoted} ")]
            } else if has(&["index", "key", "unique", "fulltext", "spatial"]) {
                vec![format!(" key {quoted} (")]
            } else {
                vec![format!("\n  {quoted} ")]
            };
            let exists = definition
                .map(str::to_lowercase)
                .map(|text| patterns.iter().any(|pattern| text.contains(pattern)));
            Some(if exists.is_none_or(|exists| exists == must_exist) {
                (self.span(condition, exists_at), String::new())
            } else {
                (self.span(first, last), NO_OPERATION.to_owned())
            })
        };
        self.alter_clauses().into_iter().filter_map(decide).collect()
    }

    /// Expands MariaDB's `JSON` alias, and turns an inline `REFERENCES` into a table constraint, because MySQL before 9.0 ignores
    /// the inline form.
    fn standard_column(&self, column: &ColumnSpan) -> Vec<Edit> {
        let mut edits = Vec::new();
        let name = self.text_of(column.name, column.name);
        let kind = column.name + 1;
        let after = |at: usize| self.tokens[at].1.end..self.tokens[at].1.end;
        let references = self.attributes(column).find(|at| self.is_references(*at));
        if self.word(kind, "json") {
            edits.push((
                self.span(kind, kind),
                "longtext CHARACTER SET utf8mb4 COLLATE utf8mb4_bin".to_owned(),
            ));
            if references.is_none() && !self.attributes(column).any(|at| self.word(at, "check")) {
                edits.push((after(column.last), format!(" CHECK (json_valid({name}))")));
            }
        }
        if let Some(at) = references {
            let first = if self.word(at - 2, "constraint") { at - 2 } else { at };
            let last = self.reference_end(at).min(column.end);
            let verb = if column.is_clause { "ADD " } else { "" };
            let constraint = if first < at { self.text_of(first, at - 1) } else { "" };
            edits.push((self.span(first, last), String::new()));
            edits.push((
                after(column.end),
                format!(", {verb}{constraint} FOREIGN KEY ({name}) {}", self.text_of(at, last)),
            ));
        }
        edits
    }

    fn mysql_column(&self, column: &ColumnSpan) -> Vec<Edit> {
        let mut edits = Vec::new();
        let kind = column.name + 1;
        let binary = BINARY_TYPES.iter().find(|(name, _)| self.word(kind, name));
        edits.extend(binary.map(|(_, bytes)| (self.span(kind, kind), format!("binary({bytes})"))));
        for at in self.attributes(column).skip(1) {
            if self.word(at, "persistent") && self.is_sign(at - 1, ')') {
                edits.push((self.span(at, at), "STORED".to_owned()));
            } else if self.word(at, "default") && at < column.last {
                edits.extend(self.mysql_default(kind, at + 1));
            }
        }
        edits
    }

    /// Translates a column default for MySQL. `kind` is the token of the column's type, and `at` is the default's first token.
    fn mysql_default(&self, kind: usize, at: usize) -> Option<Edit> {
        let is_call = matches!(self.tokens[at].0, SqlToken::Word(_)) && self.is_sign(at + 1, '(');
        let last = if is_call { self.closing(at + 1)? } else { at };
        let type_name = self.bare(kind)?.to_lowercase();
        let value = self.text_of(at, last);
        let is_text = self.tokens[at].0 == SqlToken::Text;
        let replacement = match type_name.as_str() {
            "uuid" | "inet6" | "inet4" if is_call => format!("({})", binary_default(&type_name, value)?),
            "uuid" | "inet6" | "inet4" if is_text => binary_default(&type_name, self.bare(at)?)?,
            "timestamp" | "datetime" if self.is_any(at, &CLOCKS) => return None,
            _ if is_call || self.is_any(at, &CLOCKS) || self.is_any(at, &["current_date", "current_time"]) => {
                format!("({value})")
            }
            name if (name.ends_with("text") || name.ends_with("blob")) && is_text => format!("({value})"),
            _ => return None,
        };
        Some((self.span(at, last), replacement))
    }

    /// Translates a single token for MySQL: a collation, an ignored index, or the generated name of a check constraint.
    fn mysql_word(&self, at: usize) -> Option<Edit> {
        let ends_part = at + 1 == self.tokens.len() || self.is_sign(at + 1, ',') || self.is_sign(at + 1, ')');
        if self.word(at - 1, "collate") || at > 1 && self.is_sign(at - 1, '=') && self.word(at - 2, "collate") {
            return Some((self.span(at, at), mysql_collation(self.bare(at)?)?));
        }
        if self.word(at, "ignored") && ends_part && self.word(at - 1, "not") {
            return Some((self.span(at - 1, at), "VISIBLE".to_owned()));
        }
        if self.word(at, "ignored") && ends_part && (self.is_sign(at - 1, ')') || at > 2 && self.word(at - 3, "alter")) {
            return Some((self.span(at, at), "INVISIBLE".to_owned()));
        }
        // MariaDB's generated check names are unique only within a table, but MySQL requires them to be unique within the
        // schema.
        let is_generated =
            self.word(at - 1, "constraint") && self.bare(at)?.starts_with("CONSTRAINT_") && self.word(at + 1, "check");
        is_generated.then(|| (self.span(at - 1, at), String::new()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const READING: ParseMode = ParseMode {
        sql_mode: 0,
        client_collation: 45,
    };
    const BEFORE: &str = "CREATE TABLE `t` (\n  `a` int,\n  KEY `k` (`a`)\n) ENGINE=InnoDB";

    fn words(text: &[u8]) -> String {
        String::from_utf8_lossy(text).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn standard(text: &str) -> String {
        words(&from_mariadb(text.as_bytes(), READING, "s", |_| Some(BEFORE)).0)
    }

    #[test]
    fn translates_mariadb_syntax_to_mysql() {
        for (text, expected) in [
            (
                "SET STATEMENT lock_wait_timeout=5 FOR ALTER ONLINE TABLE IF EXISTS s.t WAIT 3 ADD rank INT, ALGORITHM=NOCOPY",
                "ALTER TABLE s.t ADD `rank` INT, LOCK=DEFAULT",
            ),
            (
                "ALTER TABLE t ADD COLUMN IF NOT EXISTS a INT, ADD IF NOT EXISTS b INT, DROP IF EXISTS c",
                "ALTER TABLE t LOCK=DEFAULT, ADD b INT, LOCK=DEFAULT",
            ),
            ("CREATE INDEX IF NOT EXISTS k ON t (a)", "ALTER TABLE t LOCK=DEFAULT"),
            (
                "CREATE OR REPLACE UNIQUE INDEX k ON s.t (a) LOCK=NONE",
                "ALTER TABLE s.t DROP INDEX k, ADD UNIQUE INDEX k (a)",
            ),
            ("DROP INDEX IF EXISTS k ON t", "ALTER TABLE t DROP INDEX k"),
            (
                "ALTER TABLE t ADD j JSON NOT NULL AFTER a",
                "ALTER TABLE t ADD j longtext CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL CHECK (json_valid(j)) AFTER a",
            ),
            (
                "CREATE OR REPLACE TABLE c (p INT REFERENCES t (a) ON DELETE CASCADE, json INT)",
                "CREATE TABLE c (p INT , FOREIGN KEY (p) REFERENCES t (a) ON DELETE CASCADE, json INT)",
            ),
            ("CREATE OR REPLACE DATABASE s", "DROP DATABASE s"),
        ] {
            assert_eq!(standard(text), expected);
        }
    }

    #[test]
    fn types_defaults_and_collations_are_replaced_for_mysql() {
        let text = "CREATE TABLE t (uuid uuid DEFAULT uuid(), i inet4 DEFAULT '1.2.3.0', d date DEFAULT curdate(), x text DEFAULT 'a', \
            ts timestamp DEFAULT current_timestamp(), v int AS (1) PERSISTENT, KEY k (d) IGNORED, CONSTRAINT `CONSTRAINT_1` CHECK (v < 5)) \
            COLLATE=utf8mb4_uca1400_ai_ci `page_compressed`='1'";
        let expected = "CREATE TABLE t (uuid binary(16) DEFAULT (uuid_to_bin(uuid())), i binary(4) DEFAULT 0x01020300, d date DEFAULT (curdate()), \
            x text DEFAULT ('a'), ts timestamp DEFAULT current_timestamp(), v int AS (1) STORED, KEY k (d) INVISIBLE, CHECK (v < 5)) \
            COLLATE=utf8mb4_0900_ai_ci ENGINE=InnoDB";
        assert_eq!(words(&for_mysql(text.as_bytes(), READING)), expected);
        assert_eq!(words(&for_mysql(expected.as_bytes(), READING)), expected);
    }

    #[test]
    fn removes_checks_ignored_by_mysql_5_7() {
        let removed = |text: &str| words(&from_mysql_5_7(text.as_bytes(), READING));
        assert_eq!(
            removed("CREATE TABLE t (rank INT CHECK (rank > 0), CONSTRAINT c CHECK (1))"),
            "CREATE TABLE t (`rank` INT )"
        );
        assert_eq!(removed("ALTER TABLE t ADD CHECK (a > 0)"), "ALTER TABLE t LOCK=DEFAULT");
    }

    proptest! {
        #[test]
        fn arbitrary_tokens_never_panic(
            head in prop::sample::select(vec!["CREATE TABLE t", "ALTER TABLE t", "CREATE", "DROP", "ALTER", "RENAME", "TRUNCATE"]),
            tail in prop::collection::vec(prop::sample::select("( ) , . = t ADD CHANGE INDEX IF NOT EXISTS ON OR REPLACE TABLE JSON uuid DEFAULT 'x' REFERENCES CHECK CONSTRAINT AFTER FIRST COLLATE ignored WAIT LOCK".split(' ').collect::<Vec<_>>()), 0..12),
        ) {
            let text = format!("{head} {}", tail.join(" "));
            standard(&text);
            for_mysql(text.as_bytes(), READING);
            from_mysql_5_7(text.as_bytes(), READING);
        }
    }
}
