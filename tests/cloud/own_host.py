"""An installation in /etc/casemate, the only one that a host's seal protects. Needs root."""

import subprocess
from pathlib import Path

from installation import Cloud, FrontEnd, toml
from processes import BIN, run

ETC = Path("/etc/casemate")
# An empty /run is what a boot leaves of the seal's key. The overlay keeps the machine's own /etc unchanged.
BOOT = f"""
mount -t tmpfs run /run
mkdir /run/upper /run/overlay
mount -t overlay etc -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/overlay /etc
grep -q ^casemate-cloud: /etc/group || echo casemate-cloud:x:64000: >>/etc/group
echo Filename >/run/swaps
[ ! -e /proc/swaps ] || mount --bind /run/swaps /proc/swaps
mkdir -p {ETC}
mount --bind "$0" {ETC}
echo booted
exec cat
"""


def own_store(name):
    """The `[backup]` table of a folder in the host's directory."""
    return {"url": (ETC / name).as_uri()}


class HostsFrontEnd(FrontEnd):
    def configure(self):
        self.config = ETC / "cloud.toml"
        (self.cloud.directory / self.config.name).write_text(toml(self.cloud.settings | {"listen": self.address}))


class OwnHost(Cloud):
    """Its programs run in a mount namespace in which its directory is /etc/casemate, so its data names no temporary path."""

    is_disposable = False

    def __init__(self, **settings):
        super().__init__(**settings)
        self.front_end.config.unlink()
        self.front_end = self.front_ends[0] = HostsFrontEnd(self, 0)
        command = ["unshare", "--mount", "--propagation=private", "sh", "-ec", BOOT, self.directory]
        self.namespace = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.namespace.stdout.readline() == "booted\n"
        self.front_end.wrapper = ["nsenter", f"--mount=/proc/{self.namespace.pid}/ns/mnt", f"--wdns={ETC}"]

    def run(self, *command, **options):
        """Runs in /etc/casemate."""
        return run(*self.front_end.wrapper, *command, **options)

    def command(self, name, *arguments, **options):
        return self.run(BIN / "casemate-cloud", name, "--config", self.front_end.config, *arguments, **options)

    def stop(self):
        with self.namespace:
            super().stop()
