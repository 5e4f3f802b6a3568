# The judges of a fault case. They believe no peer: triggers on the target's own `fence` and `progress` write down, in the
# transaction itself, who owned what when it committed; the rows are compared column by column.

begin_audit() {
    local table what event
    target_sql "CREATE DATABASE IF NOT EXISTS audit;
        CREATE TABLE audit.$schema (n BIGINT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP(6) DEFAULT CURRENT_TIMESTAMP(6), what VARCHAR(10),
            epoch BIGINT, owner VARCHAR(255), source_epoch BIGINT, source_peer_id VARCHAR(255));
        INSERT INTO audit.$schema (what, epoch, owner, source_epoch, source_peer_id) SELECT 'fence', epoch, owner_name, source_epoch, source_peer_id FROM $meta.fence;"
    for event in INSERT UPDATE; do
        target_sql "CREATE TRIGGER $meta.fence_$event AFTER $event ON $meta.fence FOR EACH ROW
            INSERT INTO audit.$schema (what, epoch, owner, source_epoch, source_peer_id)
            VALUES ('fence', NEW.epoch, NEW.owner_name, NEW.source_epoch, NEW.source_peer_id);
            CREATE TRIGGER $meta.progress_$event AFTER $event ON $meta.progress FOR EACH ROW
            INSERT INTO audit.$schema (what, epoch) VALUES ('progress', NEW.epoch);"
    done
}

# none WHAT SQL: the query finds nothing.
none() {
    local found
    found=$(target_sql "$2")
    [[ -z $found ]] || fail "$1: $(tr '\n\t' '; ' <<<"$found" | cut -c1-200)"
}

check_all() {
    check_epochs
    check_placements
    stop_writer
    await_row
    check_rows
    await "the second job's table is equal" is_neighbor_equal
    [[ $(target_sql "SELECT COUNT(*) > 0 FROM audit.$schema WHERE what = 'progress'") == 1 ]] || fail "the audit saw no commit"
}

# A takeover is one transaction, which updates the fence row and then the progress row. Between the two the old owner may still commit, and does so
# before the takeover. So the numbers of the audit are the order of commits only among the entries for one of these rows.
check_epochs() {
    none "a commit of an older epoch" "SELECT n, what, epoch, top FROM (SELECT n, what, epoch, MAX(epoch) OVER
        (PARTITION BY what ORDER BY n ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS top FROM audit.$schema) x WHERE epoch < top LIMIT 5"
    none "two owners in one epoch" "SELECT epoch, GROUP_CONCAT(DISTINCT owner) FROM audit.$schema
        WHERE what = 'fence' AND owner <> '' GROUP BY epoch HAVING COUNT(DISTINCT owner) > 1"
    none "two source owners in one source epoch" "SELECT epoch, source_epoch, GROUP_CONCAT(DISTINCT source_peer_id) FROM audit.$schema
        WHERE what = 'fence' AND source_peer_id <> '' GROUP BY epoch, source_epoch HAVING COUNT(DISTINCT source_peer_id) > 1"
}

# The oracle knows one thing: sinks live in beijing, sources in shanghai.
check_placements() {
    local ids='' file
    for file in "$case_dir"/sh-*.id; do ids+="'$(<"$file")',"; done
    none "a sink outside beijing" "SELECT n, owner FROM audit.$schema WHERE owner <> '' AND owner NOT LIKE 'bj-%' LIMIT 5"
    none "a source outside shanghai" "SELECT n, source_peer_id FROM audit.$schema WHERE source_peer_id <> '' AND source_peer_id NOT IN (${ids%,}) LIMIT 5"
}

check_rows() {
    local table side
    for table in accounts ledger marks; do
        for side in source target; do
            scripts/mysql client "$work/$side" -N -B --quick -e "SELECT * FROM $schema.$table ORDER BY 1" >"$case_dir/$side.rows"
        done
        cmp -s "$case_dir/source.rows" "$case_dir/target.rows" ||
            fail "$table differs: $(diff "$case_dir/source.rows" "$case_dir/target.rows" | head -n 4 | tr '\n\t' '; ')"
    done
}

is_neighbor_equal() { [[ $(source_sql "SELECT * FROM ${schema}_next.t") == "$(target_sql "SELECT * FROM ${schema}_next.t" 2>/dev/null)" ]]; }

# How often the owner of a task (owner, source_peer_id) became another one.
changes() {
    target_sql "SELECT COUNT(*) FROM (SELECT $1 AS owner, LAG($1) OVER (ORDER BY n) AS before_it FROM audit.$schema
        WHERE what = 'fence' AND $1 <> '') x WHERE owner <> before_it"
}
# at_most NUMBER COLUMN WHY
at_most() { local found; found=$(changes "$2"); ((found <= $1)) || fail "$found changes of $2, at most $1 allowed: $3"; }
