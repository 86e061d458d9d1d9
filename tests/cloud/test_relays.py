"""docs/use/cloud/own-network.md and docs/operate/relays.md."""

import contextlib
import json
import re
import select
import shlex
import shutil
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from backup_store import directory_store, drill, restore, wait_until_shipped
from daemons import delete_hsms, generate_key, has_key
from disasters import dump_database, restore_database
from kms_keys import assert_decrypts, connect, create, create_store, encrypt
from measured import AttestedCluster, MeasuredHost, tables
from pool import Host
from processes import BIN, ROOT, run, wait_for
from tenant import ADMIN, Cluster, refused
from zones import Customer, Site, answers, handshake, isolate

PAGE = (ROOT / "docs/use/cloud/own-network.md").read_text()
HSMS = [f"10.1.{number}.10" for number in (1, 2, 3)]


def follow_page(customer):
    cluster = Cluster(customer.account, None)
    for directory in (customer.site.directory, cluster.directory):
        directory.chmod(0o755)
    shutil.copy(ROOT / "packaging/examples/nginx.conf", cluster.directory)
    shell, script = ["bash", "-eux", "-o", "pipefail", "-c"], ""
    for place, block in re.findall(r"```sh ?(\S*)\n(.*?)```", PAGE, re.DOTALL):
        assert place in ("on=tenant", "on=operator", "on=machine")
        script += shlex.join([*customer.member.exec, *shell, block]) + "\n" if place == "on=machine" else block
    env = {"LINK": customer.link, "CASEMATE_CLOUD_CONFIG": str(customer.site.front_end.config), "CASEMATE_CONFIG": str(cluster.config)}
    (cluster.directory / "casemate.so").symlink_to(BIN / "libcasemate_openssl.so")
    env |= dict.fromkeys(("OPENSSL_MODULES", "OPENSSL_ENGINES"), str(cluster.directory))
    output = run(*shell, script, cwd=cluster.directory, env=customer.account.environment | env, timeout=600).stdout
    assert "hello from the HSM" in output and output.count(" answers\n") == 3, output
    cluster.id, cluster.wrapper = customer.account.hsm.describe_clusters()["Clusters"][0]["ClusterId"], customer.member.exec
    return cluster


@contextlib.contextmanager
def repeating(*checks):
    """Yields a function that waits until each check has passed twenty more times."""
    done, counts = threading.Event(), dict.fromkeys(checks, 0)

    def repeat(check):
        while not done.wait(0.05):
            check()
            counts[check] += 1

    def more():
        before = dict(counts)
        wait_for(lambda: any(it.done() for it in running) or all(counts[it] >= before[it] + 20 for it in checks))

    with ThreadPoolExecutor(len(checks)) as threads:
        running = [threads.submit(repeat, check) for check in checks]
        try:
            yield more
        finally:
            done.set()
    for thread in running:
        thread.result()
    print("checks:", list(counts.values()))


def handshakes(customer, cluster):
    def check():
        with customer.member.connect("127.0.0.1", 8443) as connection:
            connection.settimeout(30)
            ssl.create_default_context(cafile=cluster.directory / "www.crt").wrap_socket(connection, server_hostname="localhost").close()

    return check


def refusals(customer):
    """A lost zone would only add its timeout."""

    def check():
        with contextlib.suppress(TimeoutError):
            assert not any(customer.stranger.reaches(it) for it in HSMS[1:])

    return check


def login_sources(cluster):
    """Login delays count by the source that the login log shows."""
    cluster.casemate("audit", "export", "--logins", "logins.jsonl", env=ADMIN)
    entries = map(json.loads, (cluster.directory / "logins.jsonl").read_text().splitlines())
    return {it["source"] for it in entries if it.get("operation") == "accept-password"}


def assert_a_missing_gateway_is_noticed(site, customer, cluster):
    bind = ["pool", "bind", cluster.describe()["SubnetMapping"]["us-east-1b"], "--link", customer.link]
    assert "warning: without --gateway" in site.command(*bind).stderr
    check = re.findall(r"```sh on=machine\n(.*?)```", PAGE, re.DOTALL)[-1]
    wait_for(lambda: not customer.member.reaches(HSMS[1]))
    assert re.findall(r"(\S+) is UNREACHABLE", run(*customer.member.exec, "sh", "-c", check).stdout) == [HSMS[1]]
    assert "--gateway" not in site.command(*bind, "--gateway", "10.1.2.1").stderr
    wait_for(lambda: customer.member.reaches(HSMS[1]))


