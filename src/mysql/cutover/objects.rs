//! Views, routines, triggers, events and accounts: lists them, reads their definitions on one server and makes them on another.
//!
//! An object keeps its definer, and the definer's account is carried like any other that uses the schemas. Nothing that is there is replaced.

use crate::core::cutover::server_order::{ObjectDefinition, ObjectKind, ServerObject, Survey};
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::grants::Grants;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// The columns of SHOW CREATE that are session variables on which an object's meaning depends.
const SETTINGS: [&str; 3] = ["sql_mode", "time_zone", "collation_connection"];

/// Lists what a server has in these schemas. Triggers come in the order in which they fire.
pub(super) async fn survey(session: &mut Session, schemas: &[String]) -> Result<Survey, Error> {
    let grants = Grants::read(session).await?;
    let sees_programs = schemas.iter().all(|schema| {
        ["SELECT", "TRIGGER", "EVENT"]
            .iter()
            .all(|privilege| grants.has(privilege, schema))
    });
    let sees_accounts = grants.has("SELECT", "mysql");
    let mut survey = Survey {
        sees_all: sees_programs && sees_accounts && (grants.has_global("SHOW_ROUTINE") || grants.has_global("SELECT")),
        may_hold: grants.has_or_super("SYSTEM_VARIABLES_ADMIN") && grants.has_or_super("CONNECTION_ADMIN"),
        may_define: grants.has_global("SUPER") && grants.has_global("CREATE USER"),
        is_replica: is_replica(session).await,
        ..Survey::default()
    };
    let mut definers = Vec::new();
    for schema in schemas {
        for kind in [
            ObjectKind::Function,
            ObjectKind::Procedure,
            ObjectKind::View,
            ObjectKind::Event,
            ObjectKind::Trigger,
        ] {
            for (object, definer, is_enabled) in programs(session, kind, schema).await? {
                definers.push(definer);
                survey.active.extend(is_enabled.then(|| object.clone()));
                survey.objects.push(object);
            }
        }
    }
    if sees_accounts {
        survey
            .objects
            .extend(accounts(session, "SELECT user, host FROM mysql.user").await?);
        survey.active.extend(accounts_in_use(session, schemas, &definers).await?);
        let sql = "SELECT DISTINCT user FROM information_schema.PROCESSLIST WHERE user <> SUBSTRING_INDEX(CURRENT_USER(), '@', 1) AND user IN \
            (SELECT user FROM mysql.user WHERE Super_priv = 'Y' UNION SELECT user FROM mysql.global_grants WHERE priv = 'CONNECTION_ADMIN')";
        survey.privileged = session.rows(sql).await?;
    }
    let sql =
        "SELECT PLUGIN_NAME FROM information_schema.PLUGINS WHERE PLUGIN_TYPE = 'AUTHENTICATION' AND PLUGIN_STATUS = 'ACTIVE'";
    for plugin in session.rows::<String>(sql).await? {
        let sql = format!("SELECT user, host FROM mysql.user WHERE plugin = {}", quote::text(&plugin));
        let users = if sees_accounts {
            accounts(session, &sql).await?
        } else {
            Vec::new()
        };
        survey.plugins.insert(plugin, users);
    }
    Ok(survey)
}

/// Servers before 8.0.22 know only the second statement.
async fn is_replica(session: &mut Session) -> bool {
    for (sql, column) in [
        ("SHOW REPLICA STATUS", "Replica_SQL_Running"),
        ("SHOW SLAVE STATUS", "Slave_SQL_Running"),
    ] {
        if let Ok(channels) = session.rows::<mysql_async::Row>(sql).await {
            return channels
                .iter()
                .any(|channel| text_of(channel, column).as_deref() == Some("Yes"));
        }
    }
    false
}

/// Returns the objects of a kind in a schema, each with its definer and whether it is an enabled event.
async fn programs(session: &mut Session, kind: ObjectKind, schema: &str) -> Result<Vec<(ServerObject, String, bool)>, Error> {
    let name = quote::text(schema);
    let sql = match kind {
        ObjectKind::User => return Ok(Vec::new()),
        ObjectKind::View => {
            format!("SELECT TABLE_NAME, DEFINER, NULL, 0 FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {name}")
        }
        ObjectKind::Event => format!(
            "SELECT EVENT_NAME, DEFINER, NULL, STATUS = 'ENABLED' FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {name}"
        ),
        ObjectKind::Trigger => format!(
            "SELECT TRIGGER_NAME, DEFINER, EVENT_OBJECT_TABLE, 0 FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {name} ORDER BY ACTION_ORDER"
        ),
        ObjectKind::Function | ObjectKind::Procedure => {
            format!(
                "SELECT ROUTINE_NAME, DEFINER, NULL, 0 FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {name} AND LOWER(ROUTINE_TYPE) = '{kind}'"
            )
        }
    };
    let rows = session.rows::<(String, String, Option<String>, bool)>(sql).await?.into_iter();
    let object = |name, table: Option<String>| ServerObject {
        kind,
        scope: schema.to_owned(),
        name,
        table: table.map(|table| TableName::new(schema, table)),
    };
    Ok(rows
        .map(|(name, definer, table, is_enabled)| (object(name, table), definer, is_enabled))
        .collect())
}

async fn accounts(session: &mut Session, sql: &str) -> Result<Vec<ServerObject>, Error> {
    let rows = session.rows::<(String, String)>(sql).await?.into_iter();
    Ok(rows
        .map(|(name, scope)| ServerObject {
            kind: ObjectKind::User,
            scope,
            name,
            table: None,
        })
        .collect())
}

/// Returns the definers, the accounts with rights on the schemas, those that have one of them as a role, and the roles of all these. The job's own
/// account and those of the server are left out.
async fn accounts_in_use(session: &mut Session, schemas: &[String], definers: &[String]) -> Result<Vec<ServerObject>, Error> {
    let list =
        |names: &[String]| Vec::from_iter(names.iter().map(|name| quote::text(name)).chain(["NULL".to_owned()])).join(", ");
    let patterns: String = schemas
        .iter()
        .flat_map(|schema| [quote::text(schema), " LIKE db OR ".to_owned()])
        .collect();
    let (schemas, definers) = (list(schemas), list(definers));
    let sql = format!(
        "WITH RECURSIVE grantees (user, host) AS (\
            SELECT user, host FROM mysql.user WHERE 'Y' IN (Select_priv, Insert_priv) OR CONCAT(user, '@', host) IN ({definers}) \
            UNION SELECT user, host FROM mysql.db WHERE {patterns}FALSE \
            UNION SELECT user, host FROM mysql.tables_priv WHERE db IN ({schemas}) \
            UNION SELECT user, host FROM mysql.procs_priv WHERE db IN ({schemas}) \
            UNION SELECT to_user, to_host FROM mysql.role_edges JOIN grantees ON (from_user, from_host) = (user, host)), \
         with_roles (user, host) AS (\
            SELECT * FROM grantees UNION SELECT from_user, from_host FROM mysql.role_edges JOIN with_roles ON (to_user, to_host) = (user, host)) \
         SELECT * FROM with_roles WHERE user NOT LIKE 'mysql.%' AND CONCAT(user, '@', host) <> CURRENT_USER()"
    );
    accounts(session, &sql).await
}

pub(super) async fn show(session: &mut Session, object: &ServerObject) -> Result<ObjectDefinition, Error> {
    session
        .execute("SET SESSION sql_mode = '' /*!80017 , print_identified_with_as_hex = ON */")
        .await?;
    let row: Option<mysql_async::Row> = session
        .first(format!("SHOW CREATE {} {}", object.kind, quoted(object)))
        .await?;
    let at: usize = match object.kind {
        ObjectKind::User => 0,
        ObjectKind::View => 1,
        ObjectKind::Function | ObjectKind::Procedure | ObjectKind::Trigger => 2,
        ObjectKind::Event => 3,
    };
    let Some((create, row)) = row.and_then(|row| Some((row.get_opt::<String, _>(at)?.ok()?, row))) else {
        return Err(session.unexpected(format!("no definition of {object}"), "its text in UTF-8"));
    };
    let mut statements = vec![if object.kind == ObjectKind::Event {
        let head = format!("EVENT {} ON SCHEDULE", quote::identifier(&object.name));
        let (names, rest) = create.split_at(create.find(&head).map_or(0, |at| at + head.len()));
        names.to_owned() + &rest.replacen("PRESERVE ENABLE", "PRESERVE DISABLE", 1)
    } else {
        create
    }];
    if object.kind == ObjectKind::User {
        statements.extend(session.rows::<String>(format!("SHOW GRANTS FOR {}", quoted(object))).await?);
    }
    let settings = SETTINGS
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), text_of(&row, name)?)))
        .collect();
    Ok(ObjectDefinition {
        object: object.clone(),
        settings,
        statements,
    })
}

