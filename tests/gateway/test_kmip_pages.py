"""Runs the manual's pages about KMIP clients, and the OASIS test cases, against three HSMs."""

import os
import re
import sys
from pathlib import Path

import pytest
from processes import BIN, ROOT, run

PAGES = ROOT / "docs/use/kmip"


def blocks(page):
    return "".join(re.findall(r"```sh with=kmip\n(.*?)```", (PAGES / f"{page}.md").read_text(), re.DOTALL))


def run_page(page, cluster, directory, then="", **environment):
    """Each page continues README.md, on an address of its own. `then` are further commands."""
    script = "trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n" + blocks("README") + blocks(page) + then
    (directory / "page.sh").write_text(script.replace("127.0.0.1", f"127.{cluster.network}.100.{next(cluster.gateway_numbers)}"))
    environment = {"PATH": f"{BIN}:{os.environ['PATH']}"} | cluster.environment("app") | environment
    return run("timeout", 900, "bash", "-eux", "-o", "pipefail", "page.sh", cwd=directory, env=environment, timeout=1000).stdout


def test_every_page_is_run():
    assert {page.stem for page in PAGES.glob("*.md")} == {"README", "pykmip", "mongodb", "go", "barbican"}


def test_pykmip(cluster, tmp_path):
    assert "b'a secret'" in run_page("pykmip", cluster, tmp_path)


@pytest.mark.slow
def test_mongodb(cluster, tmp_path):
    prefix = run(ROOT / "tests/support/setup/conda", "mongodb", "mongodb=7.0.34", timeout=1800).stdout.strip()
    driver = Path(prefix, "pymongo-4.20.3")
    if not driver.exists():
        run(sys.executable, "-m", "pip", "install", "--quiet", "--target", driver, "pymongo[encryption]==4.20.3", timeout=1800)
    output = run_page("mongodb", cluster, tmp_path, PATH=f"{BIN}:{os.environ['PATH']}:{prefix}/bin", PYTHONPATH=str(driver))
    assert "delegated=False: 4111" in output and "delegated=True: 4111" in output
    operations = re.findall(r'"operation": ?"(\w+)"', (tmp_path / "kmip/access.log").read_text())
    assert {"Register", "Get", "Create", "Activate", "Encrypt", "Decrypt"} <= set(operations)


@pytest.mark.slow
def test_barbican(cluster, tmp_path):
    packages = Path(sys.prefix, "barbican-23.0.0")
    if not packages.exists():
        run(sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", packages, "barbican==23.0.0", timeout=1800)
    script = f"{sys.executable} {Path(__file__).with_name('barbican_secrets.py')}\n"
    output = run_page("barbican", cluster, tmp_path, script, HOME=str(tmp_path), PYTHONPATH=str(packages))
    assert set(re.findall(r"^stored (\w+)$", output, re.MULTILINE)) == {"symmetric", "private", "public", "certificate", "passphrase", "opaque"}


@pytest.mark.slow
def test_go(cluster, tmp_path):
    assert "a secret" in run_page("go", cluster, tmp_path)


@pytest.mark.slow
def test_the_mandatory_oasis_cases(gateway):
    certificate, key = gateway.identity("bob")
    environment = {
        "KMIP_ADDRESS": "{}:{}".format(*gateway.kmip),
        "KMIP_CA": str(gateway.ca),
        "KMIP_CERTIFICATE": str(certificate),
        "KMIP_KEY": str(key),
    }
    output = run("go", "test", "-count=1", "-v", cwd=Path(__file__).with_name("kmip_oasis"), env=environment, timeout=900).stdout
    assert output.count("--- PASS: TestMandatoryCases/") == 136, output
