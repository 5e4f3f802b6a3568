//! Copies accounts and roles with all their grants, for `peer copy --users`. An existing account is compared, but never changed.

use std::fmt;

use peer_replication::cutover::{ItemKind, ItemName, ItemResult};
use peer_replication::scope::META_SCHEMA_DEFAULT;
use peer_schema::printable::one_line;
use peer_schema::quote;
use peer_schema::sql::token::{Escapes, SqlToken, spanned};
use peer_schema::stable_hash::hex256;

use crate::error::Error;
use crate::flavor::Flavor;
use crate::grants;
use crate::objects::copied;
use crate::session::{CALL_TIMEOUT, Session};

/// The users that servers, their packages and hosting services create for themselves, in addition to `mysql.*`.
const BUILT_IN_USERS: [&str; 5] = ["root", "mariadb.sys", "mysql", "debian-sys-maint", "rdsadmin"];
const READ_SETTINGS: &str = "SET SESSION sql_mode = '' /*!80017 , print_identified_with_as_hex = ON */";
/// Clauses that MySQL 8.0 prints for every account, and that other servers do not know.
const DEFAULT_CLAUSES: [&str; 3] = [
    " PASSWORD HISTORY DEFAULT",
    " PASSWORD REUSE INTERVAL DEFAULT",
    " PASSWORD REQUIRE CURRENT DEFAULT",
];

/// The errors of CREATE USER whose messages are known not to quote the statement: a missing privilege, an existing account, a
/// malformed hash, and a missing role.
const PRINTABLE_ERRORS: [u16; 4] = [1227, 1396, 1827, 3162];

/// All accounts and roles of the source, except the built-in ones and the account that runs the copy on the target.
pub struct SourceAccounts {
    scripts: Vec<AccountScript>,
    /// The account that runs the copy on the target.
    own: String,
    target: Flavor,
}

impl SourceAccounts {
    /// # Errors
    /// The source's account lacks `SELECT` on the `mysql` schema, or the server prints something other than one account.
    pub async fn read(source: &mut Session, target: &mut Session) -> Result<Self, Error> {
        let mut accounts = Self {
            scripts: Vec::new(),
            own: target.first("SELECT CURRENT_USER()").await?.unwrap_or_default(),
            target: target.flavor(),
        };
        accounts.scripts = accounts.read_scripts(source).await?;
        Ok(accounts)
    }

    pub fn scripts(&self) -> &[AccountScript] {
        &self.scripts
    }

    pub async fn has_changed(&self, source: &mut Session) -> Result<bool, Error> {
        Ok(self.read_scripts(source).await? != self.scripts)
    }

    async fn read_scripts(&self, source: &mut Session) -> Result<Vec<AccountScript>, Error> {
        source.execute(READ_SETTINGS).await?;
        let mut scripts = Vec::new();
        let sql = "SELECT user, host FROM mysql.user WHERE user NOT LIKE 'mysql.%' ORDER BY 1, 2";
        for (user, host) in source.rows::<(String, String)>(sql).await? {
            if !BUILT_IN_USERS.contains(&user.as_str()) && format!("{user}@{host}") != self.own {
                scripts.push(AccountScript::read(source, user, host, self.target).await?);
            }
        }
        Ok(scripts)
    }
}

/// The statements that create an account or a role on the target. It has no `Debug`, because it holds a password hash.
#[derive(Clone, PartialEq, Eq)]
pub struct AccountScript {
    user: String,
    /// Empty for a role of MariaDB.
    host: String,
    is_mariadb_role: bool,
    create: String,
    /// `create` without its password hashes.
    shown: String,
    credentials: Credentials,
    grants: Vec<String>,
}

#[derive(Clone, Default, PartialEq, Eq)]
struct Credentials {
    plugin: String,
    hash: Vec<u8>,
    has_second_password: bool,
}

/// Everything that is executed, except for the password hashes.
impl fmt::Display for AccountScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{};", one_line(&self.shown))?;
        self.grants.iter().try_for_each(|grant| write!(f, "\n{};", one_line(grant)))
    }
}

impl AccountScript {
    async fn read(source: &mut Session, user: String, host: String, target: Flavor) -> Result<Self, Error> {
        let flavor = source.flavor();
        let grantee = flavor.grantee(&user, &host);
        let is_mariadb_role = flavor.server().is_mariadb() && host.is_empty();
        let create = if is_mariadb_role {
            format!("CREATE ROLE {grantee}")
        } else {
            let create: Option<String> = source.first(format!("SHOW CREATE USER {grantee}")).await?;
            translated(create.unwrap_or_default(), target)
        };
        let Some(shown) = without_hashes(&create) else {
            return Err(source.unexpected("another statement", format!("the definition of {grantee}")));
        };
        let lines = source.rows::<String>(format!("SHOW GRANTS FOR {grantee}")).await?;
        let grants = lines.iter().filter_map(|line| grant_for(line, &user, &grantee));
        Ok(Self {
            credentials: credentials(source, &user, &host).await?.unwrap_or_default(),
            grants: grants.map(|grant| translated_grant(grant, &grantee, target)).collect(),
            user,
            host,
            is_mariadb_role,
            create,
            shown,
        })
    }

    pub fn item(&self) -> ItemName {
        ItemName::new(ItemKind::Account, "", &format!("{}@{}", self.user, self.host))
    }

    /// Returns the privileges that an account must have to grant this one's.
    pub fn privileges(&self) -> impl Iterator<Item = String> {
        self.grants.iter().flat_map(|grant| grants::privileges_in(grant))
    }

    fn host_on(&self, target: &Session) -> &str {
        if self.is_mariadb_role && !target.flavor().server().is_mariadb() {
            "%"
        } else {
            &self.host
        }
    }

    fn is_public_role(&self) -> bool {
        self.is_mariadb_role && self.user == "PUBLIC"
    }

    /// Returns the account's result if that is already certain, and `None` if it can be created. Writes nothing.
    pub async fn check(&self, source: &mut Session, target: &mut Session) -> Result<Option<ItemResult>, Error> {
        let plugin = &self.credentials.plugin;
        let is_active = format!(
            "SELECT 1 FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = 'ACTIVE' AND PLUGIN_NAME = {}",
            quote::text(plugin)
        );
        let reason = if self.is_public_role() && !target.flavor().server().is_mariadb() {
            "MySQL has no role that every account holds".to_owned()
        } else if let Some(found) = self.read_copy(target).await? {
            let is_same = found.to_string() == self.to_string()
                || copied::is_recorded(target, META_SCHEMA_DEFAULT, &self.digest_with(&found)).await;
            if is_same && found.credentials.hash == self.credentials.hash {
                return Ok(Some(Ok(String::new())));
            }
            "the target has this account with another password, other options or other privileges; to copy the source's, drop the \
             account on the target first"
                .to_owned()
        } else if !plugin.is_empty() && self.shown.contains(plugin) && !target.exists(is_active).await? {
            format!("the target has not enabled its authentication plugin {plugin}")
        } else if let Some(gained) = self.gained_privileges(source, target).await? {
            format!("the target has its user name or one of its roles with more privileges, which it would gain: {gained}")
        } else {
            return Ok(None);
        };
        Ok(Some(Err(reason)))
    }

    /// Reads the target's account of this name.
    async fn read_copy(&self, target: &mut Session) -> Result<Option<Self>, Error> {
        let host = self.host_on(target).to_owned();
        target.execute(READ_SETTINGS).await?;
        if credentials(target, &self.user, &host).await?.is_none() {
            return Ok(None);
        }
        Self::read(target, self.user.clone(), host, target.flavor()).await.map(Some)
    }

    fn digest_with(&self, copy: &Self) -> String {
        hex256(format!("{self}\0{copy}").as_bytes())
    }

    /// Lists the privileges that this account would gain from the accounts and roles that the target already has.
    async fn gained_privileges(&self, source: &mut Session, target: &mut Session) -> Result<Option<String>, Error> {
        let own = format!("({}, {})", quote::text(&self.user), quote::text(&self.host));
        let held = |session: &Session, holders: &str| {
            let held = session.flavor().held_roles();
            format!("SELECT DISTINCT role_user, role_host, 1 FROM ({held}) held WHERE {holders}")
        };
        let on_source = held(source, &format!("(user, host) = {own}"));
        let mut holders = vec!["FALSE".to_owned()];
        for (user, host, _) in source.rows::<(String, String, bool)>(&on_source).await? {
            let hosts = if host.is_empty() {
                "'', '%'".into()
            } else {
                quote::text(&host)
            };
            holders.push(format!("user = {} AND host IN ({hosts})", quote::text(&user)));
        }
        let on_target = held(target, &holders.join(" OR "));
        // The server also applies the grants on schemas and tables that the same user name has for an overlapping host.
        let namesakes = format!(
            " UNION SELECT user, host, 0 FROM mysql.user WHERE user = {}",
            quote::text(&self.user)
        );
        let existing = grants::of_accounts(target, &(on_target + &namesakes)).await?;
        Ok(existing.gained_over(&grants::of_accounts(source, &(on_source + &namesakes)).await?))
    }

    /// Creates the account without its privileges. Returns why the server refused, if it did.
    pub async fn create(&self, target: &mut Session) -> Result<Option<String>, Error> {
        target.execute("SET SESSION sql_mode = ''").await?;
        let created = match self.is_mariadb_role {
            // MariaDB has this role even if `mysql.user` does not list it.
            true if self.is_public_role() => Ok(()),
            // MySQL cannot prepare this statement, which has no text from the source other than a quoted name.
            true => target.execute(&self.create).await.map(drop),
            false => target.execute_one(self.create.as_bytes(), CALL_TIMEOUT).await,
        };
        match created {
            Err(Error::Server { code, .. }) if !PRINTABLE_ERRORS.contains(&code) => Ok(Some(format!(
                "the target refuses its CREATE USER statement with error {code}"
            ))),
            created => refusal(created, &self.shown),
        }
    }

    /// Runs all grants. Returns why the server refused the first of them, if any.
    pub async fn grant(&self, target: &mut Session) -> Result<Option<String>, Error> {
        let mut first = None;
        for grant in &self.grants {
            first = first.or(refusal(target.execute_one(grant.as_bytes(), CALL_TIMEOUT).await, grant)?);
        }
        Ok(first)
    }

    /// Drops the account that `create` has created, because with only some of its statements it may be stronger than the source's.
    pub async fn undo(&self, target: &mut Session) -> Result<Option<String>, Error> {
        let kind = if self.is_mariadb_role { "ROLE" } else { "USER" };
        let sql = format!("DROP {kind} {}", target.flavor().grantee(&self.user, self.host_on(target)));
        refusal(target.execute(&sql).await.map(drop), &sql)
    }

    /// Records the complete account for `check`, and returns its result.
    pub async fn complete(&self, target: &mut Session) -> Result<ItemResult, Error> {
        let Some(copy) = self.read_copy(target).await? else {
            return Ok(Err("the target does not list it after its creation".to_owned()));
        };
        copied::record(target, META_SCHEMA_DEFAULT, &self.digest_with(&copy)).await?;
        let remark = "without its secondary password, which cannot be copied";
        Ok(Ok(if self.credentials.has_second_password { remark } else { "" }.to_owned()))
    }
}

/// Returns why the server refused a statement, if it did.
fn refusal(outcome: Result<(), Error>, statement: &str) -> Result<Option<String>, Error> {
    let Err(error) = outcome else { return Ok(None) };
    let reason = match &error {
        _ if error.is_missing_privilege() => "the account on the target must itself have these privileges WITH GRANT OPTION",
        Error::Server { message, .. } => message.reveal(),
        _ => return Err(error),
    };
    Ok(Some(format!("the target refuses {}: {reason}", one_line(statement))))
}

async fn credentials(session: &mut Session, user: &str, host: &str) -> Result<Option<Credentials>, Error> {
    let sql = format!(
        "SELECT plugin, CAST(IFNULL(authentication_string, '') AS BINARY), \
         FALSE /*!80014 OR JSON_EXTRACT(User_attributes, '$.additional_password') IS NOT NULL */ \
         FROM mysql.user WHERE (user, host) = ({}, {})",
        quote::text(user),
        quote::text(host)
    );
    let found = session.first(sql).await?;
    Ok(found.map(|(plugin, hash, has_second_password)| Credentials {
        plugin,
        hash,
        has_second_password,
    }))
}

