# shellcheck shell=bash
# The one way in which a script waits for a condition. tests/support/wait.rs has the same rules.

WAIT_STALL_SECONDS=180
WAIT_DEADLINE_SECONDS=${PEER_TEST_DEADLINE:-600}

# wait_until WHAT COMMAND…: runs COMMAND in a subshell until it succeeds, and then prints its output.
#
# What a failing COMMAND prints is its progress. The wait fails if that output stays the same for a long time, and in any case at the
# deadline. There is no limit per call, because a busy machine can exceed any limit that suits an idle one.
wait_until() {
    local start=$SECONDS advanced=$SECONDS seen previous='' polls=0
    until seen=$("${@:2}" 2>&1); do
        [[ -n $seen && $seen == "$previous" ]] || previous=$seen advanced=$SECONDS
        if ((SECONDS - advanced >= WAIT_STALL_SECONDS || SECONDS - start >= WAIT_DEADLINE_SECONDS)); then
            printf 'gave up after %d s of waiting until %s\n%s\n' $((SECONDS - start)) "$1" "$seen" >&2
            return 1
        fi
        if ((++polls < 40)); then sleep 0.03; else sleep 0.1; fi
    done
    [[ -z $seen ]] || printf '%s\n' "$seen"
}

# True if the process has exited, even if its parent has not collected it yet.
has_exited() { ! grep -qs '^State:.[^ZX]' "/proc/$1/status"; }
