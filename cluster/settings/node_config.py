"""The startup configuration of a node: `NodeConfig`, and how it is loaded.

Later sources override earlier ones: defaults, the file, OTTLA_* environment, --set key=value. Keys are Kafka's where it
has the setting. Broker keys (kraft.metadata.config_definitions) in these sources are the node's static configuration.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, NamedTuple, get_args

import msgspec
from msgspec import Meta

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.tls.tls_settings import SECRET_TEXT, TlsSettings
from ottla.cluster.settings.data_directory import NodeFiles, refuse_kafka_data
from ottla.cluster.settings.kafka_spellings import converted_value, resolve_spellings
from ottla.cluster.settings.kafka_translation import Translation, describes_kafka_node, translate
from ottla.cluster.settings.kafka_variables import DEFAULT_LOG_DIR, is_set_by_image, with_kafka_variables
from ottla.cluster.settings.listener_overrides import LISTENER_KEYS, replaced_by, split_override
from ottla.cluster.settings.masking_rules import parse_masking_rules
from ottla.cluster.settings.sources import (
    ENVIRONMENT,
    GivenSetting,
    SettingsNotAcceptedError,
    environment_name,
    from_assignments,
    from_environment,
    from_file,
)
from ottla.common.secret import Secret, without_url_secrets
from ottla.common.setting_names import intended_key
from ottla.kraft.metadata.cluster_defaults import DEFAULTS_KEY, KAFKA
from ottla.kraft.metadata.config_definitions import BROKER_KEYS, TOPIC_SYNONYMS
from ottla.kraft.metadata.config_engine import as_text
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.kafka_settings import KAFKA_ONLY_KEYS, OTHER_SPELLINGS, is_ignored, refusal_reason
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL

NODES_FOLDER = "nodes"
"""The folder in `log.dir` with the data directories of the host's additional nodes."""


