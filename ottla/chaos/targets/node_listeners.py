"""Runs in a node's container, and prints the node's id and listeners as JSON.

    python -c SOURCE ARGUMENTS_OF_OTTLA ...

The settings depend on files, variables and data that only this container has, so the test cannot work them out itself.
"""

import argparse
import json
import os
import socket
import sys
from pathlib import Path

from ottla.cluster.settings.endpoints import advertised, listeners
from ottla.cluster.settings.node_config import SettingsSources

if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--config", type=Path)
    parser.add_argument("--set", action="append", default=[])
    options, _ = parser.parse_known_args(sys.argv[1:])
    config = SettingsSources(options.config, os.environ, options.set).load_config()
    bound = listeners(config)
    endpoints = advertised(config, {}, socket.gethostname()).values()
    print(json.dumps([config.node_id, [[bound[endpoint.name].port, *endpoint] for endpoint in endpoints]]))
