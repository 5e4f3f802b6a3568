//! Finds the tables that a job's patterns match, but that the job would omit: those that the account cannot see, and those that are
//! named like the working tables of online schema change tools.

use itertools::Itertools;
use peer_replication::check::finding::Check;
use peer_replication::check::{GrantScope, NARROW_PATTERN_FIX, pattern_scopes};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Side};
use peer_replication::job::{JobSpec, Risk};
use peer_replication::verify::RowsResponse;
use peer_schema::printable::abbreviated_list;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::preflight::access::grant;
use crate::schema::base_table::NO_SUCH_TABLE;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::working_tables::{WORKING_TABLES, WorkingNames, listed, undecided_fault};

const NAME_CHARS_MAX: usize = 64;

/// The parts of the source in which the job's patterns may match tables that the account cannot see.
pub(super) struct HiddenScopes(Vec<GrantScope>);

impl HiddenScopes {
    /// Finds none if the job accepts the risk.
    pub(super) async fn read(session: &mut Session, spec: &JobSpec, grants: &Grants) -> Result<Self, Error> {
        let mut scopes = pattern_scopes(spec);
        if scopes.is_empty() || spec.accepts(Risk::HiddenTables) {
            return Ok(Self(Vec::new()));
        }
        let wanted = spec.scope().selector();
        let is_matched = |schema: &&str| {
            let by_prefix = |scope: &GrantScope| matches!(scope, GrantScope::Prefix(prefix) if schema.starts_with(prefix));
            scopes.iter().any(by_prefix) && wanted.has_schema(schema)
        };
        let revoked: Vec<&str> = grants.revoked_schemas().filter(is_matched).collect();
        scopes.extend(revoked.into_iter().map(|schema| GrantScope::Schema(schema.to_owned())));
        let mut hidden = Vec::new();
        for scope in scopes.into_iter().unique() {
            let schema = match &scope {
                GrantScope::Schema(schema) | GrantScope::Table(schema, _) if wanted.excludes_schema(schema) => continue,
                GrantScope::Schema(schema) | GrantScope::Table(schema, _) => schema.clone(),
                GrantScope::Prefix(prefix) => prefix.chars().chain(unused_name().chars()).take(NAME_CHARS_MAX).collect(),
            };
            if !may_read_any_table(session, &schema).await? {
                hidden.push(scope);
            }
        }
        Ok(Self(hidden))
    }

    /// Returns the refusal; `None` if nothing is hidden.
    pub(super) fn finding(&self, grants: &Grants) -> Option<Diagnostic> {
        if self.0.is_empty() {
            return None;
        }
        let fix = |scope: &GrantScope| {
            if scope.includes_system_schema() {
                Action::manual(NARROW_PATTERN_FIX)
            } else {
                grant("SELECT", &scope.to_string(), grants).on(Side::Source)
            }
        };
        let fixes = self.0.iter().sorted_by_key(|scope| scope.includes_system_schema()).map(fix);
        let scopes: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        Some(
            Check::new(ErrorCode::InvisibleTables, "tables matching the job's patterns").fail(
                format!(
                    "any table in {} that is not visible to this account",
                    abbreviated_list(&scopes)
                ),
                "SELECT on every table that the patterns may match, because the job would skip a table that it cannot see",
                Risk::HiddenTables.or_accept(fixes.dedup().collect::<Action>()),
            ),
        )
    }
}

/// Returns a name that no schema or table has, and that nobody could have given to one on purpose.
fn unused_name() -> String {
    format!("~{:016x}", rand::random::<u64>())
}

/// The server checks privileges before it looks for a table, so it calls a table missing only if the account could read it.
async fn may_read_any_table(session: &mut Session, schema: &str) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM {} LIMIT 0",
        quote::base_table(&TableName::new(schema, unused_name()))
    );
    match session.execute(sql).await {
        Err(error) if error.is_missing_privilege() => Ok(false),
        Err(error) if error.server_code().is_some_and(|code| NO_SUCH_TABLE.contains(&code)) => Ok(true),
        outcome => outcome.map(|_| true),
    }
}

/// Fails if a listing of the job's tables may be incomplete. Call it before a job that has started lists them again.
pub(crate) async fn require_visible(session: &mut Session, spec: &JobSpec) -> Result<(), Error> {
    let grants = Grants::read(session).await?;
    let refusal = HiddenScopes::read(session, spec, &grants).await?.finding(&grants);
    refusal.map_or(Ok(()), |refusal| Err(Error::refused(refusal)))
}

pub(super) async fn check_working_names(session: &mut Session, spec: &JobSpec) -> Result<Diagnostic, Error> {
    let wanted = spec.scope().selector();
    let names = WorkingNames::read(session, &wanted, None).await?;
    let undecided = names.undecided(&wanted);
    if !undecided.is_empty() {
        return Ok(undecided_fault(&undecided));
    }
    if names.working.is_empty() {
        return Ok(WORKING_TABLES.ok("none match the job's patterns"));
    }
    Ok(WORKING_TABLES.warn(
        format!("{}: skipped while the base table exists", listed(&names.working)),
        "these tables only while an online schema change is running",
        "drop tables that a tool left behind; to replicate such a table, name it in [[tables]]",
    ))
}

/// Adds what a comparison of the job's tables does not cover to `answer`.
///
/// # Errors
/// A query failed.
pub async fn add_omitted_tables(session: &mut Session, spec: &JobSpec, answer: &mut RowsResponse) -> Result<(), Error> {
    let grants = Grants::read(session).await?;
    for scope in HiddenScopes::read(session, spec, &grants).await?.0 {
        let reason = format!("the source account may not see all tables ({})", ErrorCode::InvisibleTables);
        answer.unlisted.push((scope.to_string(), reason));
    }
    let wanted = spec.scope().selector();
    let names = WorkingNames::read(session, &wanted, None).await?;
    for name in names.undecided(&wanted) {
        let reason = format!("replicated only if the job names it ({})", ErrorCode::OnlineDdlTables);
        answer.unlisted.push((name.to_string(), reason));
    }
    answer.working_tables = names.working;
    Ok(())
}
