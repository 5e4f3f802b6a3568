//! Rewrites the source's `SHOW CREATE TABLE` output into the definition of a mapped table on the target.
//!
//! Used by `core::table::mapping`. It relies on the server's output format: one line per column, index and constraint, names in
//! backquotes, and no line break inside quotes. It does not parse any other SQL.

use crate::core::table::schema::TableName;

/// The columns that a mapped table has on the target.
#[derive(Clone, Debug)]
pub(crate) struct Columns<'a> {
    /// Every column of the source.
    pub all: Vec<&'a str>,
    /// The source name and target name of each replicated column, in the target's column order.
    pub chosen: Vec<(&'a str, &'a str)>,
}

impl Columns<'_> {
    fn new_name(&self, old: &str) -> Option<&str> {
        self.chosen.iter().find(|(name, _)| *name == old).map(|(_, new)| *new)
    }

    /// Whether this is a source column that is not replicated.
    fn is_omitted(&self, name: &str) -> bool {
        self.all.contains(&name) && self.new_name(name).is_none()
    }
}

/// Returns the definition with the table renamed to `to` and reduced to `columns` (`None` keeps all columns). Indexes and
/// checks on omitted columns are omitted too.
///
/// # Errors
/// Describes the part of the definition that cannot be kept because it refers to an omitted column.
pub(crate) fn rewritten(
    create_sql: &str,
    name: &TableName,
    to: &TableName,
    columns: Option<&Columns<'_>>,
) -> Result<String, String> {
    let head = format!("CREATE TABLE {}", quoted(&name.table));
    let Some((lines, options)) = create_sql.strip_prefix(&head).and_then(split_body) else {
        return Err(format!("a definition that does not begin with `{head} (`"));
    };
    let (lines, options) = match columns {
        None => (lines.into_iter().map(str::to_owned).collect::<Vec<_>>(), options.to_owned()),
        Some(columns) => (selected_lines(&lines, columns)?, renamed(options, columns)?),
    };
    let lines: Vec<String> = lines.into_iter().map(|line| rename_generated_check(line, name, to)).collect();
    Ok(format!(
        "CREATE TABLE {} (\n{}{options}",
        quoted(&to.table),
        lines.join(",\n")
    ))
}

/// Splits a `CREATE TABLE` into its column, index and constraint lines (without their commas) and the remaining text, which
/// starts at the closing parenthesis.
pub(crate) fn split_definition(create_sql: &str) -> Option<(Vec<&str>, &str)> {
    let rest = create_sql.strip_prefix("CREATE TABLE ")?;
    let rest = &rest[identifier_bytes(rest)?..];
    // The table name may be qualified with a schema.
    let body = match rest.strip_prefix('.') {
        Some(table) => &table[identifier_bytes(table)?..],
        None => rest,
    };
    split_body(body)
}

/// Like `split_definition`, for the text after the table's name.
fn split_body(body: &str) -> Option<(Vec<&str>, &str)> {
    let options_at = body.rfind("\n)")?;
    let (lines, options) = body.split_at(options_at);
    let lines = lines.strip_prefix(" (\n")?;
    Some((
        lines.lines().map(|line| line.strip_suffix(',').unwrap_or(line)).collect(),
        options,
    ))
}

/// Renames a check constraint whose name the server generated from the table name, so that it matches the new table name. The
/// server does the same when it renames a table, and check names must be unique within a schema.
fn rename_generated_check(line: String, name: &TableName, to: &TableName) -> String {
    let quoted_inner = |name: &TableName| name.table.replace('`', "``");
    let head = "  CONSTRAINT `";
    let made = format!("{}_chk_", quoted_inner(name));
    let rest = line.strip_prefix(head).and_then(|rest| rest.strip_prefix(&made));
    match rest.filter(|rest| {
        rest.split_once("` CHECK ")
            .is_some_and(|(number, _)| number.parse::<u32>().is_ok())
    }) {
        Some(rest) => format!("{head}{}_chk_{rest}", quoted_inner(to)),
        None => line,
    }
}

