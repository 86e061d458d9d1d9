"""The output of `make appliance`."""

import tomllib
from pathlib import Path

from processes import ROOT, run


class Image:
    def __init__(self, directory):
        self.files = [Path(directory) / f"casemate-appliance.{suffix}" for suffix in ("efi", "img", "measurements.toml", "packages")]
        self.efi, self.disk, self.measurements, self.packages = self.files

    @property
    def expected(self):
        return tomllib.loads(self.measurements.read_text())["image"][0]

    def rebuild(self, directory, **variables):
        """Builds from the same Debian packages."""
        run("make", "-C", ROOT, "appliance", env={"APPLIANCE_OUTPUT": str(directory), "APPLIANCE_PACKAGES": str(self.packages)} | variables)
        return Image(directory)