def datagrams_that_arrive(zone, customer):
    """A machine without an address sends from 0.0.0.0, as a DHCP client does. Linux exempts that from `rp_filter`."""
    machine = customer.machine("10.1.1.99")
    machine.ip("address flush dev own")
    sender, listener = (it.within(lambda: socket.socket(type=socket.SOCK_DGRAM)) for it in (machine, zone))
    with sender, listener:
        listener.bind(("", 6767))
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"own")
        for destination in "255.255.255.255", "224.0.0.1":
            sender.sendto(destination.encode(), (destination, 6767))
        return [listener.recv(99) for _ in range(2) if select.select([listener], [], [], 1)[0]]


def assert_isolated(site, customer):
    member, zone = customer.member, site.zones["a"]
    assert not any(member.connect(HSMS[0], port) for port in (2224, 2225, 2226))
    assert not any(customer.stranger.reaches(it) for it in HSMS)
    # The provider's network has no way around the relay, except to KMS's cluster from a front end.
    assert not any(site.hypervisor.reaches(it.address) for it in site.hosts)
    # Linux would answer on the link for any address of the relay's machine.
    (link,) = json.loads(run(*zone.exec, "ip", "-json", "address", "show", customer.link).stdout)
    assert link["addr_info"] == []
    zone.ip(f"route add {member.address} dev eth0")
    for route in ("dev own", f"via {HSMS[0]}"):
        member.ip(f"route replace 10.0.0.0/24 {route}", f"neighbour replace {zone.hosts[0].address} lladdr {link['address']} dev own")
        assert not member.connect(zone.hosts[0].address, 2225) and not member.connect(zone.address, 2226)
        assert not run(*zone.exec, "ss", "-Hatn", "dst", member.address).stdout
    zone.ip(f"route delete {member.address}")


def two_customers_follow_the_page_and_lose_a_zone():
    # While one customer's third HSM joins, that cluster's witness still has a host in zone c.
    with Site([Host(zone) for zone in "aaabbbcccc"], hsms={"service_hsms": 3}) as site:
        wait_for(lambda: [it["state"] for it in site.report().values()].count("running") == 3, site.report)
        customers = [Customer(site).add_router() for _ in range(2)]
        with ThreadPoolExecutor() as threads:
            clusters = list(threads.map(follow_page, customers))
        for customer, cluster in zip(customers, clusters, strict=True):
            assert [(it["EniIp"], it["EniId"][:4]) for it in cluster.describe()["Hsms"]] == [(it, "eni-") for it in HSMS]
            assert login_sources(cluster) == {"10.1.1.20"}
            assert_isolated(site, customer)
        assert_a_missing_gateway_is_noticed(site, customers[0], clusters[0])
        # The same addresses lead to another cluster.
        clusters[0].wrapper = customers[1].member.exec
        assert "certificate" in clusters[0].casemate("cluster", "status", env=ADMIN, check=False).stderr
        assert "relay" not in site.findings() and "link" not in site.findings()
        with repeating(*map(handshakes, customers, clusters), *map(refusals, customers)) as more:
            more()
            site.zones["a"].lose()
            more()
            site.wait_for_finding("The relay of zone a has a fault, or is unreachable.")
            assert site.front_end.metrics()['pool_network_faults{part="relay"}'] == 1
            site.front_end.kill()
            site.zones["b"].relay.process.kill()
            more()
            wait_for(lambda: all(it.member.reaches(HSMS[1]) for it in customers))
            site.zones["c"].kill_relay()
            more()


def host_of(site, hsm):
    return site.host(next(address for address, it in site.report().items() if (it["daemon"] or "").startswith(hsm["HsmId"])))