/// Makes an object unless it is there. An account whose grants fail is dropped again.
pub(super) async fn create(session: &mut Session, definition: &ObjectDefinition) -> Result<(), Error> {
    let object = &definition.object;
    if object.kind != ObjectKind::User {
        let is_there = programs(session, object.kind, &object.scope)
            .await?
            .iter()
            .any(|(found, ..)| found == object);
        return if is_there {
            Ok(())
        } else {
            run_in(session, &object.scope, definition).await
        };
    }
    if accounts(session, "SELECT user, host FROM mysql.user").await?.contains(object) {
        return Ok(());
    }
    let known = session.rows::<(String, String, String)>("SHOW PRIVILEGES").await?;
    let known = Vec::from_iter(known.iter().map(|(privilege, ..)| privilege.as_str()));
    let statements = Vec::from_iter(definition.statements.iter().map(|sql| with_known_privileges(sql, &known)));
    // One packet, so that a peer which is killed leaves no account without its grants.
    let made = session.execute(statements.join(";\n")).await;
    const EXISTS: Option<u16> = Some(1396);
    if made
        .as_ref()
        .is_err_and(|error| !error.is_connection_gone() && error.server_code() != EXISTS)
    {
        session.execute(format!("DROP USER IF EXISTS {}", quoted(object))).await?;
    }
    made.map(drop)
}

/// Fits a global GRANT to a server of another version. SET_USER_ID becomes its two successors, as in MySQL's own upgrade. Other dynamic privileges
/// that the server does not know are left out, since it has nothing that they would allow.
fn with_known_privileges(sql: &str, known: &[&str]) -> String {
    let global = sql.strip_prefix("GRANT ").and_then(|rest| rest.split_once(" ON *.* TO "));
    let Some((list, account)) = global.filter(|(list, _)| list.contains('_') && !list.contains('`')) else {
        return sql.to_owned();
    };
    let list = list.replace("SET_USER_ID", "SET_USER_ID,SET_ANY_DEFINER,ALLOW_NONEXISTENT_DEFINER");
    let kept = Vec::from_iter(list.split(',').filter(|privilege| known.contains(privilege)));
    let kept = if kept.is_empty() { "USAGE".to_owned() } else { kept.join(",") };
    format!("GRANT {kept} ON *.* TO {account}")
}

/// Finds out whether the server takes a trigger, which can be made on its real table only when it is too late to give up.
pub(super) async fn try_trigger(session: &mut Session, definition: &ObjectDefinition) -> Result<(), Error> {
    let Some(table) = &definition.object.table else {
        return Ok(());
    };
    // A forgotten transaction on the table would keep both servers closed later.
    session
        .execute(format!("LOCK TABLES {} WRITE; UNLOCK TABLES", quote::table(table)))
        .await?;
    let schema = format!("peer_trial_{}", session.connection_id());
    session
        .execute(format!("SET SESSION sql_log_bin = 0; CREATE SCHEMA {schema}"))
        .await?;
    let trial = async {
        session
            .execute(format!(
                "CREATE TABLE {} LIKE {}",
                quote::qualified(&schema, &table.table),
                quote::table(table)
            ))
            .await?;
        run_in(session, &schema, definition).await
    };
    let outcome = trial.await;
    outcome.and(session.execute(format!("DROP SCHEMA {schema}")).await.map(drop))
}

async fn run_in(session: &mut Session, schema: &str, definition: &ObjectDefinition) -> Result<(), Error> {
    session
        .execute(format!("USE {}; SET SESSION sql_mode = ''", quote::identifier(schema)))
        .await?;
    for (name, value) in &definition.settings {
        session
            .execute(format!("SET SESSION {} = {}", quote::identifier(name), quote::text(value)))
            .await?;
    }
    // The text is a user's, and SHOW CREATE can turn it into several statements: in Shift JIS one character becomes a backslash. The server
    // refuses to prepare a stored program only after it has parsed it as one statement.
    const NOT_PREPARABLE: Option<u16> = Some(1295);
    let sql = definition.statements.concat();
    match session.execute_one(sql.as_bytes(), session.call_limit()).await {
        Err(error) if error.server_code() == NOT_PREPARABLE => session.execute(sql).await.map(drop),
        outcome => outcome,
    }
}

/// Gives those of the events that are there the `status` ENABLE or DISABLE. Unless it is named again, the definer would become this account.
pub(super) async fn set_events(session: &mut Session, events: &[ServerObject], status: &str) -> Result<(), Error> {
    for event in events {
        let found = programs(session, ObjectKind::Event, &event.scope)
            .await?
            .into_iter()
            .find(|(found, ..)| found == event);
        if let Some((user, host)) = found.as_ref().and_then(|(_, definer, _)| definer.rsplit_once('@')) {
            session
                .execute(format!(
                    "ALTER DEFINER = {}@{} EVENT {} {status}",
                    quote::identifier(user),
                    quote::identifier(host),
                    quoted(event)
                ))
                .await?;
        }
    }
    Ok(())
}

fn quoted(object: &ServerObject) -> String {
    match object.kind {
        ObjectKind::User => format!("{}@{}", quote::identifier(&object.name), quote::identifier(&object.scope)),
        _ => quote::qualified(&object.scope, &object.name),
    }
}

fn text_of(row: &mysql_async::Row, column: &str) -> Option<String> {
    row.get_opt(column)?.ok()
}
