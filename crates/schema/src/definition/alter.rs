//! Applies CREATE TABLE, ALTER TABLE, CREATE INDEX and DROP INDEX. The source has accepted the statement, so nothing is validated.
//!
//! The server does not execute clauses one after another. It matches DROP, CHANGE, RENAME and ALTER against the old names, then places
//! new and moved columns by the new names, and finally rebuilds the indexes (`prepare_fields_and_keys` in sql/sql_table.cc). CREATE
//! TABLE is treated as an alteration of an empty table.

use crate::definition::additions::Additions;
use crate::definition::collation::{CharsetClause, SqlCollation};
use crate::definition::column::{ColumnDefault, ColumnDefinition};
use crate::definition::column_clause::ColumnClause;
use crate::definition::constraint::ForeignKey;
use crate::definition::cursor::Cursor;
use crate::definition::data_type::DataType;
use crate::definition::index::{Index, IndexKind, IndexOrigin, PRIMARY, add_indexes};
use crate::definition::intent::ChangeIntent;
use crate::definition::options::Options;
use crate::definition::partition::Partitioning;
use crate::definition::server::{Family, ServerVersion};
use crate::definition::session::{DdlSession, sql_mode};
use crate::definition::table::{INNODB, StatementContext, TableDefinition};
use crate::definition::{Result, Unsupported, unsupported};
use crate::sql::name::{TableName, has_name, is_same_name};
use crate::sql::token::Escapes;
use crate::sql::versioned_comment::executed_by_mariadb;

/// The engines that a statement may name, with the name that the server prints. Their tables hold their own rows.
const ENGINES: [(&str, &str); 8] = [
    ("innodb", INNODB),
    ("myisam", "MyISAM"),
    ("aria", "Aria"),
    ("memory", "MEMORY"),
    ("heap", "MEMORY"),
    ("archive", "ARCHIVE"),
    ("csv", "CSV"),
    ("rocksdb", "ROCKSDB"),
];

const PARTITION_VERBS: [&str; 10] = [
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
];

/// Clauses without an effect on the definition or the rows.
const IGNORED_CLAUSES: [&str; 6] = [
    ",",
    "enable|disable keys",
    "with|without validation",
    "secondary_load|secondary_unload",
    "upgrade partitioning",
    "start transaction",
];

/// ADD, CHANGE or MODIFY.
struct Redefinition {
    old_name: Option<String>,
    clause: ColumnClause,
    position: Option<Position>,
}

enum Position {
    First,
    After(String),
}

pub(crate) struct AlterClauses<'a> {
    context: StatementContext<'a>,
    before: &'a TableDefinition,
    /// The result so far. Clauses that refer to old names are applied as they are parsed, so it has the old column names.
    table: TableDefinition,
    intent: ChangeIntent,
    redefinitions: Vec<Redefinition>,
    /// The columns that `ALTER COLUMN` names.
    altered_columns: Vec<String>,
    additions: Additions,
    charset: CharsetClause,
    conversion: Option<SqlCollation>,
    options: Options,
    partitioning: Option<Partitioning>,
    /// The schema of unqualified parent tables, which is the one that the table is in after the statement.
    schema: String,
}

fn unknown(kind: &str, name: &str) -> Unsupported {
    Unsupported(format!("the unknown {kind} {name:?}"))
}

impl<'a> AlterClauses<'a> {
    fn new(before: &'a TableDefinition, context: StatementContext<'a>, cursor: &Cursor<'_>) -> Result<Self> {
        let session = context.session;
        let foreign_modes = sql_mode::ORACLE | sql_mode::MAXDB | sql_mode::EMPTY_STRING_IS_NULL;
        if session.has_mode(if session.server.is_mariadb() {
            foreign_modes
        } else {
            sql_mode::MAXDB
        }) {
            return unsupported("an SQL mode that changes the meaning of types or literals");
        }
        let mut table = before.clone();
        if !cursor.is_printed {
            table.server = session.server;
        }
        Ok(Self {
            context,
            before,
            table,
            intent: ChangeIntent::default(),
            redefinitions: Vec::new(),
            altered_columns: Vec::new(),
            additions: Additions::default(),
            charset: CharsetClause::default(),
            conversion: None,
            options: Options::default(),
            partitioning: None,
            schema: context.table.schema.clone(),
        })
    }

