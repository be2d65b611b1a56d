# Sets up the files of a whole machine. It is only ever connected to a test's switch, so root needs no password.
passwd --delete root
printf '%s\n' 'PermitRootLogin yes' 'PermitEmptyPasswords yes' 'UsePAM no' >/etc/ssh/sshd_config.d/tests.conf
: >/etc/machine-id
echo nameserver 127.0.0.1 >/etc/resolv.conf
systemctl enable systemd-networkd systemd-network-generator systemd-journald-audit.socket

# An emulated processor would need minutes for upkeep, for udev's look at every device, and for the AppArmor profiles of programs that are
# not installed.
systemctl mask ldconfig systemd-hwdb-update systemd-journal-catalog-update e2scrub_reap getty.target serial-getty@ttyS0 timers.target
mkdir -p /etc/systemd/system/systemd-udev-trigger.service.d
printf '%s\n' '[Service]' 'ExecStart=' 'ExecStart=udevadm trigger --action=add --subsystem-match=virtio --subsystem-match=block' \
    >/etc/systemd/system/systemd-udev-trigger.service.d/few.conf
for profile in $(find /etc/apparmor.d -maxdepth 1 -type f ! -name unprivileged_userns ! -name unix-chkpwd); do
    command -v "${profile##*[./]}" >/dev/null || rm "$profile"
done
