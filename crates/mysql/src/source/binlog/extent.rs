//! Which transactions a server has in its binlog, and for how long it keeps them.

use peer_replication::stream::TransactionSet;
use peer_replication::stream::retention::BinlogExtent;

use crate::connector::Database;
use crate::error::Error;
use crate::flavor::hosting::Hosting;
use crate::session::Session;
use crate::source::binlog::positions;
use crate::source::session;

/// How long a server keeps a binary log file that is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retention {
    Seconds(u64),
    /// A file is kept until it is purged manually.
    Unlimited,
    /// A file is kept only while a connected reader needs it.
    None,
    /// A cloud provider decides, and the account cannot read the setting.
    Unknown,
}

/// Reads the extent of a server's binlog on a new connection, in the same form as `position`.
///
/// # Errors
/// The server is unreachable or refuses the query.
pub async fn read(database: &Database, position: &TransactionSet) -> Result<BinlogExtent, Error> {
    let mut session = session::connect(database).await?;
    let mut extent = query(&mut session, position).await?;
    session.detect_hosting().await?;
    extent.expire_ms = match retention(&mut session).await? {
        Retention::Seconds(seconds) => Some(seconds.saturating_mul(1000)),
        Retention::None => Some(0),
        Retention::Unlimited | Retention::Unknown => None,
    };
    session.close().await;
    Ok(extent)
}

/// Like `read`, but on an existing session and without `expire_ms`.
pub(crate) async fn query(session: &mut Session, position: &TransactionSet) -> Result<BinlogExtent, Error> {
    let form = session.flavor().form_of(position);
    Ok(BinlogExtent {
        server_uuid: session.server_uuid().to_owned(),
        purged: positions::purged(session, form).await?,
        executed: positions::executed(session, form).await?,
        expire_ms: None,
    })
}

/// Reads the retention from the server's variables, or from the managed service that `Session::detect_hosting` detected.
pub(crate) async fn retention(session: &mut Session) -> Result<Retention, Error> {
    let hosting = session.flavor().hosting();
    if hosting.has_rds_procedures() {
        return rds_retention(session).await;
    }
    let found = session
        .globals(&[
            "binlog_expire_logs_seconds",
            "expire_logs_days",
            "binlog_expire_logs_auto_purge",
        ])
        .await?;
    let number = |name: &str| {
        found
            .get(name)
            .and_then(|value| value.parse::<u64>().ok())
            .filter(|number| *number > 0)
    };
    let seconds = number("binlog_expire_logs_seconds").or(number("expire_logs_days").map(|days| days * 86_400));
    let is_purging = found.get("binlog_expire_logs_auto_purge").is_none_or(|value| value != "OFF");
    Ok(match (hosting, seconds.filter(|_| is_purging)) {
        (Hosting::CloudSql | Hosting::Aliyun, _) => Retention::Unknown,
        (_, Some(seconds)) => Retention::Seconds(seconds),
        (Hosting::Azure, None) => Retention::None,
        (_, None) => Retention::Unlimited,
    })
}

async fn rds_retention(session: &mut Session) -> Result<Retention, Error> {
    let rows = match session
        .rows::<(String, Option<String>, String)>("CALL mysql.rds_show_configuration()")
        .await
    {
        Err(error) if error.server_code().is_some() && !error.is_connection_gone() => return Ok(Retention::Unknown),
        rows => rows?,
    };
    let hours = rows.into_iter().find(|(name, ..)| name == "binlog retention hours");
    Ok(
        match hours.map(|(_, hours, _)| hours.and_then(|hours| hours.parse::<u64>().ok())) {
            Some(Some(hours @ 1..)) => Retention::Seconds(hours * 3600),
            Some(_) => Retention::None,
            None => Retention::Unknown,
        },
    )
}
