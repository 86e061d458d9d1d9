"""The operator's part in `rotate-credentials` on a pool."""

import re

from history import Command
from testbed import Testbed

# How long the command waits for a step that another fault blocks, and how long the operator waits between two hosts.
TIMEOUT_SECONDS, HOST_PAUSE_SECONDS = 20, 2


def rotate(bed: Testbed, *options: object, remedy: bool = False, kill_after: float | None = None) -> Command:
    """Gives a new configuration to the hosts that the command names, and then resumes it once."""
    with bed.operator:
        done = bed.command("rotate-credentials", "--timeout", TIMEOUT_SECONDS, *options, remedy=remedy, kill_after=kill_after)
        # A resumed rotation names a key that its interrupted run had not named yet.
        for key in re.findall(r"^Wrote the new recovery key to (\S+)\. ", done.output, re.MULTILINE):
            bed.note_recovery_key(bed.cloud.directory / key)
        outdated = re.findall(r"^left (\S+): the host trusts the old CA", done.output, re.MULTILINE)
        for index, host in enumerate(bed.cloud.hosts):
            if host.address in outdated:
                with bed.hosts_down([index]):
                    bed.cloud.configure(host)
                bed.pause(HOST_PAUSE_SECONDS)
        return bed.command("rotate-credentials", "--timeout", TIMEOUT_SECONDS, "--resume", remedy=remedy) if outdated else done
