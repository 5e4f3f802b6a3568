//! Asks a server for its position in each form, and waits until a position is visible (docs/algorithms/positions.md).

use std::time::Duration;

use peer_replication::stream::{BinlogPosition, FIRST_EVENT, PositionForm, TransactionSet, is_at_or_after};
use peer_schema::quote;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::listing::{self, EventListing};

/// Timeout of a single wait for logged transactions to become visible. `WAITS_MAX` is the number of such waits.
const WAIT: Duration = Duration::from_secs(10);
const WAITS_MAX: u32 = 6;
/// Polling interval while transactions are being committed.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The position of a source whose binary log is ignored.
pub(crate) const END_OF_NO_LOG: BinlogPosition = BinlogPosition {
    file: String::new(),
    offset: FIRST_EVENT,
};

/// Returns the position form that a new job uses on this server.
pub(crate) async fn preferred_form(session: &mut Session) -> Result<PositionForm, Error> {
    if session.flavor().has_variable("gtid_mode")
        && session.first::<String>("SELECT @@GLOBAL.gtid_mode").await?.as_deref() != Some("ON")
    {
        return Ok(PositionForm::File);
    }
    Ok(session.flavor().gtid_form())
}

/// Returns all transactions that the server has committed. Unless the form is MySQL GTIDs, the most recent of them may not be
/// visible to reads yet.
///
/// # Errors
/// The server is of a kind that lacks this form, or the account may not see the binary log.
pub(crate) async fn executed(session: &mut Session, form: PositionForm) -> Result<TransactionSet, Error> {
    if session.ignores_binlog() {
        return Ok(TransactionSet::default());
    }
    let variable = match form {
        PositionForm::File => {
            let end = binlog_end(session).await?;
            return before(session, &end);
        }
        PositionForm::Gtids => "gtid_executed",
        PositionForm::Domains => "gtid_binlog_state",
    };
    let text = session.first::<String>(format!("SELECT @@GLOBAL.{variable}")).await?;
    parse_set(session, &text.unwrap_or_default())
}

/// Like `executed`, but returns the position in every form, so that `TransactionSet::comparable_with` can select the one that the job
/// uses. The server's settings do not determine that form: a job keeps using file positions after GTIDs are enabled. The file
/// form is omitted if the account lacks the privilege to read it.
pub async fn executed_in_every_form(session: &mut Session) -> Result<TransactionSet, Error> {
    let mut all = executed(session, session.flavor().gtid_form()).await?;
    match executed(session, PositionForm::File).await {
        Ok(file) => all.union(&file),
        Err(error) if error.is_connection_gone() => return Err(error),
        Err(_) => {}
    }
    Ok(all)
}

/// Returns the transactions that have been purged from the binary log.
pub(crate) async fn purged(session: &mut Session, form: PositionForm) -> Result<TransactionSet, Error> {
    if session.ignores_binlog() {
        return Ok(TransactionSet::default());
    }
    if form == PositionForm::Gtids {
        let text = session.first::<String>("SELECT @@GLOBAL.gtid_purged").await?;
        return parse_set(session, &text.unwrap_or_default());
    }
    let (file, _) = listing::files(session).await?.into_iter().next().unwrap_or_default();
    let first = BinlogPosition::new(file, FIRST_EVENT);
    match form {
        PositionForm::File => before(session, &first),
        _ => listing::executed_before_file(session, &first.file).await,
    }
}

/// Returns the transactions after `applied` that a MariaDB server has replicated without logging them. MySQL counts those as purged.
pub(crate) async fn unlogged(session: &mut Session, applied: &TransactionSet) -> Result<TransactionSet, Error> {
    if applied.form() != Some(PositionForm::Domains) {
        return Ok(TransactionSet::default());
    }
    let sql = "SELECT @@GLOBAL.gtid_slave_pos FROM DUAL WHERE NOT @@GLOBAL.log_slave_updates";
    let text = session.first::<String>(sql).await?.unwrap_or_default();
    let logged = executed(session, PositionForm::Domains).await?;
    Ok(parse_set(session, &text)?.subtract(&logged).ending_after(applied))
}

/// Returns the position in file form for a binlog file and offset.
pub(crate) fn before(session: &Session, place: &BinlogPosition) -> Result<TransactionSet, Error> {
    TransactionSet::before(place).map_err(|error| {
        Error::unsuitable(
            format!("binary log of {}", session.address()),
            format!("the file name `{}`", error.found),
            "NAME.NUMBER with letters, digits, `.`, `-` and `_` only",
            "restart the server with a different log_bin base name, or enable GTIDs",
        )
    })
}

/// Parses a GTID set as the server prints it, with line breaks in long sets.
///
/// # Errors
/// The text is not a valid set.
pub(crate) fn parse_set(session: &Session, text: &str) -> Result<TransactionSet, Error> {
    TransactionSet::parse(text).map_err(|error| session.unexpected(format!("`{text}` ({error})"), "a GTID set"))
}

/// Where the server's binlog ends now.
///
/// # Errors
/// The server has no binlog, or the account may not see it.
pub async fn binlog_end(session: &mut Session) -> Result<BinlogPosition, Error> {
    if session.ignores_binlog() {
        return Ok(END_OF_NO_LOG);
    }
    let row = session.first(session.flavor().binlog_status()).await?;
    parse_status(session, row)
}

/// Reads the answer to `Flavor::binlog_status`.
pub(crate) fn parse_status(session: &Session, mut row: Option<mysql_async::Row>) -> Result<BinlogPosition, Error> {
    let position = row.as_mut().and_then(|row| {
        let file = row.take_opt(0)?.ok()?;
        let offset = row.take_opt(1)?.ok()?;
        Some(BinlogPosition { file, offset })
    });
    position.ok_or_else(|| {
        Error::unsuitable(
            session.address().to_owned(),
            "no binary log",
            "log_bin = ON",
            "start the source with --log-bin and binlog_format = ROW",
        )
    })
}

/// Waits until every later read sees these transactions of the server's binary log.
///
/// # Errors
/// `TimedOut` after a minute.
pub(crate) async fn require_visible(session: &mut Session, transactions: &TransactionSet) -> Result<(), Error> {
    for _ in 0..WAITS_MAX {
        if await_visible(session, transactions).await? {
            return Ok(());
        }
    }
    Err(Error::timed_out(
        session.address(),
        "waiting for transactions that are already in the binlog stream to become visible",
        WAIT * WAITS_MAX,
    ))
}

async fn await_visible(session: &mut Session, transactions: &TransactionSet) -> Result<bool, Error> {
    let deadline = Instant::now() + WAIT;
    match transactions.form() {
        None => Ok(true),
        Some(PositionForm::Gtids) => {
            let sql = format!(
                "SELECT WAIT_FOR_EXECUTED_GTID_SET({}, {})",
                quote::text(&transactions.to_string()),
                WAIT.as_secs()
            );
            Ok(session.first::<Option<i64>>(sql).await?.flatten() == Some(0))
        }
        Some(PositionForm::Domains) => await_snapshot(session, deadline).await,
        Some(PositionForm::File) => await_commits(session, deadline).await,
    }
}

/// Waits until a new consistent snapshot on MariaDB includes everything that has been logged so far. MariaDB reports the binlog
/// position of each snapshot.
async fn await_snapshot(session: &mut Session, deadline: Instant) -> Result<bool, Error> {
    let end = binlog_end(session).await?;
    loop {
        session
            .execute("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            .await?;
        let mut status = session
            .rows::<(String, String)>("SHOW STATUS LIKE 'binlog\\_snapshot\\_%'")
            .await?;
        session.execute("COMMIT").await?;
        status.sort();
        let [(_, file), (_, offset)] = &status[..] else {
            return Err(session.unexpected("no Binlog_snapshot_position", "the status variables of MariaDB"));
        };
        let file = file.clone();
        let offset = offset.parse().unwrap_or(0);
        if is_at_or_after(&BinlogPosition { file, offset }, &end) {
            return await_xa_commits(session, deadline).await;
        }
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for running `XA COMMIT` statements to finish. MariaDB advances the snapshot position past an `XA COMMIT` before the
/// transaction is actually committed.
async fn await_xa_commits(session: &mut Session, deadline: Instant) -> Result<bool, Error> {
    // `INNODB_TRX` is included only to make the query fail if the account lacks the PROCESS privilege. Without that privilege,
    // the process list would silently omit other accounts' sessions.
    const RUNNING: &str = "SELECT QUERY_ID FROM information_schema.PROCESSLIST WHERE INFO REGEXP 'XA[[:space:]]+COMMIT' AND ID <> CONNECTION_ID() \
                           UNION SELECT 0 FROM information_schema.INNODB_TRX WHERE trx_state = ''";
    if session.rows::<mysql_async::Row>("XA RECOVER").await?.is_empty() {
        return Ok(true);
    }
    let mut running = session.rows::<u64>(RUNNING).await?;
    while !running.is_empty() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        let still = session.rows::<u64>(RUNNING).await?;
        running.retain(|query| still.contains(query));
    }
    Ok(running.is_empty())
}

/// Waits until all logged transactions are committed. MySQL commits in log order and counts the transactions that are logged
/// but not yet committed. If that count is at most the number of transactions after a position, then everything before that
/// position is committed (docs/algorithms/positions.md#visibility).
async fn await_commits(session: &mut Session, deadline: Instant) -> Result<bool, Error> {
    let mut listing = EventListing::from(binlog_end(session).await?);
    let mut later = 0;
    loop {
        if uncommitted(session).await? <= later {
            return Ok(true);
        }
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
        let events = match listing.next_page(session).await {
            Err(error) if error.server_code() == Some(listing::EVENTS_NOT_SHOWN) => None,
            page => Some(page?).filter(|events| events.iter().all(|event| !event.ends_file())),
        };
        match events {
            Some(events) => later += events.iter().filter(|event| event.begins_transaction()).count(),
            None => (listing, later) = (EventListing::from(binlog_end(session).await?), 0),
        }
    }
}

/// Returns an upper bound on the number of transactions that are logged but not yet committed. Transactions with GTIDs are
/// counted as well as anonymous ones, because both kinds occur while `gtid_mode` is being changed.
async fn uncommitted(session: &mut Session) -> Result<usize, Error> {
    let status = session
        .first::<(String, usize)>("SHOW GLOBAL STATUS LIKE 'Ongoing\\_anonymous\\_transaction\\_count'")
        .await?;
    let (_, anonymous) =
        status.ok_or_else(|| session.unexpected("no Ongoing_anonymous_transaction_count", "that status variable"))?;
    let owned = session
        .first::<String>("SELECT @@GLOBAL.gtid_owned")
        .await?
        .unwrap_or_default();
    Ok(anonymous + owned.matches('#').count())
}
