# The first process of every container, with the arguments of `probe.py`. Its probe leaves before Python could have started.
echo "probe $1@$NODE $EPOCHREALTIME first $2" >"/dev/udp/$2/7000"
exec python3 -S /probes/probe.py "$@"
