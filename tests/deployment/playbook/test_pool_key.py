"""Which machines get the pool key, when the playbook replaces it, and which recovery key the hosts name."""

import base64
import hashlib
import itertools
import sys
import textwrap
import tomllib
from pathlib import Path

import pytest

ANSIBLE = Path(__file__).resolve().parents[3] / "packaging/ansible"
sys.path[:0] = [str(ANSIBLE / "filter_plugins"), str(ANSIBLE / "module_utils")]
from casemate_key_choices import plan, recipient
from casemate_pool import is_plain_host, restart_faults, resumption_fault, stale_hosts, watch_faults, with_pool_key

NAMES = ["a", "b", "c"]
EMPTY = {"pool_key": "", "named_pool_key": "", "is_pool_key_exposed": False, "recipient": "", "hosts": [], "listed_hosts": []}


def machine(name, key="key", **found):
    installed = {"pool_key": key, "named_pool_key": key, "recipient": "recovery" if key else "", "hosts": [name], "listed_hosts": NAMES}
    return EMPTY | installed | found


def site(key="key", **changed):
    return {it: machine(it, key) for it in NAMES} | changed


def test_a_new_pool_gets_a_key_before_its_hosts_start():
    decided = plan(NAMES, dict.fromkeys(NAMES, EMPTY), "")
    assert decided == {"source": "a", "is_new": True, "takers": NAMES, "is_named": True, "is_exposed": False, "recipient": ""}


def test_an_interrupted_installation_keeps_its_key():
    decided = plan(NAMES, {"a": EMPTY, "b": EMPTY | {"pool_key": "key", "named_pool_key": "key", "listed_hosts": NAMES}, "c": EMPTY}, "")
    assert (decided["source"], decided["is_new"], decided["takers"], decided["is_exposed"]) == ("b", False, ["a", "c"], False)


@pytest.mark.parametrize("changed", [{}, {"b": EMPTY}])
def test_a_pool_without_a_key_gets_none_before_its_migration(changed):
    decided = plan(NAMES, site("", **changed), "")
    assert (decided["source"], decided["takers"], decided["is_named"], decided["is_exposed"]) == ("", [], False, False)


def test_an_interrupted_migration_names_the_key_last():
    assert not plan(NAMES, {it: machine(it, named_pool_key="") for it in NAMES}, "")["is_named"]


def test_hosts_never_start_without_a_key_once_the_pool_has_had_one():
    decided = plan(NAMES, {it: machine(it, pool_key="") for it in NAMES}, "")
    assert decided["is_new"] and decided["takers"] == NAMES and decided["is_exposed"]


def test_a_complete_pool_needs_nothing():
    decided = plan(NAMES, site(), "")
    assert (decided["takers"], decided["is_named"], decided["is_exposed"]) == ([], True, False)


def test_an_added_machine_gets_the_key_and_the_recovery_keys_name():
    decided = plan(["d", *NAMES], site(d=EMPTY), "")
    assert (decided["source"], decided["takers"], decided["is_exposed"], decided["recipient"]) == ("a", ["d"], False, "recovery")


@pytest.mark.parametrize(
    ("holders", "surveys"),
    [
        pytest.param(NAMES, site(b=EMPTY), id="installed again"),
        pytest.param(["a", "c", "d"], {"a": machine("a"), "c": machine("c"), "d": EMPTY}, id="replaced by another"),
        pytest.param(NAMES, {"a": machine("a"), "c": machine("c")}, id="revoked"),
        pytest.param(["a", "c"], site(), id="without HSMs from now on"),
        pytest.param(NAMES, site(b=machine("b", pool_key="")), id="without its seal"),
        pytest.param(NAMES, site(b=machine("b", "former")), id="with another key"),
        pytest.param(NAMES, site(c=machine("c", is_pool_key_exposed=True)), id="recorded by an interrupted run"),
    ],
)
def test_the_key_is_replaced_after_a_machine_has_left_with_it(holders, surveys):
    decided = plan(holders, surveys, "")
    assert decided["is_exposed"] and surveys[decided["source"]]["pool_key"] == "key"


def test_an_older_disk_gets_the_key_of_its_peers():
    decided = plan(["a", "b"], {"a": machine("a", "former", recipient="retired"), "b": machine("b")}, "a")
    assert (decided["source"], decided["takers"], decided["recipient"]) == ("b", ["a"], "recovery")


def test_whatever_a_front_end_without_hsms_reports_it_neither_gets_nor_supplies_the_key():
    reports = [EMPTY, machine("front", "planted", recipient="planted"), machine("front", "")]
    for own, others in itertools.product(reports, [site(), site(""), site(a=EMPTY), dict.fromkeys(NAMES, EMPTY)]):
        decided = plan(NAMES, {"front": own, "second": own, "third": own, "fourth": own} | others, "")
        assert {decided["source"], *decided["takers"]} <= {"", *NAMES} and decided["recipient"] != "planted"


def pem(label, content):
    return "\n".join([f"-----BEGIN {label}-----", *textwrap.wrap(base64.b64encode(content).decode(), 64), f"-----END {label}-----\n"])


def fingerprint(name):
    return hashlib.sha256(name.encode()).hexdigest()


@pytest.fixture
def key_file(tmp_path):
    def write(name, rotations=0, share=1, line_end="\n"):
        content = b"\0\0\0\x18casemate/recovery-key/v1" + bytes.fromhex(fingerprint(name)) + bytes([1, share]) + bytes(100)
        trailer = f"Rotations of the credentials: {rotations}\n" if rotations else ""
        path = tmp_path / f"{name}-{share}.key"
        path.write_text((pem("CASEMATE RECOVERY KEY", content) + trailer).replace("\n", line_end))
        return str(path)

    return write


