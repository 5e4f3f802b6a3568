//! The foreign keys that an online schema change has left on its old table, if cascades pass through that table.
//!
//! The target cannot repeat those cascades, so the children are resynchronized from time to time, and once more when their keys change.

use std::time::Duration;

use peer_schema::sql::name::TableName;
use peer_schema::table::{Cascade, SourceTable};

use crate::diagnostic::{Diagnostic, ErrorCode};
use crate::scope::online_tool::base_tables;

/// The shortest pause before a resynchronization. The tool has usually moved the key by then.
const PAUSE_MIN: Duration = Duration::from_secs(15);
/// The longest pause. The copy that precedes it may have been that of another table.
const PAUSE_MAX: Duration = Duration::from_hours(1);
/// How many times longer a pause is than the resynchronization before it. This limits the load on both servers.
const PAUSE_FACTOR: u32 = 9;

#[derive(Debug)]
pub struct DetachedKey<'a> {
    pub child: &'a TableName,
    cascade: &'a Cascade,
    /// The table that has replaced the key's parent.
    base: &'a TableName,
}

impl DetachedKey<'_> {
    pub fn all(tables: &[SourceTable]) -> Vec<DetachedKey<'_>> {
        let find = |name: &TableName| tables.iter().find(|table| table.name == *name);
        let mut keys = Vec::new();
        for child in tables {
            for cascade in child.cascades.iter().filter(|cascade| cascade.is_unlogged) {
                let base = base_tables(&cascade.parent).iter().find_map(find);
                let base = base.filter(|base| base.has_unlogged_cascades() && find(&cascade.parent).is_none());
                keys.extend(base.map(|base| DetachedKey {
                    child: &child.name,
                    cascade,
                    base: &base.name,
                }));
            }
        }
        keys
    }

    pub fn warning(&self) -> Diagnostic {
        let Self { child, cascade, base } = self;
        let sentence = format!(
            "{child} gets the cascades through {}, to which its foreign key `{}` refers, only by repeated resynchronizations",
            cascade.parent, cascade.constraint
        );
        let fix = format!("unless the online schema change is still running, point that key at {base} on the source");
        Diagnostic::stating(ErrorCode::SourceTable, format!("table {child}"), sentence, fix).with_table(child)
    }
}

/// Decides when the children are resynchronized. One serves for one stream, and each resynchronization begins a new stream.
#[derive(Debug, Default)]
pub struct ResyncSchedule {
    detached_at: Option<Duration>,
    copied_at: Option<Duration>,
}

impl ResyncSchedule {
    /// Call it regularly. `now` is the age of the stream, and `is_copied` says whether all of the job's tables are complete.
    pub fn is_due(&mut self, now: Duration, has_detached_keys: bool, is_copied: bool) -> bool {
        self.detached_at = has_detached_keys.then(|| self.detached_at.unwrap_or(now));
        self.copied_at = (has_detached_keys && is_copied).then(|| self.copied_at.unwrap_or(now));
        let times = self.detached_at.zip(self.copied_at);
        let pause = |copying: Duration| (copying * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        times.is_some_and(|(detached_at, copied_at)| now >= copied_at + pause(copied_at.saturating_sub(detached_at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_with_the_last_resynchronization_within_bounds() {
        for (detached, copied, due) in [
            (0, 0, 15),
            (0, 1, 16),
            (0, 10, 100),
            (50, 0, 65),
            (50, 60, 150),
            (0, 1000, 4600),
        ] {
            let mut schedule = ResyncSchedule::default();
            let is_due = |second: &u64| schedule.is_due(Duration::from_secs(*second), *second >= detached, *second >= copied);
            assert_eq!((0..9000).find(is_due), Some(due));
        }
    }
}
