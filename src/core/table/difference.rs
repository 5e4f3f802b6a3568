//! Computes the ALTER TABLE clauses that turn one definition of a table into another.
//!
//! Used by `mysql::sink::ddl::mapped` for tables whose target definition is derived from the source's. Like
//! `core::table::definition`, it works on the lines of `SHOW CREATE TABLE`. The caller must say which old column each new column
//! corresponds to, because dropping a column and adding another with the same name looks like a modification. The caller tests
//! the result on empty tables first.

use crate::core::table::definition::{Columns, identifier_bytes, renamed, split_definition, text_bytes, unquoted};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnOutcome {
    /// The column's name in the old definition; `None` if the column is new.
    pub before: Option<String>,
    pub name: String,
}

pub(crate) struct Definition<'a> {
    /// Each column's name and the rest of its line.
    pub columns: Vec<(String, &'a str)>,
    /// Indexes and constraints.
    pub others: Vec<&'a str>,
    pub options: &'a str,
    /// ` PARTITION BY …` with its comment delimiters; empty if the table is not partitioned.
    pub partitions: &'a str,
}

impl<'a> Definition<'a> {
    pub(crate) fn new(create_sql: &'a str) -> Result<Self, String> {
        let (lines, options) =
            split_definition(create_sql).ok_or("a table definition that is not in SHOW CREATE TABLE format")?;
        let mut columns = Vec::new();
        let mut others = Vec::new();
        for line in lines {
            let line = line.trim_start();
            match identifier_bytes(line) {
                Some(bytes) => columns.push((unquoted(&line[..bytes]), line[bytes..].trim_start())),
                None => others.push(line),
            }
        }
        let options = options.strip_prefix("\n)").unwrap_or(options);
        let (options, partitions) = options.split_once('\n').unwrap_or((options, ""));
        Ok(Self {
            columns,
            others,
            options: options.trim(),
            partitions: partitions.trim(),
        })
    }

    pub(crate) fn column(&self, name: &str) -> Option<&'a str> {
        let found = self.columns.iter().find(|(known, _)| known == name);
        found.map(|(_, definition)| *definition)
    }
}

/// Returns the clauses; `None` if the definitions are identical.
///
/// # Errors
/// Describes the difference that cannot be expressed as a clause.
pub(crate) fn clauses(before: &str, after: &str, columns: &[ColumnOutcome]) -> Result<Option<String>, String> {
    let before = Definition::new(before)?;
    let after = Definition::new(after)?;
    let names: Vec<(&str, &str)> = columns
        .iter()
        .filter_map(|column| Some((column.before.as_deref()?, column.name.as_str())))
        .collect();
    let names = Columns {
        all: Vec::new(),
        chosen: names,
    };
    let old_others: Vec<String> = before
        .others
        .iter()
        .map(|line| renamed(line, &names))
        .collect::<Result<_, _>>()?;
    let mut found = Vec::new();
    for (line, old) in before.others.iter().zip(&old_others) {
        if !after.others.contains(&old.as_str()) {
            found.push(drop_clause(line)?);
        }
    }
    found.extend(column_clauses(&before, &after, columns, &names)?);
    let is_new = |line: &&&str| !old_others.iter().any(|old| old == **line);
    found.extend(after.others.iter().filter(is_new).map(|line| format!("ADD {line}")));
    if before.options != after.options {
        found.push(option_clause(before.options, after.options)?);
    }
    let partitions = match (before.partitions, after.partitions) {
        (old, new) if old == new => "",
        (_, "") => "REMOVE PARTITIONING",
        (_, new) => new,
    };
    let clauses = [found.join(", "), partitions.to_owned()];
    let clauses: Vec<String> = clauses.into_iter().filter(|text| !text.is_empty()).collect();
    Ok((!clauses.is_empty()).then(|| clauses.join(" ")))
}

fn column_clauses(
    before: &Definition<'_>,
    after: &Definition<'_>,
    columns: &[ColumnOutcome],
    names: &Columns<'_>,
) -> Result<Vec<String>, String> {
    let place = |name: &str| before.columns.iter().position(|(known, _)| known == name);
    let kept: Vec<Option<usize>> = columns.iter().map(|column| place(column.before.as_deref()?)).collect();
    let is_moved = !kept.iter().flatten().is_sorted();
    // A change of the table's default character set is not visible in the lines of the columns that inherit it, so every column
    // must be redefined in that case.
    let has_other_charset = charset(before.options) != charset(after.options);
    let mut found = Vec::new();
    for (at, (old, _)) in before.columns.iter().enumerate() {
        if !kept.contains(&Some(at)) {
            found.push(format!("DROP COLUMN {}", quoted(old)));
        }
    }
    for (at, column) in columns.iter().enumerate() {
        let definition = after.column(&column.name);
        let definition = definition.ok_or_else(|| format!("no definition of column `{}`", column.name))?;
        let name = quoted(&column.name);
        let position = match at.checked_sub(1) {
            None => " FIRST".to_owned(),
            Some(left) => format!(" AFTER {}", quoted(&columns[left].name)),
        };
        let is_behind_all = kept[at..].iter().all(Option::is_none);
        let Some(old_at) = kept[at] else {
            let position = if is_behind_all { "" } else { &position };
            found.push(format!("ADD COLUMN {name} {definition}{position}"));
            continue;
        };
        let (old, old_definition) = &before.columns[old_at];
        if is_moved || has_other_charset || renamed(old_definition, names)? != definition {
            let position = if is_moved { &position } else { "" };
            found.push(format!("CHANGE COLUMN {} {name} {definition}{position}", quoted(old)));
        } else if *old != column.name {
            found.push(format!("RENAME COLUMN {} TO {name}", quoted(old)));
        }
    }
    Ok(found)
}

/// Returns the clause that drops the index or constraint defined by this line.
fn drop_clause(line: &str) -> Result<String, String> {
    if line.starts_with("PRIMARY KEY") {
        return Ok("DROP PRIMARY KEY".into());
    }
    let unknown = || format!("an unrecognized definition: `{line}`");
    let name_at = line.find('`').ok_or_else(unknown)?;
    let bytes = identifier_bytes(&line[name_at..]).ok_or_else(unknown)?;
    let (name, rest) = line[name_at..].split_at(bytes);
    let kind = match line[..name_at].trim_end() {
        "CONSTRAINT" if rest.trim_start().starts_with("FOREIGN KEY") => "FOREIGN KEY",
        "CONSTRAINT" if rest.trim_start().starts_with("CHECK") => "CHECK",
        "KEY" | "UNIQUE KEY" | "FULLTEXT KEY" | "SPATIAL KEY" => "INDEX",
        _ => return Err(unknown()),
    };
    Ok(format!("DROP {kind} {name}"))
}

/// Returns all options of the new definition, and resets the options that only the old definition has to their defaults.
fn option_clause(before: &str, after: &str) -> Result<String, String> {
    let mut found = Vec::new();
    let new = options(after);
    for (key, text) in options(before) {
        if new.iter().any(|(known, _)| *known == key) || key == "COLLATE" {
            continue;
        }
        found.push(match key {
            "COMMENT" | "COMPRESSION" | "CONNECTION" => format!("{key}=''"),
            "ROW_FORMAT" | "STATS_PERSISTENT" | "STATS_AUTO_RECALC" | "STATS_SAMPLE_PAGES" | "PACK_KEYS" => {
                format!("{key}=DEFAULT")
            }
            "KEY_BLOCK_SIZE" | "MIN_ROWS" | "MAX_ROWS" | "AVG_ROW_LENGTH" | "CHECKSUM" | "DELAY_KEY_WRITE" => format!("{key}=0"),
            _ => return Err(format!("removal of the table option `{text}`")),
        });
    }
    found.push(after.to_owned());
    Ok(found.join(" "))
}

/// Returns the key and text of each table option. For an option inside a comment, the key is its whole text.
fn options(text: &str) -> Vec<(&str, &str)> {
    let mut found = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let key_bytes = if rest.starts_with("/*") {
            0
        } else {
            rest.find('=').unwrap_or(rest.len())
        };
        let value = &rest[key_bytes..];
        let value_bytes = if value.starts_with("/*") {
            value.find("*/").map_or(value.len(), |at| at + 2)
        } else if value.starts_with("='") {
            1 + text_bytes(&value[1..]).unwrap_or(value.len() - 1)
        } else {
            value.find(' ').unwrap_or(value.len())
        };
        let option = &rest[..key_bytes + value_bytes];
        found.push((if key_bytes == 0 { option } else { &rest[..key_bytes] }, option));
        rest = rest[option.len()..].trim_start();
    }
    found
}

fn charset(text: &str) -> Vec<&str> {
    let is_about = |key: &str| key == "DEFAULT CHARSET" || key == "COLLATE";
    let all = options(text).into_iter().filter(|(key, _)| is_about(key));
    all.map(|(_, option)| option).collect()
}

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Whether two definitions are identical, ignoring the order of indexes and constraints.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    let (Ok(mut one), Ok(mut other)) = (Definition::new(one), Definition::new(other)) else {
        return false;
    };
    one.others.sort_unstable();
    other.others.sort_unstable();
    one.columns == other.columns
        && one.others == other.others
        && one.options == other.options
        && one.partitions == other.partitions
}

/// Whether the definition `now` shows that the change from `before` to `after` was applied. Everything that the change adds
/// must be present, everything that it drops must be absent, and the columns must match `after`. Anything that appears only
/// in `now` is ignored. Returns false if `before` and `after` are identical, because there is then no effect to detect.
pub(crate) fn reflects_change(before: &str, after: &str, now: &str) -> bool {
    let (Ok(before), Ok(after), Ok(now)) = (Definition::new(before), Definition::new(after), Definition::new(now)) else {
        return false;
    };
    let names = |of: &Definition<'_>| of.columns.iter().map(|(name, _)| name.to_lowercase()).collect::<Vec<_>>();
    let is_changed = before.columns != after.columns
        || before.others.iter().any(|line| !after.others.contains(line))
        || after.others.iter().any(|line| !before.others.contains(line))
        || before.options != after.options
        || before.partitions != after.partitions;
    let new_columns = after.columns.iter().filter(|column| !before.columns.contains(column));
    let came = after.others.iter().filter(|line| !before.others.contains(line));
    let went = before.others.iter().filter(|line| !after.others.contains(line));
    is_changed
        && names(&after) == names(&now)
        && new_columns.into_iter().all(|column| now.columns.contains(column))
        && came.into_iter().all(|line| now.others.contains(line))
        && !went.into_iter().any(|line| now.others.contains(line))
        && (before.options == after.options || now.options == after.options)
        && (before.partitions == after.partitions || now.partitions == after.partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "CREATE TABLE `t` (\n  `id` int NOT NULL,\n  `a` varchar(9) DEFAULT 'a`, b',\n  `b` int DEFAULT NULL,\n  \
        `g` int GENERATED ALWAYS AS ((`b` * 2)) VIRTUAL,\n  PRIMARY KEY (`id`),\n  UNIQUE KEY `ua` (`a`),\n  KEY `kb` (`b`),\n  \
        CONSTRAINT `c` CHECK ((`b` > 0)),\n  CONSTRAINT `f` FOREIGN KEY (`b`) REFERENCES `t` (`id`)\n) \
        ENGINE=InnoDB DEFAULT CHARSET=latin1 COMMENT='x = y'";

    fn outcomes(all: &[(&str, &str)]) -> Vec<ColumnOutcome> {
        let outcome = |(before, name): &(&str, &str)| ColumnOutcome {
            before: (!before.is_empty()).then(|| (*before).to_owned()),
            name: (*name).to_owned(),
        };
        all.iter().map(outcome).collect()
    }

    fn same() -> Vec<ColumnOutcome> {
        outcomes(&[("id", "id"), ("a", "a"), ("b", "b"), ("g", "g")])
    }

    #[test]
    fn equal_definitions_have_no_difference() {
        assert_eq!(clauses(BEFORE, BEFORE, &same()), Ok(None));
        assert!(is_same(BEFORE, BEFORE));
    }

    #[test]
    fn detects_applied_ddl_despite_target_extras() {
        let with = |line: &str| BEFORE.replace("  KEY `kb`", &format!("  {line},\n  KEY `kb`"));
        let after = with("KEY `new` (`a`)");
        assert!(reflects_change(BEFORE, &after, &after));
        let own = "KEY `own` (`a`)";
        assert!(reflects_change(
            BEFORE,
            &after,
            &after.replace("  KEY `kb`", &format!("  {own},\n  KEY `kb`"))
        ));
        assert!(!reflects_change(BEFORE, &after, &with(own)), "another index came");
        assert!(!reflects_change(BEFORE, &after, BEFORE));
        assert!(!reflects_change(BEFORE, BEFORE, BEFORE), "nothing to be seen");
        let gone = BEFORE.replace("  UNIQUE KEY `ua` (`a`),\n", "");
        assert!(reflects_change(BEFORE, &gone, &gone) && !reflects_change(BEFORE, &gone, BEFORE));
        let wider = BEFORE.replace("`b` int", "`b` bigint");
        assert!(reflects_change(BEFORE, &wider, &wider) && !reflects_change(BEFORE, &wider, &gone));
        let more = wider.replace("  PRIMARY KEY", "  `z` int,\n  PRIMARY KEY");
        assert!(!reflects_change(BEFORE, &wider, &more), "a column that rows do not have");
        let commented = BEFORE.replace("x = y", "z");
        assert!(reflects_change(BEFORE, &commented, &commented) && !reflects_change(BEFORE, &commented, &gone));
    }

    #[test]
    fn column_rename_updates_indexes() {
        let after = BEFORE.replace("`b`", "`n`").replace("'a`, n'", "'a`, b'");
        let columns = outcomes(&[("id", "id"), ("a", "a"), ("b", "n"), ("g", "g")]);
        assert_eq!(clauses(BEFORE, &after, &columns), Ok(Some("RENAME COLUMN `b` TO `n`".into())));
    }

    #[test]
    fn adds_drops_and_changes_columns_and_indexes() {
        let after = BEFORE
            .replace("  `a` varchar(9) DEFAULT 'a`, b',\n", "  `a` text,\n  `m` int,\n")
            .replace("  KEY `kb` (`b`),\n", "  KEY `km` (`m`),\n")
            .replace("  CONSTRAINT `c` CHECK ((`b` > 0)),\n", "")
            .replace("VIRTUAL,\n", "VIRTUAL,\n  `z` int,\n")
            .replace(",\n  CONSTRAINT `f` FOREIGN KEY (`b`) REFERENCES `t` (`id`)", "");
        let columns = outcomes(&[("id", "id"), ("", "a"), ("", "m"), ("b", "b"), ("g", "g"), ("", "z")]);
        let expected = "DROP INDEX `kb`, DROP CHECK `c`, DROP FOREIGN KEY `f`, DROP COLUMN `a`, ADD COLUMN `a` text AFTER `id`, \
                        ADD COLUMN `m` int AFTER `a`, ADD COLUMN `z` int, ADD KEY `km` (`m`)";
        assert_eq!(clauses(BEFORE, &after, &columns), Ok(Some(expected.into())));
        let columns = outcomes(&[("id", "id"), ("a", "a"), ("", "m"), ("b", "b"), ("g", "g"), ("", "z")]);
        let found = clauses(BEFORE, &after, &columns).unwrap().unwrap();
        assert!(
            found.contains("CHANGE COLUMN `a` `a` text") && !found.contains("DROP COLUMN"),
            "{found}"
        );
    }

    #[test]
    fn reordered_columns_get_explicit_positions() {
        let line = "  `b` int DEFAULT NULL,\n";
        let after = BEFORE.replace(line, "").replace("(\n", &format!("(\n{line}"));
        let columns = outcomes(&[("b", "b"), ("id", "id"), ("a", "a"), ("g", "g")]);
        let found = clauses(BEFORE, &after, &columns).unwrap().unwrap();
        let begins = "CHANGE COLUMN `b` `b` int DEFAULT NULL FIRST, CHANGE COLUMN `id` `id` int NOT NULL AFTER `b`, ";
        assert!(found.starts_with(begins), "{found}");
    }

    #[test]
    fn options_and_partitions_come_last() {
        let part = "\n/*!50100 PARTITION BY HASH (`id`)\nPARTITIONS 2 */";
        let after = BEFORE.replace(" COMMENT='x = y'", " STATS_PERSISTENT=1") + part;
        let found = clauses(BEFORE, &after, &same()).unwrap().unwrap();
        let expected = format!(
            "COMMENT='' ENGINE=InnoDB DEFAULT CHARSET=latin1 STATS_PERSISTENT=1 {}",
            part.trim()
        );
        assert_eq!(found, expected);
        let found = clauses(&after, &BEFORE.replace(" COMMENT='x = y'", " STATS_PERSISTENT=1"), &same());
        assert_eq!(found, Ok(Some("REMOVE PARTITIONING".into())));
        let utf8 = BEFORE.replace("latin1", "utf8mb4");
        let found = clauses(BEFORE, &utf8, &same()).unwrap().unwrap();
        assert!(
            found.contains("CHANGE COLUMN `a` `a` varchar(9) DEFAULT 'a`, b', "),
            "{found}"
        );
        let crypt = BEFORE.replace(" COMMENT", " /*!80016 ENCRYPTION='Y' */ COMMENT");
        assert!(clauses(&crypt, BEFORE, &same()).unwrap_err().contains("ENCRYPTION"));
    }

    #[test]
    fn index_order_is_ignored() {
        let swapped = BEFORE
            .replace("  UNIQUE KEY `ua` (`a`),\n", "")
            .replace("  CONSTRAINT `c`", "  UNIQUE KEY `ua` (`a`),\n  CONSTRAINT `c`");
        assert!(is_same(BEFORE, &swapped));
        assert!(!is_same(BEFORE, &swapped.replace("`ua` (`a`)", "`ua` (`b`)")));
    }
}
