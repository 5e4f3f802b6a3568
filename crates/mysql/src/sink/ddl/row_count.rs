//! Counts the rows of a target table while an online schema change is running, so that its swap need not wait for a count
//! (docs/algorithms/ddl.md#online-tools).

use peer_flow::join::unwrap_join;
use peer_schema::row::Change;
use peer_schema::sql::name::TableName;
use tokio_util::task::AbortOnDropHandle;

use crate::error::Error;
use crate::sink::committer::Committer;
use crate::sink::owner::Owner;
use crate::sink::tables::facts::count_rows;

/// A count in a snapshot, and the rows that the stream has added since.
#[derive(Debug)]
pub(super) struct RowCount {
    conn_id: u32,
    task: AbortOnDropHandle<Result<u64, Error>>,
    growth: i64,
}

impl RowCount {
    /// Takes the snapshot, and counts in the background. Everything that has been received must be committed.
    pub(super) async fn begin(owner: &mut Owner, table: TableName) -> Result<Self, Error> {
        let mut session = owner.connect_for_ddl().await?;
        session.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        let conn_id = session.connection_id();
        let counting = async move {
            let rows = count_rows(&mut session, &table).await;
            session.close().await;
            rows
        };
        Ok(Self {
            conn_id,
            task: AbortOnDropHandle::new(tokio::spawn(counting)),
            growth: 0,
        })
    }

    pub(super) fn record(&mut self, change: &Change) {
        self.growth += change.growth();
    }

    /// Whether the count still holds the table's metadata lock.
    pub(super) fn is_running(&self) -> bool {
        !self.task.is_finished()
    }

    /// Waits for the count, and returns the present number of rows; `None` if the count has failed.
    pub(super) async fn finish(self, committer: &mut Committer) -> Result<Option<u64>, Error> {
        let counted = unwrap_join(committer.with_heartbeats(self.task).await?);
        committer.owner().forget(self.conn_id).await?;
        Ok(counted.ok().and_then(|rows| rows.checked_add_signed(self.growth)))
    }

    /// Kills the query, which would continue after its connection is closed.
    pub(super) async fn cancel(self, owner: &mut Owner) -> Result<(), Error> {
        if self.is_running() {
            owner.kill(self.conn_id).await?;
        }
        owner.forget(self.conn_id).await
    }
}
