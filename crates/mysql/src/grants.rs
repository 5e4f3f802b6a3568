//! Determines an account's privileges from `SHOW GRANTS`.
//!
//! Used by preflight. It reads global, schema (including patterns) and table grants, including those of active roles, and
//! subtracts partial revokes. Grants on columns and routines count only in `of_definer`.

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_replication::check::schema_pattern;
use peer_replication::cutover::{AccountPrivileges, GLOBAL};
use peer_replication::diagnostic::Action;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::sql::token::{Escapes, spanned, tokens};

use crate::error::Error;
use crate::flavor::Flavor;
use crate::session::Session;

/// One line of SHOW GRANTS about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    is_revoked: bool,
    /// In upper case.
    privileges: Vec<String>,
    /// The object as the server prints it: `` *.* ``, `` `s`.* ``, `` `s`.`t` ``.
    object: String,
}

/// The grants of the session's account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    account: String,
    lines: Vec<Line>,
    flavor: Flavor,
}

impl Grants {
    /// Reads the grants of the session's account.
    pub async fn read(session: &mut Session) -> Result<Self, Error> {
        let flavor = session.flavor();
        let roles = if flavor.has_dynamic_privileges() {
            "CURRENT_ROLE()"
        } else {
            "''"
        };
        let sql = format!("SELECT {roles}, CURRENT_USER()");
        let who = session.first::<(String, String)>(sql).await?;
        let (roles, account) = who.unwrap_or_default();
        let with = if roles.is_empty() || roles == "NONE" {
            String::new()
        } else {
            format!(" USING {roles}")
        };
        let sql = format!("SHOW GRANTS FOR CURRENT_USER(){with}");
        let lines = session.rows::<String>(sql).await?;
        Ok(Self {
            flavor,
            ..Self::new(&account, lines.iter().map(String::as_str))
        })
    }

