"""Completes the settings of a node that starts, and logs what its operator should know about them."""

import msgspec

from ottla.cluster.settings.data_directory import NodeFiles
from ottla.cluster.settings.endpoints import PEER, Endpoint, open_to_network, parse_voters
from ottla.cluster.settings.node_config import NodeConfig
from ottla.cluster.settings.security_protocols import insecure_listeners
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.replication_defaults import replication_defaults

log = get_logger("node")


def log_settings(config: NodeConfig) -> None:
    """Log how the given settings were translated, and those that have no effect."""
    if config.translation:
        for note in config.translation.notes:
            log.info("Kafka's settings translated", change=note)
        for risk in config.translation.risks:
            log.warning(risk)
        if NodeFiles().is_outside_volume(config.log_dir, anonymous_counts=False):
            log.warning(
                "the data directory is outside a named volume, so the data is lost when the container is removed",
                hint=f"mount a volume at {config.log_dir}",
            )
    if config.ignored_keys:
        log.info("ignoring Kafka settings that do not apply to Ottla", keys=",".join(config.ignored_keys))
    for warning in config.warnings:
        log.warning("setting ignored", reason=warning)


def complete_config(config: NodeConfig, endpoints: dict[str, Endpoint]) -> NodeConfig:
    """Complete the settings with what follows from the voters. Without any, the node itself is the only voter."""
    if addresses := open_to_network(endpoints[name] for name in insecure_listeners(config)):
        log.warning("reachable from the network without authentication or without encryption", addresses=addresses)
    if not config.alone:
        defaults = replication_defaults(len(parse_voters(config.controller_quorum_voters)), config.static)
        return msgspec.structs.replace(config, formation_defaults=config.formation_defaults | defaults)
    log.info("neither node.id nor controller.quorum.voters is set: starting a single-node cluster")
    voter = f"{config.node_id}@{endpoints[PEER].address}"
    return msgspec.structs.replace(config, controller_quorum_voters=voter)
