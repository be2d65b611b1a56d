has_systemd() {
    [ -d /run/systemd/system ]
}

# A rule of udev acts only after ESP has been loaded. A `softdep` would override `install esp4 /bin/false`.
offload_esp() {
    mkdir -p /etc/udev/rules.d
    for family in 4 6; do
        echo "ACTION==\"add\", SUBSYSTEM==\"module\", KERNEL==\"esp$family\", RUN{builtin}+=\"kmod load esp${family}_offload\""
    done >/etc/udev/rules.d/80-overlay-esp.rules
}

# GRO of ESP makes encrypted networks faster, but applies to all IPsec of the host.
offload_esp_unless_in_use() {
    for trace in /sys/module/esp4 /sys/module/esp6 /etc/ipsec.conf /etc/swanctl /etc/strongswan; do
        [ ! -e $trace ] || return 0
    done
    offload_esp
}

# Removes the lines of releases before 0.3.0. The file may also have the options of the file system `overlay`.
replace_softdep() {
    options=/etc/modprobe.d/overlay.conf
    line='^softdep esp[46] post: esp[46]_offload$'
    grep -qs "$line" $options || return 0
    sed -i --follow-symlinks "/$line/d" $options
    [ -s $options ] || rm $options
    offload_esp
    echo "overlay: removed 'softdep' lines from $options, which let blocked ESP modules load; see the changelog." >&2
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
    echo "overlay: it starts by itself once that is fixed. Docker's other networks are not affected." >&2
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
