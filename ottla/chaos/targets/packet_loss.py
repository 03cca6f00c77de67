"""Runs in a node's network namespace, and makes it lose all packets to other containers. It imports nothing of Ottla.

    python -c SOURCE drop [ADDRESS ...]     drops the packets to exactly these IPv4 addresses; needs CAP_NET_ADMIN
    python -c SOURCE probe HOST:PORT ...    prints each address to which a connection times out

It gives the addresses a permanent ARP entry for a MAC address that nobody has. The sender then gets no error, as with
a broken cable. A firewall would need programs and kernel modules that the image or the engine may lack. The entries
end with the container's network namespace, so a restart of the container removes them, too.
"""

import socket
import struct
import sys
from pathlib import Path

UNUSED_MAC = "02:00:00:00:de:ad"
SIOCDARP, SIOCSARP = 0x8953, 0x8955
ARPHRD_ETHER, ATF_COM, ATF_PERM = 1, 0x02, 0x04
PROBE_TIMEOUT_S = 0.3


def _drop(addresses: set[str]) -> None:
    entries = [line.split() for line in Path("/proc/net/arp").read_text("ascii").splitlines()[1:]]
    for address in {entry[0] for entry in entries if entry[3] == UNUSED_MAC} - addresses:
        _change_entry(SIOCDARP, address)
    for address in addresses:
        _change_entry(SIOCSARP, address)


def _change_entry(request: int, address: str) -> None:
    import fcntl

    # struct arpreq of arp(7). Without a device's name, the kernel chooses the device by the address.
    mac = bytes.fromhex(UNUSED_MAC.replace(":", ""))
    entry = struct.pack(
        "HH4s8xH14si32x", socket.AF_INET, 0, socket.inet_aton(address), ARPHRD_ETHER, mac, ATF_COM | ATF_PERM
    )
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as handle:
        fcntl.ioctl(handle, request, entry)


def _times_out(address: str) -> bool:
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host, int(port)), PROBE_TIMEOUT_S).close()
    except OSError as error:
        return isinstance(error, TimeoutError)
    return False


if __name__ == "__main__":
    if sys.argv[1] == "drop":
        _drop(set(sys.argv[2:]))
    else:
        print(*filter(_times_out, sys.argv[2:]))
