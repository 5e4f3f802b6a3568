//! Finds where transactions begin in a dump, and identifies them in the form of the job's position (docs/algorithms/positions.md).
//!
//! Everything that reads a dump passes each event through `TransactionMarks::read`, so only this file knows the events that mark
//! a transaction on each kind of server.

use mysql_common::binlog::events::GtidEvent;
use peer_replication::stream::{BinlogPosition, FIRST_EVENT, PositionForm, SourceId, TransactionId, TransactionSet};

use crate::source::binlog::event::{CorruptEvent, Event, kind, rotation};
use crate::source::binlog::listing::full_offset;
use crate::source::binlog::mariadb;
use crate::source::binlog::xid::Xid;

const WRONG: CorruptEvent = CorruptEvent("gtid event");

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionHead {
    pub gtid: TransactionId,
    /// Commit time on the server that first executed the transaction. Only MySQL 8.0 and later log fractions of a second.
    pub commit_us: u64,
    /// Whether every replica logs the same `commit_us`.
    pub has_original_time: bool,
    /// Commit time on this server.
    pub local_commit_us: u64,
    /// Whether the event that starts the transaction implies `BEGIN` or `XA START`, so that no such statement follows.
    pub is_in_body: bool,
    pub xid: Option<Xid>,
    /// Whether the transaction's statement must be ignored, because it only starts or rolls back a two-phase ALTER on MariaDB.
    pub is_void: bool,
    /// The `server_id` of the server that first executed the transaction.
    pub server_id: u32,
}

impl TransactionHead {
    /// Compares the commit time too, because a server that was reset issues the same GTIDs again.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.gtid == other.gtid && self.commit_us == other.commit_us
    }
}

#[derive(Debug)]
pub(crate) enum Mark {
    /// The event begins a transaction.
    Begin(Box<TransactionHead>),
    /// The event belongs to a transaction that the reader has already received.
    Known,
    /// The event belongs to a transaction that reuses a MariaDB GTID: its sequence number is not higher than that of an earlier
    /// transaction from the same server.
    Reused(TransactionId),
    None,
}

#[derive(Debug)]
pub(crate) struct TransactionMarks {
    form: PositionForm,
    /// All transactions that the reader started with or has received since. Not maintained for MySQL GTIDs, which the server
    /// filters itself.
    seen: TransactionSet,
    /// The end of the last event.
    place: BinlogPosition,
    is_in_known: bool,
    /// No transaction has begun in this dump yet.
    is_at_start: bool,
    /// For MariaDB, the transactions that were logged before the last event, according to this dump. Used to detect reused GTIDs.
    logged: TransactionSet,
    reused: Option<TransactionId>,
}

/// Assumes a dump with MySQL GTIDs.
impl Default for TransactionMarks {
    fn default() -> Self {
        Self::new(PositionForm::Gtids, TransactionSet::default())
    }
}

impl TransactionMarks {
    /// Creates the state for a dump of all transactions that are not in `received`.
    pub(crate) fn new(form: PositionForm, received: TransactionSet) -> Self {
        Self {
            form,
            seen: received,
            place: BinlogPosition::default(),
            is_in_known: false,
            is_at_start: true,
            logged: TransactionSet::default(),
            reused: None,
        }
    }

    /// The end of the last event.
    pub(crate) fn position(&self) -> &BinlogPosition {
        &self.place
    }

    /// Takes the next event that is not inside a compressed transaction.
    pub(crate) fn read(&mut self, event: &Event) -> Result<Mark, CorruptEvent> {
        let event_kind = event.kind();
        self.advance(event)?;
        let Some(mut head) = self.head(event)? else {
            if event_kind == kind::GTID_LIST {
                self.logged.union(&mariadb::parse_gtid_list(event.data()).ok_or(WRONG)?);
            }
            if matches!(
                event_kind,
                kind::ROTATE | kind::HEARTBEAT | kind::FORMAT_DESCRIPTION | kind::INCIDENT | kind::STOP | kind::PREVIOUS_GTIDS
            ) {
                (self.is_in_known, self.reused) = (false, None);
            } else if self.is_at_start && self.form == PositionForm::File {
                // The dump starts in the middle of a transaction, so ignore the rest of it. This happens after a skipped CREATE
                // TABLE … SELECT, because its file position covers only the statement and not the rows that follow.
                self.is_in_known = true;
            }
            let mark = if self.is_in_known { Mark::Known } else { Mark::None };
            return Ok(self.reused.clone().map_or(mark, Mark::Reused));
        };
        self.is_at_start = false;
        if self.form == PositionForm::Domains {
            self.reused = self.logged.contains(&head.gtid).then(|| head.gtid.clone());
            self.logged.add_interval(&head.gtid.source, 1, head.gtid.number);
            if self.reused.is_some() {
                return Ok(Mark::Known);
            }
        }
        if self.form != PositionForm::Gtids {
            self.is_in_known = self.seen.contains(&head.gtid);
            if self.is_in_known {
                return Ok(Mark::Known);
            }
            self.seen.pad(&mut head.gtid);
            self.seen.add(&head.gtid);
        }
        Ok(Mark::Begin(Box::new(head)))
    }

