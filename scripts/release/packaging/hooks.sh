# Install and removal hooks for the .deb and the .rpm. scripts/release/build-packages copies this file into the scripts of both packages.

has_systemd() { [ -d /run/systemd/system ]; }

reload_units() { if has_systemd; then systemctl daemon-reload || true; fi; }

# Does not start the service: a new peer without the cluster key would create its own cluster, and upgrades go one peer at a time.
after_install() {
    getent group peer >/dev/null || groupadd --system peer
    getent passwd peer >/dev/null || useradd --system --gid peer --home-dir /var/lib/peer --no-create-home --shell /usr/sbin/nologin peer
    [ -d /var/lib/peer ] || install -d -o peer -g peer -m 700 /var/lib/peer
    reload_units
    if has_systemd && systemctl --quiet is-active peer; then
        echo "The old version of peer is still running. To restart it: peer node leave --restart && systemctl restart peer"
    else
        echo "To run peer as a service, see /usr/share/doc/peer/operations/first-day.md."
    fi
}

before_removal() {
    if has_systemd; then systemctl stop peer; fi
    if command -v systemctl >/dev/null; then systemctl --quiet disable peer || true; fi
}

after_removal() {
    reload_units
    if [ -d /var/lib/peer ]; then
        echo "/var/lib/peer was kept because it contains the key, secrets and jobs. To delete it: rm -r /var/lib/peer && userdel peer"
    fi
}
