//! Debezium's schema change topic, which publishes each DDL statement together with the resulting table definition.
//!
//! Definitions come from the typed table definition that results from the statement (`peer_schema::definition`).

use std::collections::BTreeMap;

use data_encoding::HEXUPPER;
use peer_replication::job::kafka::topic::sanitized;
use peer_replication::job::kafka::{DebeziumSpec, DebeziumVersion, RecordSpec};
use peer_replication::stream::DdlKind;
use peer_schema::sql::name::{TableName, quoted};
use peer_schema::sql::token::{Escapes, tokens};
use peer_schema::table::{Column, TargetTable};

use crate::format::column::members;
use crate::format::debezium::connect_schema::ConnectSchema;
use crate::format::debezium::control_topic::ControlTopic;
use crate::format::debezium::field::length;
use crate::format::debezium::source_block::{EventSubject, SourceBlock};
use crate::format::declaration::{ColumnDeclaration, DeclaredDefault, declared_columns, default_charset};
use crate::format::error::FormatError;
use crate::format::jdbc_type::JdbcType;
use crate::format::json_writer::JsonWriter;
use crate::format::record::{ChunkPosition, Record, RecordSource, SchemaEvent};
use crate::format::table::{RecordTable, own_key_names};
use crate::format::topic_list::TopicList;

#[derive(Debug)]
pub(super) struct SchemaChangeTopic {
    topic: ControlTopic,
    source_block: SourceBlock,
    spec: DebeziumSpec,
}

struct Statement<'a> {
    sql: String,
    database: &'a str,
    /// The `source.table`. `None` if the statement is about a whole database.
    table: Option<String>,
    /// The type of change, the table's name, and its new definition (`None` if it was dropped). The whole field is `None` if the
    /// statement does not create, alter or drop a table, as with `CREATE INDEX` or `TRUNCATE`.
    change: Option<(&'static str, &'a TableName, Option<&'a TargetTable>)>,
}

impl SchemaChangeTopic {
    pub(crate) fn new(spec: &RecordSpec, topics: &mut TopicList) -> Result<Self, FormatError> {
        let topic = topics.add(sanitized(&spec.topic_prefix), "the schema changes", true)?;
        let key = ("io.debezium.connector.mysql.SchemaChangeKey", "databaseName");
        let source_block = SourceBlock::new(spec);
        Ok(Self {
            topic: ControlTopic::new(spec, topic, key, value_schema(&source_block)),
            source_block,
            spec: spec.debezium.clone(),
        })
    }

    /// Returns the records that drop and create the copied tables.
    pub(crate) fn copy_begins(&self, copied: &[&RecordTable], all: &[RecordTable], source: &RecordSource<'_>) -> Vec<Record> {
        let record = |statement: &Statement<'_>| self.record(statement, Some(ChunkPosition::default()), source);
        Statement::for_copy(copied, all).iter().map(record).collect()
    }

    /// Returns the records of a statement in the binlog.
    pub(crate) fn schema_change(&self, event: &SchemaEvent<'_>, source: &RecordSource<'_>) -> Vec<Record> {
        if event.kind == DdlKind::Truncate && self.spec.compat != DebeziumVersion::V2_5 {
            return Vec::new();
        }
        Statement::from_event(event)
            .iter()
            .map(|statement| self.record(statement, None, source))
            .collect()
    }

    fn record(&self, statement: &Statement<'_>, place: Option<ChunkPosition>, source: &RecordSource<'_>) -> Record {
        let subject = EventSubject {
            database: statement.database,
            table: statement.table.as_deref(),
            place,
        };
        let change = statement.change.map(|(kind, name, table)| {
            let [schema, name] = [&name.schema, &name.table].map(|name| name.replace('"', "\"\""));
            JsonWriter::object(|json| {
                json.member("type", kind).member("id", format!("\"{schema}\".\"{name}\""));
                json.member("table", table.map(|table| self.table(table)));
            })
        });
        self.topic.record(statement.database, |json| {
            self.source_block
                .write(subject, source, source.gtid.map(ToString::to_string), json);
            json.member("ts_ms", source.now_us / 1000)
                .member("databaseName", statement.database)
                .null_member("schemaName")
                .member("ddl", &statement.sql);
            json.name("tableChanges").array(change);
        })
    }

    fn table(&self, table: &TargetTable) -> JsonWriter {
        let comment = table.definition.options.comment();
        let columns = declared_columns(table).zip(1..);
        let columns = columns.map(|((column, declared), position)| self.column(column, &declared, position));
        JsonWriter::object(|json| {
            json.member("defaultCharsetName", default_charset(table));
            json.name("primaryKeyColumnNames").array(own_key_names(table));
            json.name("columns").array(columns);
            json.member("comment", comment.as_ref().filter(|_| self.spec.comments));
        })
    }

    fn column(&self, column: &Column, declared: &ColumnDeclaration, position: usize) -> JsonWriter {
        let is_latest = self.spec.compat == DebeziumVersion::V3_7;
        let jdbc_type = match JdbcType::of(&column.kind) {
            JdbcType::TinyInt if !is_latest => JdbcType::SmallInt,
            other => other,
        };
        let is_automatic = declared.is_auto_increment || (declared.has_on_update && is_latest);
        let literal = |label: &String| format!("'{}'", label.replace('\\', "\\\\").replace('\'', "''"));
        JsonWriter::object(|json| {
            json.member("name", &column.name)
                .member("jdbcType", jdbc_type as i32)
                .null_member("nativeType")
                .member("typeName", &declared.type_name)
                .member("typeExpression", &declared.type_name)
                .member("charsetName", &column.charset)
                .member("length", length(&column.kind, declared))
                .member("scale", declared.scale)
                .member("position", position)
                .member("optional", column.is_nullable)
                .member("autoIncremented", is_automatic)
                .member("generated", is_automatic)
                .member("comment", declared.comment.as_ref().filter(|_| self.spec.comments))
                .member("defaultValueExpression", declared.default.as_ref().map(default_expression));
            match members(&column.kind) {
                Some(labels) => json.name("enumValues").array(labels.iter().map(literal)),
                None => json.null_member("enumValues"),
            };
        })
    }
}

impl<'a> Statement<'a> {
    fn for_copy(copied: &[&'a RecordTable], all: &[RecordTable]) -> Vec<Self> {
        let by_name: BTreeMap<_, _> = copied.iter().map(|table| (table.name(), table.schema())).collect();
        let mut statements: Vec<_> = by_name.keys().map(|name| Self::drop_table(name, true)).collect();
        let tables: Vec<_> = by_name.values().copied().collect();
        for tables in tables.chunk_by(|a, b| a.name.schema == b.name.schema) {
            let database = &tables[0].name.schema;
            let mut siblings = all.iter().map(RecordTable::name).filter(|name| name.schema == *database);
            // Drop the database only if all its tables are being copied. Otherwise, a consumer that executes these statements
            // would lose the other tables.
            if siblings.all(|name| by_name.contains_key(name)) {
                let recreate = [
                    format!("DROP DATABASE IF EXISTS {}", quoted(database)),
                    create_database(tables[0]),
                ];
                statements.extend(recreate.map(|sql| Self::for_database(sql, database)));
            }
            statements.push(Self::for_database(format!("USE {}", quoted(database)), database));
            let create = |table: &&'a TargetTable| {
                Self::for_table(&table.definition.show(&table.name), "CREATE", &table.name, Some(table))
            };
            statements.extend(tables.iter().map(create));
        }
        statements
    }