class NodeConfig(TlsSettings, frozen=True, kw_only=True, rename=lambda name: name.replace("_", ".")):
    """The configuration of one node. Durations are in milliseconds and sizes in bytes, as in Kafka's keys.

    A setting of type `Secret` is never shown.
    """

    # Logins, the first administrator and the audit log.

    sasl_enabled_mechanisms: Annotated[
        str,
        Meta(
            description="Comma-separated [mechanisms](../operations/security.md) of SASL listeners: SCRAM-SHA-256, "
            "SCRAM-SHA-512, PLAIN, OAUTHBEARER. Empty: both SCRAM mechanisms, PLAIN on SASL_SSL, and OAUTHBEARER if a "
            "JWKS is set. On gRPC and HTTP, SCRAM or PLAIN enables Basic auth, and OAUTHBEARER enables Bearer."
        ),
    ] = ""
    sasl_server_max_receive_size: Annotated[
        int,
        Meta(
            ge=1024,
            le=1 << 20,
            description="The largest request of a Kafka client before its login. Kafka's default is 524288.",
        ),
    ] = 32 << 10
    sasl_server_login_timeout_ms: Annotated[
        int, Meta(ge=10, description="A Kafka or gRPC client without a login after this time is disconnected.")
    ] = 10_000
    connections_max_reauth_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=2**53,
            description="A Kafka client must log in again within this time (KIP-368), or it is disconnected. With 0, "
            "only the expiry of its token ends a session.",
        ),
    ] = 0
    connection_failed_authentication_delay_ms: Annotated[
        int, Meta(ge=0, le=2**31 - 1, description="A failed login is answered this long after its check began.")
    ] = 100
    max_failed_logins_per_ip: Annotated[
        int,
        Meta(
            ge=1,
            description="How many logins from one address may fail per second, over all listeners. Above that, the "
            "logins of that address wait.",
        ),
    ] = 20
    sasl_oauthbearer_jwks_endpoint_url: Annotated[
        str, Meta(description="The public keys of the identity provider: an `https://` or `file:///` URL of a JWKS.")
    ] = ""
    sasl_oauthbearer_expected_issuer: Annotated[
        str, Meta(description="The `iss` claim that tokens must have. Required with a JWKS.")
    ] = ""
    sasl_oauthbearer_expected_audience: Annotated[
        str, Meta(description="Comma-separated values, one of which must be in the `aud` claim. Required with a JWKS.")
    ] = ""
    sasl_oauthbearer_sub_claim_name: Annotated[str, Meta(description="The claim that has the user's name.")] = "sub"
    sasl_oauthbearer_clock_skew_seconds: Annotated[
        int, Meta(ge=0, le=3600, description="How far the clocks of the node and of the provider may differ.")
    ] = 30
    sasl_oauthbearer_jwks_endpoint_refresh_ms: Annotated[
        int, Meta(ge=10, description="How often the JWKS is read. A removed key works for at most this long.")
    ] = 3_600_000
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: Annotated[
        int, Meta(ge=10, description="How long a node waits to reread the JWKS after a failure or an unknown key id.")
    ] = 10_000
    first_admin_name: Annotated[
        str,
        Meta(
            pattern=r"^[^:\x00-\x1f]{1,255}$",
            description="The name of the [first user](../operations/security.md#logins). Add it to `super.users`, too.",
        ),
    ] = "admin"
    first_admin_password: Annotated[
        Secret,
        Meta(
            title=SECRET_TEXT, description="The first user's password. It is ignored once the cluster has had a user."
        ),
    ] = Secret()
    first_admin_password_location: Annotated[
        str, Meta(description="A file with that password. It is read only if the cluster has never had a user.")
    ] = ""
    allow_security_removal: Annotated[
        bool,
        Meta(
            description="Whether a node that last ran with logins or an authorizer may "
            "[start without them](../operations/security.md#remove-logins-or-the-authorizer). Set it for one start."
        ),
    ] = False
    audit_log_destination: Annotated[
        str,
        Meta(
            pattern="^(auto|file|topic|none)$",
            description="Where the [audit log](../operations/security.md#audit-log) goes. "
            "`topic` is `__audit_log`. `auto` is "
            "`file` on a node with TLS, SASL or an authorizer, and `none` otherwise.",
        ),
    ] = "auto"
    audit_log_location: Annotated[
        str, Meta(description="The file of the audit log. Empty: `audit/audit.log` in the data directory.")
    ] = ""
    audit_log_max_bytes: Annotated[
        int, Meta(ge=4096, description="The size at which that file is renamed and a new one begins.")
    ] = 32 << 20
    audit_log_kept_files: Annotated[int, Meta(ge=1, le=1000, description="How many renamed files are kept.")] = 4

    # The node and its cluster.

    node_id: Annotated[
        int,
        Meta(
            ge=0,
            description="The node's id: unique in the cluster and permanent. If neither it nor "
            "`controller.quorum.voters` is set, the node is a standalone cluster for clients on its machine.",
        ),
    ] = 1
    controller_quorum_voters: Annotated[
        str,
        Meta(
            description="The first voters of the metadata quorum as `id@host:port,...`, where host:port is each "
            "node's PEER listener. The same on every node. Later changes are made with `ottla quorum`."
        ),
    ] = ""
    initial_metadata_level: Annotated[
        int,
        Meta(
            ge=1,
            le=LATEST_METADATA_LEVEL,
            description="The metadata level of a cluster that this node forms. Set a lower one if the cluster must be "
            "able to run the previous release. A level below 8 is raised to 8 at once. `ottla cluster raise-level` "
            "changes it later.",
        ),
    ] = LATEST_METADATA_LEVEL
    cluster_id: Annotated[
        str,
        Meta(
            pattern=r"^([A-Za-z0-9_-]{22})?$",
            description="The id of an existing cluster, as `ottla cluster describe` shows it. With it, the node never "
            "forms a cluster, and joins only this one. Leave it empty until the cluster has been formed.",
        ),
    ] = ""
    process_roles: Annotated[
        str,
        Meta(
            pattern=r"^(broker|broker,controller|controller,broker)$",
            description="`broker,controller`: votes in the metadata quorum and serves partitions. `broker`: follows "
            "the metadata log without a vote.",
        ),
    ] = "broker,controller"
    listeners: Annotated[
        str,
        Meta(
            description="Addresses to listen on, as `NAME://host:port,...`. A name with the prefix GRPC or KAFKA is "
            "a client listener of that protocol; HTTP serves health and metrics; PEER is for the other nodes. "
            "Port 0 takes any free port. The host `[::]` is all addresses of both IP versions; `0.0.0.0` includes "
            "IPv6 only for PEER and gRPC."
        ),
    ] = "GRPC://127.0.0.1:9090,HTTP://127.0.0.1:8080,KAFKA://127.0.0.1:9092,PEER://127.0.0.1:9190"
    node_port_step: Annotated[
        int, Meta(ge=1, description="With `--nodes`, each node's ports are this much higher than the previous node's.")
    ] = 3
    advertised_listeners: Annotated[
        str,
        Meta(
            description="Addresses for clients and peers, as `NAME://host:port,...`. A listener that is not named "
            "here advertises its own address; in place of 0.0.0.0 or [::], the node's host in "
            "`controller.quorum.voters`, or else the machine's name. A client gets the addresses of the listener that "
            "it is connected to."
        ),
    ] = ""
    listener_security_protocol_map: Annotated[
        str,
        Meta(
            description="The protocol of each listener, as `NAME:PROTOCOL,...`: PLAINTEXT, SSL, SASL_PLAINTEXT or "
            "SASL_SSL. PEER can be PLAINTEXT or SSL. A listener that is not named here is PLAINTEXT."
        ),
    ] = ""
    allow_insecure_listeners: Annotated[
        bool,
        Meta(
            description="Whether a listener without encryption or without authentication may be bound to an address "
            "other than loopback. If false, a node with such a listener refuses to start."
        ),
    ] = False
    peer_tls_migration: Annotated[
        bool,
        Meta(
            description="Connect to each peer with or without TLS, as its listener expects. Set it only while a "
            "running cluster changes to TLS between nodes."
        ),
    ] = False
    log_dir: Annotated[str, Meta(description="The data directory. It belongs to one node of one cluster.")] = (
        DEFAULT_LOG_DIR
    )
    broker_rack: Annotated[
        str, Meta(description="The node's rack. Replicas of a partition are spread over racks. Empty: none.")
    ] = ""
    broker_host: Annotated[
        str,
        Meta(
            max_length=253,
            description="A name for the machine that the node runs on; not an address. Replicas of a partition are "
            "placed on different hosts. Empty: the node counts as a host of its own.",
        ),
    ] = ""
    broker_heartbeat_interval_ms: Annotated[
        int, Meta(ge=10, description="How often a broker renews its lease with the active controller.")
    ] = 550
    broker_session_timeout_ms: Annotated[
        int,
        Meta(
            ge=50,
            description="A broker that sends no heartbeat for this long is fenced and loses its leaderships. If its "
            "process has died, its connection breaks and it is fenced much sooner.",
        ),
    ] = 1300
    controller_quorum_election_timeout_ms: Annotated[
        int,
        Meta(
            ge=50,
            description="A voter that has not heard from the quorum's leader for this long (up to twice as long, at "
            "random) starts an election.",
        ),
    ] = 600
    controller_quorum_heartbeat_interval_ms: Annotated[
        int, Meta(ge=10, description="How often an idle quorum leader sends heartbeats.")
    ] = 300
    metadata_log_max_record_bytes_between_snapshots: Annotated[
        int, Meta(ge=1024, description="The metadata log grows by this many bytes between snapshots.")
    ] = 4 << 20
    log_retention_check_interval_ms: Annotated[
        int,
        Meta(
            ge=10,
            description="How often logs are checked for segments to delete or compact. Kafka uses 300000 for "
            "deletion and 15000 for compaction. Internal topics are checked for compaction at least every second.",
        ),
    ] = 30_000
    safe_stop_timeout_ms: Annotated[
        int,
        Meta(
            ge=0,
            description="How long a node keeps serving after SIGTERM while a partition or the metadata quorum cannot "
            "spare it. Give the process 30 s more before it is killed. 0: it does not wait.",
        ),
    ] = 60_000
    controlled_shutdown_timeout_ms: Annotated[
        int, Meta(ge=0, description="How long a stopping broker waits for its leaderships to move.")
    ] = 10_000

    # Limits for requests and connections.

    socket_request_max_bytes: Annotated[
        int, Meta(ge=1024, le=2**31 - 1, description="The largest request that a Kafka client may send.")
    ] = 100 << 20
    queued_max_request_bytes: Annotated[
        int,
        Meta(
            ge=1 << 20,
            description="Maximum memory for requests of Kafka clients while they are being received, over all "
            "connections of a listener. Data beyond it stays in the sockets. All Kafka listeners together get at "
            "most a sixteenth of a container's memory limit.",
        ),
    ] = 256 << 20
    queued_max_response_bytes: Annotated[
        int,
        Meta(
            ge=1 << 20,
            description="Maximum memory for responses with records that clients have not read yet, on each "
            "listener. Beyond it, each connection gets one small response at a time. All listeners together get at "
            "most a sixteenth of a container's memory limit.",
        ),
    ] = 256 << 20
    queued_max_grpc_calls: Annotated[
        int,
        Meta(
            ge=10,
            le=1_000_000,
            description="How many unary calls may be unanswered in each queue of a gRPC listener. Further ones get "
            "UNAVAILABLE. A node allows fewer if they exceed their share of its memory.",
        ),
    ] = 40_000
    max_connections: Annotated[
        int, Meta(ge=1, description="How many connections of Kafka clients one listener accepts.")
    ] = 2**31 - 1
    max_connections_per_ip: Annotated[
        int, Meta(ge=1, description="How many of these connections may come from one IP address.")
    ] = 2**31 - 1
    max_connection_creation_rate: Annotated[
        int,
        Meta(
            ge=1,
            le=2**31 - 1,
            description="How many new connections per second one client listener accepts. Excess connections wait, "
            "and are closed after a second.",
        ),
    ] = 2**31 - 1
    connections_max_idle_ms: Annotated[
        int, Meta(ge=10, description="A Kafka client's connection is closed after this idle time.")
    ] = 600_000
    fetch_connection_byte_rate: Annotated[
        int,
        Meta(
            ge=1 << 20,
            description="Maximum bytes per second sent to a librdkafka consumer on one connection. librdkafka "
            "pauses for a second when records arrive faster than the program consumes them. Raise this limit together "
            "with the consumer's queued.max.messages.kbytes.",
        ),
    ] = 120_000_000

    # HTTP and the console.

    http_allowed_hosts: Annotated[
        str,
        Meta(
            description="Comma-separated host names that browsers and proxies may use for the HTTP listener. "
            "Unlisted names get status 421, except IP addresses, advertised names and names without a dot."
        ),
    ] = ""
    http_allowed_origins: Annotated[
        str,
        Meta(
            pattern=r"^([A-Za-z][A-Za-z0-9+.-]*://[^/ ,*]+( *, *|$))*$",
            description="Comma-separated origins whose scripts may call the HTTP listener from a browser "
            "(CORS): `https://shop.example,http://localhost:5173`, without a path. If the listener needs no login, "
            "anyone who can open such a page can publish and consume. None by default.",
        ),
    ] = ""
    console_enable: Annotated[
        bool, Meta(description="Whether the HTTP listeners serve the web console and its API under `/api/v1/`.")
    ] = True
    console_read_only: Annotated[
        bool, Meta(description="Whether the web console refuses all changes, whatever the rights of its user are.")
    ] = False
    console_download_enable: Annotated[
        bool, Meta(description="Whether the web console offers the records of a search as a file.")
    ] = True
    console_masking_rules: Annotated[
        str,
        Meta(
            description="The parts of record values that the web console does not show, as JSON: "
            '`[{"topics": "payments*", "fields": ["card"], "patterns": ["[0-9]{16}"]}]`. Give all nodes the same rules.'
        ),
    ] = ""
    console_protobuf_descriptor_set: Annotated[
        str,
        Meta(
            description="The file with the Protobuf messages that topics name in `console.protobuf.message`, from "
            "`protoc --include_imports --descriptor_set_out`. The web console reads it again when it changes."
        ),
    ] = ""
    console_schema_registry_url: Annotated[
        Secret,
        Meta(
            title=SECRET_TEXT,
            description="The schema registry with which the web console decodes Avro, Protobuf and JSON Schema, such "
            "as `https://user:password@registry:8081`.",
        ),
    ] = Secret()
    lab_enable: Annotated[
        bool,
        Meta(
            description="Whether the web console has the page `/lab`, which kills, pauses and isolates nodes. Never "
            "set it in production. `ottla local` sets it, except with `--secure`."
        ),
    ] = False

    # Authorization.

    authorizer_class_name: Annotated[
        str,
        Meta(
            pattern=r"^(|standard|org\.apache\.kafka\.metadata\.authorizer\.StandardAuthorizer)$",
            description="Set it to `standard` (or Kafka's class name) to check every request against "
            "[ACLs](../operations/access.md). Empty: every client may do everything. "
            "Use the same value on all nodes.",
        ),
    ] = ""
    super_users: Annotated[
        str,
        Meta(
            pattern=r"^( *User:[^;]+(;|$))* *$",
            description="Principals that may do everything, whatever the ACLs say, separated by semicolons: "
            "`User:admin;User:CN=ops,O=Shop`.",
        ),
    ] = ""
    allow_everyone_if_no_acl_found: Annotated[
        bool, Meta(description="Whether a resource without any ACL is open to every client.")
    ] = False

    # Metrics and logging.

    metrics_names: Annotated[
        str,
        Meta(
            pattern="^(strimzi|confluent)$",
            description="How `/metrics` names Kafka's metrics: as the dashboards of Strimzi expect them "
            "(`..._total`), or those of Confluent (`...persec`).",
        ),
    ] = "strimzi"
    slow_request_threshold_ms: Annotated[
        int,
        Meta(
            ge=0,
            description="A produce or publish request that takes this long is logged with the duration of each stage: "
            "queue, append, fsync, replication, send. At most one line a second. 0: none.",
        ),
    ] = 500
    log_level: Annotated[
        str, Meta(pattern="^(debug|info|warning|error)$", description="The lowest severity that is logged.")
    ] = "info"
    log_format: Annotated[
        str, Meta(pattern="^(text|json)$", description="The format of log lines: readable text, or JSON for programs.")
    ] = "text"
    log_kafka_startup_line: Annotated[
        bool,
        Meta(
            description="When the node serves clients, also log the phrases of Kafka's log that Testcontainers waits "
            "for. The image's stand-ins for Kafka's start scripts set this."
        ),
    ] = False

    # Not settings themselves (NOT_KEYS).

    static: dict[str, str] = msgspec.field(default_factory=dict)
    formation_defaults: dict[str, str] = msgspec.field(default_factory=dict)
    """Broker keys that apply only if this node forms the cluster."""
    listener_overrides: dict[str, dict[str, Any]] = msgspec.field(default_factory=dict)
    ignored_keys: tuple[str, ...] = ()
    """The given settings of Kafka that have no meaning here."""
    warnings: tuple[str, ...] = ()
    """Sentences about other settings that do not apply as they were given."""
    translation: Translation | None = None
    """Set if the settings were written for Kafka."""
    is_insecure_by_image: bool = False
    """Whether `allow.insecure.listeners` comes from the image's own file, and not from the operator."""
    nodes_on_host: int = 1
    """How many nodes `ottla server --nodes` runs with these settings."""

    @property
    def alone(self) -> bool:
        """Whether the node is standalone: its settings name no other nodes."""
        return not self.controller_quorum_voters

    def public_settings(self) -> dict[str, str]:
        """Return the start-up settings as text by key, without secrets and without the logins and queries of URLs."""
        values = {key: getattr(self, field.name) for key, field in _FIELDS.items()}
        return {
            key: without_url_secrets(as_text(value)) for key, value in values.items() if not isinstance(value, Secret)
        }

    def for_listener(self, name: str, without: tuple[str, ...] = ()) -> NodeConfig:
        """Return a listener's settings: these, except keys with a prefix in `without`, and with its overrides."""
        overrides = self.listener_overrides.get(name.lower(), {})
        replaced = replaced_by(overrides)
        defaults = {key: field.default for key, field in _FIELDS.items() if key in replaced or key.startswith(without)}
        changes = {_FIELDS[key].name: value for key, value in (defaults | overrides).items()}
        return msgspec.structs.replace(self, **changes)


