# The disaster drill, for scripts/suites/faults. It follows docs/guides/losing-a-site.md with the schema of the Kea DHCP server, whose
# triggers call its procedures to maintain the table `lease4_stat`.

case_site_killed() { drill kill_site revive_site; }
case_site_cut_off() { drill true true; }

kill_site() {
    fault "kill -9 of the peer and the server in shanghai"
    kill_peers sh-1
    kill -9 "$(<"$work/source/pid")"
}
revive_site() { start_server source; start_again sh-1; }

# drill LOSE RETURN: the commands run after the link is cut, and before it is healed.
drill() {
    local application=kea_${case//-/_} meta=meta_${case//-/_} last_commit
    trap reopen_servers EXIT
    renew_servers
    install_kea
    start_peers sh-1 bj-1
    start_standby
    touch "$case_dir/writing"
    grant_leases | as_kea source --unbuffered >"$case_dir/acknowledged" 2>"$case_dir/writer.log" &
    writer=$!
    as_kea source -e "CREATE VIEW leases AS SELECT address FROM lease4;
        ALTER VIEW leases AS SELECT address, hostname FROM lease4;
        CREATE TRIGGER lease4_named BEFORE INSERT ON lease4 FOR EACH ROW SET NEW.hostname = CONCAT('host-', NEW.address)"
    await "the standby has the changed objects" has_all_triggers
    operate bj-1 promote "$job" --check

    fault "the link between the sites is cut, while the application keeps writing"
    sever shanghai beijing
    as_kea source -e "INSERT INTO lease4 (address, subnet_id) VALUES (1000000, 1); SELECT 1000000" >"$case_dir/never-arrived"
    $1
    fault_at=$(now_ms)
    operate bj-1 promote "$job" --yes
    took $(($(now_ms) - fault_at)) 30
    last_commit=$(audit_end)
    as_kea target -e "INSERT INTO lease4 (address, subnet_id) VALUES (2000000, 1)"
    [[ $(as_kea target -e "SELECT hostname, (SELECT SUM(leases) FROM lease4_stat) - (SELECT COUNT(*) FROM lease4)
        FROM leases WHERE address = 2000000") == $'host-2000000\t0' ]] || fail "the application's triggers did not fire exactly once"

    $2
    heal
    await "the old site hears of the promotion" has_returned
    await "every peer sees 2 members" all_see 2
    operate sh-1 rejoin "$job"
    stop_writer
    check_acknowledged
    await "both sites are equal" are_sites_equal
    none "a commit of the old job" "SELECT n FROM audit.$schema WHERE n > $last_commit AND what = 'progress'"
    touch "$case_dir/is-judged"
}

# Earlier cases have left XA transactions and programs of root, which would need more privileges.
renew_servers() {
    local server
    for server in source target; do
        scripts/mysql remove "$work/$server"
        start_server "$server"
    done
}

# Kea's manual asks for log_bin_trust_function_creators, without which its account cannot create triggers.
install_kea() {
    need_unpacked kea-admin
    source_sql "SET GLOBAL log_bin_trust_function_creators = 1; CREATE DATABASE $schema;
        CREATE USER $application IDENTIFIED BY 'secret'; GRANT ALL ON $schema.* TO $application"
    as_kea source <"$TOOL_CACHE/kea-admin/usr/share/kea/scripts/mysql/dhcpdb_create.mysql" >/dev/null
}
as_kea() { MYSQL_PWD=secret scripts/mysql client "$work/$1" --user="$application" -N -B "${@:2}" "$schema"; }

start_standby() {
    operate sh-1 init "mysql://${ADDRESS[source]}/$schema" "mysql://${ADDRESS[target]}/$schema" --name "$job"
    printf 'accounts = true\nmeta_schema = "%s"\n' "$meta" >>"$case_dir/$job.toml"
    operate sh-1 grants "$job.toml" --apply=source >/dev/null 2>&1
    operate bj-1 grants "$job.toml" --apply=target >/dev/null 2>&1
    await "both peers know of both secrets" passes_check
    operate sh-1 submit "$job.toml" --wait
    begin_audit
}
passes_check() { operate sh-1 check "$job.toml" 2>"$case_dir/check.txt"; }

# operate PEER ARGUMENTS…: runs a command as the operator of that machine, and shows its output.
operate() (
    local binary
    binary=$(realpath "$peer")
    cd "$case_dir"
    say "    $1\$ peer ${*:2}"
    HOME=$case_dir XDG_CONFIG_HOME=$case_dir/config PEER_DATA_DIR=$case_dir/$1 PEER_SOURCE_PASSWORD='' PEER_TARGET_PASSWORD='' \
        in_node "$1" "$binary" "${@:2}" </dev/null 2>&1 | tee -a operator.txt | sed 's/^/      /' >&2
)

# The client prints an address once its lease is committed, and stops at the first error.
grant_leases() {
    local i
    for ((i = 1; i < 24000; i++)); do
        [[ -f $case_dir/writing ]] || return 0
        echo "INSERT INTO lease4 (address, subnet_id) VALUES ($i, $((i % 5 + 1))); SELECT $i;"
        sleep 0.025
    done
}

has_all_triggers() {
    local triggers
    triggers=$(source_sql "SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = '$schema'")
    [[ $(ask bj-1 status "$job" | json 'v["objects"]') == *"1 view"*" $triggers triggers"* ]]
}
has_returned() { [[ $(seen 'v["promotion"]') == source_returned ]]; }

check_acknowledged() {
    local saved=$case_dir/$job-transactions.jsonl lost
    lost=$(comm -23 <(sort "$case_dir"/{acknowledged,never-arrived}) <(sort <(target_sql "SELECT address FROM $schema.lease4") \
        <(python3 -c 'import json, sys
for change in map(json.loads, sys.stdin): print(change.get("after", {}).get("address"))' <"$saved")))
    [[ -s $case_dir/acknowledged && -z $lost ]] || fail "leases are neither on the new primary nor saved: $(head -n 5 <<<"$lost" | xargs)"
    say "    all $(wc -l <"$case_dir/acknowledged") acknowledged leases are on the new primary or in ${saved##*/}, which begins:"
    head -n 2 "$saved" | sed 's/^/      /' >&2
}

are_sites_equal() {
    local checksums
    checksums="CHECKSUM TABLE $(target_sql "SET group_concat_max_len = 100000; SELECT GROUP_CONCAT('$schema.', TABLE_NAME)
        FROM information_schema.TABLES WHERE TABLE_SCHEMA = '$schema' AND TABLE_TYPE = 'BASE TABLE'")"
    [[ $(source_sql "$checksums") == "$(target_sql "$checksums")" ]]
}

# Later cases use the same servers.
reopen_servers() {
    start_server source
    source_sql "RESET PERSIST; SET GLOBAL read_only = 0, offline_mode = 0, log_bin_trust_function_creators = 0"
}
