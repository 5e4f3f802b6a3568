//! Privileges as `SHOW GRANTS` lists them, and the comparison of two accounts' privileges.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use itertools::Itertools;
use peer_schema::definition::ServerVersion;
use peer_schema::printable::{abbreviated_list, one_line};
use peer_schema::quote;
use serde::{Deserialize, Serialize};

use crate::objects::name::AccountName;
use crate::objects::token_reader::TokenReader;
use crate::scope::selection::SYSTEM_SCHEMAS;

pub const ALL_PRIVILEGES: &str = "ALL PRIVILEGES";
const GRANT_OPTION: &str = "GRANT OPTION";

/// The privileges that do not extend beyond a schema. The first `TABLE_PRIVILEGE_COUNT` can also be granted on a table.
pub const SCHEMA_PRIVILEGES: [&str; 18] = [
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "CREATE",
    "DROP",
    "REFERENCES",
    "INDEX",
    "ALTER",
    "CREATE VIEW",
    "SHOW VIEW",
    "TRIGGER",
    "CREATE TEMPORARY TABLES",
    "LOCK TABLES",
    "EXECUTE",
    "CREATE ROUTINE",
    "ALTER ROUTINE",
    "EVENT",
];
const TABLE_PRIVILEGE_COUNT: usize = 12;
/// An account with these global privileges can give itself all others.
const UNLIMITED: [&str; 3] = ["UPDATE", "CREATE USER", GRANT_OPTION];
/// The global privileges with which an account can neither change the server nor read password hashes.
const MONITORING: [&str; 6] = [
    "PROCESS",
    "SHOW DATABASES",
    "SHOW VIEW",
    "REPLICATION CLIENT",
    "BINLOG MONITOR",
    "SLAVE MONITOR",
];

/// What follows `ON` in a `GRANT` statement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GrantObject {
    Global,
    /// A pattern, in which `_` and `%` are wildcards and `\` escapes them.
    Schema(String),
    Table(String, String),
    Function(String, String),
    Procedure(String, String),
    Proxy(AccountName),
    /// Any other kind of object, as the server prints it. It is never granted.
    Unknown(String),
}

impl GrantObject {
    fn parse(text: &str) -> Option<Self> {
        let mut reader = TokenReader::new(text);
        let named: fn(String, String) -> Self = if reader.accept("FUNCTION") {
            Self::Function
        } else if reader.accept("PROCEDURE") {
            Self::Procedure
        } else {
            Self::Table
        };
        if text == "*.*" {
            return Some(Self::Global);
        }
        let first = reader.name_or_string()?;
        let object = if reader.accept_symbol('@') {
            Self::Proxy(AccountName::new(first, reader.name_or_string()?))
        } else {
            reader.expect_symbol('.')?;
            if reader.accept_symbol('*') {
                Self::Schema(first)
            } else {
                named(first, reader.name()?)
            }
        };
        reader.is_at_end().then_some(object)
    }

    /// Returns the schema of a table or a routine.
    pub fn parent_schema(&self) -> Option<&str> {
        match self {
            Self::Table(schema, _) | Self::Function(schema, _) | Self::Procedure(schema, _) => Some(schema),
            Self::Global | Self::Schema(_) | Self::Proxy(_) | Self::Unknown(_) => None,
        }
    }

    /// Whether a privilege on this object also applies to `other`.
    fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            _ if self == other => true,
            (Self::Global, _) => true,
            (Self::Schema(pattern), Self::Schema(other)) => {
                literal_schema(other).is_some_and(|schema| matches_schema(pattern, &schema))
            }
            (Self::Schema(pattern), _) => other.parent_schema().is_some_and(|schema| matches_schema(pattern, schema)),
            _ => false,
        }
    }
}

impl fmt::Display for GrantObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Global => f.write_str("*.*"),
            Self::Schema(pattern) => write!(f, "{}.*", quote::identifier(pattern)),
            Self::Table(schema, name) => f.write_str(&quote::qualified(schema, name)),
            Self::Function(schema, name) => write!(f, "FUNCTION {}", quote::qualified(schema, name)),
            Self::Procedure(schema, name) => write!(f, "PROCEDURE {}", quote::qualified(schema, name)),
            Self::Proxy(account) => f.write_str(&account.quoted(ServerVersion::default())),
            Self::Unknown(text) => f.write_str(text),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Privilege {
    pub object: GrantObject,
    /// In upper case. `GRANT OPTION` counts as a privilege.
    pub name: String,
    pub column: Option<String>,
}

impl Privilege {
    pub fn new(name: &str, object: GrantObject) -> Self {
        Self {
            object,
            name: name.to_owned(),
            column: None,
        }
    }

    /// Reads `SELECT` or `SELECT (a, b)`. Anything else is kept whole as a name, which is then never granted.
    fn parse(text: &str, object: &GrantObject) -> Vec<Self> {
        let with_columns = || {
            let (name, list) = text.split_at(text.find('(')?);
            let mut reader = TokenReader::new(list);
            let columns = reader.column_list().filter(|_| reader.is_at_end())?;
            let of_column = |column| Self {
                column: Some(column),
                ..Self::new(&name.trim().to_uppercase(), object.clone())
            };
            Some(columns.into_iter().map(of_column).collect())
        };
        with_columns().unwrap_or_else(|| vec![Self::new(&text.trim().to_uppercase(), object.clone())])
    }

    fn clause(&self) -> String {
        match &self.column {
            Some(column) => format!("{} ({})", self.name, quote::identifier(column)),
            None => self.name.clone(),
        }
    }

    fn is_printable(&self) -> bool {
        let is_keyword = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_' || c == ' ';
        self.name.chars().all(is_keyword) && !matches!(self.object, GrantObject::Unknown(_))
    }

    /// Returns the names of the equivalent privileges on `server`.
    fn names_on(&self, server: ServerVersion) -> Vec<&str> {
        match self.name.as_str() {
            "SET_USER_ID" if server.is_mysql_at_least(80_200) => vec!["SET_ANY_DEFINER", "ALLOW_NONEXISTENT_DEFINER"],
            "BINLOG MONITOR" | "SLAVE MONITOR" if !server.is_mariadb() => vec!["REPLICATION CLIENT"],
            "REPLICATION CLIENT" if server.is_mariadb() => vec!["BINLOG MONITOR"],
            name => vec![name],
        }
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&one_line(&format!("{} ON {}", self.clause(), self.object)))
    }
}

/// One line of `SHOW GRANTS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantLine {
    Grant(Vec<Privilege>),
    /// A partial revoke of global privileges.
    Revoke(Vec<Privilege>),
    Roles {
        roles: Vec<AccountName>,
        has_admin_option: bool,
    },
    /// MariaDB only.
    DefaultRole(AccountName),
}

impl GrantLine {
    /// Returns the line, and the user name of the grantee unless it is in single quotes, within which MySQL 5.7 escapes nothing.
    /// MariaDB also lists the grants of an account's roles.
    pub fn parse(line: &str) -> Option<(Self, Option<String>)> {
        let mut reader = TokenReader::new(line);
        if reader.accept("SET DEFAULT ROLE") {
            let role = reader.account()?;
            reader.expect("FOR")?;
            return Some((Self::DefaultRole(role), reader.name()));
        }
        let is_revoke = reader.accept("REVOKE");
        if !is_revoke {
            reader.expect("GRANT")?;
        }
        let Some(list) = reader.text_before("ON") else {
            let roles = reader.account_list().filter(|_| !is_revoke)?;
            reader.expect("TO")?;
            let has_admin_option = has_option(reader.rest(), "ADMIN");
            return Some((Self::Roles { roles, has_admin_option }, reader.name()));
        };
        let object = reader.text_before(if is_revoke { "FROM" } else { "TO" })?;
        let object = GrantObject::parse(object).unwrap_or_else(|| GrantObject::Unknown(object.to_owned()));
        // A comma in a list of columns does not end the privilege.
        let mut depth = 0;
        let names = list.split(|c| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            c == ',' && depth == 0
        });
        let names = names.chain(has_option(reader.rest(), "GRANT").then_some(GRANT_OPTION));
        let mut privileges: Vec<Privilege> = names.flat_map(|text| Privilege::parse(text, &object)).collect();
        privileges.retain(|privilege| privilege.name != "USAGE");
        let parsed = if is_revoke {
            Self::Revoke(privileges)
        } else {
            Self::Grant(privileges)
        };
        Some((parsed, reader.name()))
    }
}