NOT_KEYS = {
    "static",
    "formation.defaults",
    "listener.overrides",
    "ignored.keys",
    "warnings",
    "translation",
    "is.insecure.by.image",
    "nodes.on.host",
}
"""The fields of `NodeConfig` that are not settings themselves."""
RETIRED_KEYS = {
    "grpc.burst.server.enable": "a node has only one gRPC server",
    "grpc.min.window.bytes": "the window of a stream grows with its rate",
    "peer.control.port": "nodes use only the PEER port",
}
"""Settings of earlier releases that are accepted, and why they have no effect."""
_FIELDS = {
    field.encode_name: field for field in msgspec.structs.fields(NodeConfig) if field.encode_name not in NOT_KEYS
}


class SettingsSources(NamedTuple):
    """Says where a node's settings come from, so that it can read them again."""

    file: Path | None
    environment: Mapping[str, str]
    assignments: Sequence[str]

    def __repr__(self) -> str:
        """Name the file only: the other sources may contain secrets."""
        return f"SettingsSources({self.file})"

    def load_config(self) -> NodeConfig:
        """Load the configuration. Raises ConfigurationError."""
        return load(self.file, self.environment, self.assignments)


def load(
    file: Path | None, environment: Mapping[str, str], assignments: Iterable[str], given_by: str = "--set"
) -> NodeConfig:
    """Load the configuration of a node. Errors name `given_by` as the source of the assignments.

    Raises ConfigurationError, which lists every unknown, refused or invalid setting with its source.
    """
    keys = {*known_keys(), *OTHER_SPELLINGS, *KAFKA_ONLY_KEYS, *RETIRED_KEYS}
    given = [
        *(from_file(file) if file is not None else ()),
        *from_environment(environment, keys),
        *from_assignments(assignments, given_by),
    ]
    files = NodeFiles()
    combined = with_kafka_variables(given, environment, keys, files)
    settings = {setting.key: setting for setting in combined.settings}
    translation, problems, unsupported = None, list[str](), list[str]()
    if combined.uses_kafka_variables or describes_kafka_node(settings):
        settings, translation, problems, unsupported = translate(settings, environment, in_image=files.is_image)
    settings, warnings = resolve_spellings(settings)
    if unsupported := unsupported + combined.unsupported:
        is_new = files.is_translated(combined.log_dir) is None
        (problems if is_new else warnings).extend(unsupported)
    values: dict[str, Any] = {}
    ignored = []
    for key, setting in settings.items():
        try:
            if key in RETIRED_KEYS:
                warnings.append(f"{setting} has no effect, because {RETIRED_KEYS[key]}: remove it")
            elif _has_effect(setting, keys):
                values[key] = _parse(key, setting)
                if key in BROKER_KEYS and (lowering := BROKER_KEYS[key].lowering(str(setting.value))):
                    warnings.append(lowering)
            else:
                ignored.append(key)
        except ConfigurationError as error:
            problems.append(str(error))
    if problems:
        raise SettingsNotAcceptedError(*problems)
    config = _assemble(values | {"log.dir": combined.log_dir})
    refuse_kafka_data(files, config.log_dir)
    warnings += combined.warnings
    asks_for_kafka = translation is not None or (file is not None and file.suffix == ".properties")
    return msgspec.structs.replace(
        config,
        formation_defaults={DEFAULTS_KEY: KAFKA} if asks_for_kafka else {},
        ignored_keys=(*ignored,),
        warnings=(*warnings,),
        translation=translation,
        is_insecure_by_image=is_set_by_image("allow.insecure.listeners", given),
    )