    pub(crate) fn create(cursor: &mut Cursor<'_>, context: StatementContext<'_>) -> Result<TableDefinition> {
        cursor.skip_statement_settings();
        cursor.expect("create")?;
        cursor.eat("or replace");
        let mut server = ServerVersion::default();
        if cursor.eat("mariadb") {
            server.family = Family::MariaDb;
        }
        if cursor.eat("version") {
            server.number = cursor.integer()?;
        }
        let empty = TableDefinition {
            server,
            collation: context.schema_collation.clone(),
            ..TableDefinition::default()
        };
        cursor.expect("table")?;
        cursor.eat("if not exists");
        cursor.table_name("")?;
        let mut alteration = AlterClauses::new(&empty, context, cursor)?;
        cursor.list(|cursor| alteration.parse_element(cursor, false))?;
        while !cursor.is_at_end() {
            alteration.parse_option(cursor)?;
        }
        Ok(alteration.finish(cursor.is_printed)?.0)
    }

    pub(crate) fn alter(
        before: &'a TableDefinition,
        cursor: &mut Cursor<'_>,
        context: StatementContext<'a>,
    ) -> Result<(TableDefinition, ChangeIntent)> {
        let mut alteration = Self::new(before, context, cursor)?;
        cursor.skip_statement_settings();
        if cursor.eat("create") {
            let replaces = cursor.eat("or replace");
            alteration.additions.parse(cursor, before)?;
            if let Some(name) = alteration
                .additions
                .indexes
                .first()
                .filter(|_| replaces)
                .map(|index| index.name.clone())
            {
                alteration.drop_index(&name);
            }
        } else if cursor.eat("drop index") {
            cursor.eat("if exists");
            alteration.drop_index(&cursor.name()?);
            cursor.expect("on")?;
            cursor.table_name("")?;
        } else {
            cursor.expect("alter")?;
            cursor.eat("online");
            alteration.intent.ignores_errors = cursor.eat("ignore");
            cursor.eat("online");
            cursor.expect("table")?;
            cursor.eat("if exists");
            cursor.table_name("")?;
        }
        cursor.skip_wait();
        // The server does not even rewrite the definition for this statement.
        if cursor.eat("enable|disable keys") && cursor.is_at_end() {
            return Ok((alteration.table, alteration.intent));
        }
        while !cursor.is_at_end() {
            alteration.parse_clause(cursor)?;
        }
        alteration.finish(false)
    }

    fn parse_clause(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        if let Some(verb) = PARTITION_VERBS
            .into_iter()
            .find(|verb| cursor.eat(&format!("{verb} partition")))
        {
            let partitioning = self
                .table
                .partitioning
                .as_mut()
                .ok_or_else(|| unknown("partitioning of table", &self.context.table.table))?;
            partitioning.alter(verb, cursor, &mut self.intent)?;
        } else if cursor.eat("remove partitioning") {
            self.table.partitioning = None;
        } else if cursor.eat("add") {
            cursor.eat("column");
            let is_optional = cursor.eat("if not exists");
            if cursor.is_at("(") {
                cursor.list(|cursor| self.parse_element(cursor, is_optional))?;
            } else {
                self.parse_element(cursor, is_optional)?;
            }
        } else if let Some(has_old_name) = cursor.choice(&[("change", true), ("modify", false)]) {
            self.parse_change(cursor, has_old_name)?;
        } else if cursor.eat("drop") {
            self.parse_drop(cursor)?;
        } else if cursor.eat("alter") {
            self.parse_alter(cursor)?;
        } else if cursor.eat("rename") {
            self.parse_rename(cursor)?;
        } else if cursor.eat("convert to") {
            self.parse_convert(cursor)?;
        } else if cursor.eat("order by") {
            // The order of rows matters only if a new AUTO_INCREMENT column numbers them.
            self.intent.reorders_rows = true;
            while !cursor.is_at_end() && !cursor.is_at("partition|remove") {
                cursor.skip();
            }
        } else if cursor.eat("force") {
            self.intent.rebuilds = true;
        } else if cursor.eat("algorithm|lock") {
            self.intent.rebuilds |= cursor.value()?.eq_ignore_ascii_case("copy");
        } else {
            self.parse_option(cursor)?;
        }
        Ok(())
    }