def a_relay_keeps_customers_apart_and_reports_its_links():
    with Site([Host(zone) for zone in "abb"]) as site:
        zone, (first, second) = site.zones["b"], (Customer(site).bind_subnets() for _ in range(2))
        assert "a link serves only one" in site.command("pool", "bind", second.account.subnets[0], "--link", first.link, check=False).stderr
        assert site.command("pool", "subnets").stdout.count(first.link) == 3
        site.renew_relay(zone, "connections_per_interface = 8\n")
        clusters = [it.use(it.account.create_cluster()) for it in (first, second)]
        with refused("CloudHsmInvalidRequestException", "not a free address in 10.1.2.0/24"):
            clusters[0].create_hsm("b", IpAddress=zone.hosts[0].address)
        (address,) = {it.create_hsm("b")["EniIp"] for it in clusters}
        wait_for(lambda: first.member.reaches(address) and second.member.reaches(address))
        assert "still has the HSM" in site.command("pool", "unbind", first.account.subnets[1], check=False).stderr

        assert datagrams_that_arrive(zone, first) == []
        # Control: on a link that is not bound, both arrive.
        trunk = Customer(site)
        assert len(datagrams_that_arrive(zone, trunk)) == 2
        zone.ip(f"link add link {trunk.link} name upper type macvlan")
        trunk.bind_subnets()
        site.wait_for_finding("it carries the device upper")
        zone.ip("link delete upper")

        held = [first.member.connect(address) for _ in range(20)]
        assert second.member.reaches(address)
        assert 1 <= sum(map(answers, held)) <= 8

        # A client behind the customer's router.
        router = first.machine("10.1.2.1")
        router.ip("address add 192.0.2.7/32 dev lo")
        run(*router.exec, "sysctl", "net.ipv4.conf.own.arp_ignore=1", "net.ipv4.conf.own.arp_announce=2")
        clusters[0].admit("192.0.2.0/24")
        assert not router.connect(address, source="192.0.2.7")
        site.command("pool", "bind", first.account.subnets[1], "--link", first.link, "--gateway", router.address)
        wait_for(lambda: router.reaches(address, source="192.0.2.7"))
        site.command("pool", "bind", first.account.subnets[1], "--link", first.link)

        faults = {"link set {} down": "it is down", "address add 10.1.9.9/32 dev {}": "it has the address", "link delete {}": "it does not exist"}
        for command, cause in faults.items():
            zone.ip(command.format(first.link))
            site.wait_for_finding(f"The link {first.link} in zone b has a fault. {cause}")
        assert second.member.reaches(address)
        first.create_link(zone)
        site.wait_for_finding("The link", present=False)
        wait_for(lambda: first.member.reaches(address))

        # The relay hears of no change, while the host goes to a customer who admits the same address.
        host = host_of(site, clusters[0].describe()["Hsms"][0])
        run(*zone.exec, "nft", "table inet test { chain input { type filter hook input priority 0; tcp dport 2226 reject with tcp reset; }; }")
        delete_hsms(clusters[0])
        site.wait_for_state(host, "free")
        other = second.account.ec2.create_vpc(CidrBlock="10.1.0.0/16")["Vpc"]["VpcId"]
        subnet = second.account.ec2.create_subnet(VpcId=other, AvailabilityZone="us-east-1b", CidrBlock="10.1.2.0/24")["Subnet"]["SubnetId"]
        site.command("pool", "bind", subnet, "--link", "other")
        heir = second.use(second.account.create_cluster(SubnetIds=[subnet]))
        assert heir.create_hsm("b")["EniIp"] == address
        heir.csr()

        def is_refused_by_name():
            assert not first.member.reaches(address)
            return "the relay asks for another HSM" in (host.directory / "log").read_text()

        wait_for(is_refused_by_name)
        site.wait_for_finding("The relay of zone b has a fault, or is unreachable.")
        run(*zone.exec, "nft", "delete table inet test")
        site.wait_for_finding("The link other in zone b")
        assert not first.member.connect(address)

        # Its certificate is no front end's.
        (zone.directory / "own.pem").write_text((zone.directory / "relay.toml").read_text().partition("certificate = ")[2])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(zone.directory / "own.pem")
        for target in ((host.address, 2225), (site.zones["a"].address, 2226)):
            with pytest.raises(ssl.SSLError, match="(?i)certificate"), context.wrap_socket(zone.connect(*target)) as connection:
                connection.recv(1)
        with pytest.raises(ssl.SSLError, match="(?i)certificate"), handshake(zone.connect(zone.address, 2226)) as connection:
            connection.recv(1)


def rotate(site):
    assert "pool fingerprint" in site.command("rotate", "credentials", check=False, cwd=site.directory).stdout
    site.name_recovery_key(site.directory / "recovery-2.key")
    done, named = site.command("rotate", "credentials", "--resume", check=False, cwd=site.directory), []
    while done.returncode != 0:
        wanted = re.findall(r"pool (host|relay)-config ([\d.]+)", done.stdout)
        assert wanted and not set(wanted) & set(named), done.stdout + done.stderr
        named += wanted
        for zone in site.zones.values():
            if ("relay", zone.address) in wanted:
                site.renew_relay(zone)
            for host in (it for it in zone.hosts if ("host", it.address) in wanted):
                host.kill()
                site.configure(host)
                host.start()
        wait_for(lambda: all(it["state"] in ("free", "running") for it in site.report().values()), site.report)
        wait_for(site.front_end.is_healthy)
        done = site.command("rotate", "credentials", "--resume", check=False, cwd=site.directory)
    assert [kind for kind, _ in named].count("relay") == 3


