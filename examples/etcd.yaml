# An etcd cluster as one service. A member is only healthy once it has found the others by their host names. On a manager:
#
#   docker stack deploy --compose-file etcd.yaml store
#
# The volumes are local to each node, so a member that moves to another node has to be replaced with `etcdctl member`.
version: "3.8"

services:
  etcd:
    image: quay.io/coreos/etcd:v3.4.16
    hostname: "etcd-{{.Task.Slot}}"
    environment:
      ETCD_NAME: "etcd-{{.Task.Slot}}"
      ETCD_DATA_DIR: /data
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd-{{.Task.Slot}}:2380"
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd-{{.Task.Slot}}:2379"
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    volumes: ["data:/data"]
    healthcheck:
      test: [CMD, etcdctl, endpoint, health]
      interval: 10s
      start_period: 5m
    deploy:
      replicas: 3

volumes:
  data:
    name: "{{.Service.Name}}-{{.Task.Slot}}"

networks:
  default:
    driver: overlay-ebpf:latest
    attachable: true
