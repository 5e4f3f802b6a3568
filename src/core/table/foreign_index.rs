//! Indexes that a server creates implicitly for a foreign key, and drops implicitly when another index can serve the key.
//!
//! A table's printed definition does not distinguish such an index from a user-defined index. A target table that is created
//! from this definition therefore keeps the index when the source drops it implicitly. Used by
//! `mysql::sink::ddl::foreign_indexes`, which mirrors the source. Works on the lines of `SHOW CREATE TABLE`.

use crate::core::table::definition::{
    PlainIndex, foreign_keys, identifier_bytes, listed_columns, plain_indexes, split_definition,
};
use crate::core::table::schema::TableSchema;

/// Returns the value of `TableState::implicit_indexes` for a table's next definition. It lists the plain indexes that are
/// named after a foreign key or that key's first column, and the indexes that were already listed. The other functions in
/// this module take this list as `implicit`.
pub(crate) fn implicit_indexes(table: &TableSchema) -> Vec<String> {
    let create_sql = &table.create_sql;
    let known = &table.state.implicit_indexes;
    let is_implicit = |index: &PlainIndex| recreate_clause(create_sql, known, &index.name).as_ref() == Some(&index.definition);
    plain_indexes(create_sql)
        .into_iter()
        .filter(is_implicit)
        .map(|index| index.definition)
        .collect()
}

/// Returns the implicit indexes that are redundant because another index can serve their foreign key. The server may have
/// dropped them.
pub(crate) fn redundant(create_sql: &str, implicit: &[String]) -> Vec<PlainIndex> {
    let all = indexes(create_sql);
    let is_served = |index: &PlainIndex| {
        let columns = columns_of(&index.definition);
        let others = all.iter().filter(|line| **line != index.definition);
        others.map(|line| columns_of(line)).any(|other| other.starts_with(&columns))
    };
    likely_implicit(create_sql, implicit).into_iter().filter(is_served).collect()
}

/// Finds an implicit index `a` and its replacement `a_2`, where the source has only an index named `a`, and returns both names.
/// This happens because MySQL 5.7 and MariaDB drop the implicit index before they name the new index, which then takes the old
/// name. `present` lists the source's index names.
pub(crate) fn superseded(create_sql: &str, implicit: &[String], present: &[String]) -> Option<(String, String)> {
    let exists = |name: &str| present.iter().any(|other| other.eq_ignore_ascii_case(name));
    let mut old = redundant(create_sql, implicit)
        .into_iter()
        .filter(|index| implicit.contains(&index.definition) && exists(&index.name));
    old.find_map(|index| {
        let successor = format!("{}_2", index.name);
        let head = format!("KEY {} (", quoted(&successor));
        let serves = |line: &String| line.contains(&head) && columns_of(line).starts_with(&columns_of(&index.definition));
        (!exists(&successor) && indexes(create_sql).iter().any(serves)).then_some((index.name, successor))
    })
}

/// Returns the indexes that appear to have been created implicitly for a foreign key.
pub(crate) fn likely_implicit(create_sql: &str, implicit: &[String]) -> Vec<PlainIndex> {
    let keys: Vec<Vec<String>> = foreign_keys(create_sql).iter().map(|(_, key)| listed_columns(key)).collect();
    let is_made = |index: &PlainIndex| {
        let columns = columns_of(&index.definition);
        implicit.contains(&index.definition) || (index.definition.ends_with("`)") && keys.contains(&columns))
    };
    plain_indexes(create_sql).into_iter().filter(is_made).collect()
}

/// Returns the text after `ADD` that recreates the implicit index with this name for a foreign key of the table. `None` if the
/// server would not give any index this name.
pub(crate) fn recreate_clause(create_sql: &str, implicit: &[String], name: &str) -> Option<String> {
    let head = format!("KEY {} (", quoted(name)).to_lowercase();
    if let Some(index) = implicit.iter().find(|index| index.to_lowercase().starts_with(&head)) {
        return Some(index.clone());
    }
    let is_named = |(constraint, key): &(&str, &str)| {
        let first = listed_columns(key).into_iter().next();
        constraint.eq_ignore_ascii_case(name) || first.is_some_and(|first| first.eq_ignore_ascii_case(name))
    };
    let (_, key) = foreign_keys(create_sql).into_iter().find(is_named)?;
    let columns = listed_columns(key).into_iter().map(|column| quoted(&column));
    Some(format!("KEY {} ({})", quoted(name), columns.collect::<Vec<_>>().join(",")))
}

