# Configuration file for overlay-agent. Each line below shows a default, or an example where it says "example".
# To change a setting, remove the leading # from its line and from its parent keys, then restart the agent with
# `overlay-agent --check && systemctl restart overlay-agent`.
# /usr/share/doc/overlay/docs/reference/configuration.md explains every key.

#node: a                         # example: node name, by default the host name
#audit_interval: 30s             # how often the agent checks the kernel state and repairs drift

#cluster:
#  mode: swarm                   # `static`: nodes and networks are defined in this file, without managers
#  listen: 0.0.0.0               # address to listen on for other nodes
#  advertise: 192.0.2.1          # example: address advertised to other nodes
#  data_path: 198.51.100.1       # example: separate address for container traffic
#  gossip_port: 7946             # TCP and UDP; beside Docker, 7947
#  control_port: 2377            # TCP, on managers; beside Docker, 2378

#datapath:
#  encap: auto                   # `native`: in eBPF; `device`: with the kernel's VXLAN device
#  attach: auto                  # `tcx` or `clsact`
#  interfaces: veth              # `netkit`: requires Linux 6.12; `auto`: netkit if supported
#  port: 4789                    # VXLAN UDP port; a swarm uses its own setting
#  limits:                       # eBPF map sizes, in entries
#    endpoints: 16384
#    routes: 65536
#    blocks: 16384
#    peers: 4096
#    networks: 4096
#    vips: 16384
#    ports: 8192
#    backends: 65536
#    slots: 1048576
#    flows: 524288
#    new_flows: 65536

#events:
#  sample: 1                     # `overlay monitor` shows 1 in N dropped packets; 0: none

#docker:                         # network driver for `docker run --network`
#  enabled: false                # overlay-docker.socket enables it
#  scope: local                  # or swarm
#  engine: /run/docker.sock
#  driver: /run/docker/plugins/overlay-ebpf.sock
#  stateless_dns: true           # false: containers keep Docker's NAT rules for DNS

#metrics:
#  listen: 127.0.0.1:9469        # example: address for Prometheus metrics, disabled by default

#outside:
#  enabled: true                 # allow containers to reach the internet and this host
#  gateway: overlay              # example: `docker` or `overlay`; a new Swarm host uses Docker's by default
#  transit_pools: [250.111.0.0/16, "fd6f:7665:726c::/64"]  # example: by default, the agent chooses
#  legacy_addresses: true        # example: the addresses of release 0.4.0, which an upgraded host keeps by default

#encryption:
#  mark: 0xe5000000              # highest byte of packet marks, reserved for the agent
#  keys: managed                 # `external`: another program creates xfrm states
#  force_udp: false              # carry ESP in UDP, also without NAT

#dns:
#  enabled: true
#  addresses: [169.254.53.53, "fd6f:7665:726c:53::53"]
#  port: 53
#  ttl: 2                        # seconds
#  upstream: [192.0.2.53]        # example: resolvers for external names, by default the host's

#services:
#  socket_lb: null               # choose a task when a process connects; true: also for virtual IPs
#  packet_lb: true               # choose a task on the first packet if socket_lb does not apply
#  skip_firewall: false          # true: published ports are faster, but no rule of the host applies to them
#  xdp: off                      # `auto` or `on`: forward published ports in the network card's driver
#  timeouts:                     # idle timeouts for flows
#    tcp: 120h
#    tcp_closing: 2m
#    udp: 5m
#    sctp: 120h
#    other: 1m
