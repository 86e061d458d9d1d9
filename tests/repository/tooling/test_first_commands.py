"""What `make` says on a machine that lacks something. Its PATH holds only the programs that each test gives it."""

import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
TOOLS = {"cargo": '[ "$1" = --version ] || { echo compiling; exit 1; }', "cc": "", "openssl": ""}


def make(goal, directory, scripts):
    for name, text in ({"uname": "echo Linux"} | scripts).items():
        (directory / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / name).chmod(0o755)
    for name in "bash", "dirname", "make", "readlink":
        (directory / name).symlink_to(shutil.which(name))
    done = subprocess.run(["make", goal], cwd=ROOT, env={"PATH": str(directory)}, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    return done.stdout + done.stderr


@pytest.mark.parametrize("goal", ["up", "cloud", "test"])
def test_macos_gets_one_line(goal, tmp_path):
    (line,) = make(goal, tmp_path, TOOLS | {"uname": "echo Darwin"}).splitlines()
    assert "needs Linux" in line


@pytest.mark.parametrize("goal", ["up", "cloud"])
def test_the_build_starts_without_apt(goal, tmp_path):
    assert "compiling" in make(goal, tmp_path, TOOLS)


@pytest.mark.parametrize(
    ("goal", "scripts", "named"),
    [
        ("up", {}, ["Rust", "C compiler", "OpenSSL"]),
        ("up", TOOLS | {"openssl": "exit 127"}, ["OpenSSL"]),
        ("cloud", {}, ["Rust", "C compiler"]),
        ("cloud", TOOLS | {"cc": "exit 1"}, ["C compiler"]),
    ],
)
def test_all_that_is_missing_is_named_before_the_build(goal, scripts, named, tmp_path):
    printed = make(goal, tmp_path, scripts)
    assert [it for it in ("Rust", "C compiler", "OpenSSL", "compiling") if it in printed] == named