pub(crate) fn is_foreign_key(line: &str) -> bool {
    let rest = line.trim_start();
    let after_name = rest
        .strip_prefix("CONSTRAINT ")
        .and_then(|rest| Some(rest.get(identifier_bytes(rest)?..)?.trim_start()));
    after_name.unwrap_or(rest).starts_with("FOREIGN KEY")
}

/// Returns the definition with these generated columns turned into ordinary columns of the same type, whose values are written
/// like any others.
pub(crate) fn with_plain_columns(create_sql: &str, columns: &[String]) -> String {
    let is_named = |line: &str| {
        let name = line
            .strip_prefix("  ")
            .and_then(|rest| Some(unquoted(&rest[..identifier_bytes(rest)?])));
        name.is_some_and(|name| columns.iter().any(|column| column.to_lowercase() == name.to_lowercase()))
    };
    let plain = |line: &str| match is_named(line).then(|| generated_part(line)).flatten() {
        Some((from, to)) => format!("{}{}", &line[..from], &line[to..]),
        None => line.to_owned(),
    };
    create_sql.split('\n').map(plain).collect::<Vec<_>>().join("\n")
}

/// Returns the expression of a generated column; `None` for an ordinary column.
pub(crate) fn generated_from<'a>(create_sql: &'a str, column: &str) -> Option<&'a str> {
    let head = format!("  {} ", quoted(column));
    let line = create_sql.lines().find(|line| line.starts_with(&head))?;
    let (from, to) = generated_part(line)?;
    let part = line[from..to].strip_prefix(" GENERATED ALWAYS AS (")?;
    part.rsplit_once(')').map(|(expression, _)| expression)
}

/// Returns the position of ` GENERATED ALWAYS AS (…) VIRTUAL`, or of the STORED form, in a column's line.
fn generated_part(line: &str) -> Option<(usize, usize)> {
    const HEAD: &str = " GENERATED ALWAYS AS (";
    let from = outside_quotes(line).find(|at| line[*at..].starts_with(HEAD))?;
    let mut depth = 0;
    let closing = outside_quotes(line).filter(|at| *at >= from).find(|at| {
        match line.as_bytes()[*at] {
            b'(' => depth += 1,
            b')' => depth -= 1,
            _ => return false,
        }
        depth == 0
    })?;
    let kind = [" VIRTUAL", " STORED"]
        .into_iter()
        .find(|kind| line[closing + 1..].starts_with(kind))?;
    Some((from, closing + 1 + kind.len()))
}

/// Returns the offsets in a text that are outside quoted strings and quoted names.
fn outside_quotes(text: &str) -> impl Iterator<Item = usize> + '_ {
    let mut inside_until = 0;
    text.char_indices().filter_map(move |(at, character)| {
        if at < inside_until {
            return None;
        }
        let quoted = match character {
            '\'' => text_bytes(&text[at..]),
            '`' => identifier_bytes(&text[at..]),
            _ => return Some(at),
        };
        inside_until = at + quoted.unwrap_or(text.len() - at);
        None
    })
}

/// Returns the name and line of each check and generated column that refers to one of these columns or depends on the session's
/// time zone.
pub(crate) fn dependent_expressions(create_sql: &str, columns: &[&str]) -> Vec<DependentExpression> {
    let columns = Columns {
        all: columns.to_vec(),
        chosen: Vec::new(),
    };
    let lines = split_definition(create_sql).map(|(lines, _)| lines).unwrap_or_default();
    let found = |line: &str| {
        let is_check = is_check(line);
        let (from, to) = if is_check {
            (line.find(" CHECK ")?, line.len())
        } else {
            generated_part(line)?
        };
        let rest = line.trim_start().trim_start_matches("CONSTRAINT ");
        let name = unquoted(&rest[..identifier_bytes(rest)?]);
        let text = &line[from..to];
        (renamed(text, &columns).is_err() || converts_time(text)).then_some(DependentExpression { name, is_check })
    };
    lines.into_iter().filter_map(found).collect()
}

