# No container engine has run this file: a test starts its commands and health checks without one.
# See docs/docker.md. docs/systemd.md is the tested way.
#
# The same file on each machine of a cluster. Both layouts survive the loss of any one machine.
#
# With the view leader on a machine of its own, after `export KVS_LEADER=10.0.0.4`:
#   docker compose -f deploy/compose.yaml up -d viewleader       on 10.0.0.4
#   docker compose -f deploy/compose.yaml up -d                  on three other machines
#
# With standbys, on each of three machines that has a member of an etcd (docs/production.md):
#   export KVS_LEADER=10.0.0.1,10.0.0.2,10.0.0.3 KVS_ADVERTISE=ADDRESS_OF_THIS_MACHINE:7400
#   export KVS_VIEW_STORE=etcd://10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379/kvs
#   docker compose -f deploy/compose.yaml --profile leader up -d
#
# Each machine needs its directory of `kvs-client cert create-cluster` as /etc/kvs/certs, readable by
# user 1000. The view leader finds its certificate for etcd there. For other credentials, put their
# files there, too, and export variables such as KVS_ETCD_PASSWORD_FILE=/certs/etcd.password.
# The containers use the network of their machine, so a server finds its address by itself.
name: kvs

x-common: &common
  image: kvs
  build:
    context: ..
    dockerfile: deploy/Containerfile
  network_mode: host
  restart: unless-stopped
  # A core file would hold data and tokens.
  ulimits: { core: 0 }

services:
  viewleader:
    <<: *common
    profiles: [leader]
    environment:
      - KVS_VIEW_STORE
      - KVS_ETCD_CACERT
      - KVS_ETCD_CERT
      - KVS_ETCD_KEY
      - KVS_ETCD_USER
      - KVS_ETCD_PASSWORD_FILE
      - KVS_ADVERTISE
      - KVS_ZONE
      - KVS_MACHINE
    command:
      - kvs-viewleader
      - --listen
      - 0.0.0.0:7400
      - --http
      - 127.0.0.1:7480
      - --certs-dir
      - /certs
      - --data-dir
      - /data
    volumes: ['viewleader:/data', '/etc/kvs/certs:/certs:ro']
    healthcheck:
      test:
        [
          CMD,
          node,
          -e,
          "require('https').get({ port: 7480, path: '/readyz', rejectUnauthorized: false }, (r) => process.exit(r.statusCode === 200 ? 0 : 1))",
        ]
      interval: 5s
  server:
    <<: *common
    environment: [KVS_ZONE, KVS_MACHINE]
    command:
      - kvs-server
      - --leader
      - ${KVS_LEADER:?set it to the addresses of the view leaders}
      - --listen
      - 0.0.0.0:7411
      - --http
      - 127.0.0.1:7481
      - --certs-dir
      - /certs
      - --data-dir
      - /data
    volumes: ['server:/data', '/etc/kvs/certs:/certs:ro']
    healthcheck:
      test:
        [
          CMD,
          node,
          -e,
          "require('https').get({ port: 7481, path: '/readyz', rejectUnauthorized: false }, (r) => process.exit(r.statusCode === 200 ? 0 : 1))",
        ]
      interval: 5s

volumes:
  viewleader:
  server:
