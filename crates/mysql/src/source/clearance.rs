//! Applies the [`SourcePolicy`] to table definitions from another site, with evidence from the source server
//! (docs/decisions/0018-source-policy.md).

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Side};
use peer_replication::scope::{SendableRows, SourcePolicy, untrusted_definition};
use peer_replication::stream::{BinlogPosition, CopyRow, TransactionSet, is_at_or_after};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::error::Error;
use crate::schema::base_table::NO_SUCH_TABLE;
use crate::schema::inspect;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::logged_ddl;
use crate::source::binlog::scope::LoggedNames;

/// A table whose copied rows, and possibly whose changes, must not be sent.
#[derive(Clone, Debug)]
pub(crate) struct Withheld {
    fault: Diagnostic,
    sendable: SendableRows,
    /// The position of the table's last schema change, if it was searched for and found.
    changed_at: Option<BinlogPosition>,
}

impl Withheld {
    fn new(fault: Diagnostic, sendable: SendableRows) -> Self {
        Self {
            fault,
            sendable,
            changed_at: None,
        }
    }

    pub(crate) fn error(&self) -> Error {
        Error::refused(self.fault.clone())
    }

    pub(crate) fn allows_event_at(&self, position: &BinlogPosition) -> bool {
        self.sendable == SendableRows::Events || self.changed_at.as_ref().is_some_and(|end| is_at_or_after(end, position))
    }
}

/// What one subscription may send of each table.
#[derive(Debug)]
pub(crate) struct Clearance {
    policy: SourcePolicy,
    /// Whether each cleared table was also examined for queries.
    cleared: BTreeMap<TableName, bool>,
    withheld: BTreeMap<TableName, Withheld>,
    logged_names: BTreeMap<TableName, LoggedNames>,
}

impl Clearance {
    pub(crate) fn new(policy: SourcePolicy) -> Self {
        Self {
            policy,
            cleared: BTreeMap::new(),
            withheld: BTreeMap::new(),
            logged_names: BTreeMap::new(),
        }
    }

    pub(crate) fn withheld(&self) -> &BTreeMap<TableName, Withheld> {
        &self.withheld
    }

    pub(crate) fn logged_names(&self) -> &BTreeMap<TableName, LoggedNames> {
        &self.logged_names
    }

    /// Makes the next `review` examine these tables again.
    pub(crate) fn revoke(&mut self, changed: &[SourceTable]) {
        for table in changed {
            self.cleared.remove(&table.name);
        }
    }

    /// Examines the tables that are not cleared yet. The stream continues after `executed`, which is probably at `hint`.
    pub(crate) async fn review(
        &mut self,
        session: &mut Session,
        tables: &[SourceTable],
        copy: &[CopyRow],
        executed: &TransactionSet,
        hint: &BinlogPosition,
    ) -> Result<(), Error> {
        if let Some(name) = tables.iter().map(|table| &table.name).duplicates().next() {
            return Err(Error::refused(untrusted_definition(name, "the name of another definition")));
        }
        self.withheld.clear();
        let queried: BTreeSet<&TableName> = copy.iter().filter(|row| !row.is_done).map(|row| &row.table).collect();
        let mut grants = None;
        for table in tables {
            let name = &table.name;
            // A cascade during the copy can restart the copy of a child table.
            let is_queried = queried.contains(name) || !queried.is_empty() && !table.cascades.is_empty();
            if self.cleared.get(name).is_some_and(|for_queries| *for_queries || !is_queried) {
                continue;
            }
            if self.policy.needs_logged_names(name) {
                self.logged_names.insert(name.clone(), LoggedNames::Required);
            } else if self.policy.is_partial(name) {
                self.logged_names.insert(name.clone(), LoggedNames::Compared);
            }

            let grants = match &mut grants {
                Some(grants) => grants,
                unread => unread.insert(Grants::read(session).await?),
            };
            if self.policy.check(table).is_ok()
                && let Some(fault) = select_fault(session, grants, name).await?
            {
                self.withheld.insert(name.clone(), Withheld::new(fault, SendableRows::None));
            } else if let Some(withheld) = examine(session, &self.policy, table, is_queried).await? {
                self.withheld.insert(name.clone(), withheld);
            } else {
                self.cleared.insert(name.clone(), is_queried);
            }
        }
        let outdated = self
            .withheld
            .iter()
            .filter(|(_, withheld)| withheld.sendable == SendableRows::EarlierEvents);
        let outdated: Vec<TableName> = outdated.map(|(name, _)| name.clone()).collect();
        let mut changes = logged_ddl::last_changes(session, &outdated, executed, hint).await?;
        for (name, withheld) in &mut self.withheld {
            withheld.changed_at = changes.remove(name);
        }
        Ok(())
    }
}