/// Whether `WITH GRANT OPTION` or `WITH ADMIN OPTION` follows the account. The account's name and its password hash can contain any
/// text, and not every server escapes quotes in them, so only the text after the last quote is read.
fn has_option(grantee: &str, kind: &str) -> bool {
    let options = grantee.rsplit(['\'', '`', '"']).next().unwrap_or_default();
    let mut triples = options.split_whitespace().tuple_windows::<(_, _, _)>();
    triples.any(|words| words == ("WITH", kind, "OPTION"))
}

/// The privileges of one or more accounts. Schemas are always patterns, whatever `partial_revokes` is on the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivilegeSet {
    granted: BTreeSet<Privilege>,
    /// The exceptions to global privileges.
    revoked: BTreeSet<Privilege>,
}

impl PrivilegeSet {
    /// Adds the privileges of a line. With `partial_revokes`, the server takes the names of schemas literally.
    pub fn add(&mut self, line: &GrantLine, has_partial_revokes: bool) {
        let (privileges, set) = match line {
            GrantLine::Grant(privileges) => (privileges, &mut self.granted),
            GrantLine::Revoke(privileges) => (privileges, &mut self.revoked),
            GrantLine::Roles { .. } | GrantLine::DefaultRole(_) => return,
        };
        for mut privilege in privileges.iter().cloned() {
            if let GrantObject::Schema(name) = &mut privilege.object
                && has_partial_revokes
            {
                *name = schema_pattern(name);
            }
            set.insert(privilege);
        }
    }

    pub fn union(&mut self, other: &Self) {
        self.granted.extend(other.granted.iter().cloned());
        self.revoked.extend(other.revoked.iter().cloned());
    }

    pub fn granted(&self) -> impl Iterator<Item = &Privilege> {
        self.granted.iter()
    }

    pub fn retain(&mut self, is_kept: impl Fn(&Privilege) -> bool) {
        self.granted.retain(is_kept);
    }

    /// Lists the privileges by object, for a message.
    pub fn describe(&self) -> String {
        let by_object = self.granted.iter().chunk_by(|privilege| &privilege.object);
        let described = |(object, privileges): (&GrantObject, _)| {
            let names = Iterator::map(privileges, Privilege::clause).join(", ");
            format!("{names} on {object}")
        };
        match by_object.into_iter().map(described).join("; ") {
            text if text.is_empty() => "none".to_owned(),
            text => one_line(&text).into_owned(),
        }
    }

    /// Whether the privilege is certainly held.
    pub fn includes(&self, wanted: &Privilege) -> bool {
        let is_restricted = self.revoked.iter().any(|revoked| revoked.name == wanted.name);
        let is_part_of_all = !matches!(wanted.name.as_str(), GRANT_OPTION | "PROXY");
        let is_enough = |own: &Privilege| {
            (own.name == wanted.name || is_part_of_all && own.name == ALL_PRIVILEGES)
                && (own.column.is_none() || own.column == wanted.column)
                && own.object.includes(&wanted.object)
                && !(is_restricted && own.object == GrantObject::Global)
        };
        let has_every_part = || {
            let mut parts = SCHEMA_PRIVILEGES.iter();
            parts.all(|name| self.includes(&Privilege::new(name, wanted.object.clone())))
        };
        self.granted.iter().any(is_enough)
            || wanted.name == ALL_PRIVILEGES && matches!(wanted.object, GrantObject::Schema(_)) && has_every_part()
    }

