<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>overlay</short>
  <description>Control plane, gossip, VXLAN and ESP of the network driver overlay-ebpf, between the nodes of a Docker Swarm. Allow it only from the other nodes.</description>
  <port protocol="tcp" port="2378"/>
  <port protocol="tcp" port="7947"/>
  <port protocol="udp" port="7947"/>
  <port protocol="udp" port="4788"/>
  <port protocol="udp" port="4500"/>
  <protocol value="esp"/>
</service>
