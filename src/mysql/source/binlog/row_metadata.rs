//! Reads names, character sets, labels and the key from a table map that was written under `binlog_row_metadata = FULL`.
//!
//! Used by `lookahead`. The layout is that of `Table_map_event::Optional_metadata_field_type` in MySQL's `rows_event.h`.

use std::collections::HashMap;

use crate::core::format::charset::Charset;
use crate::core::row::image::is_set;
use crate::core::table::reshape::LoggedTable;
use crate::core::table::schema::{Column, ColumnKind};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::event::ByteCursor;
use crate::mysql::source::binlog::table_map::{TableMapEvent, is_numeric, logged_kind, metadata_bytes};

/// Numbers of the optional fields. A field of collations has a default and its exceptions; the field behind it lists them all instead.
const TEXT_COLLATIONS: usize = 2;
const NAMES: usize = 4;
const SET_LABELS: usize = 5;
const ENUM_LABELS: usize = 6;
const GEOMETRY_TYPES: usize = 7;
const KEY: usize = 8;
const PREFIX_KEY: usize = 9;
const LABEL_COLLATIONS: usize = 10;

/// The geometry types by their numbers.
const GEOMETRIES: [&str; 8] = [
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geomcollection",
];

/// The collations of a server by their numbers.
#[derive(Debug)]
pub(in crate::mysql::source) struct ServerCollations(HashMap<usize, ServerCollation>);

#[derive(Debug)]
struct ServerCollation {
    name: String,
    charset: String,
    character_bytes_max: u32,
}

impl ServerCollations {
    pub(crate) async fn read(session: &mut Session) -> Result<Self, Error> {
        let sql = "SELECT ID, COLLATION_NAME, CHARACTER_SET_NAME, MAXLEN FROM information_schema.COLLATIONS \
                   JOIN information_schema.CHARACTER_SETS USING (CHARACTER_SET_NAME)";
        let entry = |(id, name, charset, character_bytes_max)| {
            (
                id,
                ServerCollation {
                    name,
                    charset,
                    character_bytes_max,
                },
            )
        };
        Ok(Self(session.rows(sql).await?.into_iter().map(entry).collect()))
    }
}

/// Returns the table that a map describes; `None` if the map has no full metadata, or one that cannot be read.
pub(in crate::mysql::source) fn logged_table(map: &TableMapEvent<'_>, collations: &ServerCollations) -> Option<LoggedTable> {
    let mut reader = MetadataReader {
        map,
        collations,
        type_metadata: ByteCursor::new(map.metadata),
        fields: map.optional.map(|field| ByteCursor::new(field.unwrap_or_default())),
        numeric_at: 0,
        collation_at: HashMap::new(),
    };
    let columns: Vec<_> = (0..map.types.len()).map(|at| reader.column(at)).collect::<Option<_>>()?;
    // A key with prefixes has a length behind each column.
    let key: Vec<usize> = numbers(map, KEY)
        .into_iter()
        .chain(numbers(map, PREFIX_KEY).into_iter().step_by(2))
        .collect();
    let has_prefix_key = map.optional[PREFIX_KEY].is_some();
    key.iter().all(|at| *at < columns.len()).then_some(LoggedTable {
        columns,
        key,
        has_prefix_key,
    })
}

/// Reads one column after the other. Each field has entries only for the columns that it is about.
struct MetadataReader<'a> {
    map: &'a TableMapEvent<'a>,
    collations: &'a ServerCollations,
    type_metadata: ByteCursor<'a>,
    fields: [ByteCursor<'a>; 12],
    numeric_at: usize,
    /// How many collations were read of each of the two fields.
    collation_at: HashMap<usize, usize>,
}