/// Returns a fault unless the session's account may select from the table, which need not exist. The binary log has the rows of all
/// tables, whatever the account's privileges.
pub(crate) async fn select_fault(session: &mut Session, grants: &Grants, name: &TableName) -> Result<Option<Diagnostic>, Error> {
    let Some(grant) = grants.missing_grants(&["SELECT"], std::slice::from_ref(name)) else {
        return Ok(None);
    };
    // The server checks privileges first, so it reports a missing table only to an account that has them.
    let is_missing = |error: &Error| error.server_code().is_some_and(|code| NO_SUCH_TABLE.contains(&code));
    match session
        .execute(format!("SELECT * FROM {} LIMIT 0", quote::base_table(name)))
        .await
    {
        Err(error) if error.is_missing_privilege() => Ok(Some(Diagnostic::new(
            ErrorCode::MissingPrivilege,
            format!("table {name}"),
            format!("the job selects it, but {} may not read it", grants.account()),
            "SELECT on every table whose changes leave the source",
            grant
                .on(Side::Source)
                .note("If the table must not leave the source, exclude it from the job instead."),
        ))),
        Err(error) if !is_missing(&error) => Err(error),
        _ => Ok(None),
    }
}

/// Returns `None` if all rows of the table may be sent. `is_queried` is false if they come only from the binary log.
pub(crate) async fn examine(
    session: &mut Session,
    policy: &SourcePolicy,
    table: &SourceTable,
    is_queried: bool,
) -> Result<Option<Withheld>, Error> {
    let name = &table.name;
    if let Err(fault) = policy.check(table) {
        return Ok(Some(Withheld::new(fault, SendableRows::None)));
    }
    if is_queried && policy.may_be_alias(table) && is_alias(session, name).await? {
        let fault = untrusted_definition(name, "the name of a view or of another table");
        let sendable = if policy.is_partial(name) {
            SendableRows::None
        } else {
            SendableRows::Events
        };
        return Ok(Some(Withheld::new(fault, sendable)));
    }
    if policy.is_partial(name) {
        let actual = match inspect::definition(session, name).await {
            Err(Error::Unsuitable(_)) => None,
            actual => actual?.map(|definition| SourceTable::defined(name.clone(), definition)),
        };
        let sendable = policy.sendable_rows(table, actual.as_ref());
        if sendable != SendableRows::All {
            let fault = untrusted_definition(name, "other columns than the source has");
            return Ok(Some(Withheld::new(fault, sendable)));
        }
    }
    Ok(None)
}

/// Whether the server resolves the name to a view, or to a table with another spelling.
async fn is_alias(session: &mut Session, name: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT @@lower_case_table_names = 1, EXISTS (SELECT 1 FROM information_schema.TABLES WHERE {} AND TABLE_TYPE LIKE '%VIEW')",
        quote::table_condition(name)
    );
    let answer: Option<(bool, bool)> = session.first(sql).await?;
    Ok(answer.is_none_or(|(stores_lowercase, is_view)| is_view || stores_lowercase && *name != name.folded()))
}
