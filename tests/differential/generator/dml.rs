//! Row changes. They pick existing keys, so that rows really change and foreign keys really cascade.

use super::Generator;
use crate::differential::catalog::{Column, Table};

impl Generator<'_, '_> {
    /// Returns the smallest values of an integer column.
    pub(super) fn ids(&mut self, table: &str, column: &str) -> Vec<String> {
        let sql = format!("SELECT DISTINCT {column} FROM {table} WHERE {column} IS NOT NULL ORDER BY 1 LIMIT 8");
        self.numbers(&sql)
    }

    fn numbers(&mut self, sql: &str) -> Vec<String> {
        let sql = self.trial.expand(sql);
        let values = self
            .trial
            .reader()
            .try_rows(&sql)
            .unwrap_or_default()
            .into_iter()
            .flatten()
            .flatten();
        values.filter(|value| value.parse::<i64>().is_ok()).collect()
    }

    /// Picks the key of a row anywhere in the table, which may be ahead of the copy or behind it.
    pub(super) fn existing_id(&mut self, table: &Table) -> Option<String> {
        let ids = self.numbers(&format!("SELECT {} FROM {} ORDER BY 1", table.key().name, table.name));
        self.pick(ids)
    }

    pub(super) fn new_id(&mut self) -> String {
        self.next_id += 1;
        self.next_id.to_string()
    }

    fn value(&mut self, table: &Table, column: &Column) -> String {
        if column.is_nullable() && self.chance(10) {
            return "NULL".to_owned();
        }
        if let Some(key) = table.foreign_key_on(&column.name) {
            let ids = self.ids(&key.parent, &key.parent_column);
            return self.pick(ids).unwrap_or_else(|| "NULL".to_owned());
        }
        let number = self.fresh("");
        let may_be_narrow = table.definition.contains("latin1")
            || table.definition.contains("utf8mb3")
            || table.definition.contains("utf8 ")
            || table.definition.ends_with("utf8");
        let word = if may_be_narrow { "é" } else { self.word_with(true) };
        match column.data_type.split('(').next().unwrap() {
            _ if column.is_json() => format!("JSON_OBJECT('n', {number}, 'w', JSON_ARRAY('{word}', 1.5, NULL), 'b', TRUE)"),
            "int" | "bigint" | "binary" => number,
            "tinyint" | "bit" | "year" => self.random.below(16).to_string(),
            "float" | "double" => format!("{number}.1"),
            "time" => format!("'12:{:02}:00'", self.serial % 60),
            // MariaDB sorts such values by their last group first.
            "uuid" => format!("'{:08x}-0000-1000-8000-{:012x}'", self.random.below(1 << 32), self.serial),
            "inet6" => format!("'2001:db8::{:x}'", self.serial),
            "inet4" => format!("'10.0.{}.{}'", self.serial / 256, self.serial % 256),
            "decimal" => format!("{number}.25"),
            "enum" => (1 + self.random.below(3)).to_string(),
            "set" => self.random.below(8).to_string(),
            "timestamp" | "datetime" => format!("'2024-03-{:02} {:02}:30:00'", 1 + self.serial % 28, self.random.below(24)),
            "date" => "'2024-02-29'".to_owned(),
            "varbinary" => format!("'b{number}'"),
            _ => format!("'{word}{number}'"),
        }
    }

    fn row(&mut self, table: &Table, id: &str) -> String {
        let value = |column: &Column| {
            if column.name == table.key().name {
                id.to_owned()
            } else {
                self.value(table, column)
            }
        };
        format!("({})", table.writable_columns().map(value).collect::<Vec<_>>().join(", "))
    }

    pub(super) fn insert(&mut self, table: &Table, count: u64) -> String {
        let mut rows = Vec::new();
        for _ in 0..count {
            let id = self.new_id();
            rows.push(self.row(table, &id));
        }
        if table.primary_key.is_empty() && self.chance(20) {
            rows.push(rows[0].clone());
        }
        format!(
            "INSERT INTO {} ({}) VALUES {}",
            table.name,
            column_list(table),
            rows.join(", ")
        )
    }

    /// Inserts enough rows to keep the initial copy busy.
    pub(super) fn fill(&mut self, table: &Table) {
        let first = self.next_id.max(self.serial) + 1;
        let last = first + 100 + self.random.below(150);
        let value = |column: &Column| match table.foreign_key_on(&column.name) {
            None if column.is_integer() || column.data_type.starts_with("var") => "i".to_owned(),
            None if column.data_type == "uuid" => "CONCAT(LEFT(MD5(i), 8), '-0000-1000-8000-', LPAD(i, 12, 0))".to_owned(),
            None if column.data_type == "inet6" => "CONCAT('2001:db8:1::', HEX(i))".to_owned(),
            _ => self.value(table, column),
        };
        let values = table.writable_columns().map(value).collect::<Vec<_>>().join(", ");
        // MySQL 5.7 has no recursive queries.
        let digits = (0..16)
            .map(|digit| format!("SELECT {digit} AS d"))
            .collect::<Vec<_>>()
            .join(" UNION ");
        let numbers =
            format!("(SELECT {first} + x.d * 16 + y.d AS i FROM ({digits}) x, ({digits}) y) n WHERE i <= {last} ORDER BY i");
        let (name, columns) = (&table.name, column_list(table));
        self.trial
            .run(&format!("INSERT INTO {name} ({columns}) SELECT {values} FROM {numbers}"));
        (self.next_id, self.serial) = (last, last);
    }

