"""KMIP objects that earlier releases wrote open whole."""

import pytest
from gateways import Gateway
from kmip.core.enums import KeyWrapType, State
from kmip_wire import Kmip, Kmip2, Refused, attribute, named, uid
from released_objects import FIXTURES, GCM, ReleasedCluster, plain
from test_kmip_model import key_value

*OLDER, NEWEST = sorted(FIXTURES.glob("*.tar.gz"), key=lambda it: [int(part) for part in it.name.split(".")[:3]])


def for_each_release(*without):
    """The tests of all releases but the newest are slow."""
    older = [pytest.param(it, marks=pytest.mark.slow) for it in OLDER if it.name not in without]
    return pytest.mark.parametrize("fixture", [*older, NEWEST], ids=lambda path: path.name)


@pytest.mark.parametrize(("client", "minor"), [(Kmip, 4), pytest.param(Kmip2, 0, marks=pytest.mark.slow), (Kmip2, 1)], ids=["1.4", "2.0", "2.1"])
@for_each_release()
def test_the_objects_of_a_release_are_found_used_and_changed(fixture, client, minor):
    with ReleasedCluster(fixture) as cluster:
        cluster.start()
        with Gateway(cluster) as gateway, client(gateway.kmip_socket("alice"), minor) as alice, client(gateway.kmip_socket("bob"), minor) as bob:
            written = cluster.manifest
            ids = {name: it["id"] for name, it in written["objects"].items()}
            for name, it in written["objects"].items():
                assert alice.get(it["id"]).hex() == it["material"], name
                found = plain(alice.attributes(it["id"]))
                assert [pair for pair in it["attributes"] if pair not in found] == [], name
            assert sorted(alice.locate()) == sorted([*ids.values(), written["not_extractable"]])
            assert alice.locate(named("active")) == alice.locate(attribute("Object Group", "databases")) == [ids["active"]]
            assert bob.locate(named("active")) == [written["bobs"]]

            encrypted = [(tag, bytes.fromhex(value)) for tag, value in written["encrypted"]]
            assert alice.call("DECRYPT", uid(written["not_extractable"]), GCM, *encrypted).one("DATA") == b"text"
            with pytest.raises(Refused, match="NOT_EXTRACTABLE"):
                alice.get(written["not_extractable"])
            with pytest.raises(Refused, match="OBJECT_NOT_FOUND" if alice.major == 2 else "ITEM_NOT_FOUND"):
                alice.get(written["destroyed"])
            with pytest.raises(Refused, match="already has this Name"):
                alice.create(named("secret"))

            alice.call("ACTIVATE", uid(ids["pre-active"]))
            assert alice.attributes(ids["pre-active"]).one("State") == State.ACTIVE.value
            alice.call("DESTROY", uid(ids["secret"]))
            assert alice.locate(named("secret")) == []
            replacement = alice.call("REKEY", uid(ids["active"])).one("UNIQUE_IDENTIFIER")
            assert alice.locate(named("active")) == [replacement] and alice.attributes(replacement).one("x-Vendor") == "example"
            assert alice.get(ids["active"]).hex() == written["objects"]["active"]["material"]


@for_each_release("0.4.0.tar.gz")
def test_certificates_templates_large_secrets_and_linked_keys_of_a_release_are_whole(fixture):
    with ReleasedCluster(fixture) as cluster:
        cluster.start()
        with Gateway(cluster) as gateway, Kmip(gateway.kmip_socket("bob")) as bob:
            written = cluster.manifest["further_kinds"]
            ids = {name: it["id"] for name, it in written.items()}
            for name, it in written.items():
                assert plain(bob.call("GET", uid(it["id"]))) == it["reply"], name
                found = plain(bob.attributes(it["id"]))
                assert [pair for pair in it["attributes"] if pair not in found] == [], name
            assert sorted(bob.locate()) == sorted([*ids.values(), cluster.manifest["bobs"]])
            assert bob.locate(named("re-keyed")) == [ids["replacement"]]
            assert key_value(bob, ids["wrapped"], ("KEY_WRAP_TYPE", KeyWrapType.NOT_WRAPPED)).one("KEY_MATERIAL") == bob.get(ids["base"])
            from_template = bob.create(("NAME", named("template")[1][1][1]))
            assert bob.attributes(from_template).one("Contact Information") == "from the template"
