//! Determines an account's privileges from `SHOW GRANTS`.
//!
//! It reads global, schema (including patterns) and table grants, including those of active roles, and subtracts partial revokes.
//! Grants on columns and routines do not count.

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_replication::diagnostic::Action;
use peer_replication::objects::{
    ALL_PRIVILEGES, GrantLine, GrantObject, ObjectNeed, Privilege, PrivilegeLevel, matches_schema, schema_pattern,
};
use peer_replication::scope::{META_SCHEMA_DEFAULT, ProtectedSchemas};
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::flavor::Flavor;
use crate::session::Session;

/// The grants of the session's account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    account: String,
    granted: Vec<Privilege>,
    revoked: Vec<Privilege>,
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
        let mut grants = Self {
            account,
            ..Self::default()
        };
        for (line, _) in lines.into_iter().filter_map(GrantLine::parse) {
            match line {
                GrantLine::Grant(privileges) => grants.granted.extend(privileges),
                GrantLine::Revoke(privileges) => grants.revoked.extend(privileges),
                GrantLine::Roles { .. } | GrantLine::DefaultRole(_) => {}
            }
        }
        grants
    }

    /// The account as GRANT names it, `'user'@'host'`.
    pub(crate) fn account(&self) -> &str {
        &self.account
    }

    /// Whether a privilege, named as in MySQL 8.0, is granted globally or not needed on this server.
    pub fn has_global(&self, privilege: &str) -> bool {
        let own_name = self.flavor.privilege(privilege);
        own_name.is_none_or(|privilege| names(&self.granted, privilege, &GrantObject::Global))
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
        let is_revoked = names(&self.revoked, privilege, &GrantObject::Schema(schema.to_owned()));
        if self.has_global(privilege) && !is_revoked {
            return true;
        }
        self.schema_entry(schema)
            .is_some_and(|entry| names(&self.granted, privilege, &entry))
    }

    /// Returns the `ON` target that a `GRANT` for this whole schema must use, so that the new privilege is added to the account's
    /// existing grant entry.
    pub(crate) fn scope(&self, schema: &str) -> String {
        let exact = || GrantObject::Schema(schema_pattern(schema));
        self.schema_entry(schema).unwrap_or_else(exact).to_string()
    }

    /// Returns the schema-level grant that applies to this schema. If several patterns match, the server uses only the most
    /// specific one and ignores the privileges of the others.
    fn schema_entry(&self, schema: &str) -> Option<GrantObject> {
        let patterns = self.granted.iter().filter_map(|privilege| match &privilege.object {
            GrantObject::Schema(pattern) if matches_schema(pattern, schema) => Some(pattern),
            _ => None,
        });
        let pattern = patterns.max_by_key(|pattern| specificity(pattern));
        pattern.cloned().map(GrantObject::Schema)
    }

    pub(crate) fn has_on_table(&self, privilege: &str, table: &TableName) -> bool {
        let object = GrantObject::Table(table.schema.clone(), table.table.clone());
        self.has(privilege, &table.schema) || names(&self.granted, privilege, &object)
    }

    /// Returns the user schemas in which the account may select from some table, as a secret lists them.
    pub fn readable_schemas(&self) -> Vec<String> {
        let name = |object: &GrantObject| match object {
            GrantObject::Global => Some("*".to_owned()),
            GrantObject::Schema(pattern) => Some(match pattern.split_once('%') {
                Some((prefix, _)) => format!("{}*", prefix.replace('\\', "")),
                None => pattern.replace('\\', ""),
            }),
            GrantObject::Table(schema, _) => Some(schema.clone()),
            _ => None,
        };
        let is_user_schema = |name: &String| !ProtectedSchemas::for_job(META_SCHEMA_DEFAULT).contains(name);
        self.selectable().filter_map(name).filter(is_user_schema).unique().collect()
    }

    /// Whether the account may have lost `SELECT` on some table since it had the grants `earlier`.
    pub(crate) fn may_select_less_than(&self, earlier: &Self) -> bool {
        let now: BTreeSet<&GrantObject> = self.selectable().collect();
        earlier.selectable().any(|object| !now.contains(object)) || self.revoked.iter().any(|own| !earlier.revoked.contains(own))
    }

    fn selectable(&self) -> impl Iterator<Item = &GrantObject> {
        let is_select = |own: &&Privilege| own.column.is_none() && (own.name == "SELECT" || own.name == ALL_PRIVILEGES);
        self.granted.iter().filter(is_select).map(|own| &own.object)
    }

    /// Whether the account has any table-level grant in this schema.
    pub(crate) fn has_any_on_tables(&self, schema: &str) -> bool {
        let is_on_table = |privilege: &Privilege| matches!(&privilege.object, GrantObject::Table(own, _) if own == schema);
        self.granted.iter().any(is_on_table)
    }

    /// Returns the privileges that the account lacks for these needs in a schema, each with what it must be granted on.
    pub(crate) fn missing_for(&self, needs: impl IntoIterator<Item = ObjectNeed>, schema: &str) -> Vec<(&'static str, String)> {
        let mut missing = Vec::new();
        for need in needs {
            let (privileges, level) = need.privileges(self.flavor.server().into());
            for privilege in privileges {
                let (is_held, scope) = match level {
                    PrivilegeLevel::Schema => (self.has(privilege, schema), self.scope(schema)),
                    PrivilegeLevel::Global => (self.has_global(privilege), "*.*".to_owned()),
                    PrivilegeLevel::GrantTables => (self.has(privilege, "mysql"), self.scope("mysql")),
                    PrivilegeLevel::RoutineTable => (
                        self.has_on_table(privilege, &TableName::new("mysql", "proc")),
                        "`mysql`.`proc`".to_owned(),
                    ),
                };
                if !(is_held || need == ObjectNeed::ReadRoutines && self.has_global("SELECT")) {
                    missing.push((privilege, scope));
                }
            }
        }
        missing
    }

    /// Like `missing_for`, as a list for a message; `None` if nothing is missing.
    pub(crate) fn lacking(&self, needs: impl IntoIterator<Item = ObjectNeed>, schema: &str) -> Option<String> {
        let missing = self.missing_for(needs, schema).into_iter().unique();
        let list = missing.map(|(privilege, scope)| format!("{privilege} ON {scope}")).join(", ");
        (!list.is_empty()).then_some(list)
    }

    /// Whether the account can name another ordinary account as a definer.
    pub(crate) fn may_name_definers(&self) -> bool {
        let (privileges, _) = ObjectNeed::NameDefiners.privileges(self.flavor.server().into());
        self.has_or_super(privileges[0])
    }

    /// Returns the schemas from which a global privilege is revoked.
    pub(crate) fn revoked_schemas(&self) -> impl Iterator<Item = &str> {
        self.revoked.iter().filter_map(|privilege| match &privilege.object {
            GrantObject::Schema(schema) => Some(schema.as_str()),
            _ => None,
        })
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
}

fn names(privileges: &[Privilege], name: &str, object: &GrantObject) -> bool {
    let is_named = |own: &&Privilege| own.column.is_none() && (own.name == name || own.name == ALL_PRIVILEGES);
    privileges.iter().filter(is_named).any(|own| own.object == *object)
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
    fn lists_readable_schemas_and_notices_their_loss() {
        let lines = [
            "GRANT SELECT ON `my\\_shop`.* TO `p`@`h`",
            "GRANT ALL PRIVILEGES ON `tenant\\_%`.* TO `p`@`h`",
            "GRANT SELECT ON `crm`.`leads` TO `p`@`h`",
            "GRANT SELECT ON `peer\\_meta`.* TO `p`@`h`",
            "GRANT TRIGGER ON `hr`.* TO `p`@`h`",
        ];
        let all = Grants::new("p@h", lines);
        assert_eq!(all.readable_schemas(), ["my_shop", "tenant_*", "crm"]);
        let fewer = Grants::new("p@h", lines[1..].iter().copied());
        assert!(fewer.may_select_less_than(&all) && !all.may_select_less_than(&fewer));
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
