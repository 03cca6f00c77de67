# Runs `ottla chaos` in a container, against the running cluster of docker-compose.yml, also a secure one:
#   docker compose -f docker-compose.yml -f deploy/compose/chaos.yml run --rm chaos run failover
# The report is then in ./chaos-report. The file also works with your own project (docs/chaos/services.md).
#
# THIS CONTAINER GETS DOCKER'S SOCKET, WHICH MEANS FULL CONTROL OF THIS MACHINE. It uses the socket to kill, pause and
# restart the nodes and the service under test, to run the scenario's commands, and to start short-lived containers with
# CAP_NET_ADMIN that drop packets. It reads the nodes' listeners, and on a secure cluster also the admin's login.
services:
  # It has no `depends_on`: with other files than those of `up`, compose would recreate the nodes.
  chaos:
    image: ottla
    pull_policy: never
    profiles: [chaos]
    user: root
    working_dir: /project
    healthcheck: {disable: true}
    # An interrupted test first ends its fault and deletes its topics.
    stop_grace_period: 3m
    environment:
      CHAOS_IN_COMPOSE: "true"
      # The project's folder has Ottla's sources. Child processes must import the installed package.
      PYTHONSAFEPATH: "1"
    volumes:
      - ${DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock
      # For the report, and for scenario files of your own.
      - .:/project
    # The test runs as the folder's owner, so that the report belongs to you. dac_override lets it open the socket.
    entrypoint:
      - sh
      - -c
      - >-
        exec setpriv --reuid "$$(stat -c %u .)" --regid "$$(stat -c %g .)" --clear-groups
        --inh-caps +dac_override --ambient-caps +dac_override ottla chaos "$$@"
      - chaos
