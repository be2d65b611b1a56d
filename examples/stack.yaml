# A stack for Docker Swarm. On a manager:
#
#   docker stack deploy --compose-file stack.yaml shop
#
# Every node then answers at port 8080. Only the two `driver` lines differ from a stack for Docker's own driver.
version: "3.8"

services:
  web:
    image: ${WEB_IMAGE:-nginx:alpine}
    networks: [front, back]
    ports: ["8080:80"]
    deploy:
      replicas: 2
      update_config: {order: start-first}
  cache:
    image: ${CACHE_IMAGE:-redis:alpine}
    networks:
      back:
        aliases: [redis]

networks:
  front:
    driver: overlay-ebpf:latest
  back:
    driver: overlay-ebpf:latest
    internal: true
