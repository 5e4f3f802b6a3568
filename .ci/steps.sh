# shellcheck shell=bash
# Sourced by both stages. Runs their steps, and reports how long each took.

# run_steps NAME…: runs the function step_NAME for each name, also after a failure, and fails if any step has failed.
run_steps() {
    local name start code verdict summary='' failed=() skipped
    PEER_SKIPPED_CHECKS=$TOOL_CACHE/ci.skipped
    export PEER_SKIPPED_CHECKS
    : >"$PEER_SKIPPED_CHECKS"
    for name in "$@"; do
        say "=== $name"
        start=$SECONDS verdict=passed
        # Bash ignores `set -e` in a command whose status is tested, so the step must stand alone.
        set +e
        (set -e; "step_$name")
        code=$?
        set -e
        ((code == 0)) || { verdict=FAILED; failed+=("$name"); }
        summary+=$(printf '\n%-14s %5d s  %s' "$name" $((SECONDS - start)) "$verdict")
    done
    say "$summary"
    ((${#failed[@]} == 0)) || { say "FAILED after $SECONDS s: ${failed[*]}"; return 1; }
    skipped=$(sed -z 's/\n$//; s/\n/ and /g' "$PEER_SKIPPED_CHECKS")
    say "passed in $SECONDS s${skipped:+, but SKIPPED $skipped}"
}