/// Finds an index that has a different name on the source, and returns its name here and its name on the source. This happens
/// when the source creates an index for a new foreign key, while this table reuses the index of an earlier foreign key.
/// `present` lists the source's index names.
pub(crate) fn renamed(create_sql: &str, implicit: &[String], present: &[String]) -> Option<(String, String)> {
    let exists = |name: &str| present.iter().any(|other| other.eq_ignore_ascii_case(name));
    let own = likely_implicit(create_sql, implicit);
    let is_own = |name: &str| {
        let head = format!("KEY {} (", quoted(name)).to_lowercase();
        create_sql.to_lowercase().contains(&head)
    };
    foreign_keys(create_sql).into_iter().find_map(|(constraint, key)| {
        let columns = listed_columns(key);
        let serves = |index: &&PlainIndex| !exists(&index.name) && columns_of(&index.definition) == columns;
        let index = own.iter().find(serves)?;
        // The index of an unnamed key is named after its first column.
        let name = [constraint, columns.first()?]
            .into_iter()
            .find(|name| exists(name) && !is_own(name))?;
        Some((index.name.clone(), name.to_owned()))
    })
}

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// The lines of all indexes that a foreign key may use.
fn indexes(create_sql: &str) -> Vec<String> {
    let lines = split_definition(create_sql).map(|(lines, _)| lines).unwrap_or_default();
    let lines = lines.into_iter().map(str::trim_start);
    lines
        .filter(|line| {
            ["PRIMARY KEY ", "UNIQUE KEY ", "KEY "]
                .iter()
                .any(|kind| line.starts_with(kind))
        })
        .map(str::to_owned)
        .collect()
}

fn columns_of(index: &str) -> Vec<String> {
    let rest = index.split_once("KEY ").map_or("", |(_, rest)| rest);
    listed_columns(&rest[identifier_bytes(rest).unwrap_or(0)..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn implicit_index_takes_foreign_key_name() {
        let sql = "CREATE TABLE `c` (\n  `id` int NOT NULL,\n  `pid` int DEFAULT NULL,\n  PRIMARY KEY (`id`),\n  KEY `f1` (`pid`),\n  \
                   CONSTRAINT `f2` FOREIGN KEY (`pid`) REFERENCES `p` (`id`)\n) ENGINE=InnoDB";
        let present = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(
            renamed(sql, &[], &present(&["PRIMARY", "f2"])),
            Some(("f1".into(), "f2".into()))
        );
        assert_eq!(renamed(sql, &[], &present(&["PRIMARY", "f1"])), None);
        assert_eq!(
            renamed(sql, &[], &present(&["PRIMARY", "own"])),
            None,
            "a user's, whose statement will come"
        );
        let taken = sql.replace("(`pid`),", "(`pid`),\n  KEY `f2` (`pid`,`id`),");
        assert_eq!(renamed(&taken, &[], &present(&["PRIMARY", "f2"])), None, "the name is taken");
    }

    fn table(lines: &[&str]) -> String {
        format!(
            "CREATE TABLE `c` (\n  `id` int NOT NULL,\n  PRIMARY KEY (`id`),\n  {},\n  CONSTRAINT `fk` FOREIGN KEY (`pid`) REFERENCES `p` (`id`)\n) ENGINE=InnoDB",
            lines.join(",\n  ")
        )
    }

    #[test]
    fn only_covered_index_is_redundant() {
        let names =
            |lines: &[&str]| -> Vec<String> { redundant(&table(lines), &[]).into_iter().map(|index| index.name).collect() };
        assert_eq!(names(&["KEY `fk` (`pid`)"]), [""; 0]);
        assert_eq!(names(&["KEY `fk` (`pid`)", "KEY `i` (`pid`,`x`)"]), ["fk"]);
        assert_eq!(names(&["UNIQUE KEY `u` (`pid`,`x`)", "KEY `fk` (`pid`)"]), ["fk"]);
        assert_eq!(names(&["KEY `fk` (`pid`)", "KEY `i` (`pid` DESC,`x`)"]), [""; 0]);
        assert_eq!(names(&["KEY `fk` (`pid`) COMMENT 'mine'", "KEY `i` (`pid`,`x`)"]), [""; 0]);
        assert_eq!(names(&["KEY `a` (`x`)", "KEY `i` (`x`,`pid`)"]), [""; 0]);
    }

    #[test]
    fn recreated_index_gets_server_generated_name() {
        let table = table(&["KEY `i` (`pid`,`x`)"]);
        assert_eq!(recreate_clause(&table, &[], "fk").as_deref(), Some("KEY `fk` (`pid`)"));
        assert_eq!(recreate_clause(&table, &[], "pid").as_deref(), Some("KEY `pid` (`pid`)"));
        assert_eq!(recreate_clause(&table, &[], "other"), None);
    }
}
