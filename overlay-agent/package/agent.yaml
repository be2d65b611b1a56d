# The configuration of overlay-agent. Each line below shows a default, or an example where it says "e.g.".
# To change a setting, remove the first # of its line and of the lines that it belongs to, and restart the agent with
# `systemctl restart overlay-agent`. /usr/share/doc/overlay/configuration.md explains every key.

#node: a                         # e.g. the name of this host; without it, the host's own name
#audit_interval: 30s             # how often the agent repairs what others changed in the kernel

#cluster:
#  mode: swarm                   # `static`: nodes and networks of this file, without managers
#  listen: 0.0.0.0               # address for other hosts
#  advertise: 192.0.2.1          # e.g. the address at which other hosts reach this one
#  data_path: 198.51.100.1       # e.g. another address for the packets of containers
#  gossip_port: 7946             # TCP and UDP
#  control_port: 2377            # TCP, on managers

#datapath:
#  encap: auto                   # `native`: by eBPF; `device`: by the kernel's vxlan device
#  attach: auto                  # `tcx` or `clsact`
#  interfaces: veth              # `netkit`: faster, needs Linux 6.12; `auto`: netkit if possible
#  port: 4789                    # UDP port of VXLAN; a swarm sets its own
#  limits:                       # entries of the eBPF maps
#    endpoints: 16384
#    routes: 65536
#    blocks: 16384
#    peers: 4096
#    networks: 4096
#    vips: 16384
#    ports: 8192
#    backends: 65536
#    slots: 1048576
#    flows: 262144
#    new_flows: 16384

#events:
#  sample: 1                     # `overlay monitor` shows one of so many dropped packets; 0: none

#docker:                         # `docker run --network`
#  enabled: false                # overlay-docker.socket sets this
#  scope: local                  # or swarm
#  engine: /run/docker.sock
#  driver: /run/docker/plugins/overlay-ebpf.sock

#metrics:
#  listen: 127.0.0.1:9469        # e.g. where Prometheus gets metrics; without it, nowhere

#outside:
#  enabled: true                 # containers reach the internet and this host
#  transit_pools: [250.111.0.0/16, "fd6f:7665:726c::/64"]  # e.g.; free ranges by default

#encryption:
#  mark: 0xe5000000              # highest byte of packet marks, which belongs to the agent
#  keys: managed                 # `external`: another program creates xfrm states

#dns:
#  enabled: true
#  addresses: [169.254.53.53, "fd6f:7665:726c:53::53"]
#  port: 53
#  ttl: 2                        # seconds
#  upstream: [192.0.2.53]        # e.g. resolvers for other names; without it, those of this host

#services:
#  socket_lb: true               # choose a task when a process connects
#  packet_lb: true               # choose a task for the first packet, where the former cannot
#  xdp: off                      # `auto` or `on`: the network card's driver forwards requests
#  timeouts:                     # how long an idle flow is remembered
#    tcp: 120h
#    tcp_closing: 2m
#    udp: 5m
#    sctp: 120h
#    other: 1m
