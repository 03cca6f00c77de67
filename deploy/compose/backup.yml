# Adds SeaweedFS, an S3 server, to the cluster of docker-compose.yml, for backups and tiered storage.
# Put these lines into a file .env beside docker-compose.yml, and run `docker compose up --build -d --wait`:
#   COMPOSE_PATH_SEPARATOR=:
#   COMPOSE_FILE=docker-compose.yml:deploy/compose/backup.yml
# Its objects are in ./ottla-backups, or in the folder in SEAWEEDFS_DATA, so `docker compose down -v` keeps them.
# Only the nodes and this machine's programs can reach it. SEAWEEDFS_SECRET replaces its well-known secret.
# For a secure cluster, add deploy/compose/secure.yml as the last file.

x-credentials: &credentials
  AWS_ACCESS_KEY_ID: ottla
  AWS_SECRET_ACCESS_KEY: ${SEAWEEDFS_SECRET:-ottla-backups}

# A node starts and serves without the store, so it has no `depends_on`.
x-backed-up-node: &backed-up-node
  # Compose adds this to the default network of docker-compose.yml.
  networks: {backups: {}}
  environment:
    <<: *credentials
    AWS_ENDPOINT_URL: http://seaweedfs:8333
    # A company's proxy cannot reach this server. Other connections still follow Docker's `no_proxy`.
    NO_PROXY: seaweedfs
    # SeaweedFS creates the bucket with the first write.
    OTTLA_REMOTE_STORAGE_URL: s3://ottla

services:
  seaweedfs:
    image: chrislusf/seaweedfs:4.18
    restart: unless-stopped
    # The files contain all records and the password hashes, so only root may read them.
    entrypoint: [sh, -c, 'umask 077 && exec weed "$$@"', weed]
    command:
      - server
      - -dir=/data
      - -master.peers=none
      - -master.volumeSizeLimitMB=256
      - -volume.max=0
      - -volume.preStopSeconds=0
      # The services behind the S3 server have no authentication.
      - -ip=127.0.0.1
      - -s3
      - -s3.ip.bind=0.0.0.0
      - -s3.port.iceberg=0
    environment: *credentials
    networks: [backups]
    volumes: ["${SEAWEEDFS_DATA:-./ottla-backups}:/data"]
    logging:
      driver: json-file
      options: {max-size: 10m, max-file: "5"}
  node1: *backed-up-node
  node2: *backed-up-node
  node3: *backed-up-node
  node4: *backed-up-node
  node5: *backed-up-node

networks:
  backups:
    internal: true