    /// Lists the privileges that `other` is not known to have; `None` if there are none.
    pub fn gained_over(&self, other: &Self) -> Option<String> {
        let has_global = |name: &&str| other.includes(&Privilege::new(name, GrantObject::Global));
        if UNLIMITED.iter().all(has_global) {
            return None;
        }
        list(self.granted.iter().filter(|privilege| !other.includes(privilege)))
    }

    /// Lists the privileges that are not known to be confined to application data or to monitoring; `None` if there are none.
    pub fn administrative(&self) -> Option<String> {
        // These two schemas have no credentials, and monitoring tools read them.
        let is_sensitive = |system: &str, name: &str| name != "SELECT" || !["performance_schema", "sys"].contains(&system);
        let is_ordinary = |privilege: &&Privilege| {
            let mut protected = SYSTEM_SCHEMAS.iter().filter(|system| is_sensitive(system, &privilege.name));
            match (&privilege.object, privilege.object.parent_schema()) {
                (GrantObject::Global, _) => MONITORING.contains(&privilege.name.as_str()),
                (GrantObject::Schema(pattern), _) => !protected.any(|system| matches_schema(&pattern.to_lowercase(), system)),
                (_, Some(schema)) => !protected.any(|system| schema.trim_end().eq_ignore_ascii_case(system)),
                (_, None) => false,
            }
        };
        list(self.granted.iter().filter(|privilege| !is_ordinary(privilege)))
    }

    /// Returns what these privileges allow within `schemas`, as privileges on those schemas and their objects.
    #[must_use]
    pub(crate) fn confined_to(&self, schemas: &[String]) -> Self {
        let mut confined = Self::default();
        for privilege in &self.granted {
            let possible: &[&str] = match privilege.object {
                GrantObject::Global | GrantObject::Schema(_) => &SCHEMA_PRIVILEGES,
                GrantObject::Table(..) => &SCHEMA_PRIVILEGES[..TABLE_PRIVILEGE_COUNT],
                GrantObject::Function(..) | GrantObject::Procedure(..) => &["EXECUTE", "ALTER ROUTINE"],
                GrantObject::Proxy(_) | GrantObject::Unknown(_) => &[],
            };
            let is_granted = |name: &&&str| privilege.name == **name || privilege.name == ALL_PRIVILEGES;
            for (name, schema) in possible.iter().filter(is_granted).cartesian_product(schemas) {
                let on_schema = Privilege::new(name, GrantObject::Schema(schema_pattern(schema)));
                if privilege.object.parent_schema() == Some(schema) {
                    confined.granted.insert(Privilege {
                        name: (*name).to_owned(),
                        ..privilege.clone()
                    });
                } else if privilege.object.includes(&on_schema.object)
                    && !(privilege.object == GrantObject::Global && self.revoked.contains(&on_schema))
                {
                    confined.granted.insert(on_schema);
                }
            }
        }
        confined
    }

    /// Lists the privileges that extend beyond `schemas`; `None` if there are none. `all_schemas` are those of the server.
    pub fn outside(&self, schemas: &[String], all_schemas: &[String]) -> Option<String> {
        self.with_literal_schemas(all_schemas).gained_over(&self.confined_to(schemas))
    }

    /// Takes an underscore literally in each pattern that matches only the schema of that name. Few people escape underscores in a
    /// `GRANT`. `schemas` are those of the server.
    #[must_use]
    pub fn with_literal_schemas(&self, schemas: &[String]) -> Self {
        let narrow = |privilege: &Privilege| {
            let mut privilege = privilege.clone();
            if let GrantObject::Schema(pattern) = &mut privilege.object
                && !pattern.contains('%')
                && schemas
                    .iter()
                    .filter(|schema| matches_schema(pattern, schema))
                    .eq([&*pattern])
            {
                *pattern = schema_pattern(pattern);
            }
            privilege
        };
        Self {
            granted: self.granted.iter().map(narrow).collect(),
            revoked: self.revoked.clone(),
        }
    }

