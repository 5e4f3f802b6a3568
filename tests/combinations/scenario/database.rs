//! The tables of a seed on all its sites, together with their model.

use std::collections::BTreeMap;

use peer_replication::stream::TransactionSet;

use crate::combinations::model::TableModel;
use crate::combinations::oracle::OWN;
use crate::combinations::scenario::writes;
use crate::combinations::site::{self, Shutdown, Site, Sites};
use crate::combinations::topology::{Kind, Table, Topology};
use crate::differential::session::Session;
use crate::support::random::Random;

const INITIAL_ROWS: usize = 40;
const ER_LOCK_DEADLOCK: u16 = 1213;

pub struct Databases<'a> {
    pub topology: Topology,
    pub sites: &'a Sites,
    pub sessions: BTreeMap<Site, Session>,
    pub models: BTreeMap<Table, TableModel>,
    pub random: Random,
    pub journal: Vec<String>,
    /// The columns that schema changes have added.
    pub added_columns: Vec<(Table, String)>,
    pub is_second_site_writing: bool,
    counter: u64,
}

impl<'a> Databases<'a> {
    pub fn new(topology: Topology, sites: &'a Sites, random: Random) -> Self {
        let open = |site: &Site| (*site, Session::open(sites.server(*site)));
        Self {
            sessions: topology.sites().iter().map(open).collect(),
            models: topology
                .tables()
                .iter()
                .map(|table| (*table, TableModel::default()))
                .collect(),
            topology,
            sites,
            random,
            journal: Vec::new(),
            added_columns: Vec::new(),
            is_second_site_writing: false,
            counter: 0,
        }
    }

    pub fn create_tables(&mut self) {
        for site in self.topology.sites() {
            let schema = self.topology.schema(*site);
            self.session(*site)
                .run(&format!("CREATE DATABASE {schema}; USE {schema}; SET sql_mode = DEFAULT"));
        }
        for site in self.topology.origins() {
            self.session(*site).run("CREATE TABLE marks (id INT PRIMARY KEY)");
            for table in self.topology.tables() {
                self.session(*site).run(&table.create_sql());
                for _ in 0..INITIAL_ROWS {
                    let sql = writes::insert(self, *site, *table);
                    self.session(*site).run(&sql);
                }
            }
        }
        // Without a column to drop, most seeds would never exercise `on_ddl`.
        if self.topology.on_drop_column() != "apply" {
            for table in self.topology.tables().iter().filter(|table| **table != Table::Names) {
                let name = format!("c{}", self.next_number());
                self.run(
                    Site::A,
                    &format!("ALTER TABLE {} ADD {name} INT NOT NULL DEFAULT 5", table.name()),
                );
                self.added_columns.push((*table, name));
            }
        }
        if self.topology.kind == Kind::Wider {
            self.run(Site::B, &Table::Names.create_sql());
            self.run(
                Site::B,
                &format!("ALTER TABLE names ADD {OWN} INT NOT NULL DEFAULT 0, ADD KEY {OWN} ({OWN})"),
            );
            self.model(Table::Names).is_wider = true;
        }
        if self.topology.is_seeded() {
            // One row is outdated, one no longer exists, and each has the unique value of another row.
            self.run(Site::B, &Table::Items.create_sql());
            self.run(Site::B, "INSERT INTO items (id, v, u) VALUES (1, 0, 3), (9999, 0, 1)");
            // The source has dropped this key since, and the rows of `events` must not follow it.
            self.run(Site::B, &Table::Events.create_sql());
            self.run(
                Site::B,
                &format!("ALTER TABLE events ADD CONSTRAINT {OWN} FOREIGN KEY (v) REFERENCES items (id) ON DELETE CASCADE"),
            );
            self.run(Site::A, "UPDATE events SET v = id % 40 + 1");
            for (id, row) in &mut self.model(Table::Events).rows {
                row.v = id % 40 + 1;
            }
        }
    }

    pub fn restart(&mut self, site: Site, shutdown: Shutdown) {
        self.journal.push(format!("{site:?}: restart the server ({shutdown:?})"));
        self.sessions.remove(&site);
        self.sites.restart(site, shutdown);
        let mut session = Session::open(self.sites.server(site));
        session.run(&format!("USE {}; SET sql_mode = DEFAULT", self.topology.schema(site)));
        self.sessions.insert(site, session);
    }

    pub fn clean_up(&mut self) {
        for (site, session) in &mut self.sessions {
            session.run("SET sql_log_bin = 0, foreign_key_checks = 0");
            let (schema, meta_schema) = (self.topology.schema(*site), self.topology.meta_schema());
            for schema in [&schema, &meta_schema, "backup", "neighbor"] {
                session.run(&format!("DROP DATABASE IF EXISTS {schema}"));
            }
            site::reset_binary_logs(session);
        }
    }

    /// Runs a statement, and records it in the journal. Like an application, it repeats a statement that was a deadlock's victim.
    pub fn run(&mut self, site: Site, sql: &str) {
        self.journal.push(format!("{site:?}: {sql}"));
        loop {
            match self.session(site).try_run(sql.as_bytes()) {
                Ok(()) => return,
                Err(mysql_async::Error::Server(error)) if error.code == ER_LOCK_DEADLOCK => {}
                Err(error) => panic!("{sql}: {error}"),
            }
        }
    }

    pub fn run_unlogged(&mut self, site: Site, sql: &str) {
        self.run(site, &format!("SET sql_log_bin = 0; {sql}; SET sql_log_bin = 1"));
    }

    pub fn write_some(&mut self) {
        for _ in 0..4 + self.random.below(8) {
            let table = self.draw_table();
            writes::write(self, table);
        }
    }

    /// Inserts a row that shows how far a job has come. Returns its id, and the site's position after it.
    pub fn write_mark(&mut self, site: Site) -> (u64, TransactionSet) {
        // The number of marks depends on timing, so they must not consume the seed's numbers.
        let ids = format!(
            "id BETWEEN {} AND {}",
            site.first_id(),
            site.first_id() + Site::B.first_id() - 1
        );
        let sql = format!("SELECT COALESCE(MAX(id), {}) + 1 FROM marks WHERE {ids}", site.first_id());
        let id = self.session(site).value(&sql).parse().unwrap();
        self.session(site).run(&format!("INSERT INTO marks VALUES ({id})"));
        (id, self.session(site).executed())
    }

    pub fn has_mark(&mut self, site: Site, id: u64) -> bool {
        let rows = self.session(site).try_rows(&format!("SELECT id FROM marks WHERE id = {id}"));
        rows.is_ok_and(|rows| !rows.is_empty())
    }

    /// Records that the targets may have missed changes to any table.
    pub fn mark_gap(&mut self) {
        self.models.values_mut().for_each(|model| model.has_gap = true);
    }

    pub fn session(&mut self, site: Site) -> &mut Session {
        self.sessions.get_mut(&site).unwrap()
    }

    pub fn model(&mut self, table: Table) -> &mut TableModel {
        self.models.get_mut(&table).unwrap()
    }

    /// Returns a number that has not been used in this seed.
    pub fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.random.below(choices.len() as u64)).unwrap()]
    }

    pub fn draw_table(&mut self) -> Table {
        self.pick(self.topology.tables())
    }

    pub fn draw_writer(&mut self) -> Site {
        if self.is_second_site_writing {
            self.pick(&[Site::A, Site::B])
        } else {
            self.pick(self.topology.origins())
        }
    }

    /// Draws the id of a row that the site has written.
    pub fn draw_row(&mut self, site: Site, table: Table) -> Option<u64> {
        let ids = self.models[&table].rows.keys().copied();
        let ids: Vec<u64> = ids.filter(|id| Site::of_id(*id) == site).collect();
        (!ids.is_empty()).then(|| self.pick(&ids))
    }
}