    /// Whether the current transaction was already received, so that the events in its compressed payload must be ignored.
    pub(crate) fn is_duplicate(&self) -> bool {
        self.is_in_known
    }

    /// Extends a file-position transaction ID so that it covers all bytes up to `offset`, where the transaction ends in the
    /// current file.
    pub(crate) fn end(&mut self, gtid: &mut TransactionId, offset: u64) {
        if self.form == PositionForm::File {
            gtid.end_at(&BinlogPosition {
                offset,
                ..self.place.clone()
            });
            self.seen.add(gtid);
        }
    }

    /// For file positions, returns a synthetic empty transaction and its time. This transaction covers the binlog bytes that
    /// belong to no real transaction, up to a heartbeat or the first event of a file. Without it, a job could never reach the end
    /// of a rotated log.
    pub(crate) fn padding(&mut self, event: &Event) -> Option<(TransactionId, u64)> {
        let header = event.header();
        let (mut gtid, time_us) = match header.event_type_raw() {
            _ if self.form != PositionForm::File => return None,
            kind::FORMAT_DESCRIPTION if header.log_pos() != 0 => (
                TransactionId::at(&self.place.file, FIRST_EVENT).ok()?,
                u64::from(header.timestamp()) * 1_000_000,
            ),
            kind::HEARTBEAT if self.place.offset > FIRST_EVENT => {
                (TransactionId::at(&self.place.file, self.place.offset - 1).ok()?, 0)
            }
            _ => return None,
        };
        if self.seen.contains(&gtid) {
            return None;
        }
        self.seen.pad(&mut gtid);
        self.end(&mut gtid, self.place.offset);
        Some((gtid, time_us))
    }

    fn advance(&mut self, event: &Event) -> Result<(), CorruptEvent> {
        let header = event.header();
        let body = event.data();
        match (header.event_type_raw(), u64::from(header.log_pos())) {
            (kind::ROTATE, _) => (self.place.offset, self.place.file) = rotation(body)?,
            (kind::HEARTBEAT, offset) if !body.is_empty() && self.place.file.as_bytes() != body => {
                self.place = BinlogPosition::new(String::from_utf8_lossy(body), offset);
            }
            (kind::FORMAT_DESCRIPTION | kind::HEARTBEAT_V2, 0) => {}
            // MariaDB 11.4 and later give the events inside a transaction no position.
            (_, 0) => self.place.offset += u64::from(header.event_size()),
            (_, offset) => self.place.offset = full_offset(self.place.offset, offset),
        }
        Ok(())
    }

    fn head(&self, event: &Event) -> Result<Option<TransactionHead>, CorruptEvent> {
        let header = event.header();
        let mut head = match header.event_type_raw() {
            kind::GTID | kind::TAGGED_GTID => mysql_head(&event.gtid().ok_or(WRONG)?),
            kind::ANONYMOUS_GTID if self.form == PositionForm::File => mysql_head(&event.gtid().ok_or(WRONG)?),
            kind::MARIADB_GTID => mariadb_head(mariadb::GtidEvent::read(event.data(), header.server_id()).ok_or(WRONG)?),
            _ => return Ok(None),
        };
        head.server_id = header.server_id();
        if head.commit_us == 0 {
            head.commit_us = u64::from(header.timestamp()) * 1_000_000;
            head.local_commit_us = head.commit_us;
        }
        if self.form == PositionForm::File {
            let begin = self.place.offset.saturating_sub(header.event_size().into());
            head.gtid = TransactionId::at(&self.place.file, begin).map_err(|_| CorruptEvent("the name of a binary log file"))?;
        }
        Ok(Some(head))
    }
}

fn mysql_head(event: &GtidEvent) -> TransactionHead {
    let tag = event.tag().map(|tag| tag.as_str().to_owned()).unwrap_or_default();
    let original = event.original_commit_timestamp();
    let local = event.immediate_commit_timestamp();
    TransactionHead {
        gtid: TransactionId::new(SourceId::Server { uuid: event.sid(), tag }, event.gno()),
        commit_us: if original == 0 { local } else { original },
        has_original_time: original != 0,
        local_commit_us: local,
        is_in_body: false,
        xid: None,
        is_void: false,
        server_id: 0,
    }
}

fn mariadb_head(event: mariadb::GtidEvent) -> TransactionHead {
    TransactionHead {
        gtid: event.gtid,
        commit_us: 0,
        has_original_time: true,
        local_commit_us: 0,
        is_in_body: !event.is_standalone,
        xid: event.xid,
        is_void: event.is_void,
        server_id: 0,
    }
}
