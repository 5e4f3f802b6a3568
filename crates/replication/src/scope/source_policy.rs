//! Decides whether rows may be sent under a table definition that comes from another site (docs/decisions/0018-source-policy.md).
//!
//! `peer_mysql::source::clearance` obtains the evidence from the source server.

use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic, Remedy};
use crate::scope::limits::{TableLimit, TableLimits, invents_expression};

/// The limits of the secret with which a job logs in to its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretLimits {
    name: String,
    limits: TableLimits,
}

impl SecretLimits {
    pub fn new(name: String, limits: TableLimits) -> Self {
        Self { name, limits }
    }

    /// # Errors
    /// The table's mapping reveals more than the secret allows.
    pub fn check(&self, table: &SourceTable) -> Result<(), Diagnostic> {
        let limit = self.limits.find(&table.name);
        if let Some(column) = limit.and_then(|limit| limit.labeled_filter_column(table)) {
            let found = format!("a `where` on `{column}`, whose ENUM or SET members another site could misstate");
            let fault = self.exceeded(format!("table {}", table.name), found);
            let fix =
                Action::manual("limit the secret to a job file without that `where`").note("The secret then allows all rows.");
            return Err(fault.with_fix(fix));
        }
        let excess = match limit {
            None => Some("an unlisted table".to_owned()),
            Some(limit) => match limit.missing_mask(table) {
                Some(column) => Some(format!("no column `{column}` to mask")),
                None => limit
                    .excess(table)
                    .or_else(|| Some(format!("another mask for `{}`", limit.substituted_mask(table)?)))
                    .or_else(|| Some(format!("a hash of the unmasked column `{}`", limit.added_hash(table)?))),
            },
        };
        excess.map_or(Ok(()), |excess| Err(self.exceeded(format!("table {}", table.name), excess)))
    }

    /// Returns the fault of a job that publishes the source's statements, which may contain any value.
    pub fn refuse_statements(&self) -> Diagnostic {
        self.exceeded("[sink]".to_owned(), "query = true".to_owned())
            .with_fix(Action::edit_job("set query = false"))
    }

    /// Whether the table's row events are sent only if the binary log names their columns.
    pub fn needs_logged_names(&self, table: &TableName) -> bool {
        self.limits.find(table).is_some_and(TableLimit::is_partial)
    }

    fn exceeded(&self, object: String, found: String) -> Diagnostic {
        let name = &self.name;
        Diagnostic::new(
            ErrorCode::SecretLimitsExceeded,
            object,
            found,
            format!("no more than the limits of secret `{name}` allow"),
            Action::manual("check that all data in the job file may leave the source's site")
                .then(Action::shell(format!("peer secret limit {name} --to FILE")))
                .note("Change the secret on each machine."),
        )
    }
}

/// Which rows may be sent under a stored definition, given the source's current one. In ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SendableRows {
    None,
    /// Row events that precede the table's last schema change.
    EarlierEvents,
    /// Row events, but no results of queries.
    Events,
    All,
}

#[derive(Clone, Debug)]
pub struct SourcePolicy {
    job: TableLimits,
    secret: Option<SecretLimits>,
}

impl SourcePolicy {
    /// `job` must come from the job's current rules, not from the scope that the target has stored.
    pub fn new(job: TableLimits, secret: Option<SecretLimits>) -> Self {
        Self { job, secret }
    }

    pub fn secret(&self) -> Option<&SecretLimits> {
        self.secret.as_ref()
    }

    /// # Errors
    /// The table's mapping reveals more than the job or the secret allows.
    pub fn check(&self, table: &SourceTable) -> Result<(), Diagnostic> {
        let name = &table.name;
        let of_job = self.job.find(name);
        let of_job = of_job.ok_or_else(|| untrusted_definition(name, "a name that the job does not select"))?;
        if let Some(excess) = of_job.excess(table) {
            return Err(untrusted_definition(name, &excess));
        }
        let Some(secret) = &self.secret else { return Ok(()) };
        match secret.limits.find(name).and_then(|limit| limit.missing_mask(table)) {
            // The job agrees with the secret, so new limits would not help.
            Some(column) if of_job.mask_of(column).is_some() => {
                Err(untrusted_definition(name, &format!("no column `{column}` to mask")))
            }
            _ => secret.check(table).map_err(|fault| {
                of_job.substituted_mask(table).map_or(fault, |column| {
                    untrusted_definition(name, &format!("another mask for `{column}`"))
                })
            }),
        }
    }

    /// Whether the table's row events are sent only if the binary log names their columns. Nothing else proves to which column a mask
    /// or a limit applies in an event that may be older than the table's definition.
    pub fn needs_logged_names(&self, table: &TableName) -> bool {
        self.job.find(table).is_some_and(TableLimit::has_masks)
            || self.secret.as_ref().is_some_and(|secret| secret.needs_logged_names(table))
    }

    /// Whether some of the table's rows or columns must not be sent, so that its definition must be authenticated.
    pub fn is_partial(&self, table: &TableName) -> bool {
        self.limits_of(table).any(TableLimit::is_partial)
    }

    /// Whether only a pattern allows the name, so that it may be a view of a hidden table, or another spelling of one.
    pub fn may_be_alias(&self, table: &SourceTable) -> bool {
        !self.limits_of(&table.name).all(TableLimit::is_exact)
    }

    /// Compares a definition that has passed `check` with the source's current one, which is `None` if the table is gone.
    pub fn sendable_rows(&self, stored: &SourceTable, actual: Option<&SourceTable>) -> SendableRows {
        let of_secret = self.secret.as_ref().and_then(|secret| secret.limits.find(&stored.name));
        if of_secret
            .zip(actual)
            .is_some_and(|(limit, actual)| limit.may_misstate_columns(stored, actual))
        {
            return SendableRows::None;
        }
        let judge = |limit: &TableLimit| match actual {
            _ if invents_expression(stored, actual) => SendableRows::None,
            Some(actual) if !limit.holds_for_events(stored, actual) => SendableRows::EarlierEvents,
            Some(actual) if limit.holds_for_queries(stored, actual) => SendableRows::All,
            _ => SendableRows::Events,
        };
        let partial = self.limits_of(&stored.name).filter(|limit| limit.is_partial());
        partial.map(judge).min().unwrap_or(SendableRows::All)
    }

    fn limits_of(&self, table: &TableName) -> impl Iterator<Item = &TableLimit> {
        let of_secret = self.secret.as_ref().and_then(|secret| secret.limits.find(table));
        self.job.find(table).into_iter().chain(of_secret)
    }
}

