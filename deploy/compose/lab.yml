# Adds the page /lab to the console of docker-compose.yml. It kills, pauses and isolates nodes: never use it in production.
#   docker compose -f docker-compose.yml -f deploy/compose/lab.yml up --build -d
#   http://127.0.0.1:19391/lab
version: "3.4"

x-lab-node: &lab-node
  environment:
    OTTLA_LAB_ENABLE: "true"

services:
  node1: *lab-node
  node2: *lab-node
  node3: *lab-node
  node4: *lab-node
  node5: *lab-node