    fn new<'a>(account: &str, lines: impl IntoIterator<Item = &'a str>) -> Self {
        let quoted = |part: &str| format!("'{}'", part.replace('\'', "''"));
        let account = match account.rsplit_once('@') {
            Some((user, host)) => format!("{}@{}", quoted(user), quoted(host)),
            None => quoted(account),
        };
        Self {
            account,
            lines: lines.into_iter().filter_map(parse).collect(),
            flavor: Flavor::default(),
        }
    }

    pub(crate) fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// The account as GRANT names it, `'user'@'host'`.
    pub(crate) fn account(&self) -> &str {
        &self.account
    }

    /// Whether a privilege, named as in MySQL 8.0, is granted globally or not needed on this server.
    pub fn has_global(&self, privilege: &str) -> bool {
        let own_name = self.flavor.privilege(privilege);
        own_name.is_none_or(|privilege| self.grants(privilege, |object| object == "*.*"))
    }

    /// Returns this server's name for a MySQL 8.0 privilege.
    pub(crate) fn name_of<'a>(&self, privilege: &'a str) -> &'a str {
        self.flavor.privilege(privilege).unwrap_or(privilege)
    }

    /// Whether the account has this administrative privilege, or SUPER, which includes it.
    pub(crate) fn has_or_super(&self, privilege: &str) -> bool {
        self.has_global(privilege) || self.flavor.has_dynamic_privileges() && self.has_global("SUPER")
    }

    /// Whether the privilege is granted on the whole schema.
    pub fn has(&self, privilege: &str, schema: &str) -> bool {
        let revoked = format!("{}.*", quote::identifier(schema));
        let is_revoked = self
            .lines
            .iter()
            .any(|line| line.is_revoked && line.object == revoked && line.names(privilege));
        if self.has_global(privilege) && !is_revoked {
            return true;
        }
        self.schema_entry(schema)
            .is_some_and(|entry| self.grants(privilege, |object| object == entry))
    }

    /// Returns the `ON` target that a `GRANT` for this whole schema must use, so that the new privilege is added to the account's
    /// existing grant entry.
    pub(crate) fn scope(&self, schema: &str) -> String {
        let exact = || format!("{}.*", quote::identifier(&schema_pattern(schema)));
        self.schema_entry(schema).map_or_else(exact, str::to_owned)
    }

    /// Returns the schema-level grant that applies to this schema. If several patterns match, the server uses only the most
    /// specific one and ignores the privileges of the others.
    fn schema_entry(&self, schema: &str) -> Option<&str> {
        let granted = self.lines.iter().filter(|line| !line.is_revoked);
        let entries = granted
            .map(|line| line.object.as_str())
            .filter(|object| is_schema(object, schema));
        entries.max_by_key(|entry| specificity(entry))
    }

    pub(crate) fn has_on_table(&self, privilege: &str, table: &TableName) -> bool {
        let name = quote::table(table);
        self.has(privilege, &table.schema) || self.grants(privilege, |object| object == name)
    }

    /// Whether the account has any table-level grant in this schema.
    pub(crate) fn has_any_on_tables(&self, schema: &str) -> bool {
        let of_schema = format!("{}.`", quote::identifier(schema));
        self.lines
            .iter()
            .any(|line| !line.is_revoked && line.object.starts_with(&of_schema))
    }

    /// Whether the privilege is granted on a scope in GRANT syntax: `*.*` or `` `pattern`.* ``.
    pub(crate) fn has_scope(&self, privilege: &str, scope: &str) -> bool {
        let pattern = schema_pattern_of(scope);
        // Build a sample schema name from the pattern. Only a grant pattern that is at least as broad can match this name.
        let sample = pattern.map(|pattern| pattern.replace("``", "`").replace('%', "\u{1}").replace('\\', ""));
        sample.map_or_else(|| self.has_global(privilege), |schema| self.has(privilege, &schema))
    }

    /// Returns `GRANT` statements for `privileges`, one for each schema in which the account lacks any of them on any of
    /// `tables`. Returns `None` if nothing is missing.
    pub(crate) fn missing_grants(&self, privileges: &[&str], tables: &[TableName]) -> Option<Action> {
        let lacks = |table: &&TableName| privileges.iter().any(|privilege| !self.has_on_table(privilege, table));
        let schemas: BTreeSet<&str> = tables.iter().filter(lacks).map(|table| table.schema.as_str()).collect();
        let grant = |schema: &&str| {
            let privileges = privileges.join(", ");
            let scope = self.scope(schema);
            format!("GRANT {privileges} ON {scope} TO {}", self.account)
        };
        (!schemas.is_empty()).then(|| schemas.iter().map(grant).map(Action::sql).collect())
    }

    fn grants(&self, privilege: &str, is_on: impl Fn(&str) -> bool) -> bool {
        self.lines
            .iter()
            .any(|line| !line.is_revoked && line.names(privilege) && is_on(&line.object))
    }
}

/// Reads the privileges with which the stored programs of `definer`, given as `user@host`, can run. An account that does not exist
/// has none. The session's account needs `SELECT` on the `mysql` schema.
pub(crate) async fn of_definer(session: &mut Session, definer: &str) -> Result<AccountPrivileges, Error> {
    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, ""));
    let user = quote::text(user);
    let host = format!("LOWER({})", quote::text(host));
    let flavor = session.flavor();
    // Every account has the privileges of MariaDB's role PUBLIC. It also has the schema and object privileges of its own and the
    // anonymous user name at any host pattern that matches.
    let is_holder = format!("(user, LOWER(host)) IN (({user}, {host}), ('PUBLIC', ''))");
    // A host is a pattern, a network such as 10.0.0.0/255.0.0.0 or 10.0.0.0/8, or empty for any host.
    let suffix = "SUBSTRING_INDEX(host, '/', -1)";
    let mask = format!("IF({suffix} LIKE '%.%', INET_ATON({suffix}), ~0 << (32 - {suffix}))");
    let is_in_network =
        format!("host LIKE '%/%' AND (INET_ATON({host}) ^ INET_ATON(SUBSTRING_INDEX(host, '/', 1))) & {mask} = 0");
    let matches_host = format!("({host} LIKE LOWER(host) OR host = '' OR {is_in_network})");
    let sql = format!(
        "SELECT DISTINCT role_user, role_host, {is_holder} FROM ({}) held \
         WHERE {is_holder} OR user IN ({user}, '') AND {matches_host} AND (user, host) = (role_user, role_host)",
        flavor.held_roles()
    );
    of_accounts(session, &sql).await
}

