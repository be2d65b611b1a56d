# Traefik in front of other stacks, which join the network `public`. On a manager:
#
#   docker stack deploy --compose-file proxy.yaml proxy
version: "3.8"

services:
  traefik:
    image: traefik:v3.7
    command:
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=public
    networks: [public]
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    deploy:
      placement:
        constraints: [node.role == manager]     # only managers can list services
      update_config: {order: start-first}

networks:
  public:
    name: public
    driver: overlay-ebpf:latest
    attachable: true
    driver_opts:
      # Two rules: `stack` admits a container's own stack, and `proxy_traefik` admits the proxy.
      allow-from: stack proxy_traefik
