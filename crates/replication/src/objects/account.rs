//! An account or a role with its credentials, options and privileges.

use std::collections::BTreeSet;
use std::fmt;

use data_encoding::HEXUPPER;
use itertools::Itertools;
use peer_schema::definition::ServerVersion;
use peer_schema::printable::one_line;
use serde::{Deserialize, Serialize};

use crate::objects::digest::digest;
use crate::objects::inventory::{ItemName, ItemResult};
use crate::objects::name::AccountName;
use crate::objects::privilege::{self, GrantLine, GrantObject, PrivilegeSet};
use crate::objects::token_reader::{TokenReader, string_literal};

/// The clauses that some servers print for every account, and that others do not know.
const DEFAULT_CLAUSES: [&str; 6] = [
    "REQUIRE NONE",
    "ACCOUNT UNLOCK",
    "PASSWORD EXPIRE DEFAULT",
    "PASSWORD HISTORY DEFAULT",
    "PASSWORD REUSE INTERVAL DEFAULT",
    "PASSWORD REQUIRE CURRENT DEFAULT",
];
/// The keywords of the options of `CREATE USER`. None of them can name a role or another account.
const OPTION_KEYWORDS: &str = "REQUIRE SSL X509 CIPHER ISSUER SUBJECT AND WITH MAX_QUERIES_PER_HOUR MAX_UPDATES_PER_HOUR \
    MAX_CONNECTIONS_PER_HOUR MAX_USER_CONNECTIONS MAX_STATEMENT_TIME PASSWORD EXPIRE NEVER INTERVAL DAY HISTORY REUSE CURRENT \
    OPTIONAL FAILED_LOGIN_ATTEMPTS PASSWORD_LOCK_TIME UNBOUNDED ATTRIBUTE";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Authentication {
    plugin: String,
    /// The password hash, or another argument of the plugin; may be empty.
    hash: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
enum OptionToken {
    /// A keyword or a number.
    Word(String),
    Text(String),
}

/// Everything that the statements for an account are printed from.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Definition {
    /// In MySQL, a role is a locked account instead.
    is_mariadb_role: bool,
    /// MariaDB accepts any of several methods.
    methods: Vec<Authentication>,
    options: Vec<OptionToken>,
    is_locked: bool,
    is_expired: bool,
    privileges: PrivilegeSet,
    /// Each role, and whether the account may grant it to others.
    roles: BTreeSet<(AccountName, bool)>,
    default_roles: BTreeSet<AccountName>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    name: AccountName,
    definition: Definition,
    /// Whether the privileges were reduced to those on a job's schemas.
    is_confined: bool,
    /// The privileges of all roles that the account can activate.
    pub role_privileges: PrivilegeSet,
    /// The privileges on schemas and objects that the same user name has for any host. The server may apply them too.
    pub namesake_privileges: PrivilegeSet,
    pub has_secondary_password: bool,
}

/// Omits the password hash.
impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "definition of account {}", self.name)
    }
}

impl Account {
    /// Parses the output of `SHOW CREATE USER`, which is `None` for a role of MariaDB, and of `SHOW GRANTS`. Returns `None` if
    /// either has a clause that is not supported, such as a second authentication factor.
    pub fn parse(name: AccountName, create: Option<&str>, grants: &[String], has_partial_revokes: bool) -> Option<Self> {
        let mut definition = match create {
            Some(create) => Definition::parse(create)?,
            None => Definition {
                is_mariadb_role: true,
                ..Definition::default()
            },
        };
        for line in grants {
            match GrantLine::parse(line)? {
                (_, Some(grantee)) if grantee != name.user => {}
                (GrantLine::Roles { roles, has_admin_option }, _) => definition
                    .roles
                    .extend(roles.into_iter().map(|role| (role, has_admin_option))),
                (GrantLine::DefaultRole(role), _) => drop(definition.default_roles.insert(role)),
                (line, _) => definition.privileges.add(&line, has_partial_revokes),
            }
        }
        Some(Self {
            name,
            definition,
            is_confined: false,
            role_privileges: PrivilegeSet::default(),
            namesake_privileges: PrivilegeSet::default(),
            has_secondary_password: false,
        })
    }

    pub fn name(&self) -> &AccountName {
        &self.name
    }

    pub fn item(&self) -> ItemName {
        ItemName::account(&self.name)
    }

