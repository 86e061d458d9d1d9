"""What `make` says on a machine that lacks something. Its PATH holds only the programs that each test gives it."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
TOOLS = {"cargo": '[ "$1" = --version ] || { echo compiling "$@"; exit 1; }', "cc": "", "openssl": ""}


def make(goal, directory, scripts):
    for name, text in ({"uname": "echo Linux"} | scripts).items():
        (directory / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / name).chmod(0o755)
    for name in "bash", "dirname", "make", "readlink":
        (directory / name).symlink_to(shutil.which(name))
    done = subprocess.run(["make", goal], cwd=ROOT, env={"PATH": str(directory), "CARGO_TARGET_DIR": str(directory)}, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    return done.stdout + done.stderr


@pytest.mark.parametrize("goal", ["up", "cloud", "test"])
def test_macos_gets_one_line(goal, tmp_path):
    (line,) = make(goal, tmp_path, TOOLS | {"uname": "echo Darwin"}).splitlines()
    assert "needs Linux" in line


@pytest.mark.parametrize("goal", ["up", "cloud"])
def test_the_build_starts_without_apt(goal, tmp_path):
    assert "compiling" in make(goal, tmp_path, TOOLS)


def test_the_cloud_extends_the_build_of_up_and_an_installation_is_optimized(tmp_path_factory):
    up, cloud, install = (re.findall("compiling.*", make(goal, tmp_path_factory.mktemp(goal), TOOLS))[0] for goal in ("up", "cloud", "install"))
    assert cloud == f"{up} --bin=casemate-cloud" and "--release" not in up and "--no-default-features" in up
    assert "--release" in install and "--no-default-features" not in install


def test_an_installation_does_not_replace_a_fips_build(tmp_path):
    (tmp_path / "release").mkdir()
    printed = make("install", tmp_path, TOOLS | {"release/casemate-hsmd": "echo casemate-hsmd 0.7.0 fips"})
    assert "the FIPS build" in printed and "compiling" not in printed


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


def test_the_packaging_tools_need_none_of_the_tests_python_packages(tmp_path):
    for name, text in ("apt-get", "exit 1"), ("dpkg-query", "echo installed"):
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin", "CARGO_TARGET_DIR": str(tmp_path), "PIP_NO_INDEX": "1"}
    done = subprocess.run(["make", "--silent", "tools"], cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, (tmp_path / "venv").exists()) == (0, "", False)
