"""Which files a machine can put among the operator's secrets."""

import base64
import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

PLUGIN = Path(__file__).resolve().parents[3] / "packaging/ansible/action_plugins/casemate_collect_keys.py"


class RefusedError(Exception):
    pass


@pytest.fixture
def collect(tmp_path, monkeypatch):
    """Runs the action against a machine that offers one file. The tests' Python has no Ansible."""
    monkeypatch.setitem(sys.modules, "ansible.errors", SimpleNamespace(AnsibleActionFail=RefusedError))
    monkeypatch.setitem(sys.modules, "ansible.plugins.action", SimpleNamespace(ActionBase=object))
    action = runpy.run_path(str(PLUGIN))["ActionModule"]()
    action._task = SimpleNamespace(args={"source": "/lent", "destination": str(tmp_path)})

    def run(name):
        action._execute_module = lambda *_, **__: {"files": [{"path": f"/lent/{name}"}], "content": base64.b64encode(b"content")}
        action.run()

    return run


@pytest.mark.parametrize("name", ["recovery.key", "recovery-0a1b2c3d.signer", "../recovery-2.key"])
def test_a_key_arrives_in_the_directory(collect, tmp_path, name):
    collect(name)
    assert (tmp_path / Path(name).name).read_bytes() == b"content"


@pytest.mark.parametrize("name", ["ca-next.pem", "ca-former.crt", "appliance-192.0.2.41.toml", "recovery.key/ca.pem"])
def test_no_other_file_arrives(collect, tmp_path, name):
    with pytest.raises(RefusedError):
        collect(name)
    assert not list(tmp_path.iterdir())