    pub fn privileges(&self) -> &PrivilegeSet {
        &self.definition.privileges
    }

    pub fn roles(&self) -> impl Iterator<Item = &AccountName> {
        self.definition.roles.iter().map(|(role, _)| role)
    }

    pub fn plugins(&self) -> impl Iterator<Item = &str> {
        self.definition.methods.iter().map(|method| method.plugin.as_str())
    }

    pub fn is_confined(&self) -> bool {
        self.is_confined
    }

    /// Whether this is the role that every account of MariaDB holds. It exists without being created.
    pub fn is_public_role(&self) -> bool {
        self.definition.is_mariadb_role && self.name.user == "PUBLIC"
    }

    pub fn has_same_credentials(&self, other: &Self) -> bool {
        self.definition.methods == other.definition.methods
    }

    /// Whether the two differ at most in their privileges and roles.
    pub fn has_same_login(&self, other: &Self) -> bool {
        let login = |account: &Self| Definition {
            privileges: PrivilegeSet::default(),
            roles: BTreeSet::new(),
            default_roles: BTreeSet::new(),
            ..account.definition.clone()
        };
        login(self) == login(other)
    }

    /// Returns 64 hexadecimal digits that change with anything that the account's statements contain.
    pub fn digest(&self) -> String {
        digest(&self.definition)
    }

    fn effective_privileges(&self) -> PrivilegeSet {
        let mut all = self.definition.privileges.clone();
        all.union(&self.role_privileges);
        all
    }

    /// Returns the account with only its privileges on `schemas`. It has no roles, but is granted their privileges directly.
    #[must_use]
    pub(crate) fn confined_to(&self, schemas: &[String]) -> Self {
        let mut confined = self.clone();
        confined.namesake_privileges.union(&self.role_privileges);
        confined.role_privileges = PrivilegeSet::default();
        confined.definition.privileges = self.effective_privileges().confined_to(schemas);
        confined.definition.roles.clear();
        confined.is_confined = true;
        confined
    }

    /// Returns the account as it is to be on the server `to`.
    ///
    /// # Errors
    /// Says why that server has no equivalent.
    pub fn translated(&self, from: ServerVersion, to: ServerVersion) -> Result<Self, String> {
        if self.is_public_role() && !to.is_mariadb() {
            return Err("MySQL has no role that every account holds".to_owned());
        }
        let own = &self.definition;
        let roles = own
            .roles
            .iter()
            .map(|(role, is_admin)| (role.translated(from, to), *is_admin));
        let definition = Definition {
            privileges: own.privileges.for_server(to),
            roles: roles.collect(),
            default_roles: own.default_roles.iter().map(|role| role.translated(from, to)).collect(),
            ..own.clone()
        };
        Ok(Self {
            name: self.name.translated(from, to),
            definition,
            ..self.clone()
        })
    }

    /// Returns the `CREATE` statement, and the same statement without its password hashes.
    ///
    /// # Errors
    /// Names an option that is not supported.
    pub fn create_statement(&self, server: ServerVersion) -> Result<(String, String), String> {
        let name = self.name.quoted(server);
        let own = &self.definition;
        if own.is_mariadb_role {
            return Ok((format!("CREATE ROLE {name}"), format!("CREATE ROLE {name}")));
        }
        let mut options = String::new();
        let mut attributes = String::new();
        for token in &own.options {
            let printed = token.printed()?;
            // The grammar requires ATTRIBUTE to come last.
            let clause = if printed == "ATTRIBUTE" || !attributes.is_empty() {
                &mut attributes
            } else {
                &mut options
            };
            *clause += &format!(" {printed}");
        }
        let expiry = if own.is_expired { " PASSWORD EXPIRE" } else { "" };
        let lock = if own.is_locked { " ACCOUNT LOCK" } else { "" };
        let statement = |hash: fn(&[u8]) -> String| {
            let methods = own.methods.iter().map(|method| method.printed(hash)).join(" OR ");
            let identified = if methods.is_empty() { "" } else { " IDENTIFIED WITH " };
            format!("CREATE USER {name}{identified}{methods}{options}{expiry}{lock}{attributes}")
        };
        Ok((statement(hash_literal), statement(|_| "<hash>".to_owned())))
    }