def interfaces_and_key_stores_outlast_hosts_a_rollback_a_rotation_and_a_restore():
    with directory_store() as backup, Site([Host(zone) for zone in "aaabbc"], backup=backup, hsms={"grace_seconds": 15}) as site:
        customer = Customer(site)
        wait_until_shipped(site)
        dump = dump_database(site)
        cluster = customer.use(customer.bind_subnets().account.create_cluster()).bring_up("ab")
        kms, store, hsms = customer.account.kms, create_store(cluster), cluster.describe()["Hsms"]
        generate_key(cluster, "kept")
        # A packet from the front end to the customer's addresses would be counted.
        run("ip", "route", "add", "10.1.0.0/16", "dev", "switch")
        run("nft", "table inet test { chain output { type filter hook output priority 0; ip daddr 10.1.0.0/16 counter drop; }; }")
        assert connect(kms, store) == "CONNECTED"
        blob = encrypt(kms, create(kms, Origin="AWS_CLOUDHSM", CustomKeyStoreId=store))

        def assert_works():
            assert [(it["EniId"], it["EniIp"]) for it in cluster.wait("ACTIVE", 2)["Hsms"]] == [(it["EniId"], it["EniIp"]) for it in hsms]
            wait_for(lambda: all(map(customer.member.reaches, cluster.addresses())), site.findings)
            assert has_key(cluster, "kept") and not any(map(customer.stranger.reaches, cluster.addresses()))
            assert_decrypts(kms, blob)
            site.wait_for_finding("relay", present=False)

        drained, lost = (host_of(site, it) for it in hsms)
        site.command("pool", "drain", drained.address)
        assert_works()
        lost.kill()
        site.wait_for_state(next(it for it in site.zones["b"].hosts if it is not lost), "running")
        assert_works()
        lost.start()
        site.wait_for_state(lost, "free")
        site.command("pool", "undrain", drained.address)

        wait_until_shipped(site, cluster)
        drill(site)
        restore_database(site, dump)
        assert "The merge is complete" in restore(site, "merge", check=False).stdout
        site.front_end.start()
        assert_works()
        rotate(site)
        assert_works()

        wait_until_shipped(site, cluster)
        site.front_end.kill()
        for host in site.hosts:
            host.kill()
            host.wipe()
            host.start()
        for file in site.directory.glob("metadata.sqlite*"):
            file.unlink()
        assert "moved" not in restore(site, key=site.directory / "recovery-2.key").stdout
        site.front_end.start()
        assert_works()
        assert "counter packets 0 " in run("nft", "list ruleset").stdout


def an_attested_cluster_keeps_its_filter_without_front_ends():
    host = MeasuredHost("b")
    with Site([Host("a"), host]) as site:
        customer = Customer(site).bind_subnets()
        cluster = customer.use(AttestedCluster(customer.account))
        cluster.sign_list(tables([host], [1]))
        cluster.submit(cluster.list)
        (address,) = cluster.bring_up("b").addresses()
        generate_key(cluster, "kept")

        # An empty HSM serves its port with other code, until the customer unlocks the backup.
        delete_hsms(cluster)
        site.wait_for_state(host, "free")
        cluster.create_hsm("b", IpAddress=address)
        wait_for(lambda: "unlock-backup" in json.dumps(cluster.describe(), default=str) and customer.member.reaches(address), cluster.describe)
        assert not customer.stranger.reaches(address) and not site.hypervisor.reaches(host.address)
        cluster.casemate("cluster", "unlock-backup", "--address", f"{address}:2223", "--key", cluster.recovery_key, "--accept-list", cluster.list)
        cluster.wait("ACTIVE", 1)

        site.front_end.kill()
        host.kill()
        host.start()
        wait_for(lambda: customer.member.reaches(address))
        assert has_key(cluster, "kept") and not customer.stranger.reaches(address) and not site.hypervisor.reaches(host.address)


@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [
        two_customers_follow_the_page_and_lose_a_zone,
        a_relay_keeps_customers_apart_and_reports_its_links,
        interfaces_and_key_stores_outlast_hosts_a_rollback_a_rotation_and_a_restore,
        an_attested_cluster_keeps_its_filter_without_front_ends,
    ],
)
def test_in_namespaces(scenario):
    isolate(scenario)
