# Prepares a host before Docker and the agent start: `boot.sh ROUTER`.
set -eu

# The agent's files get a small disk of their own, which can be full while Docker's is not. A power cut saves it in `/share`.
mkdir -p /disk /var/lib/overlay "/share/disk-$HOSTNAME"
mount -t tmpfs -o size=32m disk /disk
cp -a "/share/disk-$HOSTNAME/." /disk
mkdir -p -m 700 /disk/data
mount --bind /disk/data /var/lib/overlay

# Whatever has no better route takes the public link.
ip route replace default via "$1"