    /// Returns the statements that follow `create_statement`, each with the object of its privileges.
    ///
    /// # Errors
    /// Says why a privilege cannot have the same meaning on the server.
    pub fn grant_statements(
        &self,
        server: ServerVersion,
        has_partial_revokes: bool,
    ) -> Result<Vec<(GrantObject, String)>, String> {
        let name = self.name.quoted(server);
        let own = &self.definition;
        let mut statements = own.privileges.statements(&name, has_partial_revokes)?;
        for (role, is_admin) in &own.roles {
            let option = if *is_admin { " WITH ADMIN OPTION" } else { "" };
            let sql = format!("GRANT {} TO {name}{option}", role.quoted(server));
            statements.push((GrantObject::Global, sql));
        }
        let defaults = self.roles().filter(|role| own.default_roles.contains(role));
        let defaults = defaults.map(|role| role.quoted(server)).join(", ");
        if !defaults.is_empty() {
            let sql = if server.is_mariadb() {
                format!("SET DEFAULT ROLE {defaults} FOR {name}")
            } else {
                format!("ALTER USER {name} DEFAULT ROLE {defaults}")
            };
            statements.push((GrantObject::Global, sql));
        }
        Ok(statements)
    }

    pub fn drop_statement(&self, server: ServerVersion) -> String {
        let kind = if self.definition.is_mariadb_role { "ROLE" } else { "USER" };
        format!("DROP {kind} {}", self.name.quoted(server))
    }

    /// Returns the statements that create the account, one per line and without password hashes. Those that cannot be printed are
    /// left out.
    pub fn script(&self, server: ServerVersion, has_partial_revokes: bool) -> String {
        let create = self.create_statement(server).map(|(_, shown)| shown);
        let grants = self.grant_statements(server, has_partial_revokes).unwrap_or_default();
        let statements = create.into_iter().chain(grants.into_iter().map(|(_, sql)| sql));
        statements.map(|sql| format!("{};", one_line(&sql))).join("\n")
    }

    /// Says how a new account differs from this one on a server; empty if it does not.
    pub fn remarks(&self, has_partial_revokes: bool) -> Vec<String> {
        let wildcards = self.privileges().wildcard_schemas().filter(|_| has_partial_revokes);
        let wildcards = wildcards.map(|pattern| {
            let pattern = one_line(pattern);
            format!("`{pattern}` matches only that one schema, because the target has partial_revokes = ON")
        });
        // The server applies only one row of `mysql.db`, so a later GRANT with the usual spelling would have no effect.
        let is_escaped = |object: &&GrantObject| matches!(object, GrantObject::Schema(pattern) if pattern.contains('\\'));
        let objects = self.privileges().granted().map(|privilege| &privilege.object);
        let escaped = objects
            .dedup()
            .filter(is_escaped)
            .filter(|_| self.is_confined && !has_partial_revokes);
        let spellings = escaped.map(|object| format!("write {} in GRANT and REVOKE", one_line(&object.to_string())));
        let password = "without its secondary password, which cannot be copied";
        wildcards
            .chain(spellings)
            .chain(self.has_secondary_password.then(|| password.to_owned()))
            .collect()
    }

    /// Checks that an application can use the target's account `actual` in place of this confined one. Privileges on objects for which
    /// `exists` is false are not required.
    pub fn verify_substitute(&self, actual: &Self, exists: impl Fn(&GrantObject) -> bool) -> ItemResult {
        let held = actual.effective_privileges();
        let wanted = self.privileges().granted().filter(|privilege| exists(&privilege.object));
        if let Some(lacking) = privilege::list(wanted.filter(|privilege| !held.includes(privilege))) {
            return Err(format!("on the target, it lacks {lacking}"));
        }
        self.verify_login(actual)
    }

    /// Whether the target's account `actual` is this confined one, and differs at most in its privileges. Another job may have created it
    /// for other schemas, or the source may have granted more since it was created.
    pub fn can_complete(&self, actual: &Self) -> bool {
        self.is_confined && self.has_same_credentials(actual) && self.verify_login(actual).is_ok_and(|remark| remark.is_empty())
    }

    /// Names the privileges on `schemas` that the target's account `actual` has beyond this confined one's; `None` if there are none.
    pub fn excess_of(&self, actual: &Self, schemas: &[String], server: ServerVersion) -> Option<String> {
        let held = actual.effective_privileges().confined_to(schemas).for_server(server);
        let gained = held.gained_over(self.privileges())?;
        let origin = if actual.definition.roles.is_empty() {
            ""
        } else {
            ", possibly through a role"
        };
        Some(format!("only on the target, it has {gained}{origin}"))
    }