@pytest.mark.parametrize("line_end", ["\n", "\r\n", " ", "\n> "])
def test_the_hosts_name_the_operators_newest_key(key_file, line_end):
    files = [key_file("old", line_end=line_end), *(key_file("new", 1, share, line_end) for share in (1, 2))]
    assert recipient(fingerprint("new"), files, "", False) == fingerprint("new")


@pytest.mark.parametrize("claimed", ["a thief's", "old"])
def test_the_credentials_cannot_name_a_foreign_key_or_a_retired_one(key_file, claimed):
    files = [key_file("old"), key_file("new", 1)]
    assert recipient(fingerprint(claimed), files, "", False) == ""
    assert recipient(fingerprint(claimed), files, "", True) == fingerprint("new")
    assert recipient(fingerprint(claimed), [], "", True) == ""


def test_the_credentials_choose_between_keys_of_the_same_rotation(key_file):
    files = [key_file("first"), key_file("second")]
    assert [recipient(fingerprint(it), files, "", True) for it in ("first", "second", "third")] == [fingerprint("first"), fingerprint("second"), ""]


def test_a_key_that_was_made_elsewhere_is_named_by_its_public_half(key_file, tmp_path):
    public = tmp_path / "next.pub"
    public.write_text(pem("CASEMATE RECOVERY PUBLIC KEY", b"next"))
    assert [recipient(fingerprint(it), [key_file("old")], str(public), False) for it in ("next", "old")] == [fingerprint("next"), ""]


def test_a_change_of_the_key_leaves_cloud_toml_as_the_next_run_writes_it():
    template = '# Written by the playbook.\ndriver = "pool"\npool.hosts = [\n  { zone = "a" },\n]\ntrail.url = "s3://trail"\n\n'
    assert with_pool_key(template, "") == template
    assert with_pool_key(with_pool_key(template, "old"), "new") == with_pool_key(template, "new")
    assert tomllib.loads(with_pool_key(template, "new"))["pool"] == {"hosts": [{"zone": "a"}], "key_sha256": "new"}


HOST_CONFIG = """data_directory = "/data"
listen = "192.0.2.11:2223"
peer_listen = "192.0.2.11:2224"

[standby]

[provider]
listen = "192.0.2.11:2225"
ca = 'ca'
certificate = 'certificate'
key = 'key'
"""


def test_a_front_end_chooses_only_a_hosts_identity():
    lines = HOST_CONFIG.splitlines(keepends=True)
    added = ["".join([*lines[:at], it, *lines[at:]]) for at in range(len(lines) + 1) for it in ("sandbox = false\n", "[sealing]\n", "no TOML\n")]
    changed = [HOST_CONFIG.replace("/data", "/tmp"), HOST_CONFIG.replace(".11:2224", ".66:2224"), "", "provider = 1"]

    assert is_plain_host(HOST_CONFIG, "192.0.2.11", "/data")
    assert [it for it in added + changed if is_plain_host(it, "192.0.2.11", "/data")] == []


def host(address, **report):
    return {"address": address, "attested": False, "daemon": None, "pool_key": None, "state": "free", "version": "1"} | report


def test_free_hosts_get_a_key_before_the_members():
    hosts = [host("free"), host("member", daemon="hsm"), host("spare"), host("done", pool_key="new"), host("lost"), host("appliance", attested=True)]
    assert [(it["address"], it["has_daemon"]) for it in stale_hosts(hosts, "new", ["lost"])] == [("free", False), ("spare", False), ("member", True)]
    assert stale_hosts(hosts[:3], "", []) == []


def test_a_host_with_a_former_key_is_told_from_one_without_a_key():
    assert [it["has_key"] for it in stale_hosts([host("a"), host("b", pool_key="old")], "new", [])] == [False, True]


def state(unhealthy="", degraded=0, **hosts):
    voters = [{"address": it, "is_healthy": it not in unhealthy} for it in NAMES]
    listed = [host(it, **hosts.get(it, {})) for it in NAMES]
    return {"hosts": listed, "service_clusters": {"service-1": {"members": {"voters": voters}}}, "hsms": {"DEGRADED": degraded}}


@pytest.mark.parametrize("faulty", [state("b"), state(b={"version": None}), state(b={"state": "stopped"}), state(degraded=1)])
def test_a_member_restarts_only_while_nothing_but_the_lost_machine_is_down(faulty):
    assert restart_faults(state(), []) == restart_faults(faulty, ["b"]) == []
    assert len(restart_faults(faulty, [])) == 1


def test_a_lost_machine_excuses_no_other_member():
    assert restart_faults(state("bc"), ["b"]) and restart_faults(state("b", degraded=2), ["b"])
    assert restart_faults(state() | {"service_clusters": {"service-1": {"members": None}}}, ["b"])


def test_a_migration_needs_a_watch_that_has_run_and_found_nothing():
    def faults(watch, *ids):
        return watch_faults({"state": {"service_clusters": {"service-1": {"watch": watch}}}, "findings": [{"id": it, "summary": it} for it in ids]})

    assert faults({"time": 1}, "pool_key_unset") == []
    assert faults(None) and faults({"time": 1}, "service_cluster_changed") and faults({"time": 1}, "service_cluster_unchecked")


def test_a_free_host_has_resumed_before_the_front_ends_name_its_key():
    free = {"address": "a", "state": "unusable", "fault": None, "pool_key": "new"}
    assert resumption_fault(free, "new") == ""
    assert "has not loaded the pool key" in resumption_fault(free | {"pool_key": "old"}, "new")
    assert resumption_fault(free | {"fault": "no answer"}, "new") == "a is unusable after its restart or reload: no answer"
    assert "is stopped" in resumption_fault(free | {"state": "stopped"}, "new")