impl<'a> MetadataReader<'a> {
    fn column(&mut self, at: usize) -> Option<(Column, String)> {
        let type_byte = self.map.types[at];
        let kind = logged_kind(type_byte, self.type_metadata.take(metadata_bytes(type_byte))?)?;
        let mut column = Column::new(std::str::from_utf8(self.string(NAMES)?).ok()?, kind);
        column.is_nullable = is_set(self.map.nullable, at);
        let collation = self.complete(&mut column.kind)?;
        self.numeric_at += usize::from(is_numeric(type_byte));
        (column.charset, column.collation) = collation.map(|known| (known.charset.clone(), known.name.clone())).unzip();
        let characters = |bytes: &u32| bytes.checked_div(collation?.character_bytes_max);
        let type_text = match &column.kind {
            ColumnKind::Char { bytes_max } => format!("char({})", characters(bytes_max)?),
            ColumnKind::VarChar { bytes_max } => format!("varchar({})", characters(bytes_max)?),
            ColumnKind::Enum { members } => format!("enum({})", quoted_labels(members)),
            ColumnKind::Set { members } => format!("set({})", quoted_labels(members)),
            ColumnKind::Geometry => (*GEOMETRIES.get(self.fields[GEOMETRY_TYPES].packed()?)?).to_owned(),
            kind => kind.to_string().trim_end_matches("(0)").to_owned(),
        };
        Some((column, type_text))
    }

    /// Adds to a kind what the optional fields say. Returns its collation, which is `Some(None)` if it has no characters.
    fn complete(&mut self, kind: &mut ColumnKind) -> Option<Option<&'a ServerCollation>> {
        use ColumnKind as K;
        let as_text = match kind {
            K::Int { unsigned, .. } => {
                *unsigned = self.map.is_unsigned(self.numeric_at)?;
                return Some(None);
            }
            K::Enum { members } => return self.labels(ENUM_LABELS, members).map(Some),
            K::Set { members } => return self.labels(SET_LABELS, members).map(Some),
            K::Binary { bytes } => K::Char { bytes_max: *bytes },
            K::VarBinary { bytes_max } => K::VarChar { bytes_max: *bytes_max },
            K::Blob { length_bytes } => K::Text {
                length_bytes: *length_bytes,
            },
            K::Vector => K::Vector,
            _ => return Some(None),
        };
        let collation = Some(self.collation(TEXT_COLLATIONS)?).filter(|collation| collation.charset != "binary");
        if collation.is_some() {
            *kind = as_text;
        }
        Some(collation)
    }

    fn labels(&mut self, field: usize, members: &mut Vec<String>) -> Option<&'a ServerCollation> {
        let collation = self.collation(LABEL_COLLATIONS)?;
        let charset = Charset::named(&collation.charset)?;
        for _ in 0..self.fields[field].packed()? {
            members.push(charset.decode(self.string(field)?).into_owned());
        }
        Some(collation)
    }

    fn collation(&mut self, field: usize) -> Option<&'a ServerCollation> {
        let at = self.collation_at.entry(field).or_default();
        let id = match numbers(self.map, field).split_first() {
            Some((default, exceptions)) => exceptions
                .chunks_exact(2)
                .find(|pair| pair[0] == *at)
                .map_or(*default, |pair| pair[1]),
            None => self.fields[field + 1].packed()?,
        };
        *at += 1;
        self.collations.0.get(&id)
    }

    fn string(&mut self, field: usize) -> Option<&'a [u8]> {
        let length = self.fields[field].packed()?;
        self.fields[field].take(length)
    }
}

/// Returns the numbers that a field consists of; none if the map lacks the field.
fn numbers(map: &TableMapEvent<'_>, field: usize) -> Vec<usize> {
    let mut cursor = ByteCursor::new(map.optional[field].unwrap_or_default());
    std::iter::from_fn(|| cursor.packed()).collect()
}

/// Returns labels as SHOW CREATE TABLE prints them.
fn quoted_labels(labels: &[String]) -> String {
    let quoted = |label: &String| format!("'{}'", label.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n"));
    Vec::from_iter(labels.iter().map(quoted)).join(",")
}