    /// Returns these privileges with the names that `server` has for them.
    #[must_use]
    pub fn for_server(&self, server: ServerVersion) -> Self {
        let mut granted = BTreeSet::new();
        for privilege in &self.granted {
            granted.extend(privilege.names_on(server).into_iter().map(|name| Privilege {
                name: name.to_owned(),
                ..privilege.clone()
            }));
        }
        Self {
            granted,
            revoked: self.revoked.clone(),
        }
    }

    /// Returns one statement for each object, with that object.
    ///
    /// # Errors
    /// Says why a privilege cannot have the same meaning on the server.
    pub(super) fn statements(&self, grantee: &str, has_partial_revokes: bool) -> Result<Vec<(GrantObject, String)>, String> {
        if !self.revoked.is_empty() && !has_partial_revokes {
            return Err("it has partial revokes, which need partial_revokes = ON on the target".to_owned());
        }
        let mut statements = Vec::new();
        for (verb, preposition, privileges) in [("GRANT", "TO", &self.granted), ("REVOKE", "FROM", &self.revoked)] {
            let mut by_object = BTreeMap::<&GrantObject, Vec<&Privilege>>::new();
            for privilege in privileges {
                if !privilege.is_printable() {
                    return Err(format!("its privilege {privilege} is not supported"));
                }
                by_object.entry(&privilege.object).or_default().push(privilege);
            }
            for (object, mut privileges) in by_object {
                let has_option = verb == "GRANT" && privileges.extract_if(.., |own| own.name == GRANT_OPTION).count() > 0;
                let names = match privileges.iter().map(|privilege| privilege.clause()).join(", ") {
                    names if names.is_empty() => "USAGE".to_owned(),
                    names => names,
                };
                let printed = match object {
                    GrantObject::Schema(pattern) if has_partial_revokes => GrantObject::Schema(without_wildcards(pattern)?),
                    object => object.clone(),
                };
                let option = if has_option { " WITH GRANT OPTION" } else { "" };
                let sql = format!("{verb} {names} ON {printed} {preposition} {grantee}{option}");
                statements.push((object.clone(), sql));
            }
        }
        Ok(statements)
    }

    /// Returns the patterns in which a server with `partial_revokes` takes the wildcard `_` literally.
    pub(super) fn wildcard_schemas(&self) -> impl Iterator<Item = &str> {
        let patterns = self.granted.iter().filter_map(|privilege| match &privilege.object {
            GrantObject::Schema(pattern) if literal_schema(pattern).is_none() => Some(pattern.as_str()),
            _ => None,
        });
        patterns.dedup()
    }
}

pub(super) fn list<'a>(privileges: impl Iterator<Item = &'a Privilege>) -> Option<String> {
    let texts: Vec<String> = privileges.map(ToString::to_string).collect();
    (!texts.is_empty()).then(|| abbreviated_list(&texts))
}

/// Escapes a schema name for `GRANT`, where `_` and `%` are wildcards that would also match other schemas.
pub fn schema_pattern(schema: &str) -> String {
    schema.replace('\\', "\\\\").replace('_', "\\_").replace('%', "\\%")
}

/// Returns each character of a pattern, and whether it is a wildcard.
fn pattern_characters(pattern: &str) -> Vec<(char, bool)> {
    let mut characters = pattern.chars();
    let next = || match characters.next()? {
        '\\' => Some((characters.next().unwrap_or('\\'), false)),
        character => Some((character, matches!(character, '_' | '%'))),
    };
    std::iter::from_fn(next).collect()
}

/// Returns the one schema that a pattern matches; `None` if it has a wildcard.
fn literal_schema(pattern: &str) -> Option<String> {
    let characters = pattern_characters(pattern).into_iter();
    characters
        .map(|(character, is_wildcard)| (!is_wildcard).then_some(character))
        .collect()
}