    /// Parses a column, an index or a constraint. `is_optional` is MariaDB's `ADD COLUMN IF NOT EXISTS`.
    fn parse_element(&mut self, cursor: &mut Cursor<'_>, is_optional: bool) -> Result<()> {
        if self.additions.parse(cursor, self.before)? {
            return Ok(());
        }
        let mut inline = Additions::default();
        let clause = ColumnClause::parse(cursor, &mut inline)?;
        let position = parse_position(cursor)?;
        self.additions.extend(inline, is_optional.then_some(self.before));
        let name = &clause.column.name;
        let is_declared = || {
            self.redefinitions
                .iter()
                .any(|other| is_same_name(&other.clause.column.name, name))
        };
        if !is_optional || self.before.column(name).is_none() && !is_declared() {
            self.redefinitions.push(Redefinition {
                old_name: None,
                clause,
                position,
            });
        }
        Ok(())
    }

    fn parse_change(&mut self, cursor: &mut Cursor<'_>, has_old_name: bool) -> Result<()> {
        cursor.eat("column");
        let is_optional = cursor.eat("if exists");
        let old_name = has_old_name.then(|| cursor.column_name()).transpose()?;
        let mut inline = Additions::default();
        let clause = ColumnClause::parse(cursor, &mut inline)?;
        let position = parse_position(cursor)?;
        let old_name = old_name.unwrap_or_else(|| clause.column.name.clone());
        if let Some(old) = self.old_column(&old_name, is_optional)? {
            let old_name = old.name.clone();
            self.intent.rename_column(&old_name, &clause.column.name);
            self.additions.extend(inline, None);
            self.redefinitions.push(Redefinition {
                old_name: Some(old_name),
                clause,
                position,
            });
        }
        Ok(())
    }

    /// Finds a column by its name before the statement. It may be missing only under `IF EXISTS`.
    fn old_column(&mut self, name: &str, is_optional: bool) -> Result<Option<&mut ColumnDefinition>> {
        match self.table.columns.iter_mut().find(|column| is_same_name(&column.name, name)) {
            None if !is_optional => Err(unknown("column", name)),
            found => Ok(found),
        }
    }

    fn parse_drop(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        if cursor.eat("primary key") {
            self.drop_index(PRIMARY);
            return Ok(());
        }
        if cursor.eat("period for") || cursor.eat("period if exists for") {
            let name = cursor.name()?;
            self.table.period.take_if(|period| is_same_name(&period.name, &name));
            return Ok(());
        }
        let kinds = ["index|key", "foreign key", "check", "constraint", "column"];
        let kind = kinds.into_iter().find(|kind| cursor.eat(kind)).unwrap_or("column");
        let is_optional = cursor.eat("if exists");
        let name = cursor.column_name()?;
        let table = &mut self.table;
        let is_found = match kind {
            "column" => {
                cursor.eat("restrict|cascade");
                let dropped: Vec<_> = table
                    .columns
                    .extract_if(.., |column| is_same_name(&column.name, &name))
                    .collect();
                self.intent
                    .dropped_columns
                    .extend(dropped.iter().map(|column| column.name.clone()));
                !dropped.is_empty()
            }
            // The index may be missing here if the origin of a foreign key's index was guessed wrongly.
            "index|key" => {
                self.drop_index(&name);
                true
            }
            _ if kind != "foreign key" && table.checks.extract_if(.., |check| is_same_name(&check.name, &name)).count() > 0 => {
                true
            }
            _ if kind != "check"
                && table
                    .foreign_keys
                    .extract_if(.., |key| is_same_name(&key.name, &name))
                    .count()
                    > 0 =>
            {
                true
            }
            "constraint" if table.index(&name).is_some_and(Index::is_unique) => {
                self.drop_index(&name);
                true
            }
            // Other engines ignore foreign keys.
            _ => kind == "foreign key" && !table.is_innodb(),
        };
        if is_found || is_optional {
            Ok(())
        } else {
            Err(unknown(kind, &name))
        }
    }

