# Two sites on one machine, for scripts/suites/faults: a network namespace per peer and per server, all on links of their own to
# one router. MySQL is reachable in its own site only. A cut is a rule of the router that drops silently: nobody gets an
# error, as with a dead line. `open_sites` needs the right to make namespaces; `close_sites` is in the guard's hands too.

declare -A ADDRESS=(
    [sh-1]=10.77.1.6 [sh-2]=10.77.1.10 [source]=10.77.1.14
    [bj-1]=10.77.2.6 [bj-2]=10.77.2.10 [target]=10.77.2.14
    [shanghai]=10.77.1.0/24 [beijing]=10.77.2.0/24
)
NODES=(sh-1 sh-2 source bj-1 bj-2 target)
RULES_OF_SITES=90 # preference of the router's lasting rules
RULES_OF_CUTS=100 # preference of the nemesis' rules

in_node() { ip netns exec "$prefix-$1" "${@:2}"; }
router() { ip -n "$prefix-router" "$@"; }

can_make_namespaces() { ip netns add "$prefix-try" 2>/dev/null && ip netns delete "$prefix-try"; }

open_sites() {
    local node
    ip netns add "$prefix-router"
    in_node router sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    router link set lo up
    for node in "${NODES[@]}"; do open_node "$node" "${ADDRESS[$node]}"; done
    for node in "shanghai target" "beijing source"; do drop "$RULES_OF_SITES" $node; done
}

# The router has the address below the node's, in a net of four.
open_node() {
    local node=$1 address=$2 gateway=${2%.*}.$((${2##*.} - 1))
    ip netns add "$prefix-$node"
    ip -n "$prefix-$node" link set lo up
    ip -n "$prefix-$node" link add eth0 type veth peer name "$node" netns "$prefix-router"
    ip -n "$prefix-$node" address add "$address/30" dev eth0
    router address add "$gateway/30" dev "$node"
    router link set "$node" up
    ip -n "$prefix-$node" link set eth0 up
    ip -n "$prefix-$node" route add default via "$gateway"
}

close_sites() {
    local namespace
    for namespace in $(ip netns list 2>/dev/null | awk -v p="$prefix-" 'index($1, p) == 1 { print $1 }'); do
        ip netns delete "$namespace"
    done
}

drop() { router rule add pref "$1" from "${ADDRESS[$2]}" to "${ADDRESS[$3]}" blackhole; }

# Nothing passes between two nodes or sites; `sever_one_way` only stops what goes from the first to the second.
sever() { sever_one_way "$1" "$2" && sever_one_way "$2" "$1"; }
sever_one_way() { drop "$RULES_OF_CUTS" "$1" "$2"; }
heal() { while router rule delete pref "$RULES_OF_CUTS" 2>/dev/null; do :; done; }

# Puts Beijing behind a gateway that gives every flow a random port, and lets no new flow in. A mapping expires after 10 s of silence.
start_nat() {
    in_node router nft -f - <<RULES
table ip gateway {
    chain translate { type nat hook postrouting priority srcnat; ip saddr ${ADDRESS[beijing]} ip daddr ${ADDRESS[shanghai]} masquerade random; }
    chain protect { type filter hook forward priority filter; ip saddr ${ADDRESS[shanghai]} ip daddr ${ADDRESS[beijing]} ct state new drop; }
    chain ignore { type filter hook input priority filter; meta l4proto udp drop; }
}
RULES
    in_node router sh -c 'for limit in /proc/sys/net/netfilter/nf_conntrack_udp_timeout*; do echo 10 >"$limit"; done'
}
drop_nat_mappings() { in_node router conntrack --flush 2>/dev/null; }
stop_nat() { in_node router nft flush ruleset && drop_nat_mappings; }

# block PROTOCOLS: drops these protocols between the sites, for example `udp` or `udp, tcp`.
block() {
    in_node router nft -f - <<RULES
table ip firewall {
    chain between_sites {
        type filter hook forward priority filter
        ip saddr ${ADDRESS[shanghai]} ip daddr ${ADDRESS[beijing]} meta l4proto { $1 } drop
        ip saddr ${ADDRESS[beijing]} ip daddr ${ADDRESS[shanghai]} meta l4proto { $1 } drop
    }
}
RULES
}
unblock() { in_node router nft delete table ip firewall; }

# Runs tinyproxy on the router, which reaches both sites whatever is blocked between them.
PROXY_URL=http://peer:secret@10.77.2.5:8888
start_proxy() {
    command -v tinyproxy >/dev/null || need_packages tinyproxy-bin
    printf 'Port 8888\nTimeout 600\nConnectPort 7420\nBasicAuth peer secret\n' >"$case_dir/tinyproxy.conf"
    in_node router tinyproxy -d -c "$case_dir/tinyproxy.conf" >"$case_dir/tinyproxy.log" 2>&1 &
    disown
}

# reset_tunnels PEER: aborts the peer's TCP connections with other peers and with the proxy. The other ends get a reset.
reset_tunnels() {
    [[ -n $(in_node "$1" ss --kill --no-header --tcp state established '( sport = 7420 or dport = 7420 or dport = 8888 )') ]] ||
        fail "no connection of $1 was reset"
}

# start_line LOSS_PERCENT: puts a line of 100 Mbit/s and a round trip of 60 ms between sh-1 and bj-1, until `heal`.
LINE_RATE=12500000
start_line() {
    router link delete line 2>/dev/null || true
    router tuntap add line mode tun
    router link set line txqueuelen 10000 up
    in_node router sh -c 'for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >"$filter"; done'
    router route add default dev line table 7
    router rule add pref "$RULES_OF_CUTS" iif sh-1 to "${ADDRESS[bj-1]}" table 7
    router rule add pref "$RULES_OF_CUTS" iif bj-1 to "${ADDRESS[sh-1]}" table 7
    in_node router nice -n -10 python3 tests/faults/line.py line "$LINE_RATE" 30 "$1" 2>>"$case_dir/line.log" &
    disown
}
