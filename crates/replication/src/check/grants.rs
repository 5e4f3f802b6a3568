//! A job's two accounts and the minimum privileges that each needs, as SQL (`peer grants`).
//!
//! Derived from the job file alone, because the accounts may not exist yet. `peer_mysql::preflight` checks privileges against the same
//! lists, and the tests run the printed statements, so the output, the checks and the actual requirements cannot drift apart.

use std::fmt;

use itertools::Itertools;
use peer_schema::sql::name::quoted;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::cutover::failback::failback;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::error_code::ErrorCode;
use crate::job::database::{DatabaseSpec, address};
use crate::job::kafka::commands::acl_commands;
use crate::job::kafka::sink::KafkaSink;
use crate::job::spec::{JobSpec, MysqlSink, SinkSpec, StartPoint, Task};
use crate::objects::{ItemKind, ObjectNeed, PrivilegeLevel, SCHEMA_PRIVILEGES, ServerClass, schema_pattern};
use crate::scope::allowed_schemas::AllowedSchemas;
use crate::scope::pattern::NamePattern;
use crate::scope::protected_schemas::shadow_schema;
use crate::scope::rule::TableRule;
use crate::scope::selection::{SYSTEM_SCHEMAS, rules_of};

/// Privileges needed to read the binlog and query its current position.
pub const BINLOG_PRIVILEGES: [&str; 2] = ["REPLICATION SLAVE", "REPLICATION CLIENT"];
/// Privileges needed to list a server's replication channels.
pub const CHANNEL_PRIVILEGES: &str = "USAGE /*!50700 , REPLICATION CLIENT */ /*M! , SLAVE MONITOR */";
/// The table that shows the roles in a Group Replication group.
pub const GROUP_MEMBERS: &str = "performance_schema.replication_group_members";
/// Privileges that the sink needs to read and write rows on the target.
pub const ROW_PRIVILEGES: [&str; 4] = ["SELECT", "INSERT", "UPDATE", "DELETE"];
/// Privileges that the sink needs to create missing tables and to apply the source's schema changes.
pub const DEFINITION_PRIVILEGES: [&str; 5] = ["CREATE", "ALTER", "INDEX", "DROP", "REFERENCES"];

/// Placeholder for the password in the printed SQL. It is deliberately invalid SQL, so a statement that is run unedited fails
/// instead of setting a known password.
const PASSWORD: &str = "<password>";
const EVERYTHING: &str = "*.*";
/// How to change a job whose grants would include a system schema.
pub const NARROW_PATTERN_FIX: &str = "name the schemas in [[tables]] and in `to`, as in schema = \"/shop|crm/\", or begin \
    each pattern with a prefix that no system schema has, as in \"/shop_.*/\"";
