# One project on several hosts of a cluster, without Docker Swarm:
#
#   a# docker compose up --detach cache
#   b# docker compose up --detach web
#
# `web` finds `cache` by its name, and b answers at port 8080.
services:
  web:
    image: ${WEB_IMAGE:-nginx:alpine}
    ports: ["8080:80"]
  cache:
    image: ${CACHE_IMAGE:-redis:alpine}

networks:
  default:
    name: shop
    driver: overlay-ebpf
    ipam:
      driver: overlay-ebpf
      config: [{subnet: 10.9.0.0/24}]
