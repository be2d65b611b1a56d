has_systemd() {
    [ -d /run/systemd/system ]
}

# GRO of ESP makes encrypted networks faster, but applies to all IPsec of the host.
offload_esp_unless_in_use() {
    for trace in /sys/module/esp4 /sys/module/esp6 /etc/ipsec.conf /etc/swanctl /etc/strongswan; do
        [ ! -e $trace ] || return 0
    done
    # A rule of udev acts only after ESP has been loaded. A `softdep` would override `install esp4 /bin/false`.
    mkdir -p /etc/udev/rules.d
    for family in 4 6; do
        echo "ACTION==\"add\", SUBSYSTEM==\"module\", KERNEL==\"esp$family\", RUN{builtin}+=\"kmod load esp${family}_offload\""
    done >/etc/udev/rules.d/80-overlay-esp.rules
}

# A plugin with an agent inside would compete with this one. A removal of the package took the plugin with it.
replace_plugin() {
    if systemctl --quiet is-active docker.service &&
        { [ -e /var/lib/overlay/docker/plugin ] || docker plugin inspect overlay-ebpf:latest >/dev/null 2>&1; }; then
        overlay-agent enable-plugin || echo "overlay: run 'overlay-agent enable-plugin' again when that is fixed." >&2
    fi
}

# The package stays installed, and systemd keeps trying.
report_failed_start() {
    echo "overlay: the agent cannot start on this host: $(cat /run/overlay/start-error 2>/dev/null || echo "see 'journalctl -u overlay-agent'")" >&2
    echo "overlay: fix that, and it starts by itself. Docker's other networks are not affected." >&2
}

# The last line of an installation. $1 is the unit.
report_next_step() {
    if ! has_systemd || ! systemctl --quiet is-active "$1"; then
        echo "overlay: next, start overlay-agent, and run 'overlay doctor'." >&2
    elif [ -d /var/lib/overlay/endpoints ]; then
        echo "overlay: next, run 'overlay doctor' to check this node." >&2
    elif command -v docker >/dev/null; then
        echo "overlay: next, run 'overlay setup' on every node of Docker Swarm." >&2
    else
        echo "overlay: next, run 'overlay swarm init' to form a cluster, or 'overlay swarm join' to join one." >&2
    fi
}

# firewalld drops its whole configuration if a zone, a policy or another service names a service that is gone.
keep_firewalld_service() {
    packaged=/usr/lib/firewalld/services/overlay.xml
    kept=/etc/firewalld/services/overlay.xml
    [ -e $packaged ] && [ ! -e $kept ] || return 0
    grep -REqs --include='*.xml' "(name|service) *= *[\"']overlay[\"']" /etc/firewalld ||
        # The running configuration may be saved later.
        { firewall-cmd --list-all-zones && firewall-cmd --list-all-policies; } 2>/dev/null | grep -qw overlay || return 0
    # A running firewalld overlooks a copy that others make, and would delete the service from its zones. A change has it make one.
    firewall-cmd --quiet --permanent --service overlay --set-short overlay 2>/dev/null || true
    [ -e $kept ] || { mkdir -p /etc/firewalld/services && cp $packaged $kept; } || return
    echo "overlay: firewalld uses the service 'overlay', so it stays as $kept; delete that file when no rule names it." >&2
}

# Docker would wait 45 s for the missing driver at each start. Networks that containers need stay for a new installation.
remove_unused_networks() {
    [ -d /run/overlay ] || return 0
    # Keeps the agent from creating them again.
    touch /run/overlay/removing
    for network in $(docker network ls --quiet --filter label=overlay.managed); do
        [ -n "$(docker ps --all --quiet --filter network="$network")" ] || docker network rm "$network" >/dev/null || true
    done
}

# Comes before the agent is stopped, or a request from Docker would start it again.
stop_serving_docker() {
    if systemctl --quiet is-active docker.service; then
        remove_unused_networks
        [ ! -e /var/lib/overlay/docker/plugin ] || docker plugin rm --force overlay-ebpf:latest >/dev/null || true
    fi
    # Otherwise a restart of a failing agent would cancel this job.
    systemctl stop --job-mode=replace-irreversibly overlay-docker.socket
}

# The host remains a member of its swarm.
remove_kernel_state() {
    rm -f /run/overlay/removing
    # Each restart of a failing agent has started it again.
    ! has_systemd || systemctl stop overlay-docker.socket
    overlay-agent uninstall --keep-data || return
    ! has_systemd || systemctl stop run-overlay-bpf.mount || return
    for saved in $(grep -Els '^table (ip6?|inet) overlay ' /etc/nftables.conf /etc/sysconfig/nftables.conf); do
        echo "overlay: $saved has a copy of the tables 'overlay', which would return at the next boot; save the rules again." >&2
    done
    rmdir /run/overlay/bpf /run/overlay 2>/dev/null || true
}
