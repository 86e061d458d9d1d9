"""Runs the `sh with=cloud` blocks of each page of the manual in one shell."""

import os
import re

import pytest
from processes import BIN, ROOT, loopback_network, run

PAGES = {
    f"kms-{page.stem}" if page.parent.name == "kms" else page.stem: page
    for page in sorted(ROOT.glob("docs/**/*.md"))
    if "```sh with=cloud\n" in page.read_text()
}
# What the pages of third-party programs install.
CONDA = {"kms-cosign": "cosign=3.0.4", "kms-mariadb": "vault=2.0.1", "kms-s3": "seaweedfs=4.18", "kms-sops": "go-sops=3.13.1"}
CONDA["kms-vault"] = CONDA["kms-mariadb"]
CONDA["aws-tools"] = CONDA["kms-from-vault"] = CONDA["kms-mariadb"]
PIP = {"aws-tools": ["ansible==12.3.0", "c7n==0.9.53"]}
SLOW = {*CONDA, "first-cloud", "first-key", "production-cloud", "kms-python", "kms-kubernetes", "kms-external-key-stores", "backup", "leaks", "trail", "own-signers"}
SLOW |= {"kms-import", "kms-exit", "kms-from-aws", "key-rotation"}
# Those programs use fixed ports and know public services, so they get a network with only loopback.
ISOLATED = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]


def install(name):
    """Returns the directories of the page's programs, for PATH."""
    prefix = run(ROOT / "tests/support/setup/conda", name, CONDA[name], timeout=1800).stdout.strip()
    if name not in PIP:
        return f"{prefix}/bin"
    run("/usr/bin/python3", "-m", "venv", f"{prefix}/venv")
    run(f"{prefix}/venv/bin/pip", "install", "--quiet", "--no-compile", *PIP[name], timeout=1800)
    return f"{prefix}/venv/bin:{prefix}/bin"


def commands(name):
    text = PAGES[name].read_text()
    if name == "kms-s3":
        first = PAGES["first-cloud"].read_text()
        text = first[: first.index("## Sign through PKCS#11")] + text
    if name == "kms-exit":
        text = PAGES["kms-import"].read_text().split("## Withdraw it")[0] + text
    if name == "kms-mariadb":
        text = PAGES["kms-vault"].read_text() + text
    return "".join(re.findall(r"```sh with=cloud\n(.*?)```", text, re.DOTALL))


def localize(script, network, memory):
    """Replaces the addresses and paths that concurrent tests would share."""
    own = {
        "127.0.128.0/17": f"127.{network}.128.0/17",
        "PROXY=127.0.0.1": f"PROXY=127.{network}.0.1",
        "casemate-cloud backup drill": f"casemate-cloud backup drill --network 127.{network}.64.0/18",
        "/dev/shm": str(memory),
    }
    for shown, used in own.items():
        script = script.replace(shown, used)
    return script


@pytest.mark.parametrize("name", [pytest.param(it, marks=[pytest.mark.slow] if it in SLOW else []) for it in PAGES])
def test_page(name, tmp_path):
    script = "trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n" + commands(name)
    shell, path = ["bash", "-eux", "-o", "pipefail"], f"{BIN}:{os.environ['PATH']}"
    if name in CONDA:
        shell, path = ISOLATED + shell, f"{install(name)}:{path}"
    (tmp_path / "target").mkdir()
    (tmp_path / "target/debug").symlink_to(BIN)
    with loopback_network() as network:
        address = f"127.{network}.1.1"
        env = {
            "HOME": str(tmp_path),
            "PATH": path,
            "CASEMATE_NETWORK": str(network),
            "ADDRESS": address,
            "AWS_ENDPOINT_URL": f"https://{address}:8443",
        }
        (tmp_path / "memory").mkdir()
        (tmp_path / "page.sh").write_text(localize(script, network, tmp_path / "memory"))
        try:
            run("timeout", 1200, *shell, "page.sh", cwd=tmp_path, env=env, timeout=1300)
        finally:
            run(BIN / "casemate-cloud", "dev", "wipe", cwd=tmp_path)
            run(BIN / "casemate", "dev", "wipe", cwd=tmp_path, check=False)
            run(BIN / "casemate-cloud", "installation", "stop-hsms", "--config", "cloud.toml", cwd=tmp_path, check=False)