    fn drop_index(&mut self, name: &str) {
        let dropped = self.table.indexes.extract_if(.., |index| is_same_name(&index.name, name));
        self.intent.dropped_indexes.extend(dropped.map(|index| index.name));
    }

    fn parse_alter(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let session = self.context.session;
        let kind = ["check|constraint", "index|key", "column"]
            .into_iter()
            .find(|kind| cursor.eat(kind));
        let is_optional = cursor.eat("if exists");
        let name = cursor.column_name()?;
        let visibility = [("visible", false), ("not ignored", false), ("invisible|ignored", true)];
        if kind == Some("check|constraint") {
            let check = self.table.checks.iter_mut().find(|check| is_same_name(&check.name, &name));
            check.ok_or_else(|| unknown("check", &name))?.is_enforced = !cursor.eat("not");
            return cursor.expect("enforced");
        }
        if kind == Some("index|key") {
            let is_invisible = cursor.choice(&visibility).ok_or_else(|| cursor.unexpected())?;
            match self.table.indexes.iter_mut().find(|index| is_same_name(&index.name, &name)) {
                Some(index) => index.is_invisible = is_invisible,
                None if is_optional => {}
                None => return Err(unknown("index", &name)),
            }
            return Ok(());
        }
        self.altered_columns.push(name.clone());
        let mut missing = ColumnDefinition::new(String::new(), DataType::Text(4));
        let column = self.old_column(&name, is_optional)?.unwrap_or(&mut missing);
        if column.has_on_update && session.server.is_mariadb() {
            return unsupported("ALTER COLUMN, which may remove ON UPDATE in MariaDB");
        }
        if cursor.eat("set default") {
            let default = ColumnDefault::parse(cursor, &column.data_type)?;
            column.set_default(Some(default), session)
        } else if cursor.eat("drop default") {
            column.set_default(None, session)
        } else {
            cursor.expect("set")?;
            column.is_invisible = cursor.choice(&visibility).ok_or_else(|| cursor.unexpected())?;
            Ok(())
        }
    }

    fn parse_rename(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let Some(is_column) = cursor.choice(&[("column", true), ("index|key", false)]) else {
            cursor.eat("to|as|=");
            self.schema = cursor.table_name(&self.context.session.default_schema)?.schema;
            return Ok(());
        };
        let is_optional = cursor.eat("if exists");
        let name = cursor.column_name()?;
        cursor.expect("to")?;
        let new_name = cursor.column_name()?;
        if !is_column {
            match self.table.index(&name) {
                Some(index) => self.intent.renamed_indexes.push((index.name.clone(), new_name)),
                None if is_optional => {}
                None => return Err(unknown("index", &name)),
            }
        } else if let Some(old_name) = self.old_column(&name, is_optional)?.map(|column| column.name.clone()) {
            self.intent.rename_column(&old_name, &new_name);
        }
        Ok(())
    }

    fn parse_convert(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let session = self.context.session;
        let mut clause = CharsetClause::default();
        while clause.parse_option(cursor)? {}
        if clause.charset.as_deref() == Some("default") {
            return unsupported("CONVERT TO CHARACTER SET DEFAULT");
        }
        let collation = clause.resolve(self.context.schema_collation, &session.default_collations)?;
        // Any COLLATE option in the statement, even a later one, disables `default_collation_for_utf8mb4`.
        let has_option = self.charset.collate.is_some() || cursor.is_ahead("collate");
        if has_option && clause.resolve(self.context.schema_collation, self.stated_defaults())? != collation {
            return unsupported("CONVERT TO without a collation, together with a COLLATE clause");
        }
        self.charset.collate = Some(collation.to_string());
        self.conversion = Some(collation);
        Ok(())
    }