const LABELS_REASON: &str =
    "only to read ENUM and SET values that contain an emoji or a question mark, on servers such as MySQL 8.0";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GrantRequirement {
    /// Needed, and gives no write access outside the job's schemas. `--apply` runs only these statements by default.
    Always,
    /// Needed on the job's schemas, but the job's patterns cannot be expressed without including a system schema.
    Unconfined,
    /// Lets the job send row events, which MariaDB applies without checking any table privilege.
    RowEvents,
    /// Lets the account create objects with any definer. Needed by `peer switch --objects`, and to create a job's views and routines
    /// before a takeover.
    Objects,
    /// Needed only if the statement's stated reason applies.
    Sometimes,
    /// Needed only by `peer check`, which otherwise reports what it could not inspect.
    CheckOnly,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantStatement {
    /// The SQL, without a semicolon.
    pub sql: String,
    pub need: GrantRequirement,
    pub reason: String,
    /// The servers that the statement is for; empty if it is for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<ServerClass>,
}

impl GrantStatement {
    pub fn is_for(&self, server: ServerClass) -> bool {
        self.servers.is_empty() || self.servers.contains(&server)
    }
}

/// The account for one of the two databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountGrants {
    /// `host:port` of the database.
    pub address: String,
    /// The account name in SQL syntax.
    pub account: String,
    /// The statements to run. The first two create the account and set its password.
    pub statements: Vec<GrantStatement>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobGrants {
    pub source: AccountGrants,
    pub target: AccountGrants,
}

impl JobGrants {
    pub fn new(spec: &JobSpec) -> Self {
        Self::for_rules(spec, &rules_of(&spec.tables, &spec.selection))
    }

    fn for_rules(spec: &JobSpec, rules: &[TableRule]) -> Self {
        Self {
            source: source(spec, rules),
            target: match &spec.sink.kind {
                SinkSpec::Mysql(sink) => target(sink, rules),
                SinkSpec::Kafka(sink) => kafka_target(sink),
            },
        }
    }

    /// Returns the additional grants with which the two accounts can swap roles in the failback job.
    pub fn for_failback(spec: &JobSpec) -> Self {
        // A renamed schema has no failback, and each of its names may be someone else's schema on the other server.
        let mut rules = rules_of(&spec.tables, &spec.selection).into_owned();
        rules.retain(|rule| rule.to.schema.is_none());
        let mut back = Self::for_rules(&failback(spec, StartPoint::Now), &rules);
        for account in [&mut back.source, &mut back.target] {
            account.statements.drain(..2);
            let is_needed = |need| {
                matches!(
                    need,
                    GrantRequirement::Always | GrantRequirement::Unconfined | GrantRequirement::RowEvents
                )
            };
            account.statements.retain(|statement| is_needed(statement.need));
            for statement in &mut account.statements {
                statement.reason.insert_str(0, "failback: ");
            }
        }
        back.target.grant_despite_read_only();
        Self {
            source: back.target,
            target: back.source,
        }
    }

    /// Returns the additional grants that `peer switch` needs.
    pub fn for_switch(spec: &JobSpec) -> Self {
        use GrantRequirement::{Always, Objects};
        let mut grants = Self::for_failback(spec);
        grants.target.grant_despite_read_only();
        for (task, account) in [(Task::Source, &mut grants.source), (Task::Sink, &mut grants.target)] {
            let schemas = job_schemas(spec, task);
            let reason = "sets read_only; not needed with --wait-for-quiet";
            account.grant(Always, "USAGE /*!80000 , SYSTEM_VARIABLES_ADMIN */", EVERYTHING, reason);
            let reason = "finds accounts, routines, events and open transactions that could write despite read_only";
            account.grant(Always, "PROCESS, EVENT /*!80020 , SHOW_ROUTINE */", EVERYTHING, reason);
            for scope in ["mysql.*", "performance_schema.*"] {
                account.grant(Always, "SELECT", scope, reason);
            }
            for scope in &schemas {
                let reason = "tries out the generated columns, checks and keys that a switch restores";
                account.grant(Always, "CREATE TEMPORARY TABLES", scope, reason);
            }
            account.grant_to_create_programs(&schemas);
            let reason = "only for --objects: creates and drops triggers while the binary log is enabled";
            account.grant_on(&[ServerClass::MariaDb], Objects, "SUPER", EVERYTHING, reason);
            let reason = "only for --objects: creates accounts, and grants them their privileges on these schemas";
            account.grant_needs(Objects, ObjectNeed::to_create(ItemKind::Account), &schemas, reason);
            for scope in &schemas {
                account.grant(
                    Objects,
                    &format!("{}, GRANT OPTION", SCHEMA_PRIVILEGES.join(", ")),
                    scope,
                    reason,
                );
            }
        }
        grants
    }
}

fn source(spec: &JobSpec, rules: &[TableRule]) -> AccountGrants {
    use GrantRequirement::{Always, CheckOnly, Sometimes};
    let mut account = AccountGrants::new(&spec.source.endpoint);
    if !spec.source.endpoint.ignores_binlog {
        account.grant(Always, &BINLOG_PRIVILEGES.join(", "), EVERYTHING, "reads the binary log");
    }
    for scope in scopes(rules.iter().flat_map(source_scopes)) {
        account.require("SELECT", &scope, "reads rows and definitions");
    }
    let meta_schema = GrantScope::Schema(spec.sink.meta_schema().to_owned());
    let reason = "finds jobs that write to this server, to detect circular replication";
    account.require("SELECT", &meta_schema, reason);
    let schemas = scopes(rules.iter().flat_map(|rule| schema_scopes(&rule.which.schema)));
    if !spec.source.endpoint.ignores_binlog {
        for scope in &schemas {
            account.require(
                "LOCK TABLES",
                scope,
                "copies tables that do not use InnoDB, and busy tables without a key",
            );
        }
    }
    for scope in &schemas {
        account.grant(Sometimes, "CREATE TEMPORARY TABLES", scope, LABELS_REASON);
    }
    account.grant_to_probe();
    let reason = "only on Amazon RDS and Aurora: reads how long the binary log is kept";
    account.grant(Sometimes, "EXECUTE", "PROCEDURE mysql.rds_show_configuration", reason);
    let reason = "only where applications use XA transactions";
    account.grant(
        Sometimes,
        "USAGE /*!80000 , XA_RECOVER_ADMIN */ /*M! , PROCESS */",
        EVERYTHING,
        reason,
    );
    if spec.keeps_objects() {
        let needs = ObjectNeed::PROGRAM_KINDS.into_iter().flat_map(ObjectNeed::to_read).copied();
        account.grant_needs(Always, needs, &schemas, "reads views, routines, triggers and events");
    } else {
        for scope in &schemas {
            let reason = "lists triggers and events, which are not replicated";
            account.grant(CheckOnly, "TRIGGER, EVENT", scope, reason);
        }
    }
    if spec.keeps_accounts() {
        let needs = ObjectNeed::to_read(ItemKind::Account).iter().copied();
        account.grant_needs(Always, needs, &schemas, "reads accounts, with their password hashes");
    } else if spec.keeps_objects() {
        let reason = "only for --objects: compares the privileges of definers, and lets the account read password hashes";
        account.grant_needs(
            GrantRequirement::Objects,
            [ObjectNeed::ReadAccounts].into_iter(),
            &schemas,
            reason,
        );
    }
    let reason = "finds long-running transactions, which slow down a copy";
    account.grant(CheckOnly, "PROCESS", EVERYTHING, reason);
    account
}

/// Returns the ACL commands for a Kafka target. They are run with a Kafka tool, so they appear in the SQL as comments.
fn kafka_target(sink: &KafkaSink) -> AccountGrants {
    let statement = |sql| GrantStatement {
        sql,
        need: GrantRequirement::Sometimes,
        reason: "in a shell, if the Kafka cluster has ACLs".to_owned(),
        servers: Vec::new(),
    };
    AccountGrants {
        address: address(&sink.endpoint),
        account: sink.endpoint.user.clone(),
        statements: acl_commands(sink).into_iter().map(statement).collect(),
    }
}

fn target(sink: &MysqlSink, rules: &[TableRule]) -> AccountGrants {
    use GrantRequirement::{Always, CheckOnly, RowEvents, Sometimes};
    let mut account = AccountGrants::new(&sink.endpoint);
    let tables = [&ROW_PRIVILEGES[..], &DEFINITION_PRIVILEGES].concat().join(", ");
    let reason = "writes rows, creates and alters tables, and finds triggers and events that would also write to these tables";
    for scope in scopes(rules.iter().flat_map(target_scopes)) {
        account.require(&format!("{tables}, TRIGGER, EVENT"), &scope, reason);
    }
    let meta_schema = GrantScope::Schema(sink.meta_schema.clone());
    account.require(&tables, &meta_schema, "stores the job's progress");
    let shadows = GrantScope::Schema(shadow_schema(&sink.meta_schema));
    account.require(&tables, &shadows, "lets `peer check` test definitions on empty tables");
    for scope in scopes(rules.iter().flat_map(target_scopes).chain([shadows])) {
        account.grant(Sometimes, "CREATE TEMPORARY TABLES", &scope, LABELS_REASON);
    }
    // Older servers lack these privileges, so they are wrapped in version comments, which those servers ignore.
    let reason = "runs DDL under the source's session settings";
    account.grant(Always, "USAGE /*!80014 , SESSION_VARIABLES_ADMIN */", EVERYTHING, reason);
    let reason = "writes rows as row events, which is faster; MySQL still checks the table privileges";
    account.grant(Always, "USAGE /*!80018 , REPLICATION_APPLIER */", EVERYTHING, reason);
    let reason = "only on MariaDB, with --row-events: writes rows as row events, and lets the account write to every schema";
    account.grant(RowEvents, "USAGE /*M! , BINLOG REPLAY */", EVERYTHING, reason);
    account.grant_to_probe();
    if sink.objects {
        account.grant_to_create_programs(&scopes(rules.iter().flat_map(target_scopes)));
    }
    if sink.reverse_job.is_some() {
        account.grant(
            Always,
            &BINLOG_PRIVILEGES.join(", "),
            EVERYTHING,
            "reads the target's binary log to find rows that were changed at the target's site",
        );
    }
    account.grant(
        Sometimes,
        "USAGE /*!80000 , CONNECTION_ADMIN */ /*M! , READ_ONLY ADMIN */",
        EVERYTHING,
        "only if the target has read_only = ON",
    );
    account.grant(
        Sometimes,
        "SUPER",
        EVERYTHING,
        "only on MySQL 5.7: writes row events, and writes even when read_only = ON",
    );
    let reason = "only for `peer status` to show which session holds a lock that the job is waiting for";
    account.grant(Sometimes, "SELECT", "performance_schema.*", reason);
    let reason = "checks whether the target also replicates from another server";
    account.grant(CheckOnly, "PROCESS", EVERYTHING, reason);
    account
}

/// Returns the schemas that a job's rules can use on its source or its target.
pub fn job_schemas(spec: &JobSpec, task: Task) -> Vec<GrantScope> {
    let rules = rules_of(&spec.tables, &spec.selection);
    scopes(rules.iter().flat_map(|rule| match task {
        Task::Source => schema_scopes(&rule.which.schema),
        Task::Sink => target_scopes(rule),
    }))
}

/// Returns the `GRANT` scopes that an account needs to see every table that the job's patterns can match.
pub fn pattern_scopes(spec: &JobSpec) -> Vec<GrantScope> {
    let rules = rules_of(&spec.tables, &spec.selection);
    let patterns = rules.iter().filter(|rule| !rule.which.is_exact());
    scopes(patterns.flat_map(|rule| schema_scopes(&rule.which.schema)))
}

impl AccountGrants {
    fn new(endpoint: &DatabaseSpec) -> Self {
        let account = format!("'{}'@'%'", endpoint.user.replace('\\', "\\\\").replace('\'', "''"));
        let create = GrantStatement {
            sql: format!("CREATE USER IF NOT EXISTS {account} ACCOUNT LOCK"),
            need: GrantRequirement::Always,
            reason: format!(
                "replace {PASSWORD} with the job's password in quotes; this changes the password of an existing account"
            ),
            servers: Vec::new(),
        };
        let set_password = GrantStatement {
            sql: format!("ALTER USER {account} IDENTIFIED BY {PASSWORD} ACCOUNT UNLOCK"),
            ..create.clone()
        };
        Self {
            address: address(endpoint),
            account,
            statements: vec![create, set_password],
        }
    }

    fn grant(&mut self, need: GrantRequirement, privileges: &str, scope: impl fmt::Display, reason: &str) {
        self.grant_on(ServerClass::VARIANTS, need, privileges, scope, reason);
    }

    fn grant_on(
        &mut self,
        servers: &[ServerClass],
        need: GrantRequirement,
        privileges: &str,
        scope: impl fmt::Display,
        reason: &str,
    ) {
        let is_for_all = servers == ServerClass::VARIANTS;
        self.statements.push(GrantStatement {
            sql: format!("GRANT {privileges} ON {scope} TO {}", self.account),
            need,
            reason: reason.to_owned(),
            servers: if is_for_all { Vec::new() } else { servers.to_vec() },
        });
    }

    /// Adds privileges that the job needs on a scope that comes from the job file.
    fn require(&mut self, privileges: &str, scope: &GrantScope, reason: &str) {
        if scope.includes_system_schema() {
            let reason =
                format!("{reason}; this scope includes a system schema, so grant these on each schema of the job instead");
            self.grant(GrantRequirement::Unconfined, privileges, scope, &reason);
        } else {
            self.grant(GrantRequirement::Always, privileges, scope, reason);
        }
    }

    /// Returns the `GRANT` statements that `peer grants --apply` runs, including the `optional` kinds.
    ///
    /// # Errors
    /// The job needs a grant that would include a system schema.
    pub fn to_apply(&self, optional: &[GrantRequirement]) -> Result<Vec<GrantStatement>, Diagnostic> {
        if let Some(unconfined) = self.statements.iter().find(|own| own.need == GrantRequirement::Unconfined) {
            return Err(Diagnostic::new(
                ErrorCode::GrantOnSystemSchema,
                format!("account {} on {}", self.account, self.address),
                format!("the job's patterns need `{}`, which includes a system schema", unconfined.sql),
                "grants on user schemas only",
                NARROW_PATTERN_FIX,
            ));
        }
        // The other statements would create the account and replace its password.
        let grants = self.statements.iter().filter(|statement| statement.sql.starts_with("GRANT "));
        let applied = grants.filter(|statement| statement.need == GrantRequirement::Always || optional.contains(&statement.need));
        Ok(applied.cloned().collect())
    }

    fn grant_to_probe(&mut self) {
        let reason = "asks whether the server is a replica";
        self.grant(GrantRequirement::Always, CHANNEL_PRIVILEGES, EVERYTHING, reason);
        let reason = "asks whether the server is the primary of a group";
        let servers = [ServerClass::MySql57, ServerClass::MySql80, ServerClass::MySql82];
        self.grant_on(&servers, GrantRequirement::Always, "SELECT", GROUP_MEMBERS, reason);
    }

    fn grant_despite_read_only(&mut self) {
        let reason = "writes while read_only is ON; not needed with --wait-for-quiet";
        let privileges = "USAGE /*!80000 , CONNECTION_ADMIN */ /*M! , READ_ONLY ADMIN */";
        self.grant(GrantRequirement::Always, privileges, EVERYTHING, reason);
        self.grant_on(&[ServerClass::MySql57], GrantRequirement::Always, "SUPER", EVERYTHING, reason);
    }

    fn grant_to_create_programs(&mut self, schemas: &[GrantScope]) {
        let needs = ObjectNeed::PROGRAM_KINDS.into_iter().flat_map(ObjectNeed::to_create);
        let needs = needs.chain([ObjectNeed::NameDefiners, ObjectNeed::ReadAccounts]);
        let reason =
            "only for --objects: creates views and stored programs with their definers, so the account can act as any other";
        self.grant_needs(GrantRequirement::Objects, needs, schemas, reason);
    }

    fn grant_needs(
        &mut self,
        need: GrantRequirement,
        needs: impl Iterator<Item = ObjectNeed>,
        schemas: &[GrantScope],
        reason: &str,
    ) {
        let mut on_schemas = Vec::new();
        for object_need in needs.unique() {
            let by_class = ServerClass::VARIANTS
                .iter()
                .map(|class| (object_need.privileges(*class), *class));
            for (privileges, level) in by_class.clone().map(|(grant, _)| grant).unique_by(|(names, _)| names.clone()) {
                let servers: Vec<_> = by_class
                    .clone()
                    .filter(|((names, _), _)| *names == privileges)
                    .map(|(_, class)| class)
                    .collect();
                let scope = match level {
                    PrivilegeLevel::Schema => {
                        on_schemas.extend(privileges);
                        continue;
                    }
                    PrivilegeLevel::Global => EVERYTHING,
                    PrivilegeLevel::GrantTables => "mysql.*",
                    PrivilegeLevel::RoutineTable => "mysql.proc",
                };
                self.grant_on(&servers, need, &privileges.join(", "), scope, reason);
            }
        }
        for scope in schemas.iter().filter(|_| !on_schemas.is_empty()) {
            if need == GrantRequirement::Always {
                self.require(&on_schemas.join(", "), scope, reason);
            } else {
                self.grant(need, &on_schemas.join(", "), scope, reason);
            }
        }
    }

    pub fn with_password(&self, password: &str) -> Vec<GrantStatement> {
        let password = format!("'{}'", password.replace('\\', "\\\\").replace('\'', "''"));
        let mut statements = self.statements.clone();
        if let Some(statement) = statements.get_mut(1)
            && let Some((before, after)) = statement.sql.rsplit_once(PASSWORD)
        {
            statement.sql = format!("{before}{password}{after}");
        }
        statements
    }
}

/// What follows `ON` in a `GRANT` statement.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum GrantScope {
    Table(String, String),
    Schema(String),
    /// All schemas whose names begin with this text, which may be empty.
    Prefix(String),
}