    /// Whether the account has no role, and no privilege outside `schemas`. `all_schemas` are those of its server.
    pub fn is_limited_to(&self, schemas: &[String], all_schemas: &[String]) -> bool {
        self.definition.roles.is_empty() && self.privileges().outside(schemas, all_schemas).is_none()
    }

    /// Whether it can log in, and has a privilege on one of these schemas.
    pub fn has_access_to(&self, schemas: &[String]) -> bool {
        !self.definition.is_locked && self.effective_privileges().confined_to(schemas).granted().next().is_some()
    }

    fn verify_login(&self, actual: &Self) -> ItemResult {
        let own = &self.definition;
        let other = &actual.definition;
        let mut remarks = Vec::new();
        for role in actual.roles().filter(|role| !other.default_roles.contains(role)) {
            if own.default_roles.contains(role) {
                return Err(format!("on the target, {role} is not one of its default roles"));
            }
            remarks.push(format!("on the target, it gets the privileges of {role} only with SET ROLE"));
        }
        if other.is_locked && !own.is_locked || other.is_expired && !own.is_expired {
            return Err("on the target, it is locked or its password has expired".to_owned());
        }
        if own.is_locked && !other.is_locked {
            return Err("it is locked on the source, but not on the target".to_owned());
        }
        if !self.has_same_credentials(actual) {
            remarks.push("the password hashes differ, possibly only in their salt, so test the login on the target".to_owned());
        } else if !self.has_same_login(actual) {
            remarks.push("its options differ, as SHOW CREATE USER reveals".to_owned());
        }
        Ok(remarks.join("; "))
    }
}

impl Definition {
    fn parse(create: &str) -> Option<Self> {
        let mut reader = TokenReader::new(create);
        let mut definition = Self::default();
        reader.expect("CREATE USER")?;
        reader.account()?;
        if reader.accept("IDENTIFIED BY PASSWORD") {
            definition.methods.push(Authentication {
                plugin: "mysql_native_password".to_owned(),
                hash: reader.string()?.into_bytes(),
            });
        } else if reader.accept("IDENTIFIED WITH") || reader.accept("IDENTIFIED VIA") {
            definition.methods.push(Authentication::parse(&mut reader)?);
            while reader.accept("OR") {
                definition.methods.push(Authentication::parse(&mut reader)?);
            }
        }
        if reader.accept("DEFAULT ROLE") {
            definition.default_roles.extend(reader.account_list()?);
        }
        while !reader.is_at_end() {
            definition.parse_option(&mut reader)?;
        }
        Some(definition)
    }

    fn parse_option(&mut self, reader: &mut TokenReader<'_>) -> Option<()> {
        let with_lifetime = ["PASSWORD EXPIRE NEVER", "PASSWORD EXPIRE INTERVAL"];
        if DEFAULT_CLAUSES.iter().any(|clause| reader.accept(clause)) {
            return Some(());
        }
        if let Some(clause) = with_lifetime.iter().find(|clause| reader.accept(clause)) {
            let words = clause.split(' ').map(|word| OptionToken::Word(word.to_owned()));
            self.options.extend(words);
        } else if reader.accept("PASSWORD EXPIRE") {
            self.is_expired = true;
        } else if reader.accept("ACCOUNT LOCK") {
            self.is_locked = true;
        } else if let Some(text) = reader.string() {
            self.options.push(OptionToken::Text(text));
        } else {
            let mut word = reader.word()?;
            if reader.accept_symbol('.') {
                word += &format!(".{}", reader.word()?);
            }
            let token = OptionToken::Word(word);
            token.printed().ok()?;
            self.options.push(token);
        }
        Some(())
    }
}

impl Authentication {
    fn parse(reader: &mut TokenReader<'_>) -> Option<Self> {
        let plugin = reader.name_or_string()?;
        let hash = if !reader.accept("AS") && !reader.accept("USING") {
            Vec::new()
        } else if let Some(text) = reader.string() {
            text.into_bytes()
        } else {
            HEXUPPER.decode(reader.word()?.strip_prefix("0X")?.as_bytes()).ok()?
        };
        Some(Self { plugin, hash })
    }