    /// Returns the default collations that apply where MySQL ignores `default_collation_for_utf8mb4`.
    fn stated_defaults(&self) -> &'a [u16] {
        let session = self.context.session;
        if session.server.is_mysql_at_least(80_000) {
            &[255]
        } else {
            &session.default_collations
        }
    }

    /// Parses one table option, or the partitioning clause.
    fn parse_option(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        cursor.eat("default");
        if cursor.eat("auto_increment") {
            cursor.eat("=");
            self.intent.counter = Some(cursor.integer()?);
        } else if cursor.eat("engine") {
            let name = cursor.value()?;
            let is_word = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            let known = ENGINES
                .iter()
                .find(|(known, _)| known.eq_ignore_ascii_case(&name))
                .map(|(_, own)| *own);
            let engine = known
                .or((cursor.is_printed && is_word).then_some(&name))
                .ok_or_else(|| unknown("engine", &name))?;
            self.table.engine = (engine != INNODB).then(|| engine.to_owned());
            self.intent.rebuilds = true;
        } else if cursor.eat("partition by") {
            self.partitioning = Some(Partitioning::parse(cursor)?);
            self.intent.repartitions = true;
        } else if !IGNORED_CLAUSES.iter().any(|clause| cursor.eat(clause))
            && !self.charset.parse_option(cursor)?
            && (cursor.is_at("union|sequence") || !self.options.parse(cursor)?)
        {
            return Err(cursor.unexpected());
        }
        Ok(())
    }

    fn finish(mut self, is_printed: bool) -> Result<(TableDefinition, ChangeIntent)> {
        let session = self.context.session;
        let has_default_charset = self.charset.charset.as_deref() == Some("default");
        let inherited = if has_default_charset {
            self.context.schema_collation
        } else {
            &self.table.collation
        };
        let stated = self.charset.resolve(inherited, self.stated_defaults())?;
        self.table.collation = self.charset.resolve(inherited, &session.default_collations)?;
        self.table.options.update(std::mem::take(&mut self.options));
        self.remove_dependents()?;
        let defined: Vec<String> = self.redefinitions.iter().map(|new| new.clause.column.name.clone()).collect();
        self.apply_columns(&stated, is_printed)?;
        self.add_constraints()?;
        let Self {
            mut table,
            mut intent,
            additions,
            ..
        } = self;
        table.partitioning = self.partitioning.or(table.partitioning);
        for index in &mut table.indexes {
            if let Some((_, name)) = intent.renamed_indexes.iter().find(|(old, _)| *old == index.name) {
                index.name.clone_from(name);
                index.origin = IndexOrigin::User;
            }
        }
        if is_printed {
            table.indexes = additions.indexes;
        } else {
            finish_indexes(&mut table, additions.indexes, &mut intent, self.context)?;
        }
        if session.explicit_timestamps == Some(false) {
            let timestamps = table.columns.iter_mut().filter(|column| column.data_type.is_timestamp());
            for (at, column) in timestamps.enumerate() {
                column.add_legacy_default(at == 0, has_name(&defined, &column.name))?;
            }
        }
        let names: Vec<String> = table.columns.iter().map(|column| column.name.clone()).collect();
        table.expressions_mut().for_each(|expression| expression.bind(&names));
        table.rename_columns(&|name| names.iter().find(|own| is_same_name(own, name)).cloned(), false);
        let has_counter = table.columns.iter().any(|column| column.is_auto_increment);
        table.counter = intent.counter.or(table.counter).filter(|next| *next > 1 && has_counter);
        if table.columns.is_empty() {
            return unsupported("a table without columns");
        }
        // MySQL doubles these backslashes each time that it parses the stored expression.
        if !session.parse_mode().escapes().apply_in('\'') && table.expressions_mut().any(|own| own.to_string().contains('\\')) {
            return unsupported("a backslash in an expression under NO_BACKSLASH_ESCAPES");
        }
        Ok((table, intent))
    }

    /// Removes the checks and key parts that disappear with the dropped columns.
    fn remove_dependents(&mut self) -> Result<()> {
        let dropped = &self.intent.dropped_columns;
        // A key part survives if its column is dropped and added again, but keeps its old length.
        let added = |name: &str| {
            self.redefinitions
                .iter()
                .find(|new| new.old_name.is_none() && is_same_name(&new.clause.column.name, name))
        };
        self.table
            .checks
            .retain(|check| !check.expression.columns().any(|name| has_name(dropped, name)));
        for index in &mut self.table.indexes {
            index.parts.retain(|part| {
                part.column()
                    .is_none_or(|name| !has_name(dropped, name) || added(name).is_some())
            });
            for part in &mut index.parts {
                let Some(name) = part.column().filter(|name| has_name(dropped, name)) else {
                    continue;
                };
                if added(name).is_some_and(|new| new.clause.column.length().is_some()) {
                    let length = part.prefix.or_else(|| self.before.column(name)?.length());
                    part.prefix = Some(
                        length
                            .ok_or_else(|| Unsupported(format!("a string column that replaces the indexed column {name:?}")))?,
                    );
                }
            }
        }
        self.table.indexes.retain(|index| !index.parts.is_empty());
        Ok(())
    }

    /// Converts, renames, redefines and places the columns. If the statement sets a new character set for the table, the columns in
    /// CHANGE and MODIFY clauses inherit `stated`.
    fn apply_columns(&mut self, stated: &SqlCollation, is_printed: bool) -> Result<()> {
        let session = self.context.session;
        let table = &mut self.table;
        if let Some(collation) = &self.conversion {
            let is_kept = |column: &&mut ColumnDefinition| {
                !self
                    .redefinitions
                    .iter()
                    .any(|new| new.old_name.as_ref() == Some(&column.name))
            };
            table
                .columns
                .iter_mut()
                .filter(is_kept)
                .try_for_each(|column| column.convert(collation, session))?;
        }
        // MySQL 5.7 keeps the text of an expression, which may then refer to another column.
        let mut operands = table
            .columns
            .iter()
            .filter_map(|column| column.generated.as_ref())
            .flat_map(|own| own.expression.columns());
        if !session.server.is_after_mysql_5_7() && operands.any(|name| !is_same_name(self.intent.new_column_name(name), name)) {
            return unsupported("a new name for an operand of a generated column");
        }
        drop(operands);
        table.rename_columns(&|name| Some(self.intent.new_column_name(name).to_owned()), true);
        table.rename_parent_columns(self.context.table, &self.intent);
        for Redefinition {
            old_name,
            mut clause,
            position,
        } in self.redefinitions.drain(..)
        {
            if old_name
                .iter()
                .chain([&clause.column.name])
                .any(|name| has_name(&self.altered_columns, name))
            {
                return unsupported("ALTER COLUMN for a column that the statement also defines");
            }
            let old = old_name.and_then(|name| self.before.column(&name));
            // With CONVERT TO, the server ignores the declared size of a TEXT or BLOB and derives the size from the old column.
            if let (Some(old), Some(_), DataType::Text(_)) = (old, &self.conversion, &clause.column.data_type) {
                let length = old.length().filter(|_| old.data_type.is_blob());
                clause.text_length =
                    Some(length.ok_or_else(|| Unsupported(format!("CONVERT TO while {:?} becomes TEXT", old.name)))?);
            }
            let inherited = if old.is_some() { stated } else { &table.collation };
            let column = clause.resolve(inherited, self.conversion.as_ref(), session)?;
            if !is_printed {
                column.check_labels()?;
            }
            let place = |name: &str, columns: &[ColumnDefinition]| {
                columns
                    .iter()
                    .position(|other| is_same_name(&other.name, name))
                    .ok_or_else(|| unknown("column", name))
            };
            let old_place = old.map(|_| place(&column.name, &table.columns)).transpose()?;
            old_place.into_iter().for_each(|at| drop(table.columns.remove(at)));
            let at = match position {
                None => old_place.unwrap_or(table.columns.len()),
                Some(Position::First) => 0,
                Some(Position::After(name)) => place(&name, &table.columns)? + 1,
            };
            table.columns.insert(at, column);
        }
        Ok(())
    }

    /// Adds the new foreign keys, checks and period, and names the unnamed ones as the server does.
    fn add_constraints(&mut self) -> Result<()> {
        let table = &mut self.table;
        let next_name = |infix: &str, names: &mut dyn Iterator<Item = &String>| {
            let prefix = format!("{}{infix}", self.context.table.table);
            let last = names.filter_map(|name| name.strip_prefix(&prefix)?.parse::<u32>().ok()).max();
            format!("{prefix}{}", u64::from(last.unwrap_or(0)) + 1)
        };
        // MariaDB numbers from 1 again if it rebuilds the table in place.
        let is_rebuilt = self.intent.rebuilds || table.columns != self.before.columns;
        let may_restart_numbers = table.server.is_mariadb()
            && self.context.session.ignores_foreign_keys
            && is_rebuilt
            && !self.before.foreign_keys.is_empty();
        let mut taken: Vec<String> = self.before.foreign_keys.iter().map(|key| key.name.clone()).collect();
        for mut key in self.additions.foreign_keys.drain(..) {
            if key.name.is_empty() {
                if may_restart_numbers {
                    return unsupported("an unnamed foreign key together with changed columns, without foreign_key_checks");
                }
                key.name = next_name("_ibfk_", &mut taken.iter());
                taken.push(key.name.clone());
            }
            if key.parent.schema.is_empty() {
                key.parent.schema.clone_from(&self.schema);
            }
            table.foreign_keys.push(key);
        }
        // Other engines ignore foreign keys, but still create their indexes.
        table.foreign_keys.retain(|_| table.engine.is_none());
        let mut taken: Vec<String> = table.checks.iter().map(|check| check.name.clone()).collect();
        if table.server.is_mariadb() {
            taken.extend(self.additions.checks.iter().map(|check| check.name.clone()));
            taken.extend(
                table
                    .columns
                    .iter()
                    .filter(|own| own.check.is_some())
                    .map(|own| own.name.clone()),
            );
        }
        for mut check in self.additions.checks.drain(..) {
            if check.name.is_empty() {
                let unused = (1..)
                    .map(|number: u64| format!("CONSTRAINT_{number}"))
                    .find(|name| !has_name(&taken, name));
                check.name = unused
                    .filter(|_| table.server.is_mariadb())
                    .unwrap_or_else(|| next_name("_chk_", &mut taken.iter()));
                taken.push(check.name.clone());
            }
            table.checks.push(check);
        }
        table.period = self.additions.period.take().or(table.period.take());
        let bounds = table.period.as_ref().map_or(&[][..], |period| &period.columns);
        for column in table.columns.iter_mut().filter(|column| has_name(bounds, &column.name)) {
            column.is_nullable = false;
            column.default.take_if(|default| *default == ColumnDefault::Null);
        }
        Ok(())
    }
}

