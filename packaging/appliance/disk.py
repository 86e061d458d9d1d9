"""Builds the boot disk: a raw partition for the provider's configuration, and an EFI system partition."""

import os
import subprocess
from pathlib import Path

MIB = 1 << 20
# The earliest time that FAT can store.
EPOCH = 315532800
# Leaves space to replace the image with a larger one.
SPARE_MIB = 32
TABLE = """\
label: gpt
label-id: 6361736d-6174-4500-8000-000000000000
start=1MiB, size=1MiB, name=casemate-config, type=linux, uuid=6361736d-6174-4500-8000-000000000001
start=2MiB, size={size}MiB, name=casemate-boot, type=uefi, uuid=6361736d-6174-4500-8000-000000000002
"""


def build(program: Path, output: Path, work: Path) -> None:
    size_mib = program.stat().st_size // MIB + SPARE_MIB
    partition = work / "boot.fat"
    environment = os.environ | {"SOURCE_DATE_EPOCH": str(EPOCH)}
    commands: list[list[str | Path]] = [
        ["mkfs.vfat", "--invariant", "-F", "16", "-C", partition, str(size_mib << 10)],
        ["mmd", "-i", partition, "::EFI", "::EFI/BOOT"],
        ["mcopy", "-i", partition, program, "::EFI/BOOT/BOOTX64.EFI"],
    ]
    for command in commands:
        subprocess.run(command, env=environment, stdout=subprocess.DEVNULL, check=True)
    output.write_bytes(bytes((size_mib + 3) * MIB))
    subprocess.run(["sfdisk", "--quiet", "--no-reread", "--no-tell-kernel", output], input=TABLE.format(size=size_mib), text=True, check=True)
    with output.open("r+b") as image:
        image.seek(2 * MIB)
        image.write(partition.read_bytes())
