//! Rules for the keys that say how to reach a MySQL server.

use peer_replication::job::database::GROUP_PREFIX;
use peer_replication::scope::selection::SYSTEM_SCHEMAS;

use crate::config::fault_list::FaultList;
use crate::config::job::entry::Entry;
use crate::config::job::formats::CA_FIX;

pub(super) fn check_source(source: &Entry, faults: &mut FaultList) {
    check_address(source, "source.host", faults);
    let needs_binlog = !source.is("start", "snapshot-only") || source.has("relay") || source.items("hosts").len() > 1;
    if let Some(binlog) = source.get("binlog")
        && source.is("binlog", false)
        && needs_binlog
    {
        let expected = "a snapshot-only job with one source server and no relay log, because all other jobs need the binary log";
        faults.value(&binlog.place(), "`false`", expected, "start = \"snapshot-only\"");
    }
    check_server(source, faults);
}

pub(super) fn check_target(sink: &Entry, faults: &mut FaultList) {
    check_address(sink, "sink.host", faults);
    if let Some(schema) = sink.text("meta_schema")
        && SYSTEM_SCHEMAS.contains(&schema.value.to_ascii_lowercase().as_str())
    {
        faults.invalid_text(&schema, "a dedicated schema", "meta_schema = \"peer_meta\"");
    }
    check_server(sink, faults);
}

fn check_address(server: &Entry, host_key: &str, faults: &mut FaultList) {
    match server.get("hosts") {
        Some(hosts) if server.has("host") || server.has("port") => faults.value(
            &hosts.place(),
            "`hosts` together with `host` or `port`",
            "either `hosts`, or `host` and `port`",
            "hosts = [\"db1:3306\", \"db2:3306\"]",
        ),
        None if !server.has("host") => faults.missing(host_key, server.at(), "a string", "host = \"db1.example\""),
        _ => {}
    }
}

fn check_server(server: &Entry, faults: &mut FaultList) {
    if let Some(host) = server.text("host")
        && host.value.starts_with(GROUP_PREFIX)
        && server.has("port")
    {
        faults.value(
            &host,
            "a database group together with `port`",
            "no `port`, because each member of the group has its own port",
            "remove `port`",
        );
    }
    check_tls(server, faults);
}

fn check_tls(server: &Entry, faults: &mut FaultList) {
    let mode = server.text("tls");
    let verifying_mode = mode
        .as_ref()
        .filter(|mode| ["verify-ca", "verify-identity"].contains(&mode.value.as_str()));
    match (verifying_mode, server.get("ca")) {
        (Some(mode), None) => faults.value(
            mode,
            &format!("`{}` without `ca`", mode.value),
            "the CA certificates that verify the server",
            CA_FIX,
        ),
        (None, Some(ca)) if ca.is_valid() && server.get("tls").is_none_or(Entry::is_valid) => faults.value(
            &ca.place(),
            "`ca` with a `tls` mode that does not verify certificates",
            "tls = verify-ca or verify-identity",
            "tls = \"verify-ca\"",
        ),
        _ => {}
    }
    if let Some(mode) = mode.filter(|mode| mode.value != "required" && server.has("certificate")) {
        faults.value(
            &mode,
            &format!("`{}` together with `certificate`", mode.value),
            "`required`, because `certificate` is sufficient to identify the server",
            "tls = \"required\"",
        );
    }
}
