//! One cell of the decision table with a MySQL target. The oracle reads both servers, and does not know the expected reaction:
//!
//! - the target has every selected row of the source;
//! - rows, columns and indexes that only the target had keep their values;
//! - `peer verify` says "equal" only if the job has left no row behind, and finds no difference that the job has hidden.

use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;
use peer_schema::table::TableKind;
use serde_json::Value;

use super::reference::{Occupancy, Reaction, TableEvent, Tenancy};
use super::statements::{cause, create_tables, insert};
use crate::support::cluster::TestCluster;
use crate::support::servers::{Server, servers};
use crate::support::wait::has_applied;

/// The source deletes this row before the event.
const ARCHIVED: u32 = 8;
/// The test writes this row to the target.
const FOREIGN: u32 = 22;
const BACKUP: &str = "{}_before_peer.t";
const TABLE_IDS: &str = "SELECT GROUP_CONCAT(table_id) FROM information_schema.innodb_tables WHERE name = '{}/t'";

/// The values other than NULL, by id and column.
type Rows = BTreeMap<u32, BTreeMap<String, String>>;

struct Cell {
    cluster: TestCluster,
    tenancy: Tenancy,
    event: TableEvent,
    has_stopped: bool,
    has_skipped: bool,
    /// Whether the operator has agreed to give up the target's own column.
    has_given_up_column: bool,
}

pub fn observe(source: Server, tenancy: Tenancy, event: TableEvent) -> Reaction {
    let cluster = TestCluster::builder("cell").source(source).one_peer().build();
    create_tables(&cluster, event);
    let mut cell = Cell {
        cluster,
        tenancy,
        event,
        has_stopped: false,
        has_skipped: false,
        has_given_up_column: false,
    };
    let reaction = cell.run();
    cell.cluster.on_target(&["DROP DATABASE IF EXISTS {}_before_peer"]);
    reaction
}

impl Cell {
    fn run(&mut self) -> Reaction {
        self.write_rules("");
        if let Err(refusal) = self
            .cluster
            .try_cli(&["submit", "--accept", "orphaned-rows", &self.cluster.file()])
        {
            assert!(refusal.contains("PEER1362") && self.on_target("{}.t").is_none(), "{refusal}");
            return Reaction::Stop;
        }
        self.populate();
        let before = self.on_target("{}.t").unwrap();
        let table_id = self.cluster.text(&servers().target, TABLE_IDS);
        if self.event == TableEvent::NarrowRule {
            self.write_rules("id < 4");
            if let Err(refusal) = self.cluster.try_cli(&["submit", "--update", &self.cluster.file()]) {
                assert!(refusal.contains("PEER1743"), "{refusal}");
                return Reaction::Stop;
            }
        } else {
            cause(&self.cluster, self.event);
        }
        let status = self.settle();
        let reaction = self.reaction(&status, &table_id);
        self.check_kept_values(&before);
        self.check_replicated_rows();
        reaction
    }

    fn write_rules(&mut self, narrowing: &str) {
        use TableKind as K;
        let Tenancy { kind, occupancy } = self.tenancy;
        let rule = |table: &str, range: &str, site: u8, narrowing: &str| {
            let origin = format!("add = {{ site = {{ value = {site}, origin = true }} }}");
            let (filter, rest) = match kind {
                K::Mirror | K::TwoWay | K::Topic => ("", String::new()),
                K::PartialMirror => ("g = 1", "to = { columns = { g = \"h\" } }".into()),
                K::ConditionSlice | K::TwoWaySlice | K::Archive => (range, String::new()),
                K::OriginSlice => ("", origin),
                K::SoftDeleteArchive => ("", origin + "\non_delete = { set = \"deleted_at\" }"),
                K::Shared | K::SharedArchive => ("", "merge = true".into()),
            };
            let filter = match (filter, narrowing) {
                ("", "") => String::new(),
                (one, "") | ("", one) => format!("where = \"{one}\""),
                _ => format!("where = \"{filter} AND {narrowing}\""),
            };
            format!("[[tables]]\nschema = \"{{}}\"\ntable = '{table}'\n{filter}\n{rest}\n")
        };
        let mut rules = rule("/t|t_x|other/", "id < 10", 1, narrowing);
        if occupancy == Occupancy::Shards {
            rules += &(rule("s", "id BETWEEN 10 AND 19", 2, "") + "to = { table = \"t\" }\n");
        }
        if matches!(kind, K::Archive | K::SharedArchive) {
            rules += "[filter]\nskip = [\"dml.delete\"]\n";
        }
        self.cluster.job.extra = self.cluster.expand(&rules);
        self.cluster.job.sink = match (kind, occupancy) {
            (K::TwoWay | K::TwoWaySlice, _) | (K::Shared | K::SharedArchive, Occupancy::Exclusive) => "loop = \"guard\"\n",
            (K::PartialMirror, _) => "existing_table = \"sync\"\n",
            _ => "",
        }
        .into();
    }

