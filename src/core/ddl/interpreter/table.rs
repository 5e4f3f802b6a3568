//! The model of a table: read from CREATE TABLE or from a stored definition, and written back as a `TableSchema`.

use super::charset::{CharsetClause, SqlCollation};
use super::column::{ColumnClause, ColumnDefinition, comment};
use super::cursor::Cursor;
use super::data_type::DataType;
use super::index::{Index, IndexKind, KeyPart, add_indexes};
use super::literal::quoted_text;
use super::{Result, Unsupported};
use crate::core::stream::schema_change::DdlSession;
use crate::core::table::definition::quoted;
use crate::core::table::schema::{ColumnKind, RowKey, TableName, TableSchema};

/// Options with one value that affect neither columns nor indexes.
const IGNORED_OPTIONS: &str = "algorithm|autoextend_size|avg_row_length|checksum|compression|connection|\
    delay_key_write|encryption|engine_attribute|insert_method|key_block_size|lock|max_rows|min_rows|pack_keys|password|row_format|\
    secondary_engine|secondary_engine_attribute|stats_auto_recalc|stats_persistent|stats_sample_pages|storage|table_checksum|\
    tablespace|union";

pub(super) struct Table {
    pub columns: Vec<ColumnDefinition>,
    pub indexes: Vec<Index>,
    pub collation: SqlCollation,
    pub engine: String,
    pub comment: String,
    /// The AUTO_INCREMENT option as last stated; inserted rows do not advance it.
    pub counter: u64,
}

#[derive(Default)]
pub(super) struct TableOptions {
    pub charset: CharsetClause,
    pub engine: Option<String>,
    pub comment: Option<String>,
    pub counter: Option<u64>,
}

impl TableOptions {
    /// Parses one option, or the partitioning clause that ends a statement.
    pub(super) fn parse(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        cursor.eat("default");
        if cursor.eat("comment") {
            self.comment = Some(comment(cursor)?);
        } else if cursor.eat("auto_increment") {
            self.counter = cursor.value()?.parse().ok();
        } else if cursor.eat("engine") {
            let engine = cursor
                .value()?
                .replace(|character: char| !character.is_ascii_alphanumeric(), "_");
            self.engine = Some(if engine.eq_ignore_ascii_case("innodb") {
                "InnoDB".into()
            } else {
                engine
            });
        } else if cursor.eat(IGNORED_OPTIONS) || cursor.eat("data|index directory") {
            cursor.skip_value()?;
        } else if cursor.eat("partition by") {
            cursor.skip_rest()?;
        } else if !cursor.eat("start transaction") && !self.charset.parse_option(cursor)? {
            return Err(cursor.unexpected());
        }
        Ok(())
    }
}

impl Table {
    pub(super) fn created(cursor: &mut Cursor<'_>, schema_collation: &str) -> Result<Self> {
        let mut table = Self::parse(cursor, schema_collation)?;
        table
            .columns
            .iter_mut()
            .try_for_each(|column| column.declare(cursor.session))?;
        let indexes = std::mem::take(&mut table.indexes);
        table.complete(indexes, cursor.session)?;
        Ok(table)
    }

    pub(super) fn new(schema: &TableSchema) -> Result<Self> {
        let invalid = |reason: &str| Unsupported(format!("the previous definition of {} is unreadable: {reason}", schema.name));
        let session = DdlSession::default();
        let cursor = &mut Cursor::new(schema.create_sql.as_bytes(), &session)?;
        // No schema collation is needed, because a stored definition always names its character set.
        let mut table = Self::parse(cursor, "").map_err(|error| invalid(&error.0))?;
        if table.columns.len() != schema.columns.len() {
            return Err(invalid("the number of columns differs"));
        }
        for (column, known) in table.columns.iter_mut().zip(&schema.columns) {
            // SHOW CREATE TABLE prints `?` for supplementary characters in labels, so take the labels from the known column
            // type.
            if let (DataType::Enum(labels), ColumnKind::Enum { members }) | (DataType::Set(labels), ColumnKind::Set { members }) =
                (&mut column.data_type, &known.kind)
            {
                labels.clone_from(members);
            }
            // Take nullability from the known column. `SHOW CREATE TABLE` omits the `NULL` attribute, so a nullable
            // `AUTO_INCREMENT` column would be parsed as `NOT NULL`.
            column.attributes.is_not_null = !known.is_nullable;
            if column.name != known.name || column.data_type.kind(&column.collation) != known.kind {
                return Err(invalid(&format!("column {:?} differs", known.name)));
            }
        }
        table.infer_implicit_indexes();
        Ok(table)
    }