/// Whether the table has a generated column whose expression refers to none of `columns`.
pub(crate) fn has_generated_constant(create_sql: &str, columns: &[&str]) -> bool {
    let columns = Columns {
        all: columns.to_vec(),
        chosen: Vec::new(),
    };
    let is_constant = |line: &str| generated_part(line).is_some_and(|(from, to)| renamed(&line[from..to], &columns).is_ok());
    definition_lines(create_sql).into_iter().any(is_constant)
}

/// Whether the expression converts between a point in time and a string or DATETIME, which depends on the session's time zone.
fn converts_time(text: &str) -> bool {
    let mut outside = outside_quotes(text);
    outside.any(|at| {
        ["from_unixtime(", "unix_timestamp("]
            .iter()
            .any(|name| text[at..].starts_with(name))
    })
}

/// A check or a generated column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DependentExpression {
    /// The name of the constraint or column.
    pub name: String,
    pub is_check: bool,
}

fn is_check(line: &str) -> bool {
    let name = line.trim_start().strip_prefix("CONSTRAINT ");
    name.is_some_and(|rest| identifier_bytes(rest).is_some_and(|bytes| rest[bytes..].starts_with(" CHECK ")))
}

pub(crate) fn without_foreign_keys(create_sql: &str) -> String {
    let Some((lines, options)) = split_definition(create_sql) else {
        return create_sql.to_owned();
    };
    let head = create_sql.split_once(" (\n").map_or("", |(head, _)| head);
    let kept: Vec<&str> = lines.into_iter().filter(|line| !is_foreign_key(line)).collect();
    format!("{head} (\n{}{options}", kept.join(",\n"))
}

/// Returns the definition under a different table name. The `constraint` callback maps constraint names, and the `parent`
/// callback maps the tables that foreign keys refer to. `parent` receives each name as written, which may or may not include
/// a schema.
pub(crate) fn relocated(
    create_sql: &str,
    table: &str,
    mut constraint: impl FnMut(&str) -> String,
    parent: impl Fn(Option<&str>, &str) -> String,
) -> Option<String> {
    let (lines, options) = split_definition(create_sql)?;
    let moved = |line: &str| {
        let Some(rest) = line.strip_prefix("  CONSTRAINT ") else {
            return Some(line.to_owned());
        };
        let bytes = identifier_bytes(rest)?;
        let mut line = format!(
            "  CONSTRAINT {}{}",
            quoted(&constraint(&unquoted(&rest[..bytes]))),
            &rest[bytes..]
        );
        if is_foreign_key(&line) {
            let at = line.find(") REFERENCES ")? + ") REFERENCES ".len();
            let first = identifier_bytes(&line[at..])?;
            let name = unquoted(&line[at..at + first]);
            let (end, new) = match line[at + first..].strip_prefix('.') {
                Some(rest) => {
                    let second = identifier_bytes(rest)?;
                    (at + first + 1 + second, parent(Some(&name), &unquoted(&rest[..second])))
                }
                None => (at + first, parent(None, &name)),
            };
            line.replace_range(at..end, &quoted(&new));
        }
        Some(line)
    };
    let lines: Vec<String> = lines.into_iter().map(moved).collect::<Option<_>>()?;
    Some(format!("CREATE TABLE {} (\n{}{options}", quoted(table), lines.join(",\n")))
}

/// Whether the definition contains something that one server accepts and another may reject.
pub(crate) fn is_risky(create_sql: &str) -> bool {
    const RISKY: [&str; 9] = [
        "GENERATED ALWAYS AS",
        "\n  CONSTRAINT ",
        " DEFAULT (",
        "KEY ((",
        "PARTITION BY",
        "TABLESPACE",
        " DIRECTORY=",
        " vector(",
        "ROW_FORMAT=",
    ];
    RISKY.iter().any(|word| create_sql.contains(word))
}

