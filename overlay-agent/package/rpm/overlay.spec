# The files are ready in $TREE, and may be for another architecture.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: overlay
Version: @VERSION@
Release: 1
Summary: Multi-host container networking with eBPF
License: (MIT OR Apache-2.0) AND (MIT OR GPL-2.0-only)
Group: System Environment/Daemons
Packager: The overlay authors
AutoReqProv: no
Requires: nftables
Requires(post): /bin/sh
Requires(preun): /bin/sh
Requires(postun): /bin/sh

%description
overlay connects containers across hosts with VXLAN networks, like Docker's
overlay driver. eBPF programs route, encapsulate and load-balance the packets.
It includes DNS, services with virtual IPs, published ports and encryption.

%install
cp --archive "$TREE/." "%{buildroot}"

# In the scripts, $1 is the number of versions that are installed afterwards.

%post
# @FUNCTIONS@

unit=overlay-agent.service
if [ "$1" = 1 ]; then
    # Only at the first installation, so that upgrades keep the administrator's choice.
    ! command -v systemctl >/dev/null || systemctl --quiet enable $unit
    offload_esp_unless_in_use
fi
# If it fails, the earlier agent goes on.
overlay-agent check-upgrade || exit 1
if has_systemd; then
    systemctl daemon-reload
    replace_plugin
    if systemctl --quiet is-enabled $unit || systemctl --quiet is-active $unit; then
        if ! systemctl restart $unit; then
            report_failed_start
            exit 0
        fi
    fi
fi
report_next_step $unit

%preun
# @FUNCTIONS@

unit=overlay-agent.service
if [ "$1" = 0 ]; then
    keep_firewalld_service || exit 1
    if has_systemd; then
        stop_serving_docker
        systemctl stop $unit
    fi
    if ! remove_kernel_state; then
        # The package stays installed.
        ! has_systemd || systemctl start $unit
        exit 1
    fi
    ! command -v systemctl >/dev/null || systemctl --quiet disable $unit
fi

%postun
if [ "$1" = 0 ]; then
    [ ! -d /run/systemd/system ] || systemctl daemon-reload
    # rpm cannot ask, and a manager's log may be the only state of its swarm.
    [ ! -d /var/lib/overlay ] || echo "overlay: kept /var/lib/overlay" >&2
fi

%files
%dir /etc/netns
%dir /etc/overlay
%config(noreplace) /etc/overlay/agent.yaml
%config(noreplace) /etc/ufw/applications.d/overlay
%ghost %attr(0644, root, root) /etc/udev/rules.d/80-overlay-esp.rules
/usr/bin/overlay
/usr/bin/overlay-agent
/usr/lib/*/*/*
/usr/share/bash-completion/completions/overlay
/usr/share/fish/vendor_completions.d/overlay.fish
/usr/share/zsh/*/_overlay
%doc /usr/share/doc/overlay
%doc /usr/share/man/man*/*

%changelog
* @DATE@ The overlay authors - @VERSION@-1
- See /usr/share/doc/overlay/CHANGELOG.md.
