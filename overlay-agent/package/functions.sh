has_systemd() {
    [ -d /run/systemd/system ]
}

# GRO of ESP makes encrypted networks faster, but applies to all IPsec of the host.
offload_esp_unless_in_use() {
    for trace in /sys/module/esp4 /sys/module/esp6 /etc/ipsec.conf /etc/swanctl /etc/strongswan; do
        [ ! -e $trace ] || return 0
    done
    mkdir -p /etc/modprobe.d
    for family in 4 6; do
        echo "softdep esp$family post: esp${family}_offload"
    done >/etc/modprobe.d/overlay.conf
}

# A plugin with an agent inside would compete with this one. A removal of the package took the plugin with it.
replace_plugin() {
    if systemctl --quiet is-active docker.service &&
        { [ -e /var/lib/overlay/docker/plugin ] || docker plugin inspect overlay-ebpf:latest >/dev/null 2>&1; }; then
        overlay-agent enable-plugin || echo "overlay: run 'overlay-agent enable-plugin' again when that is fixed." >&2
    fi
}

# Comes before the agent is stopped, or a request from Docker would start it again.
stop_serving_docker() {
    if [ -e /var/lib/overlay/docker/plugin ] && systemctl --quiet is-active docker.service; then
        docker plugin rm --force overlay-ebpf:latest >/dev/null || true
    fi
    systemctl stop overlay-docker.socket
}

# The host remains a member of its swarm.
remove_kernel_state() {
    overlay-agent uninstall --keep-data || return
    ! has_systemd || systemctl stop run-overlay-bpf.mount
}
