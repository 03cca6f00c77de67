"""The settings with which one user connects, for the SDK, for Kafka's Java client and for librdkafka."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from ottla.certificates.secret_files import write_private
from ottla.common.secret import Secret

MECHANISM = "SCRAM-SHA-512"


class UserLogin(NamedTuple):
    """Tells clients how to reach a cluster with TLS and SCRAM. ca: the CA's file. grpc, kafka: bootstrap addresses."""

    user: str
    password: Secret
    ca: Path
    grpc: str
    kafka: str = ""

    def sdk_settings(self) -> dict[str, str]:
        """Return the settings for `ottla.ClientConfig`."""
        return {
            "bootstrap.servers": self.grpc,
            "ssl.truststore.location": str(self.ca),
            "sasl.username": self.user,
            "sasl.password": self.password.reveal(),
        }

    def librdkafka_settings(self) -> dict[str, str]:
        """Return the settings for librdkafka, confluent-kafka and kcat."""
        return {
            **self._kafka_settings(),
            "ssl.ca.location": str(self.ca),
            "sasl.username": self.user,
            "sasl.password": self.password.reveal(),
        }

    def java_settings(self) -> dict[str, str]:
        """Return the settings for Kafka's Java client and its tools."""
        user, password = (re.sub(r'(["\\])', r"\\\1", text) for text in (self.user, self.password.reveal()))
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        return {
            **self._kafka_settings(),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self.ca),
            "sasl.jaas.config": f'{module} required username="{user}" password="{password}";',
        }

    def write_client_files(self, folder: Path) -> Path:
        """Write USER.toml, USER.properties and USER.librdkafka.conf. Returns the first. Raises OSError."""
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        java = "".join(f"{key}={_property(value)}\n" for key, value in self.java_settings().items())
        librdkafka = "".join(f"{key}={value}\n" for key, value in self.librdkafka_settings().items())
        write_private(folder / f"{self.user}.properties", java)
        write_private(folder / f"{self.user}.librdkafka.conf", librdkafka)
        return write_private(folder / f"{self.user}.toml", toml_text(self.sdk_settings()))

    def _kafka_settings(self) -> dict[str, str]:
        return {"bootstrap.servers": self.kafka, "security.protocol": "SASL_SSL", "sasl.mechanism": MECHANISM}


def toml_text(settings: Mapping[str, str]) -> str:
    """Return flat settings as TOML."""
    return "".join(f'"{key}" = {json.dumps(value, ensure_ascii=False)}\n' for key, value in settings.items())


def _property(value: str) -> str:
    """Escape a value for a properties file, which Java reads as ISO 8859-1."""
    return json.dumps(value)[1:-1].replace('\\"', '"')