    fn from_event(event: &SchemaEvent<'a>) -> Vec<Self> {
        let names: Vec<_> = event.named_tables().map(|(name, ..)| name.table.as_str()).collect();
        let database = event.named_tables().next().map_or(event.database, |(name, ..)| &name.schema);
        let without_change = |table| {
            vec![Self {
                table,
                ..Self::for_database(event.sql.to_owned(), database)
            }]
        };
        match event.kind {
            DdlKind::DropDatabase => return without_change(None),
            DdlKind::CreateIndex | DdlKind::DropIndex => return without_change(Some(String::new())),
            kind if kind == DdlKind::Truncate || names.is_empty() => return without_change(Some(names.join(","))),
            _ => {}
        }
        let if_exists = tokens(event.sql, Escapes::Strings)
            .iter()
            .any(|token| token.is_word("EXISTS"));
        let statements = event.named_tables().map(|(name, before, after)| match (before, after) {
            (_, None) => Self::drop_table(name, if_exists),
            (None, _) => Self::for_table(event.sql, "CREATE", name, after),
            _ => Self::for_table(event.sql, "ALTER", name, after),
        });
        statements
            .map(|statement| Self {
                table: Some(names.join(",")),
                ..statement
            })
            .collect()
    }

    fn for_database(sql: String, database: &'a str) -> Self {
        Self {
            sql,
            database,
            table: None,
            change: None,
        }
    }

    fn for_table(sql: &str, kind: &'static str, name: &'a TableName, after: Option<&'a TargetTable>) -> Self {
        Self {
            sql: sql.to_owned(),
            database: &name.schema,
            table: Some(name.table.clone()),
            change: Some((kind, name, after)),
        }
    }

    fn drop_table(name: &'a TableName, if_exists: bool) -> Self {
        let condition = if if_exists { "IF EXISTS " } else { "" };
        let sql = format!("DROP TABLE {condition}{}", name.quoted());
        Self::for_table(&sql, "DROP", name, None)
    }
}

fn create_database(table: &TargetTable) -> String {
    let options = table.schema_collation.as_ref().map(|collation| {
        let charset = collation.split('_').next().unwrap_or_default();
        format!(" CHARSET {charset} COLLATE {collation}")
    });
    format!(
        "CREATE DATABASE {}{}",
        quoted(&table.name.schema),
        options.unwrap_or_default()
    )
}

fn default_expression(default: &DeclaredDefault) -> String {
    match default {
        DeclaredDefault::Text(text) => text.replace('\0', "\\0"),
        DeclaredDefault::Bytes(bytes) => format!("0x{}", HEXUPPER.encode(bytes)),
        DeclaredDefault::CurrentTimestamp => "1970-01-01 00:00:00".into(),
    }
}

fn value_schema(source_block: &SourceBlock) -> ConnectSchema {
    let strings = ConnectSchema::array(ConnectSchema::new("string")).optional();
    let column = ConnectSchema::logical("struct", "io.debezium.connector.schema.Column")
        .required_fields("string", &["name"])
        .required_fields("int32", &["jdbcType"])
        .optional_fields("int32", &["nativeType"])
        .required_fields("string", &["typeName"])
        .optional_fields("string", &["typeExpression", "charsetName"])
        .optional_fields("int32", &["length", "scale"])
        .required_fields("int32", &["position"])
        .optional_fields("boolean", &["optional", "autoIncremented", "generated"])
        .optional_fields("string", &["comment", "defaultValueExpression"])
        .field("enumValues", strings.clone());
    let table = ConnectSchema::logical("struct", "io.debezium.connector.schema.Table")
        .optional_fields("string", &["defaultCharsetName"])
        .field("primaryKeyColumnNames", strings)
        .field("columns", ConnectSchema::array(column))
        .optional_fields("string", &["comment"]);
    let change = ConnectSchema::logical("struct", "io.debezium.connector.schema.Change")
        .required_fields("string", &["type", "id"])
        .field("table", table.optional());
    ConnectSchema::logical("struct", "io.debezium.connector.mysql.SchemaChangeValue")
        .field("source", source_block.schema())
        .required_fields("int64", &["ts_ms"])
        .optional_fields("string", &["databaseName", "schemaName", "ddl"])
        .field("tableChanges", ConnectSchema::array(change))
}