    /// Gives the target what only it has.
    fn populate(&mut self) {
        assert_eq!(
            self.settle()["table_kinds"][0]["kind"],
            serde_json::to_value(self.tenancy.kind).unwrap()
        );
        insert(&self.cluster, "t", ARCHIVED);
        self.cluster
            .on_source(&["UPDATE {}.t SET v = 'archived' WHERE id = 8", "DELETE FROM {}.t WHERE id = 8"]);
        self.settle();
        if self.tenancy.occupancy == Occupancy::ForeignRows {
            let site = if self.column_type("site").is_empty() {
                ""
            } else {
                ", site = 3"
            };
            self.cluster.on_target(&[&format!(
                "INSERT INTO {{}}.t SET id = {FOREIGN}, v = 'foreign', n = 122{site}"
            )]);
        }
        self.cluster.on_target(&["ALTER TABLE {}.t ADD KEY own (v, id)"]);
        // A table with a column of its own is altered in place.
        if (self.tenancy.kind, self.event) != (TableKind::Mirror, TableEvent::OnlineChange) {
            self.cluster
                .on_target(&["ALTER TABLE {}.t ADD note INT", "UPDATE {}.t SET note = 200 + id"]);
        }
        if self.event == TableEvent::ExchangePartition {
            // A server refuses to exchange a table that has an instantly added column.
            self.cluster.on_target(&[
                "ALTER TABLE {}.other ADD note INT, ADD KEY own (v, id), ALGORITHM = COPY",
                "ALTER TABLE {}.t FORCE",
            ]);
        }
    }

    /// Waits until the job is up to date, and carries out the fix of each stop on the way.
    fn settle(&mut self) -> Value {
        let cluster = &self.cluster;
        let executed = cluster.runtime.block_on(cluster.source.executed());
        let mut answered = Vec::new();
        loop {
            let status = cluster.await_status("the job is up to date, or stops", |status| {
                status["failure"].is_object() || is_settled(status) && has_applied(status, &executed)
            });
            let Some(text) = status["failure"]["text"].as_str() else {
                return status;
            };
            assert!(
                !answered.iter().any(|earlier| earlier == text),
                "the fix does not work: {}",
                status["failure"]
            );
            answered.push(text.to_owned());
            let is_approval = text.contains("would discard");
            self.has_stopped |= !is_approval;
            self.has_given_up_column |= is_approval && text.contains("`note`");
            self.has_skipped |= status["failure"]["commands"][0][0] == "skip";
            if text.contains("dropped or renamed in a skipped part") {
                let removal = format!("DELETE FROM {{}}.t WHERE id < 10 AND id <> {ARCHIVED}");
                cluster.on_target(&["SET sql_log_bin = 0", &removal]);
            }
            let screen = String::from_utf8(cluster.peers.any().cli(&["status", &cluster.job.name]).stdout).unwrap();
            let lines = screen.lines().take_while(|line| !line.is_empty());
            let sql = lines.filter_map(|line| {
                line.trim()
                    .trim_start_matches("fix")
                    .trim_start_matches(':')
                    .strip_suffix("; -- on the target")
            });
            cluster.on_target(&sql.collect::<Vec<_>>());
            for step in status["failure"]["action"]["continuation"].as_array().unwrap() {
                let options = step["options"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|option| option.as_str().unwrap());
                cluster.cli(
                    &[step["verb"].as_str().unwrap(), &cluster.job.name]
                        .into_iter()
                        .chain(options)
                        .collect::<Vec<_>>(),
                );
            }
        }
    }

    fn reaction(&self, status: &Value, old_table_id: &str) -> Reaction {
        use TableEvent as E;
        let is_resynced = status["copy"]["tables_detail"]
            .as_array()
            .unwrap()
            .iter()
            .any(|table| table["resync"].is_object());
        let rows = self.on_target("{}.t");
        let of_row = match rows.as_ref().and_then(|rows| rows.get(&4)) {
            None => Reaction::Apply,
            Some(row) if row.contains_key("deleted_at") => Reaction::Mark,
            Some(_) => Reaction::Skip,
        };
        let applied_if = |is_applied| if is_applied { Reaction::Apply } else { Reaction::Skip };
        match self.event {
            _ if self.has_stopped => Reaction::Stop,
            _ if self.cluster.peers.any().log().contains("the new copy has replaced the table") => Reaction::Stage,
            E::OnlineChange
                if self
                    .cluster
                    .peers
                    .any()
                    .log()
                    .contains("the rebuilt table has replaced the table") =>
            {
                Reaction::Rebuild
            }
            E::NarrowColumn => applied_if(self.column_type("v") == "varchar(3) NO"),
            E::ConvertColumn => applied_if(self.column_type("n") == "varchar(9) YES"),
            E::DropColumn | E::LoseColumn => applied_if(self.column_type("n").is_empty()),
            E::SurplusRow | E::NarrowRule => of_row,
            _ if is_resynced => Reaction::Resync,
            E::SafeChange | E::UnsafeChange | E::OnlineChange | E::RenameColumn | E::RedefineKey | E::RewriteKey => {
                Reaction::Apply
            }
            E::Truncate | E::DropTable
                if of_row == Reaction::Apply && self.cluster.text(&servers().target, TABLE_IDS) == old_table_id =>
            {
                Reaction::Confine
            }
            E::Truncate | E::DropTable | E::RenameTable | E::DropPartition | E::ExchangePartition | E::Cascade | E::UpdateKey => {
                of_row
            }
        }
    }

    fn check_kept_values(&self, before: &Rows) {
        let after = [BACKUP, "{}.t", "{}.t_x"]
            .iter()
            .find_map(|table| self.on_target(table))
            .unwrap_or_default();
        // The guides say that these statements also apply to the rows that an archive has kept.
        let empties_archive =
            matches!(self.event, TableEvent::Truncate | TableEvent::DropTable) && self.tenancy.kind == TableKind::Archive;
        for (&id, row) in before {
            let is_kept = |column: &str| match id {
                FOREIGN => true,
                ARCHIVED => !empties_archive && (self.event, column) != (TableEvent::DropColumn, "n"),
                1 | 11 => column == "note" && after.contains_key(&id) && !self.has_given_up_column,
                _ => false,
            };
            for (column, value) in row.iter().filter(|(column, _)| is_kept(column)) {
                let kept = after.get(&id).and_then(|row| row.get(column).or(row.get("m")));
                assert_eq!(kept, Some(value), "column {column} of row {id}");
            }
        }
        let own_index = "SELECT COUNT(*) FROM information_schema.statistics WHERE table_schema IN ('{}', '{}_before_peer') AND table_name IN ('t', 't_x') AND index_name = 'own'";
        assert!(
            after.is_empty() || self.cluster.target_number(own_index) == 2,
            "the target's own index is gone"
        );
    }

    fn check_replicated_rows(&mut self) {
        let name = if self.event == TableEvent::RenameTable {
            "{}.t_x"
        } else {
            "{}.t"
        };
        let exists = self.event != TableEvent::DropTable;
        if exists {
            self.cluster
                .on_source(&[&format!("INSERT IGNORE INTO {name} (id, v) VALUES (7, 'v7')")]);
        }
        self.cluster.on_source(&["UPDATE {}.s SET v = 'new'"]);
        self.settle();
        let mut expected = read(&self.cluster, self.cluster.source, name).unwrap_or_default();
        expected.retain(|id, _| self.event != TableEvent::NarrowRule || *id < 4);
        self.assert_has_rows(name, &expected);
        if self.tenancy.occupancy == Occupancy::Shards {
            self.assert_has_rows("{}.t", &read(&self.cluster, self.cluster.source, "{}.s").unwrap());
        }
        if exists {
            let mut actual = self.on_target(name).unwrap();
            actual.retain(|id, row| *id < 10 && !expected.contains_key(id) && !row.contains_key("deleted_at"));
            let output = self.cluster.peers.any().cli(&["verify", &self.cluster.job.name, "--json"]);
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            let may_keep_rows = self.has_skipped
                || ["merge", "dml.delete"]
                    .iter()
                    .any(|setting| self.cluster.job.extra.contains(setting));
            assert!(may_keep_rows || actual.is_empty(), "surplus rows: {actual:?}");
            assert_eq!(
                report["verdict"],
                if may_keep_rows { "not_compared" } else { "equal" },
                "{report}"
            );
        }
    }

    fn assert_has_rows(&self, table: &str, expected: &Rows) {
        let actual = self.on_target(table).unwrap_or_default();
        for (id, row) in expected {
            let own = actual.get(id).filter(|own| !own.contains_key("deleted_at"));
            assert!(
                own.is_some_and(|own| row.iter().all(|(column, value)| own.get(column) == Some(value))),
                "expected {row:?}, found {own:?}"
            );
        }
    }

    fn on_target(&self, table: &str) -> Option<Rows> {
        read(&self.cluster, servers().target, table)
    }

    /// Returns the type and nullability of a column of the target; empty if there is no such column.
    fn column_type(&self, name: &str) -> String {
        let column = format!("table_schema = '{{}}' AND table_name = 't' AND column_name = '{name}'");
        self.cluster.text(
            &servers().target,
            &format!("SELECT CONCAT(column_type, ' ', is_nullable) FROM information_schema.columns WHERE {column}"),
        )
    }
}

pub fn is_settled(status: &Value) -> bool {
    status["state"] == "streaming" && status["caught_up"] == true && status["copy"]["tables_done"] == status["copy"]["tables"]
}

/// Returns `None` if the table does not exist. The column that a rule renames gets its source's name.
pub fn read(cluster: &TestCluster, server: Server, table: &str) -> Option<Rows> {
    let rows: Vec<mysql_async::Row> = cluster.runtime.block_on(async {
        let mut conn = server.conn().await;
        let rows = conn.query(cluster.expand(&format!("SELECT * FROM {table}"))).await;
        conn.disconnect().await.unwrap();
        rows.ok()
    })?;
    let values = |row: &mysql_async::Row| {
        let columns = row
            .columns_ref()
            .iter()
            .map(|column| column.name_str().replace('h', "g"))
            .enumerate();
        columns
            .filter_map(|(at, name)| Some((name, row.get::<Option<String>, _>(at)??)))
            .collect()
    };
    Some(rows.iter().map(|row| (row.get("id").unwrap(), values(row))).collect())
}
