//! A view, routine, trigger or event with its context. Only its body is text from the server. The header, which decides what is
//! created, as whom and in which state, is printed from typed parts.

use itertools::Itertools;
use peer_schema::definition::{ServerVersion, SqlCollation};
use peer_schema::quote;
use peer_schema::sql::token::{Escapes, SqlToken, spanned};
use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::objects::digest::digest;
use crate::objects::inventory::ItemName;
use crate::objects::name::{AccountName, ObjectKind, ServerObject};
use crate::objects::token_reader::{TokenReader, string_literal};

/// The SQL modes that MySQL 8.0 removed, and that have no effect on a stored program.
const REMOVED_MODES: [&str; 4] = [
    "NO_AUTO_CREATE_USER",
    "NO_FIELD_OPTIONS",
    "NO_KEY_OPTIONS",
    "NO_TABLE_OPTIONS",
];
/// Modes that only stand for others, which the server also lists. The exception is `ORACLE` in MariaDB, which changes the language.
const COMBINATION_MODES: [&str; 7] = ["DB2", "MAXDB", "MSSQL", "MYSQL323", "MYSQL40", "ORACLE", "POSTGRESQL"];

/// The settings under which a program was created. The server restores them whenever it runs the program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramContext {
    /// Comma-separated; empty for a view.
    pub sql_mode: String,
    pub collation_connection: String,
    /// The schema's default collation at that time, which variables and parameters have. `None` for a view.
    pub database_collation: Option<String>,
    /// `None` except for an event.
    pub time_zone: Option<String>,
}

impl ProgramContext {
    fn modes(&self) -> impl Iterator<Item = &str> {
        self.sql_mode.split(',').filter(|mode| !mode.is_empty())
    }

    fn translated(&self, from: ServerVersion, to: ServerVersion) -> Result<Self, String> {
        if from.is_mariadb() && !to.is_mariadb() && self.modes().contains(&"ORACLE") {
            return Err("it was created with sql_mode = ORACLE, which has no equivalent in MySQL".to_owned());
        }
        let has_old_modes = !to.is_mysql_at_least(80_000);
        let is_kept = |mode: &&str| {
            (has_old_modes || !REMOVED_MODES.contains(mode))
                && (has_old_modes && from.family == to.family || !COMBINATION_MODES.contains(mode))
        };
        Ok(Self {
            sql_mode: self.modes().filter(is_kept).join(","),
            collation_connection: collation_on(&self.collation_connection, to),
            database_collation: self.database_collation.as_deref().map(|name| collation_on(name, to)),
            time_zone: self.time_zone.clone(),
        })
    }

