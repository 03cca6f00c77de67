# The image of every node. The base image must have Python 3.14 or newer, pip and apt.
ARG PYTHON_IMAGE=python:3.14-slim

# This stage has no sources, so a change of the code neither repeats it nor changes its large layer.
FROM ${PYTHON_IMAGE} AS dependencies
# Existing volumes belong to these ids: never change them.
# The user is also in group 0, because a tmpfs takes the mode of the folder at which it is mounted, but belongs to root.
RUN groupadd --system --gid 999 ottla \
 && useradd --system --uid 999 --gid 999 --groups 0 --home-dir /var/lib/ottla --create-home ottla
# Many health checks of Kafka's containers call `nc -z`.
RUN apt-get update -qq \
 && apt-get install -qq -y --no-install-recommends netcat-openbsd >/dev/null \
 && rm -rf /var/lib/apt/lists/*
ENV PATH=/opt/ottla/bin:$PATH PYTHONUNBUFFERED=1
COPY pyproject.toml constraints.txt /usr/share/ottla/
# Ottla never loads the removed files: CEL's extensions (47 MB), and zstandard's backend for PyPy (12 MB).
RUN cd /usr/share/ottla \
 && chmod 644 pyproject.toml constraints.txt \
 && python3 -m venv /opt/ottla \
 && python3 -c 'import tomllib; project = tomllib.load(open("pyproject.toml", "rb"))["project"]; \
extras = project["optional-dependencies"]; \
print(*project["dependencies"], *extras["chaos"], *extras["console"], *extras["object-storage"], sep="\n")' >requirements.txt \
 && pip install --no-cache-dir --quiet --only-binary :all: --constraint constraints.txt pip setuptools \
      --requirement requirements.txt \
 && cd /opt/ottla/lib/python3*/site-packages \
 && rm -rf cel_expr_python/ext zstandard/_cffi.*.so

FROM dependencies AS package
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY storage storage
COPY kraft kraft
COPY cluster cluster
COPY ottla ottla
RUN pip install --no-cache-dir --quiet --no-index --no-deps --no-build-isolation --root /package .

FROM dependencies
COPY --from=package /package/opt/ottla /opt/ottla
COPY deploy/docker/ready /usr/local/bin/ottla-ready
COPY deploy/docker/node.toml /etc/ottla/node.toml
COPY deploy/docker/entrypoint /usr/local/bin/ottla-entrypoint
COPY deploy/docker/kafka-tool /usr/local/lib/ottla/kafka-tool
COPY deploy/docker/kafka-start /etc/kafka/docker/run
COPY deploy/docker/bash-env /etc/ottla/bash-env
# COPY keeps the modes of the clone, which depend on its owner's umask. `COPY --chmod` would need BuildKit.
RUN chmod 755 /usr/local/bin/ottla-ready /usr/local/bin/ottla-entrypoint /usr/local/lib/ottla/kafka-tool \
 && chmod 755 /etc/kafka/docker/run \
 && chmod 644 /etc/ottla/bash-env /etc/ottla/node.toml
# What Testcontainers runs in Confluent's image. Unlike dash, bash replaces itself with the last command of `sh -c`, so
# that signals reach the node.
RUN mkdir -p /etc/confluent/docker && cd /etc/confluent/docker \
 && ln -s /etc/kafka/docker/run run && ln -s run launch && ln -s /etc/ottla/bash-env bash-config \
 && touch configure && chmod 755 configure \
 && ln -sf bash /bin/sh
ENV BASH_ENV=/etc/ottla/bash-env
# Kafka's scripts and data folders, where the images of Confluent, Apache, Bitnami and wurstmeister have them.
# A new volume takes the owner and mode of the folder at which it is mounted. Group 0 may write to all data folders,
# because OpenShift runs an image under an arbitrary user id in that group.
RUN set -e; \
    tools=$(python -c 'from ottla.cli.kafka import TOOLS; print(*TOOLS)'); \
    for folder in /usr/bin /opt/kafka/bin /opt/bitnami/kafka/bin; do \
      mkdir -p $folder; \
      for tool in $tools; do \
        ln -s /usr/local/lib/ottla/kafka-tool $folder/$tool; \
        ln -s /usr/local/lib/ottla/kafka-tool $folder/$tool.sh; \
      done; \
    done; \
    install -d -o ottla -g 0 -m 775 /var/lib/kafka /bitnami /bitnami/kafka /kafka; \
    install -d -o ottla -g 0 -m 770 /var/lib/ottla /var/lib/kafka/data /bitnami/kafka/data /kafka/data \
      /kafka/kafka-logs /tmp/kraft-combined-logs /tmp/kafka-logs
# Kubernetes can check `runAsNonRoot` only for a number. With a group after it, the user would lose its other groups.
USER 999
WORKDIR /var/lib/ottla
VOLUME /var/lib/ottla
ENV OTTLA_LOG_DIR=/var/lib/ottla
EXPOSE 8080 9090 9092 9190
# A busy laptop may need minutes for the first start; the first success ends that period.
# One slow response of a busy host is tolerated. A node that stops serving is reported as unhealthy within 15 s.
HEALTHCHECK --interval=4s --timeout=5s --start-period=5m --retries=2 CMD ["ottla-ready"]
ENTRYPOINT ["ottla-entrypoint"]
CMD ["server", "--config", "/etc/ottla/node.toml"]
