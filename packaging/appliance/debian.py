"""Downloads Debian packages through apt and unpacks them, without installing anything."""

import hashlib
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple


class BuildError(Exception):
    """An input that cannot become an appliance."""


class Package(NamedTuple):
    name: str
    version: str
    sha256: str

    def __str__(self) -> str:
        return " ".join(self)


def read_list(path: Path) -> list[Package]:
    lines = [line.split() for line in path.read_text(encoding="utf-8-sig").splitlines() if line.strip()]
    if not all(len(line) == 3 and re.fullmatch("[0-9a-f]{64}", line[2]) for line in lines):
        raise BuildError(f"{path}: each line must hold a package's name, version and SHA-256")
    return [Package(*line) for line in lines]


def candidates(names: list[str]) -> list[dict[str, str]]:
    shown = subprocess.run(["apt-cache", "show", "--no-all-versions", *names], capture_output=True, text=True, check=False).stdout
    records = [dict(re.findall(r"^(\S+): (.*)$", record, re.MULTILINE)) for record in shown.strip().split("\n\n")]
    known = {record["Package"]: record for record in records if "SHA256" in record}
    if missing := [name for name in names if name not in known]:
        raise BuildError(f"apt cannot download {missing[0]}: use Debian 12, and run apt-get update")
    return [known[name] for name in names]


def newest(names: list[str]) -> list[Package]:
    """Resolves names to apt's candidates. A kernel's metapackage stands for the kernel that it depends on."""
    resolved = [record["Depends"].split()[0] if record["Package"].startswith("linux-image") else record["Package"] for record in candidates(names)]
    return [Package(record["Package"], record["Version"], record["SHA256"]) for record in candidates(resolved)]


def download(package: Package, cache: Path) -> Path:
    file = cache / f"{package.sha256}.deb"
    if not file.exists():
        with tempfile.TemporaryDirectory(dir=cache) as work:
            command = ["apt-get", "-qq", "-o", "APT::Sandbox::User=root", "download", f"{package.name}={package.version}"]
            subprocess.run(command, cwd=work, check=True)
            next(Path(work).iterdir()).rename(file)
    if hashlib.sha256(file.read_bytes()).hexdigest() != package.sha256:
        file.unlink()
        raise BuildError(f"{package.name} {package.version} does not have the SHA-256 {package.sha256}")
    return file


def unpack(packages: list[Package], cache: Path) -> Path:
    """Returns a directory with the files of all packages. The cache keeps the latest one."""
    tree = cache / f"tree-{hashlib.sha256(repr(packages).encode()).hexdigest()[:16]}"
    if not tree.exists():
        cache.mkdir(parents=True, exist_ok=True)
        for stale in cache.glob("tree-*"):
            shutil.rmtree(stale)
        unfinished = cache / "tree-unfinished"
        for package in packages:
            subprocess.run(["dpkg-deb", "--extract", download(package, cache), unfinished], check=True)
        unfinished.rename(tree)
    return tree
