"""Runs the services of a Compose file without a container engine, each in its own network namespace.

A service gets the Dockerfile's entrypoint and variables, a private address on a bridge, and a directory for its volume.
A hosts file has the names of the running services, and no name server is asked. The image's files, its user and its
init process are not imitated.
"""

import json
import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.daemon.process import TIMEOUT_S, DaemonProcess
from tests.support.nat import Internet, NatHost

_KNOWN_KEYS = {"build", "command", "environment", "healthcheck", "init", "ports", "stop_grace_period", "volumes"}
"""A service with any other key is refused, because Docker might run it differently."""
_PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
_USE_HOSTS_FILE = """
mount --bind "$0/hosts" /etc/hosts
mount --bind "$0/nsswitch.conf" /etc/nsswitch.conf
if test -d /run/nscd; then mount -t tmpfs none /run/nscd; fi
exec "$@"
"""
"""Runs a command with the files of the directory `$0`, and hides nscd, which would ask the machine's name server.

Only the command sees these mounts, because `ip netns exec` gives it its own mount namespace.
"""
_PUBLISH_PORT = """
table ip published {{
    chain out {{ type nat hook output priority -100; ip daddr {address} tcp dport {port} dnat to {target}; }}
    chain back {{ type nat hook postrouting priority srcnat; ip saddr 127.0.0.0/8 oifname "bridge" masquerade; }}
}}
"""
"""As in Docker, a connection to a published port reaches the container from the bridge's address."""
_DOCKER = """
docker() {
    test "$1 $2" = "compose exec" || { echo "only compose exec is imitated, not: $*" >&2; return 1; }
    shift 2
    if test "$1" = -T; then shift; fi
    service=$1
    shift
    "in_$service" "$@"
}
"""
"""A shell function in place of the program. It needs a function `in_SERVICE` for each service."""


class Container:
    """The container of one service."""

    def __init__(self, service: dict[str, Any], host: NatHost, source: Path, directory: Path) -> None:
        """`source` is the folder of the Compose file. `directory` has the volumes and the hosts file."""
        assert service.keys() <= _KNOWN_KEYS
        dockerfile = (source / service["build"] / "Dockerfile").read_text("utf-8")
        image = dict(re.findall(r"^(ENV|ENTRYPOINT) (.*)$", dockerfile, re.MULTILINE))
        variables = dict(word.split("=", 1) for word in image["ENV"].split()) | service["environment"]

        (volume,) = service["volumes"]
        volume_name, mount_point = volume.split(":")
        assert variables["PYCHAIN_DATADIR"] == mount_point, "the node's data would not be in its volume"
        self.volume = directory / volume_name
        self.volume.mkdir(mode=0o700, exist_ok=True)
        variables["PYCHAIN_DATADIR"] = str(self.volume)
        variables["PATH"] = _PATH

        self.inside = [*host.inside, "sh", "-ec", _USE_HOSTS_FILE, str(directory), "env"]
        """The start of a command that runs in this container."""
        self.inside += [f"{name}={value}" for name, value in variables.items()]
        self.command = [*self.inside, *json.loads(image["ENTRYPOINT"]), *shlex.split(service["command"])]
        self._health_check = service["healthcheck"]["test"]

    def is_healthy(self) -> bool:
        kind, *words = self._health_check
        assert kind == "CMD"
        done = subprocess.run([*self.inside, *words], capture_output=True, timeout=TIMEOUT_S, check=False)
        return done.returncode == 0


class Compose:
    """The containers of a Compose file. Their nodes run until `stack` closes."""

    def __init__(
        self, services: dict[str, Any], source: Path, directory: Path, internet: Internet, stack: ExitStack
    ) -> None:
        """`source` is the folder of the Compose file. The volumes are kept in `directory`."""
        self._directory, self._stack = directory, stack
        self.host, members = internet.lan(len(services))
        """The machine on which Docker would run."""
        self._members = dict(zip(services, members, strict=True))
        self.containers = {name: Container(services[name], self._members[name], source, directory) for name in services}
        self.nodes: dict[str, DaemonProcess] = {}
        """The nodes of the running services."""
        (directory / "nsswitch.conf").write_text("hosts: files\n")
        self._write_hosts_file()
        for name, service in services.items():
            for mapping in service.get("ports", []):
                self._publish_port(mapping, self._members[name])

    def start(self, name: str) -> None:
        container = self.containers[name]
        self.nodes[name] = self._stack.enter_context(DaemonProcess(container.volume, container.command))
        self._write_hosts_file()

    def stop(self, name: str) -> int:
        """Stop a service with SIGTERM, and remove its name. Returns its exit code."""
        code = self.nodes.pop(name).stop()
        self._write_hosts_file()
        return code

    def rpc(self, name: str, method: str, *params: Any) -> Any:
        """Call a service's node on its container's loopback."""
        return self._members[name].call(self.nodes[name].rpc, method, *params)

    def run_script(self, script: str) -> str:
        """Run shell commands on the host, where `docker compose exec` enters these containers. Returns the output."""
        functions = [
            f'in_{name}() {{ {shlex.join(each.inside)} "${{@/#\\/data/{each.volume}}}"; }}'
            for name, each in self.containers.items()
        ]
        done = subprocess.run(
            [*self.host.inside, "bash", "-ec", "\n".join([*functions, _DOCKER, script])],
            env=os.environ | {"PATH": _PATH, "XDG_DATA_HOME": str(self._directory / "host")},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, f"{script}\n{done.stderr}"
        return done.stdout

    def _write_hosts_file(self) -> None:
        lines = ["127.0.0.1 localhost\n", *(f"{self._members[name].address} {name}\n" for name in self.nodes)]
        (self._directory / "hosts").write_text("".join(lines))

    def _publish_port(self, mapping: str, member: NatHost) -> None:
        address, port, target_port = mapping.split(":")
        rules = _PUBLISH_PORT.format(address=address, port=port, target=f"{member.address}:{target_port}")
        subprocess.run([*self.host.inside, "sysctl", "-q", "-w", "net.ipv4.conf.bridge.route_localnet=1"], check=True)
        subprocess.run([*self.host.inside, "nft", "-f", "-"], input=rules, text=True, check=True)