/// Adds the new indexes, and adjusts all indexes to the new columns.
fn finish_indexes(
    table: &mut TableDefinition,
    mut added: Vec<Index>,
    intent: &mut ChangeIntent,
    context: StatementContext<'_>,
) -> Result<()> {
    let server = context.session.server;
    let has_hashes = table.engine.as_deref() == Some("MEMORY");
    // MySQL 8 ignores `USING HASH`. MariaDB forgets it for a unique key in the next statement, unless the key is too long.
    let old = table
        .indexes
        .iter_mut()
        .filter(|index| server.is_mariadb() && index.kind == IndexKind::Unique);
    let new = added.iter_mut().filter(|_| server.is_mysql_at_least(80_000));
    for index in old.chain(new).filter(|index| index.is_hash() && !has_hashes) {
        index.options.remove("USING");
    }
    let bytes_max = table.key_bytes_max();
    for index in table.indexes.iter_mut().chain(&mut added) {
        index.bind(&mut table.columns, bytes_max, server)?;
    }
    // An index that has lost its first column may now serve a foreign key. Only some servers then drop the implicit one.
    let is_redundant = |own: &Index| {
        table
            .indexes
            .iter()
            .any(|other| other.name != own.name && other.replaces(own, server))
    };
    if !intent.dropped_columns.is_empty()
        && table
            .indexes
            .iter()
            .any(|own| own.origin == IndexOrigin::ForeignKey && is_redundant(own))
    {
        return unsupported("an implicit index that a dropped column makes redundant");
    }
    let replaced = add_indexes(&mut table.indexes, added, context.current_indexes, server)?;
    intent.dropped_indexes.extend(replaced);
    // Without foreign_key_checks, some servers allow this. The origin of an index may also have been guessed wrongly.
    let is_served = |key: &ForeignKey| {
        table
            .indexes
            .iter()
            .any(|index| index.serves(key.columns.iter().map(String::as_str)))
    };
    if !table.foreign_keys.iter().all(is_served) {
        return unsupported("a foreign key without an index");
    }
    table.indexes.sort_by_key(|index| index.rank(&table.columns));
    Ok(())
}

