#!/usr/bin/env python3
"""Builds the appliance into target/dist, on Debian 12 for x86-64 (docs/operate/appliance.md).

CASEMATE_BIN        programs that are already built; then nothing is compiled (default: build them in release mode)
APPLIANCE_DRIVERS   kernel modules for disks and network cards, separated by spaces (default: drivers.txt)
APPLIANCE_PACKAGES  the casemate-appliance.packages of an earlier build, to repeat it (default: apt's newest versions)
APPLIANCE_OUTPUT    the output directory
"""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import debian
import disk
import initrd
import uki

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
NAME = "casemate-appliance"
TOOLS = ["apt-get", "mkfs.vfat", "mcopy", "readelf", "sfdisk", "strip", "zstd"]


def words(name: str) -> list[str]:
    """The words of a list in this directory, without its comments."""
    return [word for line in (HERE / name).read_text().splitlines() for word in line.partition("#")[0].split()]


def programs() -> tuple[Path, str]:
    """The directory of the programs, and the lines that name their compilers."""
    if built := os.environ.get("CASEMATE_BIN"):
        return Path(built), "# compiled elsewhere\n"

    # `make release` has other flags, so in one directory the two builds would invalidate each other.
    directory = TARGET / "appliance/build"
    packages = ["--package=casemate-hsmd", "--package=casemate-appliance"]
    subprocess.run([HERE.parent / "cargo", "build", "--release", "--target-dir", directory, *packages], check=True)
    return directory / "release", subprocess.check_output([HERE.parent / "compilers"], text=True)


def program_list(compilers: str, files: list[Path]) -> str:
    """The list that packaging/check-programs reads."""
    hashes = "".join(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files)
    return f"# make appliance\n{compilers}{hashes}"


def version(daemon: Path) -> str:
    _, number, *features = subprocess.check_output([daemon, "--version"], text=True).split()
    if "testing" in features:
        raise debian.BuildError(f"{daemon} was built with fault hooks")
    return " ".join([number, *features])


def measurements(name: str, image: uki.Image) -> str:
    """The [[image]] table of a customer's list."""
    chains = "".join(f'    "{value.hex()}",\n' for value in image.pcr4())
    return f'[[image]]\nname = "{name}"\npcr4 = [\n{chains}]\npcr9 = "{image.pcr9().hex()}"\npcr11 = "{image.pcr11().hex()}"\n'


def build(work: Path, output: Path) -> None:
    built, compilers = programs()
    name = f"{NAME} {version(built / 'casemate-hsmd')}"
    pinned = os.environ.get("APPLIANCE_PACKAGES")
    packages = debian.read_list(Path(pinned)) if pinned else debian.newest(words("contents.txt"))
    tree = debian.unpack(packages, TARGET / "appliance")
    command_line = " ".join(words("command-line.txt"))
    drivers = os.environ.get("APPLIANCE_DRIVERS", "").split() or words("drivers.txt")
    image = uki.Image(
        stub=(tree / "usr/lib/systemd/boot/efi/linuxx64.efi.stub").read_bytes(),
        linux=next(tree.glob("boot/vmlinuz-*")).read_bytes(),
        os_release=f'ID={NAME}\nPRETTY_NAME="{name}"\n',
        command_line=command_line,
        initrd=initrd.build(tree, built, words("modules.txt") + drivers, command_line, work),
    )
    files = [work / f"{NAME}.{suffix}" for suffix in ("efi", "img", "measurements.toml", "packages", "programs")]
    files[0].write_bytes(image.file)
    disk.build(files[0], files[1], work)
    files[2].write_text(measurements(name, image))
    files[3].write_text("".join(f"{package}\n" for package in packages))
    # initrd.build has left the stripped programs in `work`.
    files[4].write_text(program_list(compilers, [work / "casemate-hsmd", work / "casemate-init", *files[:3]]))
    output.mkdir(parents=True, exist_ok=True)
    for file in files:
        print(shutil.move(file, output / file.name))


def main() -> None:
    os.environ.update(PATH=f"{os.environ['PATH']}:/usr/sbin", LC_ALL="C", TZ="UTC")
    if missing := [tool for tool in TOOLS if not shutil.which(tool)]:
        sys.exit(f"{NAME}: {missing[0]} is missing: install the packages of packaging/appliance/tools.txt")
    try:
        with tempfile.TemporaryDirectory() as work:
            build(Path(work), Path(os.environ.get("APPLIANCE_OUTPUT") or TARGET / "dist"))
    except (debian.BuildError, subprocess.CalledProcessError, OSError, ValueError) as error:
        sys.exit(f"{NAME}: {error}")


if __name__ == "__main__":
    main()