/// Returns a pattern as the name of one schema. An unescaped `_` is nearly always meant literally, but `%` never is.
fn without_wildcards(pattern: &str) -> Result<String, String> {
    let characters = pattern_characters(pattern);
    if characters.contains(&('%', true)) {
        return Err(format!(
            "it has privileges on `{}`, which is not a pattern on the target, because that has partial_revokes = ON",
            one_line(pattern)
        ));
    }
    Ok(characters.into_iter().map(|(character, _)| character).collect())
}

/// Whether the schema pattern of a grant matches a schema.
pub fn matches_schema(pattern: &str, schema: &str) -> bool {
    let name: Vec<char> = schema.chars().collect();
    // `is_matched[n]`: whether the pattern so far matches the first n characters of the name.
    let mut is_matched: Vec<bool> = (0..=name.len()).map(|length| length == 0).collect();
    for (character, is_wildcard) in pattern_characters(pattern) {
        let before = is_matched.clone();
        for length in 0..=name.len() {
            is_matched[length] = if is_wildcard && character == '%' {
                before[..=length].contains(&true)
            } else {
                length > 0 && before[length - 1] && (is_wildcard || name[length - 1] == character)
            };
        }
    }
    is_matched[name.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn privileges(grants: &[&str]) -> PrivilegeSet {
        let mut set = PrivilegeSet::default();
        for grant in grants {
            let preposition = if grant.starts_with("REVOKE") { "FROM" } else { "TO" };
            let (line, _) = GrantLine::parse(&format!("{grant} {preposition} `a`@`%`")).unwrap();
            set.add(&line, grant.starts_with("REVOKE"));
        }
        set
    }

    fn statements(set: &PrivilegeSet, has_partial_revokes: bool) -> Result<Vec<String>, String> {
        let statements = set.statements("a", has_partial_revokes)?;
        Ok(statements.into_iter().map(|(_, sql)| sql).collect())
    }

    #[test]
    fn keywords_in_names_are_ignored() {
        let has_option = |line| format!("{:?}", GrantLine::parse(line).unwrap()).contains("name: \"GRANT OPTION\"");
        assert!(has_option("GRANT SELECT ON *.* TO `p`@`h` WITH GRANT OPTION"));
        assert!(has_option(
            "GRANT SELECT ON *.* TO 'o'brien'@'h' WITH GRANT OPTION MAX_USER_CONNECTIONS 5"
        ));
        assert!(!has_option("GRANT SELECT ON *.* TO `p WITH GRANT OPTION`@`h`"));
        assert!(!has_option("GRANT SELECT ON *.* TO 'p' WITH GRANT OPTION #'@'h'"));
        assert!(!has_option("GRANT SELECT ON `a TO b WITH GRANT OPTION`.* TO `p`@`h`"));
        assert_eq!(
            statements(&privileges(&["GRANT SELECT (`x ON y`, z), INSERT ON `a TO b`.`t`"]), false).unwrap(),
            ["GRANT INSERT, SELECT (`x ON y`), SELECT (`z`) ON `a TO b`.`t` TO a"]
        );
        let (roles, grantee) = GrantLine::parse("GRANT `a ON b`@`%` TO `p`@`h`").unwrap();
        assert!(matches!(roles, GrantLine::Roles { .. }) && grantee.as_deref() == Some("p"));
        assert_eq!(GrantLine::parse("DROP SCHEMA hr"), None);
    }

    #[test]
    fn privilege_is_gained_unless_the_other_account_includes_it() {
        let mut source = vec!["GRANT ALL PRIVILEGES ON `shop`.*", "GRANT SELECT ON *.*"];
        let gained = |source: &[&str], grant| privileges(&[&format!("GRANT {grant}")]).gained_over(&privileges(source));
        for grant in ["USAGE ON *.*", "DROP ON `shop`.*", "SELECT ON `hr`.`pay`"] {
            assert_eq!(gained(&source, grant), None, "{grant}");
        }
        source.push("REVOKE SELECT ON `hr`.*");
        for grant in [
            "DROP ON `shop%`.*",
            "GRANT OPTION ON `shop`.*",
            "FUTURE_ADMIN ON *.*",
            "SELECT ON *.*",
            "SELECT ON `hr`.`pay`",
            "EXECUTE ON PACKAGE `hr`.`p`",
        ] {
            assert_eq!(gained(&source, grant).as_deref(), Some(grant));
        }
        let root = ["GRANT ALL PRIVILEGES, GRANT OPTION ON *.*"];
        assert_eq!(gained(&root, "PROXY ON ``@``"), None);
    }

    #[test]
    fn wildcard_includes_its_escaped_form_but_not_the_reverse() {
        let pattern = privileges(&["GRANT SELECT ON `my_shop`.*"]);
        let exact = privileges(&[r"GRANT SELECT ON `my\_shop`.*"]);
        assert_eq!(exact.gained_over(&pattern), None);
        assert!(pattern.gained_over(&exact).is_some());
    }

    #[test]
    fn grant_keeps_its_meaning_when_only_one_server_has_partial_revokes() {
        let mut literal = PrivilegeSet::default();
        literal.add(&GrantLine::parse("GRANT SELECT ON `my%`.* TO a").unwrap().0, true);
        assert_eq!(statements(&literal, false).unwrap(), [r"GRANT SELECT ON `my\%`.* TO a"]);
        assert_eq!(statements(&literal, true).unwrap(), ["GRANT SELECT ON `my%`.* TO a"]);
        assert!(statements(&privileges(&["GRANT SELECT ON `my%`.*"]), true).is_err());
        assert!(statements(&privileges(&["GRANT SELECT ON *.*", "REVOKE SELECT ON `hr`.*"]), false).is_err());
    }

    #[test]
    fn only_application_and_monitoring_privileges_are_ordinary() {
        for grant in ["PROCESS ON *.*", "ALL PRIVILEGES ON `shop%`.*", "SELECT ON `sys`.*"] {
            assert_eq!(privileges(&[&format!("GRANT {grant}")]).administrative(), None, "{grant}");
        }
        for grant in [
            "SELECT ON *.*",
            "SET_USER_ID ON *.*",
            "UPDATE ON `m_s%`.*",
            "SELECT ON `MySQL`.`user`",
            "PROXY ON `root`@`localhost`",
        ] {
            assert!(privileges(&[&format!("GRANT {grant}")]).administrative().is_some(), "{grant}");
        }
    }

    #[test]
    fn confined_privileges_stay_within_their_schemas() {
        let all = privileges(&[
            "GRANT SELECT, DELETE, FILE, GRANT OPTION ON *.*",
            "REVOKE DELETE ON `my_shop`.*",
            "GRANT INSERT ON `my%`.*",
            "GRANT UPDATE ON `hr`.*",
            "GRANT ALL PRIVILEGES ON PROCEDURE `my_shop`.`p`",
        ]);
        assert_eq!(
            statements(&all.confined_to(&["my_shop".to_owned()]), false).unwrap(),
            [
                r"GRANT INSERT, SELECT ON `my\_shop`.* TO a",
                "GRANT ALTER ROUTINE, EXECUTE ON PROCEDURE `my_shop`.`p` TO a"
            ]
        );
    }

    #[test]
    fn text_that_is_not_a_privilege_is_never_printed() {
        let mut set = PrivilegeSet::default();
        set.granted.insert(Privilege::new("ALL ON *.* TO b #", GrantObject::Global));
        assert!(statements(&set, false).is_err());
    }

    #[test]
    fn underscore_is_literal_only_if_no_other_schema_matches() {
        let pattern = privileges(&["GRANT SELECT ON `my_db`.*"]);
        let literal = privileges(&["GRANT SELECT ON `my\\_db`.*"]);
        assert_eq!(pattern.with_literal_schemas(&["my_db".into(), "other".into()]), literal);
        assert_eq!(pattern.with_literal_schemas(&["my_db".into(), "my2db".into()]), pattern);
    }
}