fn parse_position(cursor: &mut Cursor<'_>) -> Result<Option<Position>> {
    if cursor.eat("after") {
        return Ok(Some(Position::After(cursor.name()?)));
    }
    Ok(cursor.eat("first").then_some(Position::First))
}

/// Also accepts the output of `SHOW CREATE TABLE`. An unqualified parent table gets an empty schema.
impl TryFrom<String> for TableDefinition {
    type Error = crate::definition::Unsupported;

    fn try_from(text: String) -> Result<Self> {
        if text.is_empty() {
            Ok(Self::default())
        } else {
            Self::parse(&text, "")
        }
    }
}

/// Parsing and applying statements.
impl TableDefinition {
    /// Parses the output of `SHOW CREATE TABLE` for a table in `schema`, as printed in a UTC session with an empty `sql_mode`.
    ///
    /// # Errors
    /// The text is not exactly one table definition, or has a feature that this module does not know.
    pub fn parse(text: &str, schema: &str) -> Result<Self> {
        let session = DdlSession {
            server: ServerVersion::mysql(u32::MAX),
            default_schema: schema.into(),
            ..DdlSession::default()
        };
        let text = executed_by_mariadb(text, Escapes::Strings);
        let mut cursor = Cursor::new(text.as_bytes(), &session)?;
        cursor.is_printed = true;
        let context = StatementContext {
            text: text.as_bytes(),
            session: &session,
            table: &TableName::new(schema, ""),
            schema_collation: &SqlCollation::default(),
            current_indexes: &[],
        };
        AlterClauses::create(&mut cursor, context)
    }

