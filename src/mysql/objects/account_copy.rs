//! Copies accounts and roles with all their grants, for `peer copy --users`. The password of an existing account is never changed.

use std::fmt;

use crate::core::inventory::{ItemKind, ItemName};
use crate::core::printable::one_line;
use crate::core::sql::token::{Escapes, SqlToken, spanned};
use crate::mysql::error::Error;
use crate::mysql::flavor::Flavor;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// The users that servers, their packages and hosting services create for themselves, in addition to `mysql.*`.
const BUILT_IN_USERS: [&str; 5] = ["root", "mariadb.sys", "mysql", "debian-sys-maint", "rdsadmin"];
/// Clauses that MySQL 8.0 prints for every account, and that other servers do not know.
const DEFAULT_CLAUSES: [&str; 3] = [
    " PASSWORD HISTORY DEFAULT",
    " PASSWORD REUSE INTERVAL DEFAULT",
    " PASSWORD REQUIRE CURRENT DEFAULT",
];

/// The statements that create an account or a role on the target. It has no `Debug`, because it holds a password hash.
pub(crate) struct AccountScript {
    user: String,
    host: String,
    /// The account's name in the target's SQL.
    grantee: String,
    create: String,
    /// The plugin and the password hash, by which an account from an earlier run is recognized.
    credentials: Option<(String, Vec<u8>)>,
    grants: Vec<String>,
}

/// The statements, without the password hash.
impl fmt::Display for AccountScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.create.starts_with("CREATE ROLE") {
            "ROLE"
        } else {
            "USER"
        };
        write!(f, "CREATE {kind} {};", one_line(&self.grantee))?;
        self.grants.iter().try_for_each(|grant| write!(f, "\n{};", one_line(grant)))
    }
}

impl AccountScript {
    /// Reads all accounts and roles, except the built-in ones and the account that runs the copy on the target.
    ///
    /// # Errors
    /// The source's account lacks `SELECT` on the `mysql` schema, or the server prints something other than an account.
    pub(crate) async fn read_all(source: &mut Session, target: &mut Session) -> Result<Vec<Self>, Error> {
        let own: String = target.first("SELECT CURRENT_USER()").await?.unwrap_or_default();
        source
            .execute("SET SESSION sql_mode = '' /*!80017 , print_identified_with_as_hex = ON */")
            .await?;
        let mut scripts = Vec::new();
        let sql = "SELECT user, host FROM mysql.user WHERE user NOT LIKE 'mysql.%' ORDER BY 1, 2";
        for (user, host) in source.rows::<(String, String)>(sql).await? {
            if !BUILT_IN_USERS.contains(&user.as_str()) && format!("{user}@{host}") != own {
                scripts.push(Self::read(source, user, host, target.flavor()).await?);
            }
        }
        Ok(scripts)
    }

    async fn read(source: &mut Session, user: String, host: String, target: Flavor) -> Result<Self, Error> {
        let flavor = source.flavor();
        let grantee = flavor.grantee(&user, &host);
        let create = if flavor.server().is_mariadb() && host.is_empty() {
            format!("CREATE ROLE {grantee}")
        } else {
            let shown: String = source.first(format!("SHOW CREATE USER {grantee}")).await?.unwrap_or_default();
            if !shown.starts_with("CREATE USER ") {
                return Err(source.unexpected("another statement", format!("the definition of {grantee}")));
            }
            translated(shown, target)
        };
        let lines = source.rows::<String>(format!("SHOW GRANTS FOR {grantee}")).await?;
        Ok(Self {
            credentials: credentials(source, &user, &host).await?,
            grants: lines.iter().filter_map(|line| grant_for(line, &user, &grantee)).collect(),
            user,
            host,
            grantee,
            create,
        })
    }

    pub(crate) fn item(&self) -> ItemName {
        ItemName::new(ItemKind::Account, "", &format!("{}@{}", self.user, self.host))
    }

    /// Creates the account without its privileges, unless it exists with the same password.
    pub(crate) async fn create(&self, target: &mut Session) -> Result<(), Error> {
        let is_role = self.create.starts_with("CREATE ROLE");
        let host = if is_role && !target.flavor().server().is_mariadb() {
            "%"
        } else {
            &self.host
        };
        match credentials(target, &self.user, host).await? {
            // MariaDB has this role even if `mysql.user` does not list it.
            None if is_role && self.user == "PUBLIC" && host.is_empty() => Ok(()),
            None => target.execute_one(self.create.as_bytes(), target.call_limit()).await,
            found if is_role && host.is_empty() || found == self.credentials => Ok(()),
            Some((_, hash)) if is_role && hash.is_empty() => Ok(()),
            Some(_) => Err(target.unexpected(
                "an account of this name with another password, which was not changed",
                "no such account",
            )),
        }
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