/// Reads the privileges of the accounts that `sql` selects as user, host, and whether their global privileges count.
pub(crate) async fn of_accounts(session: &mut Session, sql: &str) -> Result<AccountPrivileges, Error> {
    session.execute("SET SESSION sql_mode = ''").await?;
    let mut privileges = AccountPrivileges::default();
    for (user, host, is_holder) in session.rows::<(String, String, bool)>(sql).await? {
        let sql = format!("SHOW GRANTS FOR {}", session.flavor().grantee(&user, &host));
        let lines = session.rows::<String>(sql).await?;
        let lines = lines.iter().filter_map(|line| parse(line));
        for line in lines.filter(|line| is_holder || line.object != GLOBAL) {
            for privilege in &line.privileges {
                if line.is_revoked {
                    privileges.restrict(privilege);
                } else {
                    privileges.grant(privilege, &line.object);
                }
            }
        }
    }
    Ok(privileges)
}

/// Returns the privileges that a `GRANT` statement names, without their lists of columns.
pub(crate) fn privileges_in(statement: &str) -> Vec<String> {
    let privileges = parse(statement).into_iter().flat_map(|line| line.privileges);
    privileges
        .filter_map(|privilege| Some(privilege.split(" (").next()?.to_owned()))
        .collect()
}

impl Line {
    fn names(&self, privilege: &str) -> bool {
        self.privileges
            .iter()
            .any(|known| known == privilege || known == "ALL PRIVILEGES")
    }
}

/// How specific the server considers a pattern: the position of its first wildcard, or the maximum if it has none (`get_sort` in
/// `sql_auth_cache.cc`).
fn specificity(pattern: &str) -> usize {
    let mut characters = pattern.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => drop(characters.next()),
            '%' | '_' => return at,
            _ => {}
        }
    }
    usize::MAX
}

/// Returns the schema pattern of a grant on a whole schema, without the enclosing backticks.
fn schema_pattern_of(object: &str) -> Option<&str> {
    object.strip_prefix('`')?.strip_suffix("`.*")
}

/// Whether the object is this whole schema, or a pattern that matches it.
fn is_schema(object: &str, schema: &str) -> bool {
    let pattern = schema_pattern_of(object);
    pattern.is_some_and(|pattern| {
        let pattern: Vec<char> = pattern.replace("``", "`").chars().collect();
        let name: Vec<char> = schema.chars().collect();
        matches(&pattern, &name)
    })
}

/// `_` matches one character, `%` any number, and `\` escapes them. Names have at most 64 characters.
fn matches(pattern: &[char], name: &[char]) -> bool {
    match pattern {
        [] => name.is_empty(),
        ['%', rest @ ..] => (0..=name.len()).any(|at| matches(rest, &name[at..])),
        ['\\', exact, rest @ ..] => name.first() == Some(exact) && matches(rest, &name[1..]),
        ['_', rest @ ..] => !name.is_empty() && matches(rest, &name[1..]),
        [exact, rest @ ..] => name.first() == Some(exact) && matches(rest, &name[1..]),
    }
}

/// Parses `GRANT a, b ON x TO …` or `REVOKE a ON x FROM …`. Returns `None` for role grants.
fn parse(line: &str) -> Option<Line> {
    let mut tokens = spanned(line, Escapes::SingleQuoted).into_iter();
    let (verb, verb_span) = tokens.next()?;
    let is_revoked = verb.is_word("REVOKE");
    if !is_revoked && !verb.is_word("GRANT") {
        return None;
    }
    let (_, on) = tokens.find(|(token, _)| token.is_word("ON"))?;
    let (_, to) = tokens.find(|(token, _)| token.is_word(if is_revoked { "FROM" } else { "TO" }))?;
    // A comma in a list of columns does not end the privilege.
    let mut depth = 0;
    let privileges = line[verb_span.end..on.start].split(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == ',' && depth == 0
    });
    let grant_option = has_grant_option(&line[to.end..]).then_some("GRANT OPTION");
    Some(Line {
        is_revoked,
        privileges: privileges
            .chain(grant_option)
            .map(|privilege| privilege.trim().to_uppercase())
            .collect(),
        object: line[on.end..to.start].trim().to_owned(),
    })
}

