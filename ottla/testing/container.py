"""A replacement for the `KafkaContainer` of Testcontainers."""

import time
from typing import Any, Self

from ottla.common.durations import Duration, seconds
from ottla.test_cluster.waiting import TimedOutError

try:
    from docker.errors import APIError
    from testcontainers.core.container import DockerContainer
    from testcontainers.core.exceptions import ContainerStartException
except ModuleNotFoundError as error:
    error.add_note("`pip install 'ottla[containers]'` installs Testcontainers")
    raise

GRPC, KAFKA, GRPC_INSIDE, KAFKA_INSIDE = 9091, 9093, 9090, 9092
ADDRESSES = "/tmp/advertised"  # in the container
PAUSE_S = 0.05
LOG_CHARACTERS = 2000
BEGIN = f"""
until [[ -s {ADDRESSES} ]]; do sleep 0.02; done
read -r inside _ < <(hostname -i)
OTTLA_ADVERTISED_LISTENERS="$(<{ADDRESSES}),GRPC://$inside:{GRPC_INSIDE},KAFKA://$inside:{KAFKA_INSIDE}" \\
exec ottla server --config /etc/ottla/node.toml
"""
"""Docker chooses the advertised ports only after the container has started, so the node waits for them."""
WRITE_ADDRESSES = f'printf %s "$0" > {ADDRESSES}.new && mv {ADDRESSES}.new {ADDRESSES}'


class OttlaContainer(DockerContainer):
    """A node in a container, with the methods of Testcontainers' KafkaContainer.

    ```python
    with OttlaContainer() as kafka:
        producer = confluent_kafka.Producer({"bootstrap.servers": kafka.get_bootstrap_server()})
    ```

    Containers in the same network reach it by its name, on port 9092 (Kafka) and 9090 (gRPC). Configure it with
    environment variables: `.with_env("OTTLA_NUM_PARTITIONS", "3")`.

    Args:
        image: The image that `docker compose build` builds in Ottla's repository.
        port: The port for Kafka clients, in the container.
        **kwargs: Further arguments of `DockerContainer`.
    """

    def __init__(self, image: str = "ottla", port: int = KAFKA, **kwargs: Any) -> None:
        super().__init__(image, **kwargs)
        self.port = port
        self.with_exposed_ports(port, GRPC)
        self.with_env(
            "OTTLA_LISTENERS",
            f"HTTP://0.0.0.0:8080,GRPC://0.0.0.0:{GRPC_INSIDE},GRPC_HOST://0.0.0.0:{GRPC},"
            f"KAFKA://0.0.0.0:{KAFKA_INSIDE},KAFKA_HOST://0.0.0.0:{port},PEER://0.0.0.0:9190",
        )
        self.with_env("OTTLA_ALLOW_INSECURE_LISTENERS", "true")
        self.with_env("OTTLA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0")

    def with_kraft(self) -> Self:
        """Do nothing: Ottla always uses its own quorum."""
        return self

    def with_cluster_id(self, cluster_id: str) -> Self:  # noqa: ARG002
        """Do nothing: a cluster chooses its id when it is formed.

        Args:
            cluster_id: It is ignored.
        """
        return self

    def start(self, timeout: Duration = 30) -> Self:
        """Start the container, and wait until it serves.

        Args:
            timeout: How long to wait.

        Raises:
            TimedOutError: The node does not serve in time.
            ContainerStartException: The node has ended. The message has its log.
        """
        timeout_s = seconds(timeout, "start(timeout)")
        ends_s = time.perf_counter() + timeout_s
        self.with_kwargs(**{**self._kwargs, "entrypoint": ["bash", "-c"]})
        self.with_command([BEGIN])
        try:
            super().start()
        except APIError as error:
            error.add_note(f"`docker build -t {self.image} .` in Ottla's repository builds the image")
            raise
        advertised = f"KAFKA_HOST://{self.get_bootstrap_server()},GRPC_HOST://{self.get_grpc_address()}"
        self.exec(["bash", "-c", WRITE_ADDRESSES, advertised])
        while obstacle := self._obstacle():
            if time.perf_counter() > ends_s:
                raise TimedOutError(
                    f"after {timeout_s:g} s the node does not serve: {obstacle}; its log: {self._log()}"
                )
            time.sleep(PAUSE_S)
        return self

    def get_bootstrap_server(self) -> str:
        """Return host:port for Kafka clients on this machine."""
        return f"{self.get_container_host_ip()}:{self.get_exposed_port(self.port)}"

    def get_grpc_address(self) -> str:
        """Return host:port for Ottla's clients."""
        return f"{self.get_container_host_ip()}:{self.get_exposed_port(GRPC)}"

    def _obstacle(self) -> str:
        """Return why the node does not serve yet."""
        try:
            result = self.exec(["ottla-ready"])
        except APIError:
            raise ContainerStartException(f"the node has ended; its log: {self._log()}") from None
        return result.output.decode().strip() or "no answer" if result.exit_code else ""

    def _log(self) -> str:
        return b"".join(self.get_logs()).decode(errors="replace")[-LOG_CHARACTERS:]