    pub(super) fn update(&mut self, table: &Table, condition: &str) -> Option<String> {
        let column = self.pick(table.writable_columns().filter(|column| column.name != table.key().name))?;
        let value = if column.is_json() && self.chance(50) {
            format!("JSON_SET({}, '$.n', {})", column.name, self.fresh(""))
        } else {
            self.value(table, column)
        };
        Some(format!(
            "UPDATE {} SET {} = {value} WHERE {condition}",
            table.name, column.name
        ))
    }

    /// Deletes a row or changes its key, preferably a row that has children.
    pub(super) fn change_key(&mut self, table: &Table) -> Option<String> {
        let mut referenced = Vec::new();
        for child in self.children(table) {
            for key in child.foreign_keys.iter().filter(|key| key.parent == table.name) {
                referenced.extend(self.ids(&child.name, &key.column));
            }
        }
        let id = self.pick(referenced).or_else(|| self.existing_id(table))?;
        let (name, key) = (&table.name, &table.key().name);
        Some(if self.chance(60) {
            format!("DELETE FROM {name} WHERE {key} = {id}")
        } else {
            format!("UPDATE {name} SET {key} = {} WHERE {key} = {id}", self.new_id())
        })
    }

    pub(super) fn dml(&mut self, table: &Table) -> Option<String> {
        let Some(id) = self.existing_id(table) else {
            return Some(self.insert(table, 5));
        };
        let (name, key, columns) = (&table.name, &table.key().name, column_list(table));
        match self.random.below(12) {
            count @ 0..3 => Some(self.insert(table, 1 + count * 2)),
            3 | 4 => self.update(table, &format!("{key} = {id}")),
            5 | 6 => self.update(table, &format!("{key} % 3 = {id} % 3")),
            7 => Some(format!("DELETE FROM {name} WHERE {key} % 5 = {id} % 5")),
            8 => Some(format!("REPLACE INTO {name} ({columns}) VALUES {}", self.row(table, &id))),
            _ => self.change_key(table),
        }
    }

    /// Runs a row change as a part of the latest step.
    pub(super) fn append_dml(&mut self, table: &Table) {
        if let Some(sql) = self.dml(table) {
            self.trial.append(&sql);
        }
    }

    pub(super) fn transaction(&mut self) {
        self.trial.run("BEGIN");
        for _ in 0..2 + self.random.below(3) {
            let table = self.table(|_| true).unwrap();
            self.append_dml(&table);
        }
        self.trial.append("COMMIT");
    }

    /// Two rows exchange their values of a unique key, by way of a third value.
    pub(super) fn swap_unique_values(&mut self) -> Option<()> {
        let table = self.table(|table| !table.unique_columns.is_empty())?;
        let (name, key, column) = (&table.name, &table.key().name, self.pick(&table.unique_columns)?);
        let sql = format!("SELECT {key}, QUOTE({column}) FROM {name} WHERE {column} IS NOT NULL ORDER BY 1, 2 LIMIT 2");
        let sql = self.trial.expand(&sql);
        let values: Vec<_> = self
            .trial
            .reader()
            .try_rows(&sql)
            .ok()?
            .into_iter()
            .flatten()
            .flatten()
            .collect();
        let [first, first_value, second, second_value] = &values[..] else {
            return None;
        };
        self.trial.run("BEGIN");
        for (id, value) in [(first, "999999"), (second, first_value), (first, second_value)] {
            self.trial
                .append(&format!("UPDATE {name} SET {column} = {value} WHERE {key} = {id}"));
        }
        self.trial.append("COMMIT");
        Some(())
    }

    /// With `foreign_key_checks` off, the change of a parent must not cascade.
    pub(super) fn unchecked_delete(&mut self) -> Option<()> {
        let child = self.table(|table| !table.foreign_keys.is_empty())?;
        let parent = self.named(&child.foreign_keys[0].parent)?;
        let sql = self.change_key(&parent)?;
        self.trial.run("SET foreign_key_checks = 0");
        self.trial.append(&sql);
        self.trial.append("SET foreign_key_checks = 1");
        Some(())
    }
}

fn column_list(table: &Table) -> String {
    table
        .writable_columns()
        .map(|column| column.name.as_str())
        .collect::<Vec<_>>()
        .join(", ")
}
