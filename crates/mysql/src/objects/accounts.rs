//! Finds the accounts that can write despite `read_only`, and copies an application's account with its privileges on the job's
//! schemas.

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_replication::check::schema_pattern;
use peer_replication::cutover::{AccountDefinition, ObjectKind, SchemaGrant, ServerObject};
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;

/// The privileges that do not extend beyond a schema. A switch copies only these.
pub(super) const SCHEMA_PRIVILEGES: [&str; 18] = [
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "CREATE",
    "DROP",
    "REFERENCES",
    "INDEX",
    "ALTER",
    "CREATE TEMPORARY TABLES",
    "LOCK TABLES",
    "EXECUTE",
    "CREATE VIEW",
    "SHOW VIEW",
    "CREATE ROUTINE",
    "ALTER ROUTINE",
    "EVENT",
    "TRIGGER",
];

pub(crate) async fn list(session: &mut Session, sql: &str) -> Result<Vec<ServerObject>, Error> {
    let account = |(name, scope)| ServerObject {
        kind: ObjectKind::User,
        scope,
        name,
        table: None,
    };
    Ok(session
        .rows::<(String, String)>(sql)
        .await?
        .into_iter()
        .map(account)
        .collect())
}

/// Returns the accounts that the query `holders` selects, plus every account that has been granted one of them as a role.
async fn grantees(session: &mut Session, holders: &str) -> Result<Vec<ServerObject>, Error> {
    let held = session.flavor().held_roles();
    let sql = format!("SELECT DISTINCT user, host FROM ({held}) held WHERE (role_user, role_host) IN ({holders})");
    list(session, &sql).await
}

/// Returns the accounts that are granted to others as roles.
pub(crate) async fn roles(session: &mut Session) -> Result<Vec<ServerObject>, Error> {
    let held = session.flavor().held_roles();
    let sql = format!("SELECT DISTINCT role_user, role_host FROM ({held}) held WHERE (role_user, role_host) <> (user, host)");
    list(session, &sql).await
}

/// Returns the accounts that `read_only` does not stop.
pub(crate) async fn privileged(session: &mut Session) -> Result<Vec<ServerObject>, Error> {
    let mut holders = "SELECT user, host FROM mysql.user WHERE Super_priv = 'Y'".to_owned();
    if session.flavor().has_dynamic_privileges() {
        holders += " UNION SELECT user, host FROM mysql.global_grants WHERE priv = 'CONNECTION_ADMIN'";
    }
    grantees(session, &holders).await
}

pub(crate) async fn system_users(session: &mut Session) -> Result<Vec<ServerObject>, Error> {
    if session.flavor().has_dynamic_privileges() {
        let holders = "SELECT user, host FROM mysql.global_grants WHERE priv = 'SYSTEM_USER'";
        grantees(session, holders).await
    } else {
        Ok(Vec::new())
    }
}

/// Returns the accounts that have any of the privileges in `columns`, according to `mysql.user` or `mysql.db`. Also returns the
/// accounts that have privileges on individual objects in `schemas`.
pub(crate) async fn with_privileges(
    session: &mut Session,
    schemas: &[String],
    columns: &str,
) -> Result<Vec<ServerObject>, Error> {
    let patterns: String = schemas
        .iter()
        .flat_map(|schema| [quote::text(schema), " LIKE db OR ".to_owned()])
        .collect();
    let schemas = quote::text_list(schemas);
    let holders = format!(
        "SELECT user, host FROM mysql.user WHERE 'Y' IN ({columns}) UNION SELECT user, host FROM mysql.db WHERE ({patterns}FALSE) AND 'Y' IN ({columns}) \
         UNION SELECT user, host FROM mysql.tables_priv WHERE db IN ({schemas}) UNION SELECT user, host FROM mysql.procs_priv WHERE db IN ({schemas})"
    );
    grantees(session, &holders).await
}

