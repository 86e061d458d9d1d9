"""The operator's part in `rotate credentials` on a pool."""

import re
from collections.abc import Collection

from history import Command
from testbed import Testbed

# How long the command waits for a step that another fault blocks, and how long the operator waits between two hosts.
TIMEOUT_SECONDS, HOST_PAUSE_SECONDS = 20, 2


def outdated_hosts(output: str) -> list[str]:
    """The addresses that a rotation, a recovery or a restore has stopped for."""
    return re.findall(r"^left (\S+): the host trusts the old CA", output, re.MULTILINE)


def configure_hosts(bed: Testbed, addresses: Collection[str]) -> None:
    """Restarts the hosts in turn, each with a new configuration."""
    with bed.operator:
        for index, host in enumerate(bed.cloud.hosts):
            if host.address in addresses:
                with bed.hosts_down([index]):
                    bed.cloud.configure(host)
                bed.pause(HOST_PAUSE_SECONDS)


def note_written_keys(bed: Testbed, output: str) -> None:
    """A later command may name a key that an interrupted rotation had not named yet."""
    for key in re.findall(r"^Wrote the new recovery key to (\S+)\. ", output, re.MULTILINE):
        bed.note_recovery_key(bed.cloud.directory / key)


def rotate(bed: Testbed, *options: object, remedy: bool = False, kill_after: float | None = None) -> Command:
    """Resumes the command once after the hosts have named the new recovery key, and once after they have a new configuration."""
    with bed.operator:
        done = bed.command("rotate", "credentials", "--timeout", TIMEOUT_SECONDS, *options, remedy=remedy, kill_after=kill_after)
        note_written_keys(bed, done.output)
        if "does not name the new recovery key" in done.output:
            bed.name_current_recovery_key()
            done = bed.command("rotate", "credentials", "--timeout", TIMEOUT_SECONDS, "--resume", remedy=remedy)

        outdated = outdated_hosts(done.output)
        configure_hosts(bed, outdated)
        return bed.command("rotate", "credentials", "--timeout", TIMEOUT_SECONDS, "--resume", remedy=remedy) if outdated else done
