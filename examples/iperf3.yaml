# Four iperf3 servers on one node and four idle clients on another: on the hosts' network, on Docker's driver, and
# on this one without and with the option direct-routing. iperf3.sh deploys it.
x-client: &client
  image: ${IPERF3_IMAGE:-networkstatic/iperf3}
  entrypoint: [sleep, infinity]
  stop_signal: SIGKILL
  deploy:
    placement: {constraints: ["node.id == ${CLIENT_NODE}"]}
x-server: &server
  <<: *client
  # After each run, it logs for how many hundredths of a second the processors of its host were busy.
  entrypoint:
    - sh
    - -c
    - |
      iperf3 --server --forceflush 2>&1 | while read -r word rest; do
        read -r cpu user nice system idle waiting irq softirq rest </proc/stat
        busy=$$((user + nice + system + irq + softirq))
        case $$word in Accepted) began=$$busy ;; Server) echo $$((busy - began)) ;; esac
      done
  logging: {driver: json-file}
  deploy:
    placement: {constraints: ["node.id == ${SERVER_NODE}"]}

services:
  host-client: {<<: *client, networks: [host]}
  host-server: {<<: *server, networks: [host]}
  docker-client: {<<: *client, networks: [docker]}
  docker-server: {<<: *server, networks: [docker]}
  ebpf-client: {<<: *client, networks: [ebpf]}
  ebpf-server: {<<: *server, networks: [ebpf]}
  direct-client: {<<: *client, networks: [direct]}
  direct-server: {<<: *server, networks: [direct]}

networks:
  host: {external: true}
  docker: {driver: overlay}
  ebpf: {driver: "overlay-ebpf:latest"}
  direct: {driver: "overlay-ebpf:latest", driver_opts: {direct-routing: ""}}
