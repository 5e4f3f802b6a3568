//! The rules of the jobs in a sequence.
//!
//! Table `t` has the ids below 100, and `s`, its other shard, those below 200. An application on the target writes the ids from 200.

use itertools::iproduct;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    All,
    HiddenFilter,
    Condition,
    Origin,
    Merge,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletes {
    Applied,
    Skipped,
    Marked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shard {
    None,
    SameJob,
    OtherJob,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    pub ownership: Ownership,
    pub deletes: Deletes,
    pub shard: Shard,
    pub is_two_way: bool,
    /// The value of `on_ddl`.
    pub on_ddl: &'static str,
    pub is_partitioned: bool,
    /// Whether `existing_table` is `"sync"`.
    pub syncs_existing_tables: bool,
    /// The rule of `t` excludes the ids up to this one.
    pub excluded_max: i64,
}

impl Setup {
    /// Returns every combination of attributes that a job file can have, with the default `on_ddl`.
    pub fn all() -> Vec<Self> {
        use Ownership::{All, Condition, HiddenFilter, Merge, Origin};
        let combinations = iproduct!(
            [All, HiddenFilter, Condition, Origin, Merge],
            [Deletes::Applied, Deletes::Skipped, Deletes::Marked],
            [Shard::None, Shard::SameJob, Shard::OtherJob],
            [false, true]
        );
        let setups = combinations.map(|(ownership, deletes, shard, is_two_way)| Self {
            ownership,
            deletes,
            shard,
            is_two_way,
            on_ddl: "\"apply\"",
            is_partitioned: false,
            syncs_existing_tables: false,
            excluded_max: 0,
        });
        setups.filter(Self::is_valid).collect()
    }

    fn is_valid(&self) -> bool {
        let can_share = matches!(self.ownership, Ownership::Condition | Ownership::Origin | Ownership::Merge);
        let can_flow_back =
            self.ownership != Ownership::Origin && self.ownership != Ownership::HiddenFilter && self.deletes == Deletes::Applied;
        (can_share || self.shard == Shard::None)
            && (can_flow_back || !self.is_two_way)
            && (self.ownership, self.deletes) != (Ownership::Merge, Deletes::Marked)
    }

    /// Whether an application may write its own rows to the target table.
    pub fn admits_foreign_rows(&self) -> bool {
        !self.is_two_way && matches!(self.ownership, Ownership::Condition | Ownership::Origin | Ownership::Merge)
    }

    pub fn skips(&self, kind: &str) -> bool {
        self.on_ddl.contains(&format!("{kind} = \"skip\""))
    }

    /// Returns the `[[tables]]` entries of each job, without their headers.
    pub fn rules(&self, schema: &str) -> Vec<Vec<String>> {
        let narrowing = (self.excluded_max > 0).then(|| format!("id > {}", self.excluded_max));
        let own = self.rule(schema, "/t|t_x|x/", "id < 100", 1, narrowing);
        let shard = self.rule(schema, "s", "id >= 100 AND id < 200", 2, None) + "to = { table = \"t\" }\n";
        match self.shard {
            Shard::None => vec![vec![own]],
            Shard::SameJob => vec![vec![own, shard]],
            Shard::OtherJob => vec![vec![own], vec![shard]],
        }
    }

    fn rule(&self, schema: &str, table: &str, range: &str, site: u8, narrowing: Option<String>) -> String {
        let (filter, setting) = match self.ownership {
            Ownership::All => (None, String::new()),
            Ownership::HiddenFilter => (Some("g = 1"), "to = { columns = { g = \"h\" } }".into()),
            Ownership::Condition => (Some(range), String::new()),
            Ownership::Origin => (None, format!("add = {{ site = {{ value = {site}, origin = true }} }}")),
            Ownership::Merge => (None, "merge = true".into()),
        };
        let conditions: Vec<String> = filter.map(str::to_owned).into_iter().chain(narrowing).collect();
        let filter = if conditions.is_empty() {
            String::new()
        } else {
            format!("where = \"{}\"", conditions.join(" AND "))
        };
        let marks = if self.deletes == Deletes::Marked {
            "on_delete = { set = \"deleted_at\" }"
        } else {
            ""
        };
        let skips = if self.deletes == Deletes::Skipped {
            "on_delete = \"skip\""
        } else {
            ""
        };
        format!("schema = \"{schema}\"\ntable = '{table}'\n{filter}\n{setting}\n{marks}{skips}\n")
    }
}