pub(crate) async fn show(session: &mut Session, account: &ServerObject, schemas: &[String]) -> Result<AccountDefinition, Error> {
    type Columns = (String, Vec<u8>, String, String, String, String, bool, bool, u32);
    let is_it = format!(
        "(user, host) = ({}, {})",
        quote::text(&account.name),
        quote::text(&account.scope)
    );
    let sql = format!(
        "SELECT plugin, CAST(IFNULL(authentication_string, '') AS BINARY), ssl_type, ssl_cipher, x509_issuer, x509_subject, account_locked = 'Y', \
         password_expired = 'Y', max_user_connections FROM mysql.user WHERE {is_it}"
    );
    let row = session.first::<Columns>(sql).await?;
    let (plugin, authentication, tls, cipher, issuer, subject, is_locked, is_expired, connections_max) =
        row.ok_or_else(|| session.unexpected(format!("no {account}"), "the account that was listed"))?;
    let mut grants = BTreeSet::new();
    let held = session.flavor().held_roles();
    let sql = format!("SELECT role_user, role_host FROM ({held}) held WHERE {is_it}");
    for holder in list(session, &sql).await? {
        for schema in schemas {
            grants.extend(grants_of(session, &holder, schema).await?);
        }
    }
    let mut roles = Vec::new();
    if session.flavor().has_dynamic_privileges() {
        let sql = format!(
            "SELECT CONCAT(from_user, '@', from_host), @@activate_all_roles_on_login OR (from_user, from_host) IN \
             (SELECT default_role_user, default_role_host FROM mysql.default_roles WHERE {is_it}) \
             FROM (SELECT to_user AS user, to_host AS host, from_user, from_host FROM mysql.role_edges) edges WHERE {is_it}"
        );
        roles = session.rows::<(String, bool)>(sql).await?;
    }
    let account = account.clone();
    let tls_details = [cipher, issuer, subject];
    let grants = grants.into_iter().collect::<Vec<_>>();
    Ok(AccountDefinition {
        account,
        plugin,
        authentication,
        tls,
        tls_details,
        is_locked,
        is_expired,
        connections_max,
        grants,
        roles: roles.into_iter().collect(),
    })
}

/// Returns an account's grants on a schema. Global privileges are included, unless a partial revoke names the schema.
async fn grants_of(session: &mut Session, holder: &ServerObject, schema: &str) -> Result<Vec<SchemaGrant>, Error> {
    let user = quote::text(&holder.name);
    let host = quote::text(&holder.scope);
    let name = quote::text(schema);
    let grantee = format!("GRANTEE = {}", quote::text(&format!("'{}'@'{}'", holder.name, holder.scope)));
    let of_objects = format!("{grantee} AND TABLE_SCHEMA = {name}");
    let is_revoked = if session.flavor().has_dynamic_privileges() {
        format!(
            "EXISTS (SELECT 1 FROM mysql.user WHERE (user, host) = ({user}, {host}) \
             AND JSON_CONTAINS(User_attributes->'$.Restrictions[*].Database', JSON_QUOTE({name})))"
        )
    } else {
        "FALSE".to_owned()
    };
    let queries = [
        format!(
            "SELECT PRIVILEGE_TYPE, NULL, NULL, NULL FROM information_schema.USER_PRIVILEGES WHERE {grantee} AND NOT {is_revoked}"
        ),
        format!(
            "SELECT PRIVILEGE_TYPE, NULL, NULL, NULL FROM information_schema.SCHEMA_PRIVILEGES WHERE {grantee} AND CAST({name} AS BINARY) LIKE TABLE_SCHEMA"
        ),
        format!("SELECT PRIVILEGE_TYPE, 'TABLE', TABLE_NAME, NULL FROM information_schema.TABLE_PRIVILEGES WHERE {of_objects}"),
        format!(
            "SELECT PRIVILEGE_TYPE, 'TABLE', TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMN_PRIVILEGES WHERE {of_objects}"
        ),
        format!(
            "SELECT 'EXECUTE', Routine_type, Routine_name, NULL FROM mysql.procs_priv WHERE (user, host, db) = ({user}, {host}, {name}) \
             AND FIND_IN_SET('Execute', Proc_priv)"
        ),
    ];
    let mut grants = Vec::new();
    for sql in queries {
        for (privilege, kind, object, column) in session
            .rows::<(String, Option<String>, Option<String>, Option<String>)>(sql)
            .await?
        {
            let schema = schema.to_owned();
            let object = kind.zip(object);
            grants.extend(SCHEMA_PRIVILEGES.contains(&privilege.as_str()).then_some(SchemaGrant {
                schema,
                object,
                column,
                privilege,
            }));
        }
    }
    Ok(grants)
}