/// Returns a CREATE USER or CREATE ROLE statement with each password hash replaced. `None` if the statement may do more than create one
/// account: if it has a comment, or a comma outside its list of default roles.
fn without_hashes(create: &str) -> Option<String> {
    let tokens = spanned(create, Escapes::Strings);
    let mut shown = String::new();
    let mut end = 0;
    let mut allows_comma = false;
    let mut is_hash = false;
    for (token, span) in &tokens {
        let space = &create[end..span.start];
        if !space.trim().is_empty() || *token == SqlToken::Other(',') && !allows_comma {
            return None;
        }
        allows_comma |= token.is_word("ROLE") && shown.ends_with(" DEFAULT");
        shown += space;
        shown += if is_hash { "<hash>" } else { &create[span.clone()] };
        is_hash = token.is_word("AS") || token.is_word("USING");
        end = span.end;
    }
    let is_account = ["CREATE USER ", "CREATE ROLE "].iter().any(|head| create.starts_with(head));
    (is_account && end == create.len()).then_some(shown)
}

/// Adapts the output of SHOW CREATE USER to a server of another family or an older version.
fn translated(create: String, target: Flavor) -> String {
    let create = create.replacen(" IDENTIFIED BY PASSWORD '", " IDENTIFIED WITH mysql_native_password AS '", 1);
    let unknown = DEFAULT_CLAUSES.iter().filter(|_| !target.has_dynamic_privileges());
    unknown.fold(create, |create, clause| create.replacen(clause, "", 1))
}

/// Adapts the result of `grant_for` to the target.
fn translated_grant(grant: String, grantee: &str, target: Flavor) -> String {
    let role = grant.strip_prefix("SET DEFAULT ROLE ");
    match role.and_then(|role| role.strip_suffix(&format!(" FOR {grantee}"))) {
        Some(role) if !target.server().is_mariadb() => format!("ALTER USER {grantee} DEFAULT ROLE {role}"),
        _ if target.definer_privileges().contains(&"SET_ANY_DEFINER") && grant.contains(" ON *.* TO ") => {
            grant.replacen("SET_USER_ID", "SET_ANY_DEFINER,ALLOW_NONEXISTENT_DEFINER", 1)
        }
        _ => grant,
    }
}

/// Returns a line of SHOW GRANTS without the credentials that MariaDB appends. `None` if the line is about another account, as
/// for the roles that a role has.
fn grant_for(line: &str, user: &str, grantee: &str) -> Option<String> {
    let tokens = spanned(line, Escapes::SingleQuoted);
    let preposition = match &tokens.first()?.0 {
        verb if verb.is_word("GRANT") => "TO",
        verb if verb.is_word("REVOKE") => "FROM",
        _ if line.starts_with("SET DEFAULT ROLE ") => "FOR",
        _ => return None,
    };
    let at = tokens.iter().position(|(token, _)| token.is_word(preposition))?;
    let (named, _) = tokens.get(at + 1)?;
    if *named != SqlToken::Text && named.any_name() != Some(user) {
        return None;
    }
    let rest = &tokens[at + 2..];
    let option = ["GRANT", "ADMIN"].into_iter().find(|kind| {
        let mut pairs = rest.windows(2);
        pairs.any(|pair| pair[0].0.is_word(kind) && pair[1].0.is_word("OPTION"))
    });
    let option = option.map(|kind| format!(" WITH {kind} OPTION")).unwrap_or_default();
    Some(format!("{} {grantee}{option}", &line[..tokens[at].1.end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definition_is_shown_without_its_hash_and_names_one_account() {
        assert_eq!(
            without_hashes("CREATE USER a IDENTIFIED WITH 'p' AS 0x2441 DEFAULT ROLE `b`,`c`").as_deref(),
            Some("CREATE USER a IDENTIFIED WITH 'p' AS <hash> DEFAULT ROLE `b`,`c`")
        );
        for create in ["CREATE USER a, b", "CREATE USER a /*!99999 AS '*/, b #'*/", "DROP USER a"] {
            assert_eq!(without_hashes(create), None, "{create}");
        }
    }

    #[test]
    fn grant_keeps_its_option_and_loses_its_password() {
        let line = "GRANT SELECT ON `to`.* TO `a`@`%` IDENTIFIED BY PASSWORD '*12' WITH GRANT OPTION MAX_USER_CONNECTIONS 3";
        assert_eq!(
            grant_for(line, "a", "`a`@`%`").as_deref(),
            Some("GRANT SELECT ON `to`.* TO `a`@`%` WITH GRANT OPTION")
        );
        assert_eq!(grant_for("GRANT SELECT ON *.* TO `inner`", "a", "`a`"), None);
        assert_eq!(grant_for("DROP SCHEMA hr", "a", "`a`"), None);
    }
}