/// Whether the clause `WITH GRANT OPTION` follows the account. The account's name and its password hash can contain any text, and
/// not every server escapes quotes in them, so only the text after the last quote is read.
fn has_grant_option(grantee: &str) -> bool {
    let options = grantee.rsplit(['\'', '`', '"']).next().unwrap_or_default();
    tokens(options, Escapes::Nowhere)
        .iter()
        .tuple_windows()
        .any(|(with, grant, option)| with.is_word("WITH") && grant.is_word("GRANT") && option.is_word("OPTION"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_global_from_schema_grants() {
        let grants = Grants::new(
            "peer@%",
            [
                "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO `peer`@`%`",
                "GRANT SELECT, INSERT ON `my\\_shop`.* TO `peer`@`%`",
                "GRANT `reader`@`%` TO `peer`@`%`",
            ],
        );
        assert!(grants.has_global("REPLICATION SLAVE") && grants.has("INSERT", "my_shop"));
        assert!(!grants.has_global("SELECT") && !grants.has("INSERT", "other") && !grants.has("INSERT", "myxshop"));
        assert_eq!(grants.account(), "'peer'@'%'");
    }

    #[test]
    fn pattern_and_table_grants_have_correct_scope() {
        let grants = Grants::new(
            "p@h",
            ["GRANT SELECT ON `shop%`.* TO `p`@`h`", "GRANT INSERT ON `a`.`t` TO `p`@`h`"],
        );
        let table = |table: &str| TableName::new("a", table);
        assert!(grants.has("SELECT", "shop_eu") && grants.has("SELECT", "shop") && !grants.has("SELECT", "sho"));
        assert!(grants.has_on_table("INSERT", &table("t")) && !grants.has_on_table("INSERT", &table("u")));
        assert!(grants.has_any_on_tables("a") && !grants.has_any_on_tables("shop"));
    }

    #[test]
    fn most_specific_pattern_wins() {
        let lines = [
            "GRANT SELECT ON `my\\_shop`.* TO `p`@`h`",
            "GRANT TRIGGER ON `my_shop`.* TO `p`@`h`",
        ];
        let grants = Grants::new("p@h", lines);
        assert!(grants.has("SELECT", "my_shop") && !grants.has("TRIGGER", "my_shop"));
        assert_eq!(grants.scope("my_shop"), "`my\\_shop`.*");
        assert_eq!(Grants::new("p@h", [lines[1]]).scope("my_shop"), "`my_shop`.*");
        assert_eq!(Grants::default().scope("my_shop"), "`my\\_shop`.*");
    }

    #[test]
    fn keywords_in_names_are_ignored() {
        let has_option = |line| parse(line).unwrap().privileges.contains(&"GRANT OPTION".to_owned());
        assert!(has_option("GRANT SELECT ON *.* TO `p`@`h` WITH GRANT OPTION"));
        assert!(has_option(
            "GRANT SELECT ON *.* TO 'o'brien'@'h' WITH GRANT OPTION MAX_USER_CONNECTIONS 5"
        ));
        assert!(!has_option("GRANT SELECT ON *.* TO `p WITH GRANT OPTION`@`h`"));
        assert!(!has_option("GRANT SELECT ON *.* TO 'p' WITH GRANT OPTION #'@'h'"));
        assert!(!has_option("GRANT SELECT ON `a TO b WITH GRANT OPTION`.* TO `p`@`h`"));

        let line = parse("GRANT SELECT (`x ON y`), INSERT ON `a TO b`.`t` TO `p`@`h`").unwrap();
        assert_eq!(line.privileges, ["SELECT (`X ON Y`)", "INSERT"]);
        assert_eq!(line.object, "`a TO b`.`t`");
        assert_eq!(parse("GRANT `a ON b`@`%` TO `p`@`h`"), None);
    }

    #[test]
    fn partial_revoke_overrides_global_grant() {
        let grants = Grants::new(
            "p@h",
            [
                "GRANT SELECT, INSERT ON *.* TO `p`@`h`",
                "REVOKE INSERT ON `pay`.* FROM `p`@`h`",
            ],
        );
        assert!(grants.has("SELECT", "pay") && !grants.has("INSERT", "pay") && grants.has("INSERT", "shop"));
    }
}