    /// Whether a program that was created with this context has kept it. The server adds the modes that a mode stands for.
    pub fn is_kept_by(&self, actual: &Self) -> bool {
        let same_modes = Self {
            sql_mode: self.sql_mode.clone(),
            ..actual.clone()
        };
        *self == same_modes && self.modes().all(|mode| actual.modes().contains(&mode))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[strum(serialize_all = "UPPERCASE")]
enum ViewAlgorithm {
    Undefined,
    Merge,
    Temptable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[strum(serialize_all = "UPPERCASE")]
enum TriggerTiming {
    Before,
    After,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[strum(serialize_all = "UPPERCASE")]
enum TriggerEvent {
    Insert,
    Update,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
enum IntervalUnit {
    Year,
    Quarter,
    Month,
    Week,
    Day,
    Hour,
    Minute,
    Second,
    YearMonth,
    DayHour,
    DayMinute,
    DaySecond,
    HourMinute,
    HourSecond,
    MinuteSecond,
}

/// Times are in the event's time zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Schedule {
    At(String),
    Every {
        quantity: String,
        unit: IntervalUnit,
        starts: Option<String>,
        ends: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Header {
    View {
        algorithm: ViewAlgorithm,
        is_invoker: bool,
        columns: Vec<String>,
    },
    /// The body begins after the opening parenthesis of the parameter list.
    Routine {
        is_aggregate: bool,
    },
    Trigger {
        timing: TriggerTiming,
        event: TriggerEvent,
    },
    Event {
        schedule: Schedule,
        is_preserved: bool,
        comment: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    object: ServerObject,
    definer: AccountName,
    header: Header,
    body: String,
    context: ProgramContext,
    /// Whether this is an event that is enabled. `create_statement` never enables it.
    is_enabled: bool,
    /// Whether this is an event that was read from a replica, which shows every event as disabled whatever its state on the primary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_state_unknown: bool,
    /// Whether this is a function that is neither deterministic nor read-only. A server with a binary log accepts it only with
    /// `log_bin_trust_function_creators`.
    pub is_unsafe_for_binlog: bool,
    /// False for `SQL SECURITY INVOKER`, and for an event that is disabled.
    pub runs_as_definer: bool,
    /// Whether this is a view whose tables, columns or functions no longer exist.
    pub is_invalid: bool,
    /// The digests of the programs from which `peer` has created this one.
    pub copied_from: Vec<String>,
}

/// One line of the file in which `peer rejoin` saves programs.
#[derive(Serialize)]
pub struct SavedProgram<'a> {
    #[serde(flatten)]
    item: ItemName,
    #[serde(flatten)]
    context: &'a ProgramContext,
    /// Whether this is an event that was enabled. `statement` creates it disabled.
    was_enabled: bool,
    statement: String,
}

impl Program {
    /// Parses the output of `SHOW CREATE` on `server`.
    ///
    /// # Errors
    /// Says why the program cannot be copied.
    pub fn parse(object: ServerObject, statement: &str, context: &ProgramContext, server: ServerVersion) -> Result<Self, String> {
        if has_converted_literal(statement) {
            return Err("it has a binary or non-UTF-8 literal, which the server does not show exactly".to_owned());
        }
        let context = context.translated(server, server)?;
        Self::parse_header(object, statement, context).ok_or_else(|| "its header has a form that is not supported".to_owned())
    }

    fn parse_header(object: ServerObject, statement: &str, context: ProgramContext) -> Option<Self> {
        let reader = &mut TokenReader::new(statement);
        reader.expect("CREATE")?;
        reader.accept("OR REPLACE");
        let mut algorithm = ViewAlgorithm::Undefined;
        if reader.accept("ALGORITHM") {
            reader.expect_symbol('=')?;
            algorithm = keyword(reader)?;
        }
        reader.expect("DEFINER")?;
        reader.expect_symbol('=')?;
        let definer = reader.account()?;
        let is_invoker = !reader.accept("SQL SECURITY DEFINER") && reader.accept("SQL SECURITY INVOKER");
        let is_aggregate = reader.accept("AGGREGATE");
        reader.expect(&object.kind.to_string())?;
        reader.accept("IF NOT EXISTS");
        reader.qualified_name()?;
        let mut is_enabled = Some(false);
        let header = match object.kind {
            ObjectKind::User => return None,
            ObjectKind::View => {
                let columns = reader.column_list()?;
                reader.expect("AS")?;
                Header::View {
                    algorithm,
                    is_invoker,
                    columns,
                }
            }
            ObjectKind::Function | ObjectKind::Procedure => {
                reader.expect_symbol('(')?;
                Header::Routine { is_aggregate }
            }
            ObjectKind::Trigger => parse_trigger(reader)?,
            ObjectKind::Event => parse_event(reader, &mut is_enabled)?,
        };
        Some(Self {
            object,
            definer,
            header,
            body: reader.rest().to_owned(),
            context,
            is_enabled: is_enabled == Some(true),
            is_state_unknown: is_enabled.is_none(),
            is_unsafe_for_binlog: false,
            runs_as_definer: true,
            is_invalid: false,
            copied_from: Vec::new(),
        })
    }

    pub fn object(&self) -> &ServerObject {
        &self.object
    }

    pub fn item(&self) -> ItemName {
        ItemName::from(&self.object)
    }

    pub fn definer(&self) -> &AccountName {
        &self.definer
    }

    pub fn context(&self) -> &ProgramContext {
        &self.context
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns the `SELECT` of a view, without its `CHECK OPTION`; `None` for another kind of program.
    pub fn view_query(&self) -> Option<&str> {
        let options = [" WITH CASCADED CHECK OPTION", " WITH LOCAL CHECK OPTION"];
        let query = options.iter().find_map(|option| self.body.strip_suffix(option));
        (self.object.kind == ObjectKind::View).then(|| query.unwrap_or(&self.body))
    }

    pub fn is_invoker_view(&self) -> bool {
        matches!(self.header, Header::View { is_invoker: true, .. })
    }

    /// Whether both are triggers that fire for the same changes, in the order in which they were created.
    pub fn fires_with(&self, other: &Self) -> bool {
        self.object.table.is_some() && self.object.table == other.object.table && self.header == other.header
    }

    /// Whether this is a view that may refer to another view or function.
    pub fn may_use(&self, other: &Self) -> bool {
        self.object.kind == ObjectKind::View
            && matches!(other.object.kind, ObjectKind::View | ObjectKind::Function)
            && self.object != other.object
            && self
                .body
                .to_lowercase()
                .contains(&quote::identifier(&other.object.name.to_lowercase()))
    }

    /// Whether this is a view that has a call of a function with the name of `function`.
    pub fn calls(&self, function: &Self) -> bool {
        let call = format!("{}(", quote::identifier(&function.object.name));
        self.view_query().is_some_and(|query| query.contains(&call))
    }

    /// Returns what an operator needs to create the program again. It is not a script, because the `mysql` client splits some bodies
    /// differently than the server, and would run their author's commands.
    pub fn saved(&self, server: ServerVersion) -> SavedProgram<'_> {
        SavedProgram {
            item: self.item(),
            context: &self.context,
            was_enabled: self.is_enabled,
            statement: self.create_statement(server, false).unwrap_or_default(),
        }
    }

    /// Returns 64 hexadecimal digits that change with the definer, the header, the body and the context, but neither with an event's
    /// state nor with a mode that has no effect.
    pub fn digest(&self) -> String {
        let table = self.object.table.as_ref().map(|name| &name.table);
        let context = ProgramContext {
            sql_mode: self.context.modes().filter(|mode| !REMOVED_MODES.contains(mode)).join(","),
            ..self.context.clone()
        };
        digest(&(&self.definer, table, &self.header, &self.body, context))
    }

    #[must_use]
    pub fn with_definer(&self, definer: &AccountName) -> Self {
        Self {
            definer: definer.clone(),
            ..self.clone()
        }
    }

    /// Returns the program as it is to be on the server `to`. Each collation that the server lacks is replaced with its nearest
    /// equivalent, as in table definitions.
    ///
    /// # Errors
    /// Says why the program would behave differently there.
    pub fn translated(&self, from: ServerVersion, to: ServerVersion) -> Result<Self, String> {
        let mut body = self.body.clone();
        for pair in spanned(&self.body, Escapes::Strings).windows(2).rev() {
            if let [(keyword, _), (SqlToken::Word(name), span)] = pair
                && keyword.is_word("COLLATE")
                && from != to
            {
                body.replace_range(span.clone(), &collation_on(name, to));
            }
        }
        Ok(Self {
            definer: self.definer.translated(from, to),
            body,
            context: self.context.translated(from, to)?,
            ..self.clone()
        })
    }

    /// Returns the program in a schema of another name.
    ///
    /// # Errors
    /// The body may use the old name as a qualifier. String literals are searched too, because they may contain dynamic SQL.
    pub fn moved_to(mut self, schema: &str) -> Result<Self, String> {
        let old = &self.object.scope;
        let qualifier = Regex::new(&format!(r#"(?i)(?:\A|[^\w$]){}[`"]?\s*(?:\.|/\*)"#, regex::escape(old)));
        if qualifier.map_or(true, |qualifier| qualifier.is_match(&self.body)) {
            return Err(format!(
                "its definition refers to the schema `{old}`, which has a different name on the target"
            ));
        }
        schema.clone_into(&mut self.object.scope);
        if let Some(table) = &mut self.object.table {
            schema.clone_into(&mut table.schema);
        }
        Ok(self)
    }

    /// Returns the statement that creates the program in the default schema, under the program's context. The caller must make sure
    /// that the body does not begin a second statement.
    ///
    /// # Errors
    /// The header is that of another kind of object, which only a hostile peer would send.
    pub fn create_statement(&self, server: ServerVersion, replaces_view: bool) -> Result<String, String> {
        let definer = format!("DEFINER={}", self.definer.quoted(server));
        let name = quote::identifier(&self.object.name);
        let body = &self.body;
        Ok(match (&self.header, self.object.kind, &self.object.table) {
            (
                Header::View {
                    algorithm,
                    is_invoker,
                    columns,
                },
                ObjectKind::View,
                None,
            ) => {
                let replace = if replaces_view { "OR REPLACE " } else { "" };
                let security = if *is_invoker { "INVOKER" } else { "DEFINER" };
                let columns = match columns.iter().map(|column| quote::identifier(column)).join(",") {
                    list if list.is_empty() => list,
                    list => format!(" ({list})"),
                };
                format!("CREATE {replace}ALGORITHM={algorithm} {definer} SQL SECURITY {security} VIEW {name}{columns} AS {body}")
            }
            (Header::Routine { is_aggregate }, ObjectKind::Function, None) => {
                let aggregate = if *is_aggregate { "AGGREGATE " } else { "" };
                format!("CREATE {definer} {aggregate}FUNCTION {name}({body}")
            }
            (Header::Routine { .. }, ObjectKind::Procedure, None) => format!("CREATE {definer} PROCEDURE {name}({body}"),
            (Header::Trigger { timing, event }, ObjectKind::Trigger, Some(table)) => {
                let table = quote::identifier(&table.table);
                format!("CREATE {definer} TRIGGER {name} {timing} {event} ON {table} FOR EACH ROW {body}")
            }
            (
                Header::Event {
                    schedule,
                    is_preserved,
                    comment,
                },
                ObjectKind::Event,
                None,
            ) => {
                let has_escapes = !self.context.modes().contains(&"NO_BACKSLASH_ESCAPES");
                let schedule = schedule.printed(has_escapes);
                let completion = if *is_preserved { "PRESERVE" } else { "NOT PRESERVE" };
                let comment = clause("COMMENT", comment.as_deref(), has_escapes);
                format!(
                    "CREATE {definer} EVENT {name} ON SCHEDULE {schedule} ON COMPLETION {completion} DISABLE{comment} DO {body}"
                )
            }
            _ => return Err("its definition is that of another kind of object".to_owned()),
        })
    }
}

impl Schedule {
    fn printed(&self, has_escapes: bool) -> String {
        match self {
            Self::At(time) => format!("AT {}", string_literal(time, has_escapes)),
            Self::Every {
                quantity,
                unit,
                starts,
                ends,
            } => format!(
                "EVERY {} {unit}{}{}",
                string_literal(quantity, has_escapes),
                clause("STARTS", starts.as_deref(), has_escapes),
                clause("ENDS", ends.as_deref(), has_escapes)
            ),
        }
    }
}

fn clause(keyword: &str, value: Option<&str>, has_escapes: bool) -> String {
    value.map_or_else(String::new, |value| {
        format!(" {keyword} {}", string_literal(value, has_escapes))
    })
}

fn keyword<T: std::str::FromStr>(reader: &mut TokenReader<'_>) -> Option<T> {
    reader.word()?.parse().ok()
}

/// MySQL 5.7 and MariaDB keep the header as its author wrote it.
fn parse_trigger(reader: &mut TokenReader<'_>) -> Option<Header> {
    let timing = keyword(reader)?;
    let event = keyword(reader)?;
    reader.expect("ON")?;
    reader.qualified_name()?;
    reader.expect("FOR EACH ROW")?;
    if reader.accept("FOLLOWS") || reader.accept("PRECEDES") {
        reader.name_or_string()?;
    }
    Some(Header::Trigger { timing, event })
}

/// `is_enabled` becomes `None` for an event on a replica.
fn parse_event(reader: &mut TokenReader<'_>, is_enabled: &mut Option<bool>) -> Option<Header> {
    let optional_string = |reader: &mut TokenReader<'_>, keyword| reader.expect(keyword).and_then(|()| reader.string());
    reader.expect("ON SCHEDULE")?;
    let schedule = if reader.accept("AT") {
        Schedule::At(reader.string()?)
    } else {
        reader.expect("EVERY")?;
        Schedule::Every {
            quantity: reader.name_or_string()?,
            unit: keyword(reader)?,
            starts: optional_string(reader, "STARTS"),
            ends: optional_string(reader, "ENDS"),
        }
    };
    reader.expect("ON COMPLETION")?;
    let is_preserved = !reader.accept("NOT");
    reader.expect("PRESERVE")?;
    let states = [
        ("ENABLE", Some(true)),
        ("DISABLE ON SLAVE", None),
        ("DISABLE ON REPLICA", None),
        ("DISABLE", Some(false)),
    ];
    (_, *is_enabled) = states.into_iter().find(|(words, _)| reader.accept(words))?;
    let comment = optional_string(reader, "COMMENT");
    reader.expect("DO")?;
    Some(Header::Event {
        schedule,
        is_preserved,
        comment,
    })
}

fn collation_on(name: &str, server: ServerVersion) -> String {
    SqlCollation::named(name).map_or_else(|_| name.to_owned(), |own| own.nearest_on(server).to_string())
}

/// Whether the statement has a non-ASCII literal with an introducer such as `_latin1`. The server converts the whole definition to
/// UTF-8, which changes the bytes of that literal.
fn has_converted_literal(statement: &str) -> bool {
    let tokens = spanned(statement, Escapes::Strings);
    tokens.windows(2).any(|pair| match pair {
        [(SqlToken::Word(introducer), _), (SqlToken::Text, span)] => {
            introducer.starts_with('_') && !introducer.starts_with("_utf8") && !statement[span.clone()].is_ascii()
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use peer_schema::definition::Family;
    use peer_schema::sql::name::TableName;

    use super::*;

    const MYSQL: ServerVersion = ServerVersion::mysql(80_402);
    const MARIADB: ServerVersion = ServerVersion {
        family: Family::MariaDb,
        number: 110_802,
    };

    fn parse(kind: ObjectKind, statement: &str) -> Result<Program, String> {
        let object = ServerObject {
            kind,
            scope: "shop".into(),
            name: "p".into(),
            table: (kind == ObjectKind::Trigger).then(|| TableName::new("shop", "t")),
        };
        Program::parse(object, statement, &ProgramContext::default(), MYSQL)
    }

    fn reprinted(kind: ObjectKind, statement: &str) -> String {
        parse(kind, statement).unwrap().create_statement(MYSQL, false).unwrap()
    }

    #[test]
    fn event_is_created_disabled_however_the_source_prints_it() {
        let statement = "CREATE DEFINER=`a`@`%` EVENT `p` ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 00:00:00' \
            ON COMPLETION PRESERVE  /* */ ENABLE COMMENT 'it''s' DO DO 1";
        assert!(parse(ObjectKind::Event, statement).unwrap().is_enabled());
        assert_eq!(
            reprinted(ObjectKind::Event, statement),
            "CREATE DEFINER=`a`@`%` EVENT `p` ON SCHEDULE EVERY '1' DAY STARTS '2037-01-01 00:00:00' \
             ON COMPLETION PRESERVE DISABLE COMMENT 'it''s' DO DO 1"
        );
    }

    #[test]
    fn header_names_only_the_listed_object() {
        assert_eq!(
            reprinted(ObjectKind::Procedure, "CREATE DEFINER=\"a\"@\"h\" PROCEDURE `hr` .`q`() DO 1"),
            "CREATE DEFINER=`a`@`h` PROCEDURE `p`() DO 1"
        );
        assert_eq!(
            reprinted(
                ObjectKind::Trigger,
                "CREATE DEFINER=`a`@`%` trigger shop.p before insert on mysql.user for each row follows x set new.v = 1"
            ),
            "CREATE DEFINER=`a`@`%` TRIGGER `p` BEFORE INSERT ON `t` FOR EACH ROW set new.v = 1"
        );
        for other in ["DROP SCHEMA hr", "CREATE DEFINER=`a`@`%` EVENT `p` ON SCHEDULE"] {
            assert!(parse(ObjectKind::Procedure, other).is_err(), "{other}");
        }
    }

    #[test]
    fn underscore_inside_a_string_is_not_an_introducer() {
        assert!(!has_converted_literal("select (`a` = '_price') AS `é`, 'é'"));
        assert!(has_converted_literal("select _latin1'é'"));
    }

    #[test]
    fn oracle_mode_is_kept_only_where_it_means_the_same() {
        let context = ProgramContext {
            sql_mode: "PIPES_AS_CONCAT,ORACLE,NO_AUTO_CREATE_USER".into(),
            ..ProgramContext::default()
        };
        let modes = |from, to| context.translated(from, to).map(|translated| translated.sql_mode);
        assert_eq!(modes(MARIADB, MARIADB), Ok(context.sql_mode.clone()));
        assert!(modes(MARIADB, MYSQL).is_err());
        let old = ServerVersion::mysql(50_744);
        assert_eq!(modes(old, MYSQL).unwrap(), "PIPES_AS_CONCAT");
        assert_eq!(modes(old, MARIADB).unwrap(), "PIPES_AS_CONCAT,NO_AUTO_CREATE_USER");
    }
}
