# Adds the page /lab to the console of docker-compose.yml. It kills, pauses and isolates nodes: never use it in production.
# Put these lines into a file .env beside docker-compose.yml, and run `docker compose up --build -d --wait`:
#   COMPOSE_PATH_SEPARATOR=:
#   COMPOSE_FILE=docker-compose.yml:deploy/compose/lab.yml
# The page is at http://127.0.0.1:19391/lab.

x-lab-node: &lab-node
  environment:
    OTTLA_LAB_ENABLE: "true"

services:
  node1: *lab-node
  node2: *lab-node
  node3: *lab-node
  node4: *lab-node
  node5: *lab-node
