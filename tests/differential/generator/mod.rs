//! Writes a random migration and runs it, statement by statement. Statements that the source refuses are omitted from the script.
//!
//! The choices depend only on the seed and on the source's tables, never on the job, so a seed always gives the same script.

mod capabilities;
mod columns;
mod dialects;
mod dml;
mod online;
mod tables;
mod values;

use crate::differential::catalog::{self, Table};
use crate::differential::script::{Event, Options};
use crate::differential::session::{Session, TARGET};
use crate::differential::trial::Trial;
use crate::support::random::Random;
use crate::support::servers::Dialect;

/// Accepted statements per seed after the job's submission, at least.
const STATEMENTS: usize = 30;

/// A table that no statement touches, so that its schema is never empty.
const ANCHOR: &str = "anchor";

/// The features that `DIFFERENTIAL_WITHOUT` can disable.
const FEATURES: &str = "renamed two-schemas copy start-race pause kill resync keyless like select database rename truncate drop partition \
    foreign-key cascade self-reference implicit-index unchecked generated timestamp check charset emoji latin1 json json-boolean primary-key \
    auto-increment unique system-time-zone gh-ost pt-osc dialect odd-names volatile conversion odd-key";

/// With these, a Kafka job may stop, or the consumer cannot find a table's rows by its name and `id`.
const NOT_FOR_KAFKA: &str = "renamed keyless cascade unchecked primary-key auto-increment dialect odd-names odd-key";

fn is_enabled(feature: &str, kafka: bool) -> bool {
    let without = std::env::var("DIFFERENTIAL_WITHOUT").unwrap_or_default();
    let lists = |list: &str, name: &str| list.split([' ', ',']).any(|listed| listed == name);
    for name in without.split([' ', ',']).filter(|name| !name.is_empty()).chain([feature]) {
        assert!(lists(FEATURES, name), "unknown feature {name}; the features are: {FEATURES}");
    }
    !(lists(&without, feature) || kafka && lists(NOT_FOR_KAFKA, feature))
}

pub fn options(seed: u64, kafka: bool) -> Options {
    let mut random = Random(!seed);
    Options {
        kafka,
        renamed: random.below(3) == 0 && is_enabled("renamed", kafka),
        two_schemas: random.below(3) == 0 && is_enabled("two-schemas", kafka),
        may_refuse: false,
    }
}

pub fn generate(seed: u64, trial: &mut Trial<'_>) {
    let source = trial.reader().dialect();
    let target = if trial.script().options.kafka {
        source
    } else {
        Session::open(*TARGET).dialect()
    };
    let mut generator = Generator {
        source,
        target,
        random: Random(seed),
        options: trial.script().options,
        trial,
        tables: Vec::new(),
        serial: 0,
        next_id: 1,
        races_with_start: false,
    };
    generator.before_the_job();
    generator.with_the_job();
}

struct Generator<'a, 'w> {
    source: Dialect,
    target: Dialect,
    random: Random,
    options: Options,
    trial: &'a mut Trial<'w>,
    tables: Vec<Table>,
    /// Makes names and values unique.
    serial: u64,
    next_id: u64,
    /// The job may not have started yet, so no schema may become empty.
    races_with_start: bool,
}

impl Generator<'_, '_> {
    fn before_the_job(&mut self) {
        if !self.sometimes("system-time-zone", 50) {
            self.trial.run("SET time_zone = '+08:00'");
        }
        for _ in 0..self.random.below(3) {
            self.create_table();
        }
        for _ in 0..self.random.below(6) {
            self.statement();
        }
        // A job is refused if one of its schemas has no tables.
        for schema in self.options.schemas() {
            while !self.tables.iter().any(|table| table.schema() == *schema) {
                self.create_table_in(schema);
            }
        }
        let is_copying = self.sometimes("copy", 55);
        if is_copying {
            self.tables.clone().iter().take(2).for_each(|table| self.fill(table));
        }
        self.races_with_start = is_copying && self.sometimes("start-race", 15);
        if self.races_with_start {
            for schema in self.options.schemas() {
                self.trial
                    .run(&format!("CREATE TABLE {schema}.{ANCHOR} (id INT PRIMARY KEY)"));
            }
        }
        self.trial.event(Event::Submit);
        // Without a wait, much of the migration is over before the job has started.
        if !self.races_with_start {
            self.trial.event(if is_copying { Event::Started } else { Event::Sync });
        }
    }