/// `flaw` completes the phrase "a stored definition with".
pub fn untrusted_definition(table: &TableName, flaw: &str) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::UntrustedDefinition,
        format!("table {table}"),
        format!("a stored definition with {flaw}"),
        "a definition that matches the job's current rules and the source",
        Remedy::Resync,
    )
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::parsed;

    use super::*;
    use crate::scope::selector::TableSelector;
    use crate::scope::table_map::with_map;

    const COLUMNS: &str = "n varchar(99), e varchar(99)";
    const MASK: &str = "mask = { e = { keep_last = 2 } }";

    fn limits(rule: &str) -> TableLimits {
        toml::from_str(&format!("[[tables]]\nschema = 's'\ntable = 't'\n{rule}")).unwrap()
    }

    fn table(columns: &str, rule: &str) -> SourceTable {
        let sql = format!("CREATE TABLE t (id int NOT NULL, {columns}, PRIMARY KEY (id)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4");
        let mut wanted = TableSelector::default();
        wanted.selection.rules = vec![toml::from_str(&format!("schema = 's'\n{rule}")).unwrap()];
        let table = SourceTable::defined(TableName::new("s", "t"), (*parsed(&sql)).clone());
        with_map(table, &wanted, &[]).unwrap()
    }

    #[test]
    fn mapping_may_reveal_less_than_each_limit_but_not_more() {
        for (limit, stored, is_allowed) in [
            (MASK, MASK, true),
            (MASK, "mask = { e = 'null' }", true),
            (MASK, "columns = ['id', 'n']", true),
            ("", "where = 'id > 1'", true),
            (MASK, "", false),
            (
                "mask = { e = { hash = { secret = 'a' } } }",
                "mask = { e = { hash = { secret = 'b' } } }",
                false,
            ),
            (MASK, "mask = { e = { keep_last = 3 } }", false),
            (MASK, "columns = ['id']\nwhere = \"e > 'a'\"", false),
            ("columns = ['id', 'n']", MASK, false),
            ("where = 'id > 1'", "", false),
        ] {
            let code = |policy: SourcePolicy| policy.check(&table(COLUMNS, stored)).err().map(|fault| fault.code);
            let by_job = SourcePolicy::new(limits(limit), None);
            assert_eq!(
                code(by_job),
                (!is_allowed).then_some(ErrorCode::UntrustedDefinition),
                "{stored}"
            );
            let by_secret = SourcePolicy::new(limits(stored), Some(SecretLimits::new("src".into(), limits(limit))));
            assert_eq!(
                code(by_secret),
                (!is_allowed).then_some(ErrorCode::SecretLimitsExceeded),
                "{stored}"
            );
        }
    }

    #[test]
    fn filter_cannot_be_moved_to_a_second_column_of_the_same_name() {
        let rule = "where = \"e = 'a'\"";
        let mut stored = table(COLUMNS, rule);
        stored.columns[1].name = "E".into();
        stored.definition_mut().columns[1].name = "E".into();
        assert!(SourcePolicy::new(limits(rule), None).check(&stored).is_err());
    }

    #[test]
    fn filtered_table_is_read_only_by_its_own_key() {
        let rule = "where = 'id > 1'";
        let actual = table("e varchar(99) NOT NULL, UNIQUE KEY u (e)", rule);
        let mut stored = actual.clone();
        let key = stored.key.as_mut().unwrap();
        key.index = "u".into();
        key.columns = vec![1];
        let policy = SourcePolicy::new(limits(rule), None);
        assert_eq!(policy.sendable_rows(&actual, Some(&actual)), SendableRows::All);
        assert_eq!(policy.sendable_rows(&stored, Some(&actual)), SendableRows::Events);
    }

    #[test]
    fn secret_allows_neither_an_added_hash_nor_a_filter_on_members() {
        let is_allowed = |limit: &str, columns: &str, rule: &str| {
            let secret = SecretLimits::new("src".into(), limits(limit));
            secret.check(&table(columns, rule)).is_ok()
        };
        assert!(!is_allowed("", COLUMNS, "mask = { n = { hash = { secret = 'a' } } }"));
        let filter = "where = \"e = 'a'\"";
        assert!(is_allowed(filter, COLUMNS, filter));
        assert!(!is_allowed(filter, "e enum('a','b')", filter));
    }

    #[test]
    fn check_does_not_hide_an_expression() {
        let mut stored = table("n varchar(99) AS (lcase(`e`)), e varchar(99)", "");
        stored.map = table(COLUMNS, MASK).map;
        let column = &mut stored.definition_mut().columns[1];
        column.check = column.generated.clone().map(|generated| generated.expression);
        assert!(SourcePolicy::new(limits(MASK), None).check(&stored).is_err());
    }

    #[test]
    fn secret_withholds_rows_whose_filter_sees_other_labels() {
        let rule = "where = \"g = 'eu'\"";
        let policy = SourcePolicy::new(limits(rule), Some(SecretLimits::new("src".into(), limits(rule))));
        let actual = table("g enum('eu','us'), added int", "");
        let sendable = |stored| policy.sendable_rows(&table(stored, rule), Some(&actual));
        assert_eq!(sendable("g enum('us','eu')"), SendableRows::None);
        assert_eq!(sendable("g enum('eu')"), SendableRows::None);
        assert_eq!(sendable("g enum('eu','us')"), SendableRows::All);
    }

    #[test]
    fn key_must_be_the_servers_whatever_its_name() {
        let rule = "mask = { 'ΟΔΟΣ' = 'null' }";
        let policy = SourcePolicy::new(limits(rule), None);
        let actual = table("n int, `ΟΔΟΣ` int", rule);
        let mut stored = actual.clone();
        stored.key.as_mut().unwrap().columns = vec![0, 1];
        assert_eq!(policy.sendable_rows(&stored, Some(&actual)), SendableRows::Events);
        stored.key.as_mut().unwrap().columns = vec![0, 2];
        assert!(policy.check(&stored).is_err());
    }

    #[test]
    fn secret_accepts_no_other_mask_than_a_constant() {
        let secret = SecretLimits::new("src".into(), limits(MASK));
        assert!(secret.check(&table(COLUMNS, "mask = { e = { keep_last = 1 } }")).is_err());
    }

    #[test]
    fn masked_column_cannot_be_declared_the_key() {
        let mut stored = table(COLUMNS, MASK);
        stored.key.as_mut().unwrap().columns = vec![2];
        assert!(SourcePolicy::new(limits(MASK), None).check(&stored).is_err());
    }

    #[test]
    fn secret_refuses_a_table_whose_masked_column_may_have_another_name() {
        let secret = SecretLimits::new("src".into(), limits(MASK));
        assert!(secret.check(&table("mail varchar(99)", "")).is_err());
    }

    #[test]
    fn current_definition_decides_which_rows_are_sendable() {
        let policy = SourcePolicy::new(limits(MASK), None);
        for (actual, expected) in [
            (COLUMNS, SendableRows::All),
            ("n varchar(99), x int, e varchar(99)", SendableRows::All),
            ("m varchar(99), e varchar(99)", SendableRows::Events),
            ("n varchar(99), e varchar(200)", SendableRows::Events),
            ("e varchar(99)", SendableRows::Events),
            ("e varchar(99), n varchar(99)", SendableRows::EarlierEvents),
            ("n varchar(99), mail varchar(99)", SendableRows::EarlierEvents),
            ("n varchar(99) AS (upper(`e`)), e varchar(99)", SendableRows::EarlierEvents),
        ] {
            assert_eq!(
                policy.sendable_rows(&table(COLUMNS, MASK), Some(&table(actual, ""))),
                expected,
                "{actual}"
            );
        }
    }
}