/// Returns the names of the table's foreign keys and check constraints.
pub(crate) fn constraints(create_sql: &str) -> Vec<String> {
    let mut names = Vec::new();
    let note = |name: &str| {
        names.push(name.to_owned());
        name.to_owned()
    };
    drop(relocated(create_sql, "", note, |_, table| table.to_owned()));
    names
}

/// Returns the parents of the foreign keys as they appear in the definition, with or without a schema.
pub(crate) fn parents(create_sql: &str) -> Vec<(Option<String>, String)> {
    let found = std::cell::RefCell::new(Vec::new());
    let note = |schema: Option<&str>, table: &str| {
        found.borrow_mut().push((schema.map(str::to_owned), table.to_owned()));
        table.to_owned()
    };
    drop(relocated(create_sql, "", str::to_owned, note));
    found.into_inner()
}

/// Name and definition of each foreign key with CASCADE or SET NULL.
pub(crate) fn cascading_keys(create_sql: &str) -> Vec<(&str, &str)> {
    let is_cascading = |(_, key): &(&str, &str)| {
        let rules = key.rsplit_once(')').map_or("", |(_, rules)| rules);
        rules.contains(" CASCADE") || rules.contains(" SET NULL")
    };
    foreign_keys(create_sql).into_iter().filter(is_cascading).collect()
}

pub(crate) fn foreign_keys(create_sql: &str) -> Vec<(&str, &str)> {
    let lines = split_definition(create_sql).map(|(lines, _)| lines).unwrap_or_default();
    fn key(line: &str) -> Option<(&str, &str)> {
        let (_, rest) = line.split_once("CONSTRAINT ")?;
        let (name, key) = rest.split_at_checked(identifier_bytes(rest)?)?;
        is_foreign_key(line).then(|| (name.trim_matches('`'), key.trim_start()))
    }
    lines.into_iter().filter_map(key).collect()
}

/// Returns the column names in the first parenthesized list of a key definition. Stops at the first part that is not a whole
/// column, such as a prefix or an expression.
pub(crate) fn listed_columns(definition: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut rest = definition.split_once('(').map_or("", |(_, rest)| rest);
    while let Some(bytes) = identifier_bytes(rest) {
        let (name, behind) = rest.split_at(bytes);
        if !behind.starts_with([',', ')']) {
            break;
        }
        names.push(unquoted(name));
        rest = behind.strip_prefix(',').unwrap_or("").trim_start();
    }
    names
}

/// Returns the columns in their new order, followed by the table's other lines.
fn selected_lines(lines: &[&str], columns: &Columns<'_>) -> Result<Vec<String>, String> {
    let mut kept = Vec::new();
    for (old, new) in &columns.chosen {
        let head = format!("  {} ", quoted(old));
        let line = lines.iter().find_map(|line| line.strip_prefix(&head));
        let line = line.ok_or_else(|| format!("no definition of column `{old}`"))?;
        kept.push(format!(
            "  {} {}",
            quoted(new),
            renamed(line, columns).map_err(|left| format!("column `{old}` depends on {left}"))?
        ));
    }
    for line in lines.iter().filter(|line| !line.starts_with("  `")) {
        // Any name before the opening parenthesis belongs to the index or constraint, not to a column.
        let (name, rest) = line.split_at(line.find('(').unwrap_or(0));
        if let Ok(rest) = renamed(rest, columns) {
            kept.push(format!("{name}{rest}"));
        }
    }
    Ok(kept)
}

/// Returns the text with every backquoted column renamed. Quoted strings are unchanged.
pub(crate) fn renamed(text: &str, columns: &Columns<'_>) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(['`', '\'']) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let bytes = if rest.starts_with('`') {
            identifier_bytes(rest)
        } else {
            text_bytes(rest)
        };
        let token = &rest[..bytes.unwrap_or(rest.len())];
        let name = unquoted(token);
        match columns.new_name(&name) {
            _ if token.starts_with('\'') => out.push_str(token),
            Some(new) => out.push_str(&quoted(new)),
            None if columns.is_omitted(&name) => return Err(format!("column `{name}`, which is not selected")),
            None => out.push_str(token),
        }
        rest = &rest[token.len()..];
    }
    out.push_str(rest);
    Ok(out)
}

