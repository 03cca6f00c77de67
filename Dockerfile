# The image of every node. The base image must have Python 3.11 or newer, and pip.
ARG PYTHON_IMAGE=python:3.11-slim
FROM ${PYTHON_IMAGE}
WORKDIR /src
COPY pyproject.toml constraints.txt README.md LICENSE ./
COPY wire wire
COPY records records
COPY storage storage
COPY kraft kraft
COPY cluster cluster
COPY ottla ottla
RUN python3 -m venv /opt/ottla \
 && /opt/ottla/bin/pip install --no-cache-dir --quiet --constraint constraints.txt pip \
 && /opt/ottla/bin/pip install --no-cache-dir --quiet --constraint constraints.txt --build-constraint constraints.txt ".[console]" \
 && rm -rf /src \
 && useradd --system --home-dir /var/lib/ottla --create-home ottla \
 && chmod 750 /var/lib/ottla
ENV PATH=/opt/ottla/bin:$PATH PYTHONUNBUFFERED=1
COPY docker/ready /usr/local/bin/ottla-ready
COPY docker/node.toml /etc/ottla/node.toml
USER ottla
WORKDIR /var/lib/ottla
VOLUME /var/lib/ottla
ENV OTTLA_LOG_DIR=/var/lib/ottla
EXPOSE 8080 9090 9092 9190
# One slow response of a busy host is tolerated. A node that stops serving is reported as unhealthy within 15 s.
HEALTHCHECK --interval=4s --timeout=5s --start-period=30s --retries=2 CMD ["ottla-ready"]
ENTRYPOINT ["ottla"]
CMD ["server", "--config", "/etc/ottla/node.toml"]