    fn parse(cursor: &mut Cursor<'_>, schema_collation: &str) -> Result<Self> {
        cursor.expect("create table")?;
        cursor.eat("if not exists");
        cursor.skip_table_name()?;
        if cursor.is_at("( like|select") {
            return Err(cursor.unexpected());
        }
        let mut columns = Vec::new();
        let mut indexes = Vec::new();
        cursor.list(|cursor| parse_element(cursor, &mut indexes).map(|column| columns.extend(column)))?;
        let mut options = TableOptions::default();
        while !cursor.is_at_end() {
            cursor.eat(",");
            options.parse(cursor)?;
        }
        let collation = options.charset.collation(cursor.session)?;
        let collation = collation.map_or_else(|| SqlCollation::named(schema_collation), Ok)?;
        let columns = columns
            .into_iter()
            .map(|column| column.resolve(&collation, None, cursor.session));
        Ok(Self {
            columns: columns.collect::<Result<_>>()?,
            indexes,
            collation,
            engine: options.engine.unwrap_or_else(|| "InnoDB".into()),
            comment: options.comment.unwrap_or_default(),
            counter: options.counter.unwrap_or(0),
        })
    }

    /// Marks the indexes that may have been created for a foreign key. A stored definition already lists every index, so its
    /// foreign keys add none; they only suggest which indexes are implicit.
    fn infer_implicit_indexes(&mut self) {
        let foreign_keys: Vec<Index> = self.indexes.extract_if(.., |index| index.is_foreign_key).collect();
        for index in self.indexes.iter_mut().filter(|index| index.kind == IndexKind::Plain) {
            if foreign_keys.iter().any(|key| index.covers(key) && key.covers(index)) {
                index.kind = IndexKind::PossiblyImplicit;
            }
        }
    }

    /// Adds the new indexes, and applies the rules that the server applies to the table as a whole.
    pub(super) fn complete(&mut self, mut added: Vec<Index>, session: &DdlSession) -> Result<()> {
        if session.explicit_timestamps == Some(false) {
            let timestamps = self.columns.iter_mut().filter(|column| column.is_timestamp());
            timestamps
                .enumerate()
                .for_each(|(at, column)| column.add_legacy_default(at == 0));
        }
        for index in self.indexes.iter_mut().chain(&mut added) {
            index.bind(&mut self.columns)?;
        }
        add_indexes(&mut self.indexes, added)?;
        self.indexes.sort_by_key(|index| index.kind);
        Ok(())
    }

    pub(super) fn schema(&self, base: &TableSchema) -> TableSchema {
        let key = self.row_key();
        let unique_keys = self.indexes.iter().filter(|index| index.is_unique()).count();
        TableSchema {
            columns: self.columns.iter().map(ColumnDefinition::column).collect(),
            has_secondary_unique: unique_keys > usize::from(key.is_some()),
            key,
            create_sql: self.create_sql(&base.name),
            defaults: None,
            cascades: Vec::new(),
            map: None,
            ..base.clone()
        }
    }

    /// Returns the key that identifies a row. Must agree with `choose_key` in `mysql::schema::inspect`.
    fn row_key(&self) -> Option<RowKey> {
        let ordinal = |part: &KeyPart| {
            let at = self.columns.iter().position(|column| column.name == part.text)?;
            (part.is_whole_column() && self.columns[at].attributes.is_not_null).then_some(at)
        };
        let candidates = self.indexes.iter().filter(|index| index.is_unique() && !index.is_invisible);
        let usable = candidates.filter_map(|index| Some((index, index.parts.iter().map(ordinal).collect::<Option<_>>()?)));
        let (index, columns) = usable.min_by_key(|(index, _)| (index.kind, &index.name))?;
        Some(RowKey {
            index: index.name.clone(),
            columns,
        })
    }

    pub(super) fn create_sql(&self, name: &TableName) -> String {
        let columns = self.columns.iter().map(|column| column.line(&self.collation));
        let lines: Vec<String> = columns.chain(self.indexes.iter().map(Index::line)).collect();
        let has_counter = self.counter > 1 && self.columns.iter().any(|column| column.attributes.is_auto_increment);
        let counter = has_counter.then(|| format!(" AUTO_INCREMENT={}", self.counter));
        let comment = (!self.comment.is_empty()).then(|| format!(" COMMENT={}", quoted_text(&self.comment)));
        format!(
            "CREATE TABLE {} (\n{}\n) ENGINE={}{} DEFAULT CHARSET={} COLLATE={}{}",
            quoted(&name.table),
            lines.join(",\n"),
            self.engine,
            counter.unwrap_or_default(),
            self.collation.charset(),
            self.collation.name,
            comment.unwrap_or_default()
        )
    }
}

/// Parses a column, an index or a constraint. Indexes are appended to `indexes`.
pub(super) fn parse_element(cursor: &mut Cursor<'_>, indexes: &mut Vec<Index>) -> Result<Option<ColumnClause>> {
    if !Index::is_next(cursor) {
        return ColumnClause::parse(cursor, indexes).map(Some);
    }
    indexes.extend(Index::parse(cursor)?);
    Ok(None)
}