/// Returns a column's default as `SHOW CREATE TABLE` prints it: `'…'`, `0x…` or `b'…'`. Returns `None` if the column has no
/// default or its default is an expression.
pub(crate) fn literal_default<'a>(create_sql: &'a str, column: &str) -> Option<&'a str> {
    let (lines, _) = split_definition(create_sql)?;
    let is_it = |line: &&str| identifier_bytes(line).is_some_and(|bytes| unquoted(&line[..bytes]) == column);
    let line = lines.into_iter().map(str::trim_start).find(is_it)?;
    let at = outside_quotes(line).find(|at| line[*at..].starts_with(" DEFAULT "))?;
    let rest = &line[at + " DEFAULT ".len()..];
    let bytes = match rest.as_bytes().first()? {
        b'\'' => text_bytes(rest)?,
        b'b' => 1 + text_bytes(&rest[1..])?,
        b'0' => rest.find(' ').unwrap_or(rest.len()),
        _ => return None,
    };
    rest.get(..bytes)
}

/// Returns the length in bytes of the leading backquoted name.
pub(crate) fn identifier_bytes(text: &str) -> Option<usize> {
    let inner = text.strip_prefix('`')?;
    let mut at = 0;
    loop {
        at += inner[at..].find('`')? + 1;
        if !inner[at..].starts_with('`') {
            return Some(at + 1);
        }
        at += 1;
    }
}

/// Returns the length in bytes of the leading single-quoted string. As in the server's output, a backslash escapes the next
/// character.
pub(crate) fn text_bytes(text: &str) -> Option<usize> {
    let mut characters = text.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => drop(characters.next()),
            '\'' if text[at + 1..].starts_with('\'') => drop(characters.next()),
            '\'' => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// Parses the labels of a type such as `enum('a','b''c')`. In this text, quotes are doubled, and `\`, NUL, newline and
/// carriage return are escaped.
pub(crate) fn labels(column_type: &str) -> Vec<String> {
    let mut labels = Vec::new();
    let mut characters = column_type.chars().skip_while(|c| *c != '\'').peekable();
    while characters.next_if_eq(&'\'').is_some() {
        let mut label = String::new();
        while let Some(character) = characters.next() {
            match character {
                '\'' if characters.next_if_eq(&'\'').is_some() => label.push('\''),
                '\'' => break,
                '\\' => label.extend(characters.next().map(unescape)),
                other => label.push(other),
            }
        }
        labels.push(label);
        characters.next_if_eq(&',');
    }
    labels
}

pub(crate) fn unescape(character: char) -> char {
    match character {
        'Z' => '\u{1a}',
        '0' => '\0',
        'n' => '\n',
        'r' => '\r',
        other => other,
    }
}

pub(crate) fn unquoted(token: &str) -> String {
    let inner = token.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
    inner.unwrap_or(token).replace("``", "`")
}

pub(crate) fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// A plain index, which enforces no constraint and only speeds up reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlainIndex {
    pub name: String,
    /// The text after `ADD` that creates the index.
    pub definition: String,
}

/// Returns all plain indexes of a definition. Functional indexes are excluded, because no server can build them while
/// allowing concurrent writes.
pub(crate) fn plain_indexes(create_sql: &str) -> Vec<PlainIndex> {
    let read = |line: &str| {
        let quoted = line.strip_prefix("  KEY ")?;
        let (name, parts) = quoted.split_at(identifier_bytes(quoted)?);
        let is_plain = !parts.contains("((") && !parts.contains(",(");
        is_plain.then(|| PlainIndex {
            name: unquoted(name),
            definition: line.trim_start().to_owned(),
        })
    };
    definition_lines(create_sql).into_iter().filter_map(read).collect()
}

/// Returns the column and index lines of a table definition. The result is empty if the text is not a table definition.
pub(crate) fn definition_lines(create_sql: &str) -> Vec<&str> {
    split_definition(create_sql).map(|(lines, _)| lines).unwrap_or_default()
}