impl GrantScope {
    /// Returns the scope's schemas as a secret lists them.
    pub fn schema_name(&self) -> String {
        match self {
            Self::Table(schema, _) | Self::Schema(schema) => schema.clone(),
            Self::Prefix(prefix) => format!("{prefix}*"),
        }
    }

    pub(crate) fn is_allowed_by(&self, allowed: &AllowedSchemas) -> bool {
        match self {
            Self::Table(schema, _) | Self::Schema(schema) => allowed.allows(schema),
            Self::Prefix(prefix) => allowed.allows_prefix(prefix),
        }
    }

    /// Names are compared without regard to case, as some servers do.
    pub fn includes_system_schema(&self) -> bool {
        SYSTEM_SCHEMAS.iter().any(|system| match self {
            Self::Table(schema, _) | Self::Schema(schema) => *system == schema.trim_end().to_lowercase(),
            Self::Prefix(prefix) => system.starts_with(&prefix.to_lowercase()),
        })
    }
}

impl fmt::Display for GrantScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(schema, table) => write!(f, "{}.{}", quoted(schema), quoted(table)),
            Self::Schema(schema) => write!(f, "{}.*", quoted(&schema_pattern(schema))),
            Self::Prefix(prefix) if prefix.is_empty() => f.write_str(EVERYTHING),
            Self::Prefix(prefix) => write!(f, "{}.*", quoted(&format!("{}%", schema_pattern(prefix)))),
        }
    }
}