    /// Like `parse`, for the text that `server` has just printed.
    ///
    /// # Errors
    /// Same as `parse`.
    pub fn from_server(text: &str, schema: &str, server: ServerVersion) -> Result<Self> {
        let mut table = Self::parse(text, schema)?;
        table.server = server;
        for index in table.indexes.iter_mut().filter(|index| index.kind == IndexKind::Plain) {
            let is_for = |key: &ForeignKey| index.parts == Index::on(IndexKind::Plain, &key.columns).parts;
            if table.foreign_keys.iter().any(is_for) {
                index.origin = IndexOrigin::Unknown;
            }
        }
        Ok(table)
    }

    /// Interprets a CREATE TABLE that has its own column list. CREATE … SELECT is logged in that form.
    ///
    /// # Errors
    /// The result is not known for certain.
    pub fn create(context: StatementContext<'_>) -> Result<Self> {
        AlterClauses::create(&mut Cursor::new(context.text, context.session)?, context)
    }

    /// Returns the table that `CREATE TABLE name LIKE` this table gives.
    pub fn create_like(&self, name: &str) -> Self {
        let mut table = Self {
            foreign_keys: Vec::new(),
            counter: None,
            ..self.clone()
        };
        for (number, check) in (1..).zip(&mut table.checks).filter(|_| !self.server.is_mariadb()) {
            check.name = format!("{name}_chk_{number}");
        }
        table
    }

    /// Interprets ALTER TABLE, CREATE INDEX or DROP INDEX. A new name for the table is ignored.
    ///
    /// # Errors
    /// The result is not known for certain.
    pub fn alter(&self, context: StatementContext<'_>) -> Result<(Self, ChangeIntent)> {
        AlterClauses::alter(self, &mut Cursor::new(context.text, context.session)?, context)
    }
}
