# One node of a cluster that spans several hosts. docs/operations/hosts.md shows how to install it.

services:
  node:
    image: ottla:cluster
    # The host's firewall applies. Docker's published ports would bypass it.
    network_mode: host
    restart: unless-stopped
    init: true
    # A node waits up to safe.stop.timeout.ms, a minute, until the others can spare it. The stop takes up to 20 s more.
    stop_grace_period: 90s
    volumes:
      - /etc/ottla:/etc/ottla:ro
      - /var/lib/ottla:/var/lib/ottla
    logging:
      driver: json-file
      options: {max-size: 10m, max-file: "5"}
