//! The one probe of a server's role.

use peer_replication::check::{CHANNEL_PRIVILEGES, GROUP_MEMBERS};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::database::{address, format_address};
use peer_replication::topology::WriteMode;
use peer_replication::topology::{Channel, GroupMember, GroupMembership, Purpose, ServerProbe, choose};

use crate::error::Error;
use crate::protocol::wide_query::TextRow;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::positions;
use crate::topology::fence_server;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeDepth {
    Role,
    /// Also reads the executed transactions, to compare the server with others.
    Comparison,
}

/// Asks a server for its role. A missing privilege is part of the answer, not an error.
pub async fn probe(session: &mut Session, purpose: &Purpose) -> Result<ServerProbe, Error> {
    read(session, purpose, ProbeDepth::Role).await
}

/// Like [`probe`], but fails unless the server would be chosen if it were the job's only one.
pub async fn require(session: &mut Session, purpose: &Purpose) -> Result<ServerProbe, Error> {
    let site = probe(session, purpose).await?.into();
    choose(&site, purpose).cloned().map_err(refused)
}

/// Wraps a refusal of `choose`. The job keeps probing unless the topology is unsupported.
pub(crate) fn refused(refusal: Diagnostic) -> Error {
    match refusal.code {
        ErrorCode::MultiPrimaryGroup | ErrorCode::UnloggedReplication => Error::refused(refusal),
        _ => Error::Failover(Box::new(refusal)),
    }
}

pub(crate) async fn read(session: &mut Session, purpose: &Purpose, depth: ProbeDepth) -> Result<ServerProbe, Error> {
    // `SHOW VARIABLES` would be simpler, but it is slow, and can deadlock with `offline_mode` before MySQL 8.0.15.
    let sql = format!(
        "SELECT @@GLOBAL.read_only + {}, @@GLOBAL.server_id, 0 /*M! + (NOT @@GLOBAL.log_slave_updates) */, \
         (SELECT MIN(PLUGIN_NAME) FROM information_schema.PLUGINS \
         WHERE PLUGIN_NAME IN ('group_replication', 'wsrep') AND PLUGIN_STATUS = 'ACTIVE')",
        session.flavor().global_or_off("super_read_only")
    );
    let row = session.first::<(u8, u32, bool, Option<String>)>(sql).await?;
    let (locks, server_id, omits_replicated, plugin) =
        row.ok_or_else(|| session.unexpected("no row", "the server's read_only"))?;
    let mut probe = ServerProbe {
        address: address(session.database()),
        server_uuid: session.server_uuid().to_owned(),
        server_id,
        mode: WriteMode::from_sum(locks),
        omits_replicated,
        ..ServerProbe::default()
    };
    match plugin.as_deref() {
        Some("group_replication") => read_group(session, &mut probe).await?,
        Some(_) => probe.membership = read_galera(session).await?,
        None => {}
    }
    match channel_rows(session).await {
        Err(error) if error.is_missing_privilege() => {
            let grants = note_missing(session, &mut probe, CHANNEL_PRIVILEGES, "*.*").await?;
            let is_granted = ["REPLICATION CLIENT", "SLAVE MONITOR"]
                .iter()
                .any(|name| grants.has_global(name));
            if std::mem::replace(&mut session.lacked_channel_privilege, !is_granted) && is_granted {
                let reason = "the account has gained a global privilege, which takes effect on a new connection";
                return Err(Error::lost(session.address(), reason));
            }
        }
        rows => probe.channels = rows?.iter().map(channel).collect(),
    }
    if depth == ProbeDepth::Comparison {
        let form = session.flavor().gtid_form();
        probe.executed = positions::executed(session, form).await?;
    }
    if let Purpose::Write(writer) = purpose {
        probe.fences = fence_server::read(session, &writer.meta_schema).await?;
    }
    Ok(probe)
}

async fn note_missing(session: &mut Session, probe: &mut ServerProbe, privileges: &str, scope: &str) -> Result<Grants, Error> {
    let grants = Grants::read(session).await?;
    let grant = format!("GRANT {privileges} ON {scope} TO {}", grants.account());
    probe.missing_grant = Some(match probe.missing_grant.take() {
        Some(earlier) => format!("{earlier}; {grant}"),
        None => grant,
    });
    Ok(grants)
}