def known_keys() -> list[str]:
    """Return every configuration key of a node."""
    return sorted(_FIELDS.keys() | BROKER_KEYS.keys())


def _has_effect(setting: GivenSetting, keys: Collection[str]) -> bool:
    """Return False for a setting of Kafka that is ignored. Raises ConfigurationError if it is unknown or refused."""
    listener, plain = split_override(setting.key)
    if plain in _FIELDS or plain in BROKER_KEYS or plain in OTHER_SPELLINGS:
        if listener and not plain.startswith(LISTENER_KEYS):
            raise ConfigurationError(f"{setting}: {plain} cannot be set for one listener")
        return True
    if is_ignored(plain, str(setting.value)):
        return False
    if reason := refusal_reason(plain):
        raise ConfigurationError(f"{setting} is not supported: {reason}")
    intended = TOPIC_SYNONYMS.get(plain) or intended_key(plain, keys)
    if intended is None:
        raise ConfigurationError(f"unknown key {setting}; docs/reference/configuration.md lists all keys")
    intended = setting.key.removesuffix(plain) + intended
    spelled = environment_name(intended) if setting.origin == ENVIRONMENT else intended
    raise ConfigurationError(f"unknown key {setting}; did you mean {spelled}?")


def _parse(key: str, setting: GivenSetting) -> Any:
    """Return the value of a field of `NodeConfig`, or the text of a broker key. Raises ConfigurationError."""
    value = converted_value(setting)
    if key in BROKER_KEYS:
        try:
            return BROKER_KEYS[key].normalised(str(value))
        except InvalidConfigError as error:
            raise ConfigurationError(f"{error} (from {setting})") from None
    field = _FIELDS[split_override(key)[1]]
    if isinstance(field.default, Secret):
        return Secret(str(value))
    try:
        return msgspec.convert(value, field.type, strict=False)
    except msgspec.ValidationError as error:
        purpose = "".join(f". {meta.description}" for meta in get_args(field.type)[1:] if meta.description)
        raise ConfigurationError(f"{setting.key} = {value!r} (from {setting.origin}): {error}{purpose}") from None


def _assemble(values: Mapping[str, Any]) -> NodeConfig:
    missing = [key for key in ("node.id", "controller.quorum.voters") if not str(values.get(key, ""))]
    if len(missing) == 1:
        raise ConfigurationError(
            f"{missing[0]} is missing: set it in the file, as {environment_name(missing[0])} or with --set. For a "
            f"standalone node, set neither node.id nor controller.quorum.voters"
        )
    overrides: dict[str, dict[str, Any]] = {}
    for key, value in values.items():
        listener, plain = split_override(key)
        if listener:
            overrides.setdefault(listener, {})[plain] = value
    config = NodeConfig(
        **{_FIELDS[key].name: value for key, value in values.items() if key in _FIELDS},
        static={key: value for key, value in values.items() if key in BROKER_KEYS},
        listener_overrides=overrides,
    )
    parse_masking_rules(config.console_masking_rules)
    return config