/// Creates an account unless it exists. If a grant fails, the account is dropped again.
pub(crate) async fn create(session: &mut Session, definition: &AccountDefinition) -> Result<(), Error> {
    const EXISTS: Option<u16> = Some(1396);
    if list(session, "SELECT user, host FROM mysql.user")
        .await?
        .contains(&definition.account)
    {
        return Ok(());
    }
    let account = format!(
        "{}@{}",
        quote::identifier(&definition.account.name),
        quote::identifier(&definition.account.scope)
    );
    let mut statements = vec![format!("CREATE USER {account} {}", attributes(definition))];
    for grant in &definition.grants {
        statements.push(grant_statement(grant, &account).ok_or_else(|| {
            session.unexpected(
                "an unknown privilege",
                "a schema-level \
                privilege",
            )
        })?);
    }
    // Send all statements in one packet, so that killing this peer cannot leave an account without its grants.
    let created = session.execute(statements.join(";\n")).await;
    if created
        .as_ref()
        .is_err_and(|error| !error.is_connection_gone() && error.server_code() != EXISTS)
    {
        session.execute(format!("DROP USER IF EXISTS {account}")).await?;
    }
    created.map(drop)
}

fn attributes(account: &AccountDefinition) -> String {
    // `quote::text` cannot be used here, because it may produce a hex literal and the `REQUIRE` clauses take only plain strings.
    let literal = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"));
    let details = ["CIPHER", "ISSUER", "SUBJECT"]
        .into_iter()
        .zip(&account.tls_details)
        .filter(|(_, value)| !value.is_empty());
    let tls = match account.tls.as_str() {
        "" => "NONE".to_owned(),
        "ANY" => "SSL".to_owned(),
        "X509" => "X509".to_owned(),
        _ => details
            .map(|(clause, value)| format!("{clause} {}", literal(value)))
            .join(" AND "),
    };
    let hash = if account.authentication.is_empty() {
        String::new()
    } else {
        format!(" AS {}", quote::hex(&account.authentication))
    };
    format!(
        "IDENTIFIED WITH {}{hash} REQUIRE {tls} WITH MAX_USER_CONNECTIONS {}{}{}",
        quote::identifier(&account.plugin),
        account.connections_max,
        if account.is_expired { " PASSWORD EXPIRE" } else { "" },
        if account.is_locked { " ACCOUNT LOCK" } else { "" }
    )
}

/// Returns the `GRANT` statement for a grant; `None` if that kind of grant is not copied.
fn grant_statement(grant: &SchemaGrant, account: &str) -> Option<String> {
    let privilege = SCHEMA_PRIVILEGES.iter().find(|known| **known == grant.privilege)?;
    let column = grant
        .column
        .as_ref()
        .map(|column| format!(" ({})", quote::identifier(column)))
        .unwrap_or_default();
    let object = match &grant.object {
        None => format!("{}.*", quote::identifier(&schema_pattern(&grant.schema))),
        Some((kind, name)) => {
            let kind = ["TABLE", "FUNCTION", "PROCEDURE"].into_iter().find(|known| known == kind)?;
            format!("{kind} {}", quote::qualified(&grant.schema, name))
        }
    };
    Some(format!("GRANT {privilege}{column} ON {object} TO {account}"))
}