    fn with_the_job(&mut self) {
        let end = self.trial.script().statements() + STATEMENTS + self.random.below(10) as usize;
        let mut is_paused = false;
        while self.trial.script().statements() < end {
            if self.sometimes("pause", if is_paused { 10 } else { 4 }) {
                is_paused = !is_paused;
                self.trial.event(if is_paused { Event::Pause } else { Event::Resume });
            } else if self.sometimes("kill", 1) {
                self.trial.event(Event::Kill);
            } else if self.sometimes("resync", 1)
                && let Some(table) = self.table(|_| true)
            {
                self.trial.event(Event::Resync(table.name));
            }
            self.statement();
        }
    }

    /// Tries one step. `None` means that no table was suitable.
    fn statement(&mut self) -> Option<()> {
        match self.random.below(122) {
            _ if self.tables.is_empty() => self.create_table(),
            0..9 if self.tables.len() < 6 => self.create_table(),
            9..11 if self.has("like") => self.create_like()?,
            11..13 if self.has("select") => self.create_select()?,
            13..29 => self.alter_table()?,
            29..36 if self.has("foreign-key") => self.add_foreign_key()?,
            36..38 if self.has("foreign-key") => self.drop_foreign_key()?,
            38..40 if self.has("foreign-key") => self.migrate_to_foreign_key()?,
            40 if self.has("foreign-key") => self.create_chain(),
            41..45 if self.has("rename") => self.rename()?,
            45 if self.has("truncate") => self.truncate()?,
            46..48 if self.has("drop") => self.drop_table()?,
            48..53 if self.has("partition") => self.partition()?,
            53..55 if self.has("database") => self.change_database(),
            55 if self.has("gh-ost") => self.gh_ost()?,
            56 if self.has("pt-osc") => self.pt_osc()?,
            57..59 if self.has("latin1") => self.latin1_client()?,
            59..66 => self.transaction(),
            66..68 if self.has("unique") => self.swap_unique_values()?,
            68 if self.has("unchecked") => self.unchecked_delete()?,
            100..114 if self.has("dialect") => self.dialect_statement()?,
            114..119 if self.has("conversion") => self.convert_column()?,
            119..121 if self.has("odd-key") => self.create_with_odd_key()?,
            121 if self.has("odd-key") && self.has("cascade") => self.cascade_over_strings()?,
            69..100 => {
                let table = self.table(|_| true)?;
                let sql = self.dml(&table)?;
                self.trial.run(&sql);
            }
            _ => {}
        }
        Some(())
    }

    /// Runs a schema change as a new step.
    fn ddl(&mut self, sql: &str) -> bool {
        let is_accepted = self.trial.run(sql);
        if is_accepted {
            self.refresh();
        }
        is_accepted
    }

    fn refresh(&mut self) {
        self.tables = catalog::read_tables(self.trial);
        self.tables.retain(|table| table.bare_name() != ANCHOR);
    }

    fn has(&self, feature: &str) -> bool {
        is_enabled(feature, self.options.kafka)
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    fn sometimes(&mut self, feature: &str, percent: u64) -> bool {
        self.chance(percent) && self.has(feature)
    }

    fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<_> = items.into_iter().collect();
        (!items.is_empty()).then(|| items.swap_remove(self.random.below(items.len() as u64) as usize))
    }

    fn one_of(&mut self, words: &[&'static str]) -> &'static str {
        self.pick(words).unwrap()
    }

    fn table(&mut self, is_suitable: impl Fn(&Table) -> bool) -> Option<Table> {
        self.pick(self.tables.clone().into_iter().filter(is_suitable))
    }

    fn named(&self, name: &str) -> Option<Table> {
        self.tables.iter().find(|table| table.name == name).cloned()
    }

    /// Lists the tables that have a foreign key to `parent`.
    fn children(&self, parent: &Table) -> Vec<Table> {
        let is_child = |table: &&Table| table.foreign_keys.iter().any(|key| key.parent == parent.name);
        self.tables.iter().filter(is_child).cloned().collect()
    }

    fn table_without_foreign_keys(&mut self) -> Option<Table> {
        let is_unrelated = |table: &&Table| table.foreign_keys.is_empty() && self.children(table).is_empty();
        let tables: Vec<_> = self.tables.iter().filter(is_unrelated).cloned().collect();
        self.pick(tables)
    }

    fn fresh(&mut self, prefix: &str) -> String {
        self.serial += 1;
        format!("{prefix}{}", self.serial)
    }
}
