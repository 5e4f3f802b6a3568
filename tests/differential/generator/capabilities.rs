//! What a target can express at all. The generator avoids everything else, so that every stop of a job is a defect.

use super::Generator;
use crate::support::servers::Dialect;

#[derive(Clone, Copy, Debug)]
pub enum Capability {
    Check,
    ExpressionDefault,
    /// Invisible columns and indexes.
    Invisible,
    JsonValueFunction,
    /// Keys that differ only in trailing spaces.
    NoPadCollation,
    FunctionalIndex,
    /// A unique key on a whole TEXT column.
    LongUniqueKey,
    /// A check or a generated column that refers to an AUTO_INCREMENT column, or to a column of a cascading foreign key.
    ExpressionOnKey,
}

impl Generator<'_, '_> {
    pub(super) fn target_has(&self, capability: Capability) -> bool {
        use Capability::*;
        match capability {
            // MySQL 5.7 ignores its own checks.
            Check => self.target != Dialect::MySql57 || self.source == Dialect::MySql57,
            ExpressionDefault | Invisible | JsonValueFunction | NoPadCollation => self.target != Dialect::MySql57,
            FunctionalIndex => self.target == Dialect::MySql,
            LongUniqueKey => self.target == Dialect::MariaDb,
            // Each family allows other combinations.
            ExpressionOnKey => self.target == self.source,
        }
    }
}
