"""Builds the root file system: three programs, their libraries, and kernel modules."""

import lzma
import re
import stat
import subprocess
from pathlib import Path, PurePosixPath

from debian import BuildError

LIBRARIES = "lib/x86_64-linux-gnu"
LOADER = "ld-linux-x86-64.so.2"
MOUNT_POINTS = ["data", "dev", "proc", "run", "sys"]
PROGRAM, TEXT, DIRECTORY = stat.S_IFREG | 0o555, stat.S_IFREG | 0o444, stat.S_IFDIR | 0o555


def libraries(tree: Path, programs: list[Path]) -> dict[str, Path]:
    """The shared libraries that the programs need, directly or not."""
    found: dict[str, Path] = {}
    pending = list(programs)
    while pending:
        user = pending.pop()
        for name in re.findall(r"\(NEEDED\).*\[(.*)\]", subprocess.check_output(["readelf", "--dynamic", user], text=True)):
            if name not in found:
                paths = [path for path in (tree / LIBRARIES / name, tree / "usr" / LIBRARIES / name) if path.exists()]
                if not paths:
                    raise BuildError(f"{user.name} needs {name}, which no package of contents.txt holds")
                found[name] = paths[0]
                pending.append(paths[0])
    return found


def modules(tree: Path, names: list[str]) -> dict[str, bytes]:
    """The named modules and their dependencies, uncompressed, in the order of loading."""
    available = {path.name.removesuffix(".ko.xz").replace("-", "_"): path for path in tree.glob("lib/modules/**/*.ko.xz")}
    ordered: dict[str, bytes] = {}

    def add(name: str) -> None:
        name = name.replace("-", "_")
        if name not in available:
            raise BuildError(f"the kernel has no module named {name}")
        if name not in ordered:
            module = lzma.decompress(available[name].read_bytes())
            for dependency in b",".join(re.findall(rb"\0depends=([\w,-]*)\0", module)).decode().split(","):
                if dependency:
                    add(dependency)
            ordered[name] = module

    for name in names:
        add(name)
    return ordered


def archive(entries: dict[str, tuple[int, bytes]]) -> bytes:
    """A cpio archive in the "newc" format, owned by root and without times."""
    parents = {str(parent) for name in entries for parent in PurePosixPath(name).parents[:-1]}
    everything = entries | {name: (DIRECTORY, b"") for name in [*parents, *MOUNT_POINTS]}
    output = bytearray()
    for inode, (name, (mode, content)) in enumerate([*sorted(everything.items()), ("TRAILER!!!", (0, b""))], 1):
        fields = [inode, mode, 0, 0, 1, 0, len(content), 0, 0, 0, 0, len(name) + 1, 0]
        for part in (f"070701{''.join(f'{field:08x}' for field in fields)}{name}\0".encode(), content):
            output += part + bytes(-len(part) % 4)
    return bytes(output)


def build(tree: Path, built: Path, module_names: list[str], command_line: str, work: Path) -> bytes:
    programs = {"init": work / "casemate-init", "bin/casemate-hsmd": work / "casemate-hsmd"}
    for program in programs.values():
        subprocess.run(["strip", "-o", program, built / program.name], check=True)
    subprocess.run([Path(__file__).parents[1] / "stamp", programs["bin/casemate-hsmd"]], check=True)
    programs["bin/mke2fs"] = tree / "sbin/mke2fs"
    shared = libraries(tree, list(programs.values()))
    programs |= {f"{'lib64' if name == LOADER else LIBRARIES}/{name}": path for name, path in shared.items()}
    texts = {f"modules/{index:03}-{name}.ko": module for index, (name, module) in enumerate(modules(tree, module_names).items())}
    texts["etc/command-line"] = command_line.encode()
    texts["etc/passwd"] = b"casemate:x:1000:1000::/:/nonexistent\n"
    entries = {name: (PROGRAM, path.read_bytes()) for name, path in programs.items()} | {name: (TEXT, text) for name, text in texts.items()}
    return subprocess.check_output(["zstd", "--quiet", "--single-thread", "-6"], input=archive(entries))