/// Removes ` AUTO_INCREMENT=n` from the table options, which are on the last line that begins with `)`.
pub(crate) fn without_counter(body: &str) -> String {
    let options_at = body.rfind("\n)").unwrap_or(0);
    let (columns, options) = body.split_at(options_at);
    let Some((before, counter)) = options.split_once(" AUTO_INCREMENT=") else {
        return body.to_owned();
    };
    let rest = counter.trim_start_matches(|digit: char| digit.is_ascii_digit());
    format!("{columns}{before}{rest}")
}

/// The storage engine that the definition names.
pub(crate) fn engine(create_sql: &str) -> Option<&str> {
    let (_, options) = split_definition(create_sql)?;
    option_words(options)
        .into_iter()
        .find_map(|word| word.strip_prefix("ENGINE="))
}

/// Splits table options at the spaces outside quotes.
fn option_words(options: &str) -> Vec<&str> {
    let ends = outside_quotes(options).filter(|at| options[*at..].starts_with(' '));
    let mut start = 0;
    let word = |end: usize| &options[std::mem::replace(&mut start, end + 1)..end];
    ends.chain([options.len()]).map(word).collect()
}

/// Returns the definition adapted for the target. The engine becomes InnoDB, because rows must commit atomically with the
/// job's progress. Options of other engines are removed if InnoDB rejects them or interprets them differently. A shared
/// tablespace is also removed, because the target may not have it.
pub(crate) fn as_innodb(create_sql: &str) -> String {
    const FOREIGN_OPTIONS: [&str; 4] = ["ROW_FORMAT=", "KEY_BLOCK_SIZE=", "PAGE_CHECKSUM=", "TRANSACTIONAL="];
    let Some((lines, options)) = split_definition(create_sql) else {
        return create_sql.to_owned();
    };
    let body = &create_sql[..create_sql.len() - options.len()];
    let options = without_tablespace(options);
    if engine(create_sql).is_none_or(|engine| engine == "InnoDB") {
        return format!("{body}{options}");
    }
    let mut kept = Vec::new();
    for word in option_words(&options) {
        match word {
            _ if word.starts_with("ENGINE=") => kept.push("ENGINE=InnoDB"),
            // This is the second word of `DATA DIRECTORY=…` or `INDEX DIRECTORY=…`, so also remove the first word.
            _ if word.starts_with("DIRECTORY=") => drop(kept.pop()),
            _ if FOREIGN_OPTIONS.iter().any(|option| word.starts_with(option)) => {}
            _ => kept.push(word),
        }
    }
    let key = unindexed_counter(&lines).map_or_else(String::new, |column| format!(",\n  KEY ({column})"));
    format!("{body}{key}{}", kept.join(" "))
}

fn without_tablespace(options: &str) -> String {
    let rest = options.strip_prefix("\n) /*!50100 TABLESPACE ");
    let shared = rest.filter(|rest| !rest.starts_with("`innodb_file_per_table`"));
    let after = shared.and_then(|rest| rest[identifier_bytes(rest)?..].split_once(" */"));
    after.map_or_else(|| options.to_owned(), |(_, after)| format!("\n){after}"))
}

