# Starts systemd as the first process of a host: `start.sh TREE DIRECTORY NAME`, in the host's network namespace and in
# new namespaces for everything else. TREE stays as it is, DIRECTORY gets all changes.
set -eu
tree=$1 directory=$2 name=$3

mount --make-rprivate /
mkdir -p "$directory/upper" "$directory/work" "$directory/root"
mount -t overlay -o "lowerdir=$tree,upperdir=$directory/upper,workdir=$directory/work" overlay "$directory/root"
cd "$directory/root"
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=0755 tmpfs dev
for device in full null random tty urandom zero; do
    cp -a "/dev/$device" dev
done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
mount -t tmpfs -o mode=0755 tmpfs run
mount -t tmpfs tmpfs tmp
mkdir -p old share
# Docker cannot keep images on an overlay.
if [ -x usr/sbin/dockerd ]; then
    mkdir -p "$directory/docker" var/lib/docker
    mount --bind "$directory/docker" var/lib/docker
fi
mount --bind "$directory/../share" share
hostname "$name"
echo "$name" >etc/hostname

pivot_root . old
exec env -i container=other PATH=/usr/sbin:/usr/bin chroot . sh -c '
    umount --lazy /old
    mount --make-rshared /
    exec /sbin/init'