fn scopes(found: impl Iterator<Item = GrantScope>) -> Vec<GrantScope> {
    found.unique().collect()
}

/// Returns the scopes that a rule reads on the source: a single table if the rule names exactly one.
fn source_scopes(rule: &TableRule) -> Vec<GrantScope> {
    match (&rule.which.schema, &rule.which.table) {
        (NamePattern::Exact(schema), Some(NamePattern::Exact(table))) => vec![GrantScope::Table(schema.clone(), table.clone())],
        (schema, _) => schema_scopes(schema),
    }
}

/// Returns the scopes that a rule writes to. They are whole schemas, because the job repeats the source's table renames on the
/// target, and so needs privileges on table names that are not known in advance.
fn target_scopes(rule: &TableRule) -> Vec<GrantScope> {
    let Some(template) = &rule.to.schema else {
        return schema_scopes(&rule.which.schema);
    };
    vec![match template.split_once('$') {
        None => GrantScope::Schema(template.clone()),
        Some((prefix, _)) => GrantScope::Prefix(prefix.to_owned()),
    }]
}

fn schema_scopes(schema: &NamePattern) -> Vec<GrantScope> {
    let expression = match schema {
        NamePattern::Exact(schema) => return vec![GrantScope::Schema(schema.clone())],
        NamePattern::Regex(regex) => regex.text(),
    };
    let enclosed = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    let names = enclosed.unwrap_or(expression).split('|');
    if names.clone().all(|name| !name.is_empty() && literal_prefix(name) == name) {
        names.map(|name| GrantScope::Schema(name.to_owned())).collect()
    } else {
        vec![GrantScope::Prefix(literal_prefix(expression).to_owned())]
    }
}

