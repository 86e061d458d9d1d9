from pathlib import Path

import pytest
from tools import KEYS, OPENSSLS, PIN, casemate, generate


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("message").write_text("a message")


@pytest.fixture(params=OPENSSLS, ids=str)
def openssl(request):
    return request.param


@pytest.fixture(scope="session")
def keys(tmp_path_factory):
    """The directory of KIND.key and KIND.pub, for each kind of key."""
    directory = tmp_path_factory.mktemp("keys")
    for kind in KEYS:
        generate(kind, kind, directory)
    return directory


@pytest.fixture(params=["wrong PIN", "deleted key", "no configuration"])
def load_fault(request, tmp_path):
    """Writes `crt`. Returns its key's file, the variables with which that file cannot be loaded, and a part of the cause."""
    generate("p256", "unusable", tmp_path)
    OPENSSLS[0]("req -new -x509 -subj /CN=localhost -key unusable.key -out crt")
    for half in ("private", "public"):
        casemate(f"key delete --filter attr.label=unusable attr.class={half}-key")
    variables, cause = {
        "wrong PIN": ({"CLOUDHSM_PIN": "nobody:a-wrong-password"}, "nobody cannot log in"),
        "deleted key": ({}, "has no such key"),
        "no configuration": ({"CASEMATE_CONFIG": "missing.toml"}, "missing.toml"),
    }[request.param]
    return tmp_path / "unusable.key", {"CLOUDHSM_PIN": PIN} | variables, cause