/// Returns the quoted name of an `AUTO_INCREMENT` column that is not the first column of any index. MyISAM allows such a
/// column, but InnoDB does not.
fn unindexed_counter<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let find = |line: &str, word: &str| outside_quotes(line).find(|at| line[*at..].starts_with(word));
    let line: &'a str = lines.iter().find(|line| find(line, " AUTO_INCREMENT").is_some())?;
    let line = line.trim_start();
    let column = &line[..identifier_bytes(line)?];
    let begins_with_it = |line: &&str| find(line, "(").is_some_and(|at| line[at + 1..].starts_with(column));
    (!lines.iter().any(begins_with_it)).then_some(column)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SQL: &str = "CREATE TABLE `o``d` (\n  `id` int NOT NULL COMMENT 'the `note`, isn''t it',\n  `total` decimal(10,2) DEFAULT NULL,\n  \
        `twice` int GENERATED ALWAYS AS ((`total` * 2)) VIRTUAL,\n  `note` text,\n  PRIMARY KEY (`id`),\n  \
        UNIQUE KEY `total` (`total`,`note`(10)),\n  KEY `total_2` (`total`),\n  \
        CONSTRAINT `up` FOREIGN KEY (`id`) REFERENCES `parent` (`id`),\n  \
        CONSTRAINT `far` FOREIGN KEY (`id`) REFERENCES `x`.`parent` (`id`),\n  \
        CONSTRAINT `o``d_chk_1` CHECK ((`total` > 0)),\n  CONSTRAINT `c2` CHECK ((`note` <> _utf8mb4'`total`'))\n) ENGINE=InnoDB COMMENT='`total`'";

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    fn columns<'a>(chosen: &[(&'a str, &'a str)]) -> Columns<'a> {
        Columns {
            all: vec!["id", "total", "twice", "note"],
            chosen: chosen.to_vec(),
        }
    }

    #[test]
    fn plain_column_loses_only_its_expression() {
        let line = "  `h` enum(' GENERATED ALWAYS AS (x) VIRTUAL','b') COLLATE utf8mb4_bin GENERATED ALWAYS AS \
                    (concat(`a)`,_utf8mb4')`(',_utf8mb4'\\'',(1))) STORED NOT NULL /*!80023 INVISIBLE */ COMMENT 'GENERATED ALWAYS AS (1) STORED'";
        let sql =
            |line: &str| format!("CREATE TABLE `t` (\n  `id` int GENERATED ALWAYS AS (1) VIRTUAL,\n{line}\n) ENGINE=InnoDB");
        let expected = "  `h` enum(' GENERATED ALWAYS AS (x) VIRTUAL','b') COLLATE utf8mb4_bin NOT NULL /*!80023 INVISIBLE */ COMMENT \
                        'GENERATED ALWAYS AS (1) STORED'";
        assert_eq!(with_plain_columns(&sql(line), &["H".to_owned()]), sql(expected));
        assert_eq!(with_plain_columns(&sql(expected), &["h".to_owned()]), sql(expected));
        assert_eq!(
            generated_from(&sql(line), "h"),
            Some("concat(`a)`,_utf8mb4')`(',_utf8mb4'\\'',(1))")
        );
    }

    #[test]
    fn extracts_literal_default_verbatim() {
        let sql = "CREATE TABLE `t` (\n  `a` varchar(9) NOT NULL DEFAULT 'x'' DEFAULT \\'' COMMENT ' DEFAULT 1',\n  \
                   `DEFAULT ` varbinary(9) NOT NULL DEFAULT 0x00FF27,\n  `c` bit(3) DEFAULT b'101',\n  `d` int DEFAULT NULL,\n  \
                   `e` int DEFAULT (1 + 1)\n) ENGINE=InnoDB";
        let found = ["a", "DEFAULT ", "c", "d", "e", "f"].map(|column| literal_default(sql, column));
        assert_eq!(
            found,
            [Some("'x'' DEFAULT \\''"), Some("0x00FF27"), Some("b'101'"), None, None, None]
        );
    }

    #[test]
    fn finds_expressions_that_depend_on_columns() {
        let found: Vec<(String, bool)> = dependent_expressions(SQL, &["total"])
            .into_iter()
            .map(|one| (one.name, one.is_check))
            .collect();
        assert_eq!(found, [("twice".to_owned(), false), ("o`d_chk_1".to_owned(), true)]);
    }

    #[test]
    fn relocation_renames_constraints_and_parents() {
        let mut count = 0;
        let constraint = |_: &str| {
            count += 1;
            format!("c{count}")
        };
        let parent = |schema: Option<&str>, table: &str| format!("{}_{table}", schema.unwrap_or("near"));
        let found = relocated(SQL, "n", constraint, parent).expect("is read");
        for line in [
            "CREATE TABLE `n` (\n  `id` int",
            "  CONSTRAINT `c1` FOREIGN KEY (`id`) REFERENCES `near_parent` (`id`),\n",
            "  CONSTRAINT `c2` FOREIGN KEY (`id`) REFERENCES `x_parent` (`id`),\n",
            "  CONSTRAINT `c3` CHECK ((`total` > 0)),\n",
        ] {
            assert!(found.contains(line), "{line}: {found}");
        }
        assert_eq!(
            parents(SQL),
            [(None, "parent".to_owned()), (Some("x".to_owned()), "parent".to_owned())]
        );
        let bare = without_foreign_keys(SQL);
        assert!(
            parents(&bare).is_empty() && bare.starts_with("CREATE TABLE `o``d` (\n  `id`") && bare.ends_with("COMMENT='`total`'"),
            "{bare}"
        );
    }

    #[test]
    fn detects_cascading_foreign_keys() {
        let sql = "CREATE TABLE `t` (\n  `id` int NOT NULL,\n  CONSTRAINT `a` FOREIGN KEY (`id`) REFERENCES `p` (`id`) ON DELETE CASCADE,\n  \
                   CONSTRAINT `b` FOREIGN KEY (`id`) REFERENCES `s`.` SET NULL` (`id`) ON DELETE RESTRICT,\n  \
                   CONSTRAINT `c` FOREIGN KEY (`id`) REFERENCES `q` (`id`) ON UPDATE SET NULL\n) ENGINE=InnoDB";
        let expected = [
            ("a", "FOREIGN KEY (`id`) REFERENCES `p` (`id`) ON DELETE CASCADE"),
            ("c", "FOREIGN KEY (`id`) REFERENCES `q` (`id`) ON UPDATE SET NULL"),
        ];
        assert_eq!(cascading_keys(sql), expected);
    }

    #[test]
    fn generated_check_names_follow_the_table_name() {
        let found = rewritten(SQL, &name("o`d"), &name("n"), None).expect("rewrites");
        assert!(found.starts_with("CREATE TABLE `n` (\n  `id` int"), "{found}");
        assert!(found.contains("`n_chk_1`"), "{found}");
    }

    #[test]
    fn column_mapping_updates_indexes_and_checks() {
        let chosen = columns(&[("twice", "twice"), ("total", "to`t"), ("id", "id")]);
        let found = rewritten(&without_foreign_keys(SQL), &name("o`d"), &name("n"), Some(&chosen)).expect("rewrites");
        let expected = "CREATE TABLE `n` (\n  `twice` int GENERATED ALWAYS AS ((`to``t` * 2)) VIRTUAL,\n  \
            `to``t` decimal(10,2) DEFAULT NULL,\n  `id` int NOT NULL COMMENT 'the `note`, isn''t it',\n  PRIMARY KEY (`id`),\n  \
            KEY `total_2` (`to``t`),\n  CONSTRAINT `n_chk_1` CHECK ((`to``t` > 0))\n) ENGINE=InnoDB COMMENT='`total`'";
        assert_eq!(found, expected);
    }

    #[test]
    fn generated_column_requires_its_inputs() {
        let reason =
            rewritten(SQL, &name("o`d"), &name("n"), Some(&columns(&[("id", "id"), ("twice", "t")]))).expect_err("refused");
        assert!(reason.contains("`twice`") && reason.contains("`total`"), "{reason}");
    }

    #[test]
    fn strips_only_auto_increment_table_option() {
        let body = " (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `c` text COMMENT ' AUTO_INCREMENT=7'\n) ENGINE=InnoDB AUTO_INCREMENT=42 DEFAULT CHARSET=utf8mb4";
        let expected = " (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `c` text COMMENT ' AUTO_INCREMENT=7'\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";
        assert_eq!(without_counter(body), expected);
        assert_eq!(
            without_counter(" (\n  `id` int\n) ENGINE=InnoDB"),
            " (\n  `id` int\n) ENGINE=InnoDB"
        );
    }
}
