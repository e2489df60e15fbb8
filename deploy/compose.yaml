# Three nodes that share one key and one PostgreSQL database. Start them with ./up; see README.md. This file
# contains no secrets, and publishes only the dashboard, on the loopback address.

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 512
  mem_limit: 1g
  ulimits: {core: 0}

x-node: &node
  <<: *confined
  image: meshwork:local
  restart: unless-stopped
  # Allows for drain_limit, plus cancel_grace and time for a database that is unavailable.
  stop_grace_period: 60s
  # Holds the node's control socket.
  tmpfs: ["/tmp:mode=1777,size=1m"]
  # Mount the directory instead of the key file, so that a reload sees a replaced file.
  volumes: ["keys:/etc/meshwork:ro"]
  healthcheck:
    test: [CMD, meshwork, status]
    interval: 10s
    timeout: 6s
    start_period: 20s
  depends_on:
    keygen: {condition: service_completed_successfully}
    postgres: {condition: service_healthy}

x-settings: &settings
  MESHWORK_BIND: 0.0.0.0:7946
  MESHWORK_STEAL_BIND: 0.0.0.0:7947
  MESHWORK_SEEDS: node-1:7946,node-2:7946,node-3:7946
  MESHWORK_KEY_FILE: /etc/meshwork/mesh.key
  MESHWORK_STORE: postgres://meshwork@postgres/meshwork
  PGPASSWORD: &password ${DATABASE_PASSWORD:?run ./up, which writes it to .env}

services:
  # Generates the mesh key and the dashboard's tokens on the first start.
  keygen:
    <<: *confined
    image: meshwork:local
    build: {context: .., dockerfile: deploy/Dockerfile}
    working_dir: /etc/meshwork
    entrypoint: [sh, -c]
    command:
      - set -e; for file in mesh.key operator.token read.token; do test -e $$file || meshwork keygen --out $$file; done
    volumes: ["keys:/etc/meshwork"]
    network_mode: none
    healthcheck: {disable: true}

  postgres:
    <<: *confined
    image: postgres:15-bookworm
    user: postgres
    restart: unless-stopped
    environment:
      POSTGRES_USER: meshwork
      POSTGRES_PASSWORD: *password
    tmpfs: ["/tmp:mode=1777", "/var/run/postgresql:mode=1777"]
    volumes: ["database:/var/lib/postgresql/data"]
    networks:
      mesh: {ipv4_address: 172.29.46.10}
    healthcheck:
      # Check over TCP, because a temporary server answers on the Unix socket during initialization.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=meshwork]
      interval: 2s
      retries: 30

  node-1:
    <<: *node
    environment:
      <<: *settings
      MESHWORK_ID: node-1
      MESHWORK_ADVERTISE: 172.29.46.11:7946
    command:
      - node
      - --http=0.0.0.0:9464
      - --http-token-file=/etc/meshwork/operator.token
      - --http-read-token-file=/etc/meshwork/read.token
    ports: ["127.0.0.1:${DASHBOARD_PORT:-9464}:9464"]
    networks:
      mesh: {ipv4_address: 172.29.46.11}
      dashboard: {}

  node-2:
    <<: *node
    environment:
      <<: *settings
      MESHWORK_ID: node-2
      MESHWORK_ADVERTISE: 172.29.46.12:7946
    networks:
      mesh: {ipv4_address: 172.29.46.12}

  node-3:
    <<: *node
    environment:
      <<: *settings
      MESHWORK_ID: node-3
      MESHWORK_ADVERTISE: 172.29.46.13:7946
    networks:
      mesh: {ipv4_address: 172.29.46.13}

networks:
  # The addresses are fixed because a node advertises an IP address, not a host name.
  mesh:
    internal: true
    ipam:
      config: [{subnet: 172.29.46.0/24}]
  # An internal network cannot publish a port. Without masquerading, this one gives no access to the outside either.
  dashboard:
    driver_opts: {com.docker.network.bridge.enable_ip_masquerade: "false"}

volumes:
  keys:
  database:
