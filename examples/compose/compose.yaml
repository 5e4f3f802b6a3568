# Two sites, each with a MySQL server and a peer. Only the peers are on the network between the sites. See README.md.
name: peer-example

x-mysql: &mysql
  image: mysql:8.4
  environment:
    MYSQL_ROOT_PASSWORD: example
  healthcheck:
    test: [CMD, mysqladmin, ping, --host=127.0.0.1, --silent]
    interval: 2s
    retries: 90

x-peer: &peer
  # Built locally. This project does not publish images to any registry.
  image: peer
  pull_policy: never

services:
  # Run these three once, before `up`. Only they can read the cluster key; each peer gets a key of its own.
  keygen:
    <<: *peer
    profiles: [setup]
    command: keygen --out /var/lib/peer/cluster.key
    network_mode: none
    volumes:
      - key:/var/lib/peer

  keygen-sh-1:
    <<: *peer
    profiles: [setup]
    command: keygen --peer sh-1 --from /key/cluster.key --out /var/lib/peer/sh-1.key
    network_mode: none
    volumes:
      - sh-1:/var/lib/peer
      - key:/key:ro

  keygen-bj-1:
    <<: *peer
    profiles: [setup]
    command: keygen --peer bj-1 --from /key/cluster.key --out /var/lib/peer/bj-1.key
    network_mode: none
    volumes:
      - bj-1:/var/lib/peer
      - key:/key:ro

  db-shanghai:
    <<: *mysql
    command: --server-id=1 --gtid-mode=ON --enforce-gtid-consistency=ON
    networks: [shanghai]
    volumes:
      - db-shanghai:/var/lib/mysql
      - ./shop.sql:/docker-entrypoint-initdb.d/shop.sql:ro

  sh-1:
    <<: *peer
    command: start --name sh-1 --datacenter shanghai --key-file /var/lib/peer/sh-1.key --advertise 172.28.74.11:7420
    networks:
      shanghai:
      wan: { ipv4_address: 172.28.74.11 }
    volumes:
      - sh-1:/var/lib/peer
      - ./shop.toml:/shop.toml:ro

  db-beijing:
    <<: *mysql
    command: --server-id=2 --gtid-mode=ON --enforce-gtid-consistency=ON
    networks: [beijing]
    volumes:
      - db-beijing:/var/lib/mysql

  bj-1:
    <<: *peer
    command: join --seed 172.28.74.11:7420 --name bj-1 --datacenter beijing --key-file /var/lib/peer/bj-1.key --advertise 172.28.74.12:7420
    networks:
      beijing:
      wan: { ipv4_address: 172.28.74.12 }
    volumes:
      - bj-1:/var/lib/peer
      - ./shop.toml:/shop.toml:ro

networks:
  shanghai:
  beijing:
  wan:
    ipam:
      config:
        - subnet: 172.28.74.0/24

volumes:
  key:
  sh-1:
  bj-1:
  db-shanghai:
  db-beijing:
