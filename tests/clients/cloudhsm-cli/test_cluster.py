"""Mutual TLS, and replication between clones."""

import re

from hsm import ADMIN, ALICE, Cli, openssl, read, run, wait_for


def test_mutual_tls(start_hsm, tmp_path):
    hsm = start_hsm()
    new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    openssl(f"{new} -subj /CN=clients -keyout ca.key -out ca.crt")
    openssl(f"{new} -subj /CN=client -keyout client.key -out client.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false")
    anchor = {"certificate-reference": "0x01", "certificate": read("ca.crt").decode(), "cluster-coverage": "full"}
    assert hsm.admin("cluster mtls register-trust-anchor --path ca.crt") == {"trust_anchor": anchor}
    assert hsm.cli()("cluster mtls list-trust-anchors") == {"trust_anchors": [anchor]}

    identity = "--client-cert-hsm-tls-file client.crt --client-key-hsm-tls-file client.key"
    admin, alice = Cli(tmp_path / "admin/casemate.toml", ADMIN), Cli(tmp_path / "alice/casemate.toml", ALICE)
    run(f"configure-cli -a {hsm.host} --hsm-ca-cert {hsm.ca}", env=admin.env)
    run(f"configure-cli {identity}", env=admin.env)
    assert admin("cluster mtls set-enforcement --level cluster") == {"message": "Mtls enforcement level set to Cluster successfully"}
    assert "client certificate" in hsm.alice.error("key list")
    run(f"configure-pkcs11 -a {hsm.host} --hsm-ca-cert {hsm.ca} {identity}", env=alice.env)
    assert alice("cluster mtls get-enforcement") == {"mtls-enforcement-level": "cluster"}
    admin("cluster mtls set-enforcement --level none")
    removed = hsm.admin("cluster mtls deregister-trust-anchor --certificate-reference 1")
    assert removed == {"message": "Trust anchor with reference 0x01 deregistered successfully"}


def test_users_and_keys_are_replicated_to_a_clone(hsm, start_hsm, tmp_path):
    clone = start_hsm("restore = true\n")
    hsm.admin("cluster backup-key generate --output recovery")
    hsm.admin(f"cluster name-recipients recovery.pub {hsm.customer}")
    hsm.admin("cluster backup --output backup")
    module = wait_for(lambda: re.search(r"module=(\S+)\n", clone.log.read_text()), clone.log.read_text)[1]
    hsm.cli()(f"cluster restore backup --key recovery.key --address {clone.host}:2223 --module {module} --force")
    config = tmp_path / "casemate.toml"
    for name, cluster in [("cluster-source", hsm), ("cluster-clone", clone)]:
        run(f"configure-cli add-cluster --cluster-id {name} -a {cluster.host} --hsm-ca-cert {hsm.ca}", env=Cli(config).env)
    clusters = "--source-cluster-id cluster-source --destination-cluster-id cluster-clone"

    hsm.admin("user create --username carol --role crypto-user --password carolpassword")
    admin = Cli(config, ADMIN, DESTINATION_CLOUDHSM_ROLE=ADMIN[0], DESTINATION_CLOUDHSM_PIN=ADMIN[1])
    user = admin(f"user replicate --username carol --role crypto-user {clusters}")
    assert (user["user"]["username"], user["message"]) == ("carol", "Successfully replicated user")

    original = hsm.cli(("crypto-user", "carol:carolpassword")).aes("late", "--attributes extractable=false")
    login = "login --username carol --role crypto-user --password carolpassword --cluster-id"
    replicate = f"key replicate --filter attr.label=late {clusters}"
    code, answers = Cli(config).script(f"{login} cluster-source\n{login} cluster-clone\n{replicate}\nkey list --cluster-id cluster-clone")
    assert code == 0, answers
    copy, listing = (answer["data"] for answer in answers[2:])
    assert (copy["key"]["attributes"], copy["message"]) == (original["attributes"], "Successfully replicated key")
    assert listing["total_key_count"] == 1