async fn read_group(session: &mut Session, probe: &mut ServerProbe) -> Result<(), Error> {
    let sql = "SELECT @@GLOBAL.group_replication_single_primary_mode FROM DUAL WHERE @@GLOBAL.group_replication_group_name <> ''";
    let Some(is_single_primary) = session.first(sql).await? else {
        return Ok(());
    };
    let is_primary = if session.flavor().server().is_mysql_at_least(80_002) {
        "MEMBER_ROLE = 'PRIMARY'"
    } else {
        "BINARY MEMBER_ID IN (SELECT VARIABLE_VALUE FROM performance_schema.global_status \
         WHERE VARIABLE_NAME = 'group_replication_primary_member')"
    };
    let sql = format!("SELECT MEMBER_ID, MEMBER_HOST, COALESCE(MEMBER_PORT, 0), MEMBER_STATE, {is_primary} FROM {GROUP_MEMBERS}");
    let rows: Vec<(String, String, u16, String, bool)> = match session.rows(sql).await {
        Err(error) if error.is_missing_privilege() => {
            note_missing(session, probe, "SELECT", GROUP_MEMBERS).await?;
            Vec::new()
        }
        rows => rows?,
    };
    let members = rows
        .into_iter()
        .map(|(server_uuid, host, port, state, is_primary)| GroupMember {
            server_uuid,
            address: format_address(&host, port),
            state,
            is_primary,
        });
    probe.membership = GroupMembership::Group {
        is_single_primary,
        members: members.collect(),
    };
    Ok(())
}

async fn read_galera(session: &mut Session) -> Result<GroupMembership, Error> {
    // MariaDB always has the plugin.
    if session.first("SELECT @@wsrep_provider <> 'none' AND @@wsrep_on").await? != Some(true) {
        return Ok(GroupMembership::None);
    }
    let status: TextRow = session
        .rows::<(String, String)>("SHOW STATUS LIKE 'wsrep%'")
        .await?
        .into_iter()
        .collect();
    let value = |name| text(&status, name);
    // A donor, such as the only node while another one joins, still accepts writes.
    let is_current = matches!(value("wsrep_local_state_comment"), "Synced" | "Donor/Desynced" | "Joined");
    Ok(GroupMembership::Galera {
        cluster: value("wsrep_cluster_state_uuid").to_owned(),
        is_synchronized: is_current && value("wsrep_cluster_status") == "Primary" && value("wsrep_ready") == "ON",
        nodes: value("wsrep_incoming_addresses").split(',').map(str::to_owned).collect(),
    })
}

/// Returns the rows of `SHOW REPLICA STATUS`, with the column names of MySQL 8.0.22. It needs `CHANNEL_PRIVILEGES`.
pub(crate) async fn channel_rows(session: &mut Session) -> Result<Vec<TextRow>, Error> {
    let rename = |(name, value): (String, String)| (name.replace("Master", "Source").replace("Slave", "Replica"), value);
    let rows = session.wide_rows(session.flavor().replica_status()).await?;
    Ok(rows.into_iter().map(|row| row.into_iter().map(rename).collect()).collect())
}

fn channel(row: &TextRow) -> Channel {
    let value = |name| text(row, name);
    let received = (value("Source_Log_File"), value("Read_Source_Log_Pos"));
    let applied = (value("Relay_Source_Log_File"), value("Exec_Source_Log_Pos"));
    let is_applying = value("Replica_SQL_Running") == "Yes";
    Channel {
        source: format_address(value("Source_Host"), value("Source_Port").parse().unwrap_or_default()),
        source_id: value("Source_Server_Id").parse().unwrap_or_default(),
        is_started: value("Replica_IO_Running") != "No",
        is_connected: value("Replica_IO_Running") == "Yes",
        is_applying,
        has_filters: row.iter().any(|(column, rules)| Channel::is_filter(column, rules)),
        has_backlog: is_applying && received != applied,
    }
}

fn text<'a>(row: &'a TextRow, name: &str) -> &'a str {
    row.get(name).map_or("", String::as_str)
}
