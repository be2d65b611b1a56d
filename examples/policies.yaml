# A stack that says who may talk to whom. It joins the network `public` of proxy.yaml, so deploy that first. On a manager:
#
#   docker stack deploy --compose-file policies.yaml shop
version: "3.8"

services:
  api:
    image: ${API_IMAGE:-nginx:alpine}
    networks: [public, back]
    deploy:
      labels:
        overlay.allow-to: db:5432 internet:443 192.0.2.25:587
  db:
    image: ${DB_IMAGE:-postgres:alpine}
    environment: {POSTGRES_HOST_AUTH_METHOD: trust}
    networks: [back]
    deploy:
      labels:
        overlay.allow-from: api:5432 backup
        overlay.allow-to: none
  backup:
    image: ${BACKUP_IMAGE:-nginx:alpine}
    networks: [back]

networks:
  public: {external: true}
  back:
    driver: overlay-ebpf:latest
