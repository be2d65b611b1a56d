# Three iperf3 servers on one node and three idle clients on another: on the hosts' network, on Docker's overlay driver and
# on this one. iperf3.sh deploys it.
x-client: &client
  image: ${IPERF3_IMAGE:-networkstatic/iperf3}
  entrypoint: [sleep, infinity]
  stop_signal: SIGKILL
  deploy:
    placement: {constraints: ["node.id == ${CLIENT_NODE}"]}
x-server: &server
  <<: *client
  entrypoint: [iperf3, --server]
  deploy:
    placement: {constraints: ["node.id == ${SERVER_NODE}"]}

services:
  host-client: {<<: *client, networks: [host]}
  host-server: {<<: *server, networks: [host]}
  docker-client: {<<: *client, networks: [docker]}
  docker-server: {<<: *server, networks: [docker]}
  ebpf-client: {<<: *client, networks: [ebpf]}
  ebpf-server: {<<: *server, networks: [ebpf]}

networks:
  host: {external: true}
  docker: {driver: overlay}
  ebpf: {driver: "overlay-ebpf:latest"}