/// Returns the literal prefix shared by all names that match the regular expression.
pub fn literal_prefix(expression: &str) -> &str {
    let is_plain = |c: char| c.is_alphanumeric() || c == '_';
    let end = expression.find(|c| !is_plain(c)).unwrap_or(expression.len());
    let (plain, rest) = expression.split_at(end);
    if expression.contains('|') {
        return "";
    }
    // Drop the last character if a quantifier follows, because the quantifier can make it optional. This includes `+`, which
    // another quantifier can cancel, as in `a+{0}`.
    if rest.starts_with(['*', '?', '{', '+']) {
        plain.char_indices().next_back().map_or("", |(at, _)| &plain[..at])
    } else {
        plain
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::sql::name::TableName;

    use super::*;
    use crate::fixtures::spec;
    use crate::job::database::Secret;
    use crate::scope::pattern::{Renaming, TablePattern};

    fn needed(account: &AccountGrants) -> Vec<&str> {
        let always = account.statements.iter().filter(|one| one.need == GrantRequirement::Always);
        always.map(|one| one.sql.as_str()).collect()
    }

    #[test]
    fn single_table_job_gets_table_grant_without_password() {
        let mut job = spec("orders");
        job.source.endpoint.user = "repl".into();
        job.source.endpoint.password = Secret::Text("hunter2".into());
        job.tables = vec![TableName::new("my_shop", "orders")];
        let grants = JobGrants::new(&job);
        assert_eq!(
            needed(&grants.source),
            [
                "CREATE USER IF NOT EXISTS 'repl'@'%' ACCOUNT LOCK",
                "ALTER USER 'repl'@'%' IDENTIFIED BY <password> ACCOUNT UNLOCK",
                "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO 'repl'@'%'",
                "GRANT SELECT ON `my_shop`.`orders` TO 'repl'@'%'",
                "GRANT SELECT ON `m`.* TO 'repl'@'%'",
                "GRANT LOCK TABLES ON `my\\_shop`.* TO 'repl'@'%'",
                "GRANT USAGE /*!50700 , REPLICATION CLIENT */ /*M! , SLAVE MONITOR */ ON *.* TO 'repl'@'%'",
                "GRANT SELECT ON performance_schema.replication_group_members TO 'repl'@'%'",
            ]
        );
        assert!(needed(&grants.target)[2].contains("TRIGGER, EVENT ON `my\\_shop`.* TO "));
        assert!(!format!("{grants:?}").contains("hunter2"));
        assert!(grants.source.with_password("it's")[1].sql.contains("IDENTIFIED BY 'it''s'"));
    }

    #[test]
    fn patterns_and_renames_get_narrowest_scope() {
        let rule = |schema: &str, to: Option<&str>| TableRule {
            to: Renaming {
                schema: to.map(str::to_owned),
                ..Renaming::default()
            },
            ..TableRule::plain(TablePattern {
                schema: NamePattern::from(schema.to_owned()),
                table: None,
            })
        };
        for (schema, to, read, written) in [
            ("shop", None, "`shop`.*", "`shop`.*"),
            ("/shop_(.*)/", Some("dr_$1"), "`shop\\_%`.*", "`dr\\_%`.*"),
            ("/shops?/", Some("all"), "`shop%`.*", "`all`.*"),
            ("/a|b_c/", None, "`a`.*, `b\\_c`.*", "`a`.*, `b\\_c`.*"),
            ("/(a|b)/", Some("dr_$1"), "`a`.*, `b`.*", "`dr\\_%`.*"),
            ("/(a)|(b.*)/", None, "*.*", "*.*"),
            ("/.*/", None, "*.*", "*.*"),
        ] {
            let rule = rule(schema, to);
            assert_eq!(source_scopes(&rule).iter().join(", "), read, "{schema}");
            assert_eq!(target_scopes(&rule).iter().join(", "), written, "{schema}");
        }
    }

    #[test]
    fn scope_includes_system_schema_by_name_or_prefix() {
        let prefix = |text: &str| GrantScope::Prefix(text.to_owned());
        let schema = |text: &str| GrantScope::Schema(text.to_owned());
        for scope in [
            prefix(""),
            prefix("M"),
            prefix("sys"),
            prefix("performance_"),
            schema("MySQL"),
        ] {
            assert!(scope.includes_system_schema(), "{scope}");
        }
        // Wildcards in a name are escaped, so they match only themselves.
        for scope in [prefix("my_"), prefix("mysql_"), prefix("%"), schema("my"), schema("mysq_")] {
            assert!(!scope.includes_system_schema(), "{scope}");
        }
    }

    #[test]
    fn applied_global_privileges_allow_no_writes() {
        let mut job = spec("orders");
        job.tables = vec![TableName::new("shop", "orders")];
        let JobGrants { source, target } = JobGrants::new(&job);
        let applied = [source.to_apply(&[]).unwrap(), target.to_apply(&[]).unwrap()].concat();
        let global: Vec<&str> = applied
            .iter()
            .filter_map(|grant| Some(grant.sql.split_once(" ON *.* ")?.0))
            .collect();
        let safe = [
            "GRANT REPLICATION SLAVE, REPLICATION CLIENT",
            "GRANT USAGE /*!50700 , REPLICATION CLIENT */ /*M! , SLAVE MONITOR */",
            "GRANT USAGE /*!80014 , SESSION_VARIABLES_ADMIN */",
            "GRANT USAGE /*!80018 , REPLICATION_APPLIER */",
            "GRANT USAGE /*!50700 , REPLICATION CLIENT */ /*M! , SLAVE MONITOR */",
        ];
        assert_eq!(global, safe);
    }
}
