# A cluster without managers. Copy this file to /etc/overlay/agent.yaml on the hosts a and b, and restart their agents:
#
#   a# overlay run --network blue --ip 10.1.0.10 -- sleep 600
#   b# overlay run --network blue -- ping -c 1 10.1.0.10
#
# Each host takes the addresses of its containers from its own blocks.
cluster:
  mode: static
  nodes:
    - name: a
      address: 192.0.2.1
      blocks: {blue: [10.1.0.0/25], back: [10.2.0.0/25]}
    - name: b
      address: 192.0.2.2
      blocks: {blue: [10.1.0.128/25], back: [10.2.0.128/25]}
  networks:
    - {name: blue, vni: 4096, subnets: [10.1.0.0/24]}
    - {name: back, vni: 4097, subnets: [10.2.0.0/24], internal: true}
