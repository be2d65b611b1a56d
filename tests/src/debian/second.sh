# Starts the second host of a machine, from its second disk and with its second network card. Without KVM, the machine's clock counts
# instructions, so a host in another machine would take it for too slow.
mkdir -p /mnt/second /srv/share
mount -o ro /dev/vda /mnt/second
ip netns add second
ip link set eth1 netns second name eth0
ip -netns second -batch - <<END
link set lo up
link set eth0 up
address add 192.0.2.2/24 dev eth0
route add default via 192.0.2.200
END
systemd-run --unit second --property KillSignal=KILL --property Delegate= nsenter --net=/run/netns/second \
    unshare --mount --pid --fork --uts --ipc --cgroup --kill-child bash /root/start.sh /mnt/second /srv/b b
