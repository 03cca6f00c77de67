# Stands in for the image of PostgreSQL, so that the test needs no further image from a registry.
FROM python:3.14-slim
RUN apt-get update -qq \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends postgresql >/dev/null \
 && cd /etc/postgresql/*/main \
 && echo "listen_addresses = '*'" >>postgresql.conf \
 && printf 'local all all trust\nhost all all all trust\n' >pg_hba.conf
USER postgres
STOPSIGNAL SIGINT
CMD PATH=$(echo /usr/lib/postgresql/*/bin):$PATH \
 && cat /docker-entrypoint-initdb.d/*.sql | postgres --single -D /etc/postgresql/*/main -j postgres \
 && exec postgres -D /etc/postgresql/*/main
