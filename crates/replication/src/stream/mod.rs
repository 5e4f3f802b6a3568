//! The ordered stream that the source sends, and positions in it: transactions, schema changes, GTID sets, progress and lag.

pub(crate) mod binlog_position;
pub(crate) mod catalog;
pub(crate) mod fingerprint;
mod gap;
pub(crate) mod item;
pub(crate) mod lag;
pub(crate) mod log_details;
pub(crate) mod origin;
pub(crate) mod position;
pub(crate) mod progress;
pub(crate) mod progress_edit;
mod reader_event;
pub(crate) mod resync_step;
pub mod retention;
pub(crate) mod schema_change;
pub(crate) mod scope_change;
pub(crate) mod transaction_set;

pub use binlog_position::{BinlogPosition, is_at_or_after};
pub(crate) use catalog::GhostTable;
pub use catalog::{Catalog, CatalogChange, RebuildPhase, TableRebuild};
pub use fingerprint::Fingerprint;
pub use gap::GapDetector;
pub use item::{Chunk, CopyPlan, Item, TxnPart};
pub use lag::{BEHIND_MS, LagClock, as_ms};
pub use log_details::{LogAuthor, LogDetails, RowLocation};
pub use origin::{MARKER_TABLE, Origin};
pub use position::{DumpStart, FIRST_EVENT, Position};
pub use progress::{CopyRow, ExistingRowsAction, Progress, RowEffect, TopicRepair};
pub use progress_edit::{ListEdit, ProgressEdit, Resumption};
pub use reader_event::ReaderEvent;
pub use resync_step::{ComparedChunk, ResyncAnswer, ResyncCounts, ResyncStep, RowHash, StepContent};
pub use schema_change::{Ddl, DdlKind, DdlResolution, DdlStep, Replacement, key_differs};
pub use scope_change::{AffectedTables, NewPosition, ScopeChange};
pub use transaction_set::{PositionError, PositionForm, SourceId, TransactionId, TransactionSet};