    fn printed(&self, hash: fn(&[u8]) -> String) -> String {
        let plugin = string_literal(&self.plugin, true);
        if self.hash.is_empty() {
            plugin
        } else {
            format!("{plugin} AS {}", hash(&self.hash))
        }
    }
}

/// Only MySQL 8.0.17 and later accept a hash in hexadecimal, and only their hashes need it.
fn hash_literal(hash: &[u8]) -> String {
    match std::str::from_utf8(hash) {
        Ok(text) if text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') => string_literal(text, true),
        _ => format!("0x{}", HEXUPPER.encode(hash)),
    }
}

impl OptionToken {
    fn printed(&self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(string_literal(text, true)),
            Self::Word(word) if word.chars().all(|c| c.is_ascii_digit() || c == '.') => Ok(word.clone()),
            Self::Word(word) if OPTION_KEYWORDS.split_whitespace().any(|known| known == word) => Ok(word.clone()),
            Self::Word(word) => Err(format!("its option {} is not supported", one_line(word))),
        }
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::definition::Family;

    use super::*;

    const MYSQL: ServerVersion = ServerVersion::mysql(80_402);
    const MARIADB: ServerVersion = ServerVersion {
        family: Family::MariaDb,
        number: 110_802,
    };

    fn account(create: &str, grants: &[&str]) -> Option<Account> {
        let grants: Vec<String> = grants.iter().map(ToString::to_string).collect();
        Account::parse(AccountName::new("a", "%"), Some(create), &grants, false)
    }

    #[test]
    fn account_is_printed_from_its_parts_and_shown_without_its_hash() {
        let create = "CREATE USER `a`@`%` IDENTIFIED WITH 'p' AS 0x2400 DEFAULT ROLE `b`@`%` REQUIRE SSL WITH MAX_USER_CONNECTIONS 3 \
            PASSWORD EXPIRE DEFAULT ACCOUNT LOCK PASSWORD HISTORY DEFAULT ATTRIBUTE '{\"it''s\": 1}'";
        let account = account(create, &["GRANT USAGE ON *.* TO `a`@`%`", "GRANT `b`@`%` TO `a`@`%`"]).unwrap();
        assert!(account.create_statement(MYSQL).unwrap().0.contains(" AS 0x2400 "));
        assert_eq!(
            account.script(MYSQL, false),
            "CREATE USER `a`@`%` IDENTIFIED WITH 'p' AS <hash> REQUIRE SSL WITH MAX_USER_CONNECTIONS 3 ACCOUNT LOCK \
             ATTRIBUTE '{\"it''s\": 1}';\nGRANT `b`@`%` TO `a`@`%`;\nALTER USER `a`@`%` DEFAULT ROLE `b`@`%`;"
        );
    }

    #[test]
    fn statement_that_does_more_than_create_one_account_is_not_read() {
        for create in ["CREATE USER a, b", "CREATE USER a /*!99999 AS '*/, b #'*/", "DROP USER a"] {
            assert!(account(create, &[]).is_none(), "{create}");
        }
        assert!(account("CREATE USER a", &["DROP SCHEMA hr"]).is_none());
    }

    #[test]
    fn mariadb_account_is_translated_for_mysql() {
        let grants = [
            "GRANT BINLOG MONITOR ON *.* TO `a`@`%` IDENTIFIED BY PASSWORD '*12' WITH GRANT OPTION MAX_USER_CONNECTIONS 3",
            "GRANT `reader` TO `a`@`%`",
            "GRANT SELECT ON *.* TO `reader`",
            "SET DEFAULT ROLE `reader` FOR `a`@`%`",
        ];
        let account = account("CREATE USER `a`@`%` IDENTIFIED BY PASSWORD '*12'", &grants).unwrap();
        assert_eq!(
            account.translated(MARIADB, MYSQL).unwrap().script(MYSQL, false),
            "CREATE USER `a`@`%` IDENTIFIED WITH 'mysql_native_password' AS <hash>;\n\
             GRANT REPLICATION CLIENT ON *.* TO `a`@`%` WITH GRANT OPTION;\nGRANT `reader`@`%` TO `a`@`%`;\n\
             ALTER USER `a`@`%` DEFAULT ROLE `reader`@`%`;"
        );
    }
}
