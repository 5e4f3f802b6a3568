//! Copies accounts and roles with all their grants, for `peer copy --users`. The password of an existing account is never changed.

use std::fmt;

use crate::core::inventory::{ItemKind, ItemName};
use crate::core::printable::one_line;
use crate::core::sql::token::{Escapes, SqlToken, spanned};
use crate::mysql::error::Error;
use crate::mysql::flavor::Flavor;
use crate::mysql::session::Session;
use crate::mysql::{grants, quote};

/// The users that servers, their packages and hosting services create for themselves, in addition to `mysql.*`.
const BUILT_IN_USERS: [&str; 5] = ["root", "mariadb.sys", "mysql", "debian-sys-maint", "rdsadmin"];
/// Clauses that MySQL 8.0 prints for every account, and that other servers do not know.
const DEFAULT_CLAUSES: [&str; 3] = [
    " PASSWORD HISTORY DEFAULT",
    " PASSWORD REUSE INTERVAL DEFAULT",
    " PASSWORD REQUIRE CURRENT DEFAULT",
];

/// The errors of CREATE USER whose messages are known not to quote the statement: a missing privilege, an existing account, a
/// missing plugin, a malformed hash, and a missing role.
const PRINTABLE_ERRORS: [u16; 5] = [1227, 1396, 1524, 1827, 3162];

/// All accounts and roles of the source, except the built-in ones and the account that runs the copy on the target.
pub(crate) struct SourceAccounts {
    scripts: Vec<AccountScript>,
    /// The account that runs the copy on the target.
    own: String,
    target: Flavor,
}

impl SourceAccounts {
    /// # Errors
    /// The source's account lacks `SELECT` on the `mysql` schema, or the server prints something other than one account.
    pub(crate) async fn read(source: &mut Session, target: &mut Session) -> Result<Self, Error> {
        let mut accounts = Self {
            scripts: Vec::new(),
            own: target.first("SELECT CURRENT_USER()").await?.unwrap_or_default(),
            target: target.flavor(),
        };
        accounts.scripts = accounts.read_scripts(source).await?;
        Ok(accounts)
    }

    pub(crate) fn scripts(&self) -> &[AccountScript] {
        &self.scripts
    }

    pub(crate) async fn has_changed(&self, source: &mut Session) -> Result<bool, Error> {
        Ok(self.read_scripts(source).await? != self.scripts)
    }

    async fn read_scripts(&self, source: &mut Session) -> Result<Vec<AccountScript>, Error> {
        source
            .execute("SET SESSION sql_mode = '' /*!80017 , print_identified_with_as_hex = ON */")
            .await?;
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
pub(crate) struct AccountScript {
    user: String,
    /// Empty for a role of MariaDB.
    host: String,
    create: String,
    /// `create` without its password hashes.
    shown: String,
    /// The plugin and the password hash, by which an account from an earlier run is recognized.
    credentials: Option<(String, Vec<u8>)>,
    grants: Vec<String>,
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
        let create = if flavor.server().is_mariadb() && host.is_empty() {
            format!("CREATE ROLE {grantee}")
        } else {
            let create: Option<String> = source.first(format!("SHOW CREATE USER {grantee}")).await?;
            translated(create.unwrap_or_default(), target)
        };
        let Some(shown) = without_hashes(&create) else {
            return Err(source.unexpected("another statement", format!("the definition of {grantee}")));
        };
        let lines = source.rows::<String>(format!("SHOW GRANTS FOR {grantee}")).await?;
        Ok(Self {
            credentials: credentials(source, &user, &host).await?,
            grants: lines.iter().filter_map(|line| grant_for(line, &user, &grantee)).collect(),
            user,
            host,
            create,
            shown,
        })
    }

    pub(crate) fn item(&self) -> ItemName {
        ItemName::new(ItemKind::Account, "", &format!("{}@{}", self.user, self.host))
    }

    /// Checks that this account gains no privilege from the accounts and roles of the same names that the target already has.
    pub(crate) async fn check_target(&self, source: &mut Session, target: &mut Session) -> Result<(), Error> {
        let own = format!("({}, {})", quote::text(&self.user), quote::text(&self.host));
        let held = |session: &Session, holders: &str| {
            let held = session.flavor().held_roles();
            format!("SELECT DISTINCT role_user, role_host, 1 FROM ({held}) held WHERE {holders}")
        };
        let on_source = held(source, &format!("(user, host) = {own}"));
        let mut holders = vec!["FALSE".to_owned()];
        for (user, host, _) in source.rows::<(String, String, bool)>(&on_source).await? {
            // Whoever has the password of an existing account can already use it.
            if (&user, &host) != (&self.user, &self.host) || !self.has_password() {
                let hosts = if host.is_empty() {
                    "'', '%'".into()
                } else {
                    quote::text(&host)
                };
                holders.push(format!("user = {} AND host IN ({hosts})", quote::text(&user)));
            }
        }
        let on_target = held(target, &holders.join(" OR "));
        // The server also applies the grants on schemas and tables that the same user name has for an overlapping host.
        let namesakes = format!(
            " UNION SELECT user, host, 0 FROM mysql.user WHERE user = {} AND (user, host) <> {own}",
            quote::text(&self.user)
        );
        let (on_source, on_target) = (on_source + &namesakes, on_target + &namesakes);
        let existing = grants::of_accounts(target, &on_target).await?;
        match existing.gained_over(&grants::of_accounts(source, &on_source).await?) {
            None => Ok(()),
            Some(gained) => Err(target.unexpected(
                format!("this user name or one of its roles, with more privileges than on the source ({gained})"),
                "no such account or role",
            )),
        }
    }

    fn has_password(&self) -> bool {
        self.credentials.as_ref().is_some_and(|(_, hash)| !hash.is_empty())
    }

    /// Creates the account without its privileges, unless it exists with the same password.
    pub(crate) async fn create(&self, target: &mut Session) -> Result<(), Error> {
        let is_role = self.host.is_empty() && !self.has_password();
        let host = if is_role && !target.flavor().server().is_mariadb() {
            "%"
        } else {
            &self.host
        };
        match credentials(target, &self.user, host).await? {
            // MariaDB has this role even if `mysql.user` does not list it.
            None if is_role && self.user == "PUBLIC" && host.is_empty() => Ok(()),
            None => self.execute_create(target).await,
            found if found == self.credentials => Ok(()),
            Some((_, hash)) if is_role && hash.is_empty() => Ok(()),
            Some(_) => Err(target.unexpected(
                "an account of this name with another password, which was not changed",
                "no such account",
            )),
        }
    }

    async fn execute_create(&self, target: &mut Session) -> Result<(), Error> {
        target.execute("SET SESSION sql_mode = ''").await?;
        let Err(error) = target.execute_one(self.create.as_bytes(), target.call_limit()).await else {
            return Ok(());
        };
        let Some(code) = error.server_code().filter(|code| !PRINTABLE_ERRORS.contains(code)) else {
            return Err(error);
        };
        let plugin = self.credentials.as_ref().map_or("", |(plugin, _)| plugin);
        Err(target.unexpected(
            format!("error {code} from CREATE USER"),
            format!("a server that supports the account's options and its plugin {plugin}"),
        ))
    }

    /// Grants the privileges and roles. The objects and roles that they name must exist.
    pub(crate) async fn grant(&self, target: &mut Session) -> Result<(), Error> {
        for grant in &self.grants {
            target.execute_one(grant.as_bytes(), target.call_limit()).await?;
        }
        Ok(())
    }
}

async fn credentials(session: &mut Session, user: &str, host: &str) -> Result<Option<(String, Vec<u8>)>, Error> {
    let sql = format!(
        "SELECT plugin, CAST(IFNULL(authentication_string, '') AS BINARY) FROM mysql.user WHERE (user, host) = ({}, {})",
        quote::text(user),
        quote::text(host)
    );
    session.first(sql).await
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
