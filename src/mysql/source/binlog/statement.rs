//! One statement of the binlog that does not merely begin or end a transaction, and what it does to the tables of a job.
//!
//! Made by the assembler from Query events. A statement is read as the source executed it: versioned comments are part of it, and its
//! characters may be of another set than UTF-8. Only the source can convert those, so `client_charset` asks it before the statement is read.

use std::borrow::Cow;

use crate::core::ddl::rewrite;
use crate::core::ddl::scope::Touch;
use crate::core::redactable::Redactable;
use crate::core::sql::client_charset::is_to_be_written_anew;
use crate::core::sql::token::Reading;
use crate::core::stream::gtid_set::Gtid;
use crate::core::stream::origin::Origin;
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::schema_change::{Ddl, DdlSession};
use crate::mysql::source::binlog::event::{Query, excerpt};
use crate::mysql::source::binlog::query_session;
use crate::mysql::source::binlog::scope::{Meaning, Scope};

/// Number of utf8mb4_general_ci, which every server has.
const UTF8MB4: u16 = 45;

/// A statement with the session it ran in.
#[derive(Clone, Debug)]
pub(crate) struct Statement<'a> {
    text: Cow<'a, [u8]>,
    /// Status variables of the event.
    status: Cow<'a, [u8]>,
    session: DdlSession,
    end: u64,
}

#[derive(Debug)]
pub(crate) enum Effect {
    /// Nothing. `has_rows` if rows follow in the same transaction.
    None { has_rows: bool },
    /// It changes the schema of tables, or the defaults of a database that has some.
    SchemaChange(Box<Ddl>),
    /// It may concern a table of the job, and cannot be replicated.
    Refused(Touch),
}

impl<'a> Statement<'a> {
    /// The statement of an event that was written at `seconds` and ends at offset `end` of the binlog file.
    pub(crate) fn new(query: &Query<'a>, seconds: u32, end: u64) -> Self {
        Self {
            text: Cow::Borrowed(query.text),
            status: Cow::Borrowed(query.status),
            session: query_session::read(query.status, &query.schema, seconds),
            end,
        }
    }

    /// The text in the client's character set.
    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }

    /// Number of the collation of the client's character set.
    pub(crate) fn client_collation(&self) -> u16 {
        self.session.reading().client_collation
    }

    pub(crate) fn reading(&self) -> Reading {
        self.session.reading()
    }

    /// Offset in the binlog file at which its event ends.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// The statement as an error shows it: at most 200 characters, and its default schema.
    pub(crate) fn shown(&self) -> (Redactable, &str) {
        (excerpt(&self.text), &self.session.default_schema)
    }

    /// Some of its characters are known to the source only, and its meaning depends on them.
    pub(crate) fn needs_conversion(&self) -> bool {
        is_to_be_written_anew(&self.text, self.session.reading())
    }

    pub(crate) fn into_owned(self) -> Statement<'static> {
        Statement {
            text: Cow::Owned(self.text.into_owned()),
            status: Cow::Owned(self.status.into_owned()),
            session: self.session,
            end: self.end,
        }
    }

    /// The same statement with the text that the source gave for it; `None` if it has no text in UTF-8, and stays as it is.
    #[must_use]
    pub(crate) fn converted(mut self, in_utf8: Option<String>) -> Self {
        if let (Some(text), Some(collations)) = (in_utf8, &mut self.session.collations) {
            collations[0] = UTF8MB4;
            self.text = Cow::Owned(text.into_bytes());
        }
        self
    }

    /// What the statement does to the tables in `scope`, as transaction `gtid` that ends at `position`.
    pub(crate) fn effect(&self, scope: &Scope, gtid: &Gtid, commit_us: u64, position: BinlogPosition) -> Effect {
        let text = scope.executed(&self.text, self.session.reading());
        let (kind, steps) = match scope.meaning(&text, &self.status, &self.session, gtid) {
            Meaning::Elsewhere => return Effect::None { has_rows: false },
            Meaning::ElsewhereWithRows => return Effect::None { has_rows: true },
            Meaning::Refused(touch) => return Effect::Refused(touch),
            Meaning::Steps(kind, steps) => (kind, steps),
        };
        let effective = scope.without_inline_keys(&text, self.session.reading());
        let statement = rewrite::portable(&effective, self.session.reading(), &self.session.default_schema, &|name| {
            scope.spelled(name)
        });
        let mut ddl = Box::new(Ddl {
            gtid: gtid.clone(),
            commit_us,
            position,
            statement,
            session: self.session.clone(),
            kind,
            steps,
            executed_text: None,
            schema_collation: None,
            has_unlogged_cascades: false,
            ghost_rows: None,
            indexes: None,
            author: None,
            resolution: None,
            origin: Origin::of_statement(&String::from_utf8_lossy(&self.text)).unwrap_or_default(),
        });
        scope.annotate(&mut ddl);
        Effect::SchemaChange(ddl)
    }
}
