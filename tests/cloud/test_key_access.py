"""docs/use/cloud/console.md: the Access tab lists everybody who can use or administer a key."""

import collections
import csv
import html
import io
import json
import random
import re
from urllib.parse import urlencode

import pytest
from browser import Browser
from kms_keys import create
from signers import error_of
from tenant import policy
from visitor import BASE, visit

EVERYTHING = {"Action": "*", "Resource": "*"}
USERS, ROLES = ["ana", "ben", "cai", "dee"], ["app", "job"]
ACTIONS = ["kms:Encrypt", "kms:GenerateDataKey", "kms:Gen*", "kms:En*", "kms:EnableKey", "kms:ENCRYPT"]
# Each action with the forms of its request that a condition or a constraint tells apart.
CONTEXTS = [{}, {"EncryptionContext": {"team": "web"}}]
REQUESTS = {
    "Encrypt": [("encrypt", {"Plaintext": b"x"} | it) for it in CONTEXTS],
    "GenerateDataKey": [("generate_data_key", {"KeySpec": "AES_256"} | it) for it in CONTEXTS],
    "EnableKey": [("enable_key", {})],
}

# The kinds of rows that a caller's success does not prove, by the kind of the caller's own row.
# A federated user's name is proven only by a session whose issuer adds no access.
UNPROVEN = {"Foreign": ["Account", "Public"], "Federated": ["User", "Root", "Session"]}


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def listed(visitor, arn, **query):
    """For each row's kind and name, the badge of each action, and the row's text under `None`."""
    page = visitor.get(f"keys/{arn.split('/')[1]}/access", **query)
    assert page.status == 200 and '<table class="audience"' in page.body, " ".join(page.text.split())
    rows = {}
    for kind, name, row in re.findall(r'<tr data-kind="(\w+)" data-name="(.*?)">(.*?)</tr>', page.body, re.DOTALL):
        badges = re.findall(r'title="(.*?)">(Allowed|Conditional)<', row)
        rows[kind, html.unescape(name)] = {action: badge for actions, badge in badges for action in actions.split(", ")} | {None: html.unescape(row)}
    return rows, page


def downloaded(visitor, arn, **query):
    page = visitor.fetch("GET", f"keys/{arn.split('/')[1]}/access/csv?{urlencode(query)}")
    assert page.status == 200 and page.headers["content-type"].startswith("text/csv"), page.body
    return list(csv.DictReader(io.StringIO(page.body.removeprefix("\ufeff"))))


class World:
    """An account with users, roles and sessions, and two other accounts. `callers` has the rows that may stand for each."""

    def __init__(self, root, seed):
        self.root, self.random, iam = root, random.Random(seed), root.iam
        self.partner, unrelated = root.cloud.create_account(), root.cloud.create_account()
        self.auditor = root.create_user("auditor", EVERYTHING)
        self.prefix, self.sessions = f"arn:aws:iam::{root.id}", f"arn:aws:sts::{root.id}"
        self.callers = [(root, [("Root", f"{self.prefix}:root")])]
        self.managed = iam.create_policy(PolicyName="shared", PolicyDocument=policy(EVERYTHING))["Policy"]["Arn"]
        iam.create_group(GroupName="team")

        for name in USERS:
            user, arn = root.create_user(name), f"{self.prefix}:user/{name}"
            self.callers.append((user, [("User", arn)]))
        iam.tag_user(UserName="ana", Tags=[{"Key": "team", "Value": "web"}])
        iam.add_user_to_group(UserName="ben", GroupName="team")
        iam.attach_user_policy(UserName="cai", PolicyArn=self.managed)
        iam.put_user_permissions_boundary(UserName="dee", PermissionsBoundary=self.managed)
        iam.attach_group_policy(GroupName="team", PolicyArn="arn:aws:iam::aws:policy/SecurityAudit")
        self.add_federated_users()
        self.add_sessions()

        for account in self.partner, unrelated:
            rows = [("Account", account.id), ("Public", "any other account")]
            guest = ("Foreign", f"arn:aws:iam::{account.id}:user/guest")
            self.callers += [(account, rows), (account.create_user("guest", EVERYTHING), [guest, *rows])]

        self.partner.iam.create_user(UserName="staff", Path="/prod/")
        self.partner.iam.put_user_policy(UserName="staff", PolicyName="all", PolicyDocument=policy(EVERYTHING))
        staff = self.partner.using(self.partner.iam.create_access_key(UserName="staff")["AccessKey"])
        self.callers.append((staff, [("Account", self.partner.id), ("Public", "any other account")]))

    def add_federated_users(self):
        federates = {"Action": "sts:*", "Resource": "*"}
        self.root.iam.put_user_policy(UserName="ana", PolicyName="federate", PolicyDocument=policy(federates))
        broker = self.root.create_user("broker", federates)
        self.callers.append((broker, [("User", f"{self.prefix}:user/broker")]))

        for issuer, (own, *_) in self.callers[0], self.callers[1], self.callers[-1]:
            for name in "visitor", "other":
                credentials = issuer.sts.get_federation_token(Name=name, Policy=policy(EVERYTHING))["Credentials"]
                rows = [("Federated", own[1]), own, ("Session", f"{self.sessions}:federated-user/{name}")]
                self.callers.append((issuer.using(credentials), rows))

    def add_sessions(self):
        for name, actions, tags in [("app", "sts:AssumeRole", []), ("job", "sts:*", [{"Key": "team", "Value": "web"}])]:
            trust = policy({"Principal": {"AWS": self.root.id}, "Action": actions})
            arn = self.root.iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
            for session, options in [("build", {"Tags": tags} if tags else {}), ("other", {})]:
                credentials = self.auditor.sts.assume_role(RoleArn=arn, RoleSessionName=session, **options)["Credentials"]
                self.callers.append((self.root.using(credentials), [("Session", f"{self.sessions}:assumed-role/{name}/{session}"), ("Role", arn)]))

    def principal(self):
        named = [f"{self.prefix}:user/{it}" for it in USERS] + [f"{self.prefix}:role/{it}" for it in ROLES]
        sessions = [f"{self.sessions}:assumed-role/job/build", f"{self.sessions}:federated-user/visitor"]
        others = [f"arn:aws:iam::{self.partner.id}:{it}" for it in ("root", "user/guest")]
        return self.random.choice([*named, *sessions, *others, f"{self.prefix}:root"])

    def statement(self):
        conditions = [
            {"StringEquals": {"kms:EncryptionContext:team": "web"}},
            {"Null": {"kms:EncryptionContextKeys": "true"}},
            {"IpAddress": {"aws:SourceIp": self.random.choice(["127.0.0.0/8", "192.0.2.0/24"])}},
            {"StringEquals": {"aws:PrincipalTag/team": "web"}},
            {"StringEquals": {"aws:ResourceTag/team": "${aws:PrincipalTag/team}"}},
            {"StringEquals": {"aws:ResourceTag/partner": "${aws:PrincipalAccount}"}},
            {"StringNotEquals": {"aws:username": self.random.choice(USERS)}},
            {"StringLike": {"aws:userid": "*:build"}},
            {"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/prod/*"}},
            {self.random.choice(["ArnEquals", "ArnNotEquals"]): {"aws:PrincipalArn": self.principal()}},
            {self.random.choice(["StringEquals", "StringNotEquals"]): {"kms:CallerAccount": self.random.choice([self.root.id, self.partner.id])}},
            {"StringEquals": {"kms:KeySpec": self.random.choice(["SYMMETRIC_DEFAULT", "RSA_2048"])}},
            {"StringEqualsIfExists": {"kms:ViaService": "s3.us-east-1.amazonaws.com"}},
        ]
        statement = {"Effect": self.random.choice(["Allow"] * 3 + ["Deny"]), "Action": self.random.sample(ACTIONS, 2), "Resource": "*"}
        return statement | ({"Condition": self.random.choice(conditions)} if self.random.random() < 0.5 else {})

    def identity_policy(self, key):
        resources = [{"Resource": it} for it in ("*", key, key[:-4] + "????", key[:-4])]
        return policy(*(self.statement() | self.random.choice(resources) for _ in range(self.random.randint(1, 2))))

    def key_statement(self):
        statement = self.statement()
        if statement["Effect"] == "Deny" and self.random.random() < 0.25:
            return statement | {"NotPrincipal": {"AWS": self.principal()}}
        return statement | {"Principal": {"AWS": self.random.choice(["*", self.principal(), self.principal()])}}

    def create_key(self):
        """A key with a random policy and grants, and new policies for every identity."""
        iam, kms = self.root.iam, self.auditor.kms
        statements = [self.key_statement() for _ in range(3)]
        statements += [EVERYTHING | {"Principal": {"AWS": self.root.id}}] * self.random.randint(0, 1)
        document = policy(EVERYTHING | {"Principal": {"AWS": f"{self.prefix}:user/auditor"}}, *statements)
        key = create(kms, Policy=document, Tags=[{"TagKey": "team", "TagValue": "web"}, {"TagKey": "partner", "TagValue": self.partner.id}])
        for _ in range(self.random.randint(0, 2)):
            constraints = self.random.choice([{}, {"Constraints": {"EncryptionContextSubset": {"team": "web"}}}])
            kms.create_grant(KeyId=key, GranteePrincipal=self.principal(), Operations=[self.random.choice(["Encrypt", "GenerateDataKey"])], **constraints)

        for kind, names in [("User", USERS), ("Role", ROLES), ("Group", ["team"])]:
            for name in names:
                getattr(iam, f"put_{kind.lower()}_policy")(**{f"{kind}Name": name}, PolicyName="random", PolicyDocument=self.identity_policy(key))
        version = iam.create_policy_version(PolicyArn=self.managed, PolicyDocument=self.identity_policy(key), SetAsDefault=True)["PolicyVersion"]
        iam.delete_policy_version(PolicyArn=self.managed, VersionId=f"v{int(version['VersionId'][1:]) - 1}")
        return key


def is_out_of_reach(conditions):
    """Whether a row names a condition that the test's callers may be unable to meet."""
    allows, denies = ([it for it in conditions.splitlines() if it.startswith(word)] for word in ("If ", "Unless "))
    # The test has one address, no service's access key, and only a few session names, session tags and accounts.
    of_caller = ["aws:PrincipalTag", "aws:userid", "aws:username", "aws:PrincipalArn", "aws:PrincipalAccount", "kms:CallerAccount"]
    unmet = ["192.0.2.0/24", *of_caller]
    unavoidable = ["127.0.0.0/8", "kms:ViaService", "the principal is not", *of_caller]
    # Of the test's two encryption contexts, a Deny can take the one that an Allow or another Deny leaves.
    on_context = [it for it in allows + denies if "EncryptionContext" in it or "encryption context" in it]
    is_contradictory = len(on_context) > 1
    return is_contradictory or any(it in line for lines, texts in [(allows, unmet), (denies, unavoidable)] for line in lines for it in texts)


def succeeds(caller, key, method, request):
    error = error_of(lambda: getattr(caller.kms, method)(KeyId=key, **request))
    assert error in (None, "AccessDeniedException"), error
    return error is None


@pytest.mark.parametrize(("seed", "keys"), [(1, 4), *(pytest.param(seed, 60, marks=pytest.mark.slow) for seed in (2, 3))])
def test_nobody_who_succeeds_is_missing_and_every_row_is_true(root, seed, keys):
    world, seen = World(root, seed), collections.Counter()
    visitor = visit(world.auditor)
    for _ in range(keys):
        key = world.create_key()
        rows, page = listed(visitor, key)
        assert "incomplete" not in page.text

        grantees = [it["GranteePrincipal"] for it in world.auditor.kms.list_grants(KeyId=key)["Grants"]]
        is_partner_mentioned = world.partner.id in world.auditor.kms.get_key_policy(KeyId=key)["Policy"] + "".join(grantees)

        proven = set()
        for caller, names in world.callers:
            if is_partner_mentioned and ("Account", world.partner.id) in names:
                names = names[:-1]
            # The row of a federated user's issuer stands only for the issuer.
            covering = [it for it in names if names[0][0] != "Federated" or it[0] not in ("User", "Root")]
            unproven = UNPROVEN.get(names[0][0], [])[: 2 if names[0][1].endswith("user/broker") else None]

            for action, forms in REQUESTS.items():
                results = [succeeds(caller, key, *form) for form in forms]
                badges = {name: rows.get(name, {}).get(action) for name in names}
                case = action, results, badges, key
                assert any(badges.values()) or not any(results), case
                assert all(results) or "Allowed" not in map(badges.get, covering), case

                own = next((badges[it] for it in names if it in rows), None)
                seen[own, any(results)] += names[0][0] not in ("Account", "Federated")
                proven |= {(*name, action) for name in names if any(results) and name[0] not in unproven}

        for line in downloaded(visitor, key):
            if line["Principal"].endswith("user/auditor"):
                continue
            for action in REQUESTS.keys() & line["Operations"].split():
                is_proven = (line["Kind"], line["Principal"], action) in proven
                assert is_proven or is_out_of_reach(line["Conditions"]), (action, line)
                seen["proven", is_proven] += 1

    print(seen)
    assert min(seen["Allowed", True], seen["Conditional", True], seen[None, False]) > 0
    assert seen["Conditional", False] < seen[None, False] / 2 and seen["proven", False] < seen["proven", True]


def share_in_three_ways(root):
    """A key that users reach by IAM, by its policy and by a grant, and that another account may use."""
    partner, prefix = root.cloud.create_account(), f"arn:aws:iam::{root.id}:user"
    root.create_user("by-iam", {"Sid": "Decrypts", "Action": "kms:Decrypt", "Resource": "*"})
    root.create_user("in-office", {"Action": "kms:Encrypt", "Resource": "*", "Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}})
    for name in "by-policy", "by-grant", "nobody":
        root.create_user(name)
    named = {"Sid": "Named", "Action": "kms:Encrypt", "Resource": "*", "Principal": {"AWS": [f"{prefix}/by-policy", partner.id]}}
    key = create(root.kms, Policy=policy(EVERYTHING | {"Principal": {"AWS": root.id}}, named))
    grant = root.kms.create_grant(KeyId=key, GranteePrincipal=f"{prefix}/by-grant", Operations=["Decrypt"])["GrantId"]
    return key, grant, partner


def by_name(rows):
    return {re.split("[:/]", name)[-1]: row for (_, name), row in rows.items()}


def test_each_row_names_what_decides_it(root):
    key, grant, partner = share_in_three_ways(root)

    rows = by_name(listed(visit(root), key)[0])

    assert set(rows) == {"root", "by-iam", "in-office", "by-policy", "by-grant", partner.id}
    assert rows["by-iam"]["Decrypt"] == "Allowed" and re.search("statement .*Decrypts.* of .*inline", rows["by-iam"][None])
    assert rows["in-office"]["Encrypt"] == "Conditional" and "Decrypt" not in rows["in-office"]
    assert re.search("statement .*Named.* of the key policy", rows["by-policy"][None])
    assert "#1" not in rows["by-policy"][None] + rows["by-grant"][None] and "#1 of the key policy" in rows["by-iam"][None]
    assert grant[:16] in rows["by-grant"][None] and set(rows[partner.id]) == {"Encrypt", None}


def test_a_row_shows_its_conditions_and_its_group(root):
    key, _, _ = share_in_three_ways(root)
    iam, office = root.iam, {"NotIpAddress": {"aws:SourceIp": "198.51.100.0/24"}}
    managed = iam.create_policy(PolicyName="keys", PolicyDocument=policy({"Action": "kms:*", "Resource": "*"}))["Policy"]["Arn"]
    iam.create_group(GroupName="payments")
    iam.attach_group_policy(GroupName="payments", PolicyArn=managed)
    iam.put_group_policy(GroupName="payments", PolicyName="fence", PolicyDocument=policy({"Effect": "Deny", "Action": "kms:Decrypt", "Resource": "*", "Condition": office}))
    iam.add_user_to_group(GroupName="payments", UserName="nobody")
    grantee = root.create_user("web").identity[0]
    root.kms.create_grant(KeyId=key, GranteePrincipal=grantee, Operations=["Decrypt"], Constraints={"EncryptionContextSubset": {"team": "web"}})

    rows = {name: row[None] for name, row in by_name(listed(visit(root), key)[0]).items()}

    assert 'If aws:SourceIp IpAddress "192.0.2.0/24"' in rows["in-office"]
    assert 'If the encryption context includes {"team":"web"}' in rows["web"]
    assert 'Unless aws:SourceIp NotIpAddress "198.51.100.0/24", by statement #1 of the inline policy fence of the group payments' in rows["nobody"]
    assert all(it in rows["nobody"] for it in ("the policy keys (through the group payments)", "All except Decrypt", "All operations"))
    assert rows["root"].count("All operations") == 2


def test_the_list_does_not_overstate(root):
    iam, partner, prefix = root.iam, root.cloud.create_account(), f"arn:aws:iam::{root.id}"
    guest, gone = (partner.create_user(it, EVERYTHING).identity[0] for it in ("guest", "gone"))
    for name in "auditor", "importer":
        root.create_user(name)
    iam.attach_user_policy(UserName="auditor", PolicyArn="arn:aws:iam::aws:policy/SecurityAudit")
    iam.put_user_policy(UserName="importer", PolicyName="other-keys", PolicyDocument=policy({"Action": ["kms:*Import*", "kms:ReplicateKey"], "Resource": "*"}))
    root.create_user("by-context", {"Action": "kms:*", "Resource": "*", "Condition": {"StringEquals": {"kms:EncryptionContext:a": "b"}}})
    iam.create_service_linked_role(AWSServiceName="cloudhsm.amazonaws.com")
    trust = policy({"Principal": {"AWS": root.id}, "Action": "sts:AssumeRole"})
    app, _ = (iam.create_role(RoleName=it, AssumeRolePolicyDocument=trust)["Role"] for it in ("app", "other"))
    own = {"StringEquals": {"kms:CallerAccount": root.id}}
    decrypts = {"Action": "kms:Decrypt", "Resource": "*"}
    statements = [
        EVERYTHING | {"Principal": {"AWS": root.id}},
        decrypts | {"Principal": {"AWS": [guest, gone]}},
        decrypts | {"Principal": "*", "Condition": own | {"StringLike": {"aws:userid": f"{app['RoleId']}:*"}}},
        decrypts | {"Principal": "*", "Condition": {"ArnEquals": {"aws:PrincipalArn": f"{prefix}:role/app"}}},
    ]
    key, imported = (create(root.kms, Policy=policy(*statements), Origin=it) for it in ("AWS_KMS", "EXTERNAL"))
    for_all = create(root.kms, Policy=policy(statements[0], decrypts | {"Principal": "*", "Condition": own}))
    partner.recreate_user("gone")
    visitor = visit(root)

    rows = listed(visitor, key)[0]
    assert list(rows) == [("Foreign", guest), ("Role", app["Arn"]), ("Root", f"{prefix}:root"), ("User", f"{prefix}:user/by-context")]
    assert "Decrypt" in by_name(rows)["by-context"] and "ScheduleKeyDeletion" not in by_name(rows)["by-context"]
    rows = by_name(listed(visitor, imported)[0])
    assert set(rows["importer"]) == {"ImportKeyMaterial", "DeleteImportedKeyMaterial", None} and "auditor" not in rows
    assert {name for kind, name in listed(visitor, for_all)[0] if kind == "Role"} == {f"{prefix}:role/app", f"{prefix}:role/other"}


@pytest.mark.parametrize("by", ["statement", "grant"])
def test_a_federated_users_name_gives_only_what_names_it(root, by):
    name, owner = f"arn:aws:sts::{root.id}:federated-user/ci", EVERYTHING | {"Principal": {"AWS": root.id}}
    named = [{"Principal": {"AWS": name}, "Action": "kms:Encrypt", "Resource": "*"}] * (by == "statement")
    key = create(root.kms, Policy=policy(owner, *named))
    if by == "grant":
        root.kms.create_grant(KeyId=key, GranteePrincipal=name, Operations=["Encrypt"])

    row = listed(visit(root), key)[0]["Session", name]

    assert set(row) == {"Encrypt", None} and "ci (federated user)" in row[None]


def test_a_row_names_those_of_its_callers_who_are_denied(root):
    partner, trust = root.cloud.create_account(), policy({"Principal": {"AWS": root.id}, "Action": "sts:AssumeRole"})
    own, foreign = (it.iam.create_role(RoleName="app", Path="/a/", AssumeRolePolicyDocument=trust)["Role"]["Arn"] for it in (root, partner))
    denied = {
        ("Account", partner.id): partner.create_user("contractor").identity[0],
        ("Role", own): f"arn:aws:sts::{root.id}:assumed-role/app/intern",
        ("Foreign", foreign): f"arn:aws:sts::{partner.id}:assumed-role/app/intern",
    }
    encrypts = {"Principal": {"AWS": [partner.id, own, foreign]}, "Action": "kms:Encrypt", "Resource": "*"}
    denies = EVERYTHING | {"Effect": "Deny", "Principal": {"AWS": list(denied.values())}}
    key = create(root.kms, Policy=policy(EVERYTHING | {"Principal": {"AWS": root.id}}, encrypts, denies))

    rows = listed(visit(root), key)[0]

    for name, arn in denied.items():
        assert rows[name]["Encrypt"] == "Conditional" and f"Unless the principal is {arn}" in rows[name][None]


def test_naming_one_user_of_an_account_does_not_hide_the_others(root):
    partner, encrypts = root.cloud.create_account(), {"Action": "kms:Encrypt", "Resource": "*"}
    in_production = {"Principal": "*", "Condition": {"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/prod/*"}}}
    named = {"Principal": {"AWS": partner.create_user("contractor").identity[0]}}
    key = create(root.kms, Policy=policy(EVERYTHING | {"Principal": {"AWS": root.id}}, encrypts | in_production, encrypts | named))

    assert listed(visit(root), key)[0]["Account", partner.id]["Encrypt"] == "Conditional"


def test_the_list_comes_first_begins_with_outsiders_and_filters(root):
    key, _, partner = share_in_three_ways(root)
    statements = json.loads(root.kms.get_key_policy(KeyId=key)["Policy"])["Statement"]
    public = {"Principal": "*", "Action": "kms:GenerateDataKey", "Resource": "*"}
    root.kms.put_key_policy(KeyId=key, Policy=policy(*statements, public))
    visitor = visit(root)

    rows, page = listed(visitor, key)
    assert list(rows)[:2] == [("Public", "any other account"), ("Account", partner.id)]
    assert page.text.index("Who has access") < page.text.index("Give access")

    for query, names in [
        ({"only": "outside"}, {"any other account", partner.id}),
        ({"only": "administer"}, {"root"}),
        ({"only": "conditional"}, {"in-office"}),
        ({"q": "BY- decrypt", "only": "use"}, {"by-iam", "by-grant"}),
    ]:
        assert set(by_name(listed(visitor, key, **query)[0])) == names
    assert "Nobody matches this filter" in visitor.get(f"keys/{key.split('/')[1]}/access", q="absent").text


def test_the_download_has_the_filtered_list_and_says_what_it_lacks(root):
    key, _, _ = share_in_three_ways(root)
    (line,) = downloaded(visit(root), key, q="in-office")
    assert list(line.values())[:5] == [f"arn:aws:iam::{root.id}:user/in-office", "User", "Use", "Conditional", "Encrypt"]
    assert "192.0.2.0/24" in line["Conditions"] and "of the key policy" in line["Decided by"]

    reader = root.create_user("reader", {"Action": "kms:GetKeyPolicy", "Resource": "*"})
    notes = [it["Principal"].split()[-1] for it in downloaded(visit(reader), key) if it["Kind"] == "Note"]
    assert notes == ["iam:GetAccountAuthorizationDetails", "kms:ListGrants"]
    assert visit(root.create_user("stranger")).get(f"keys/{key.split('/')[1]}/access/csv").status == 403


def expose(root):
    """Keys whose policies name everybody: without limit, under a condition, and only in the own account."""
    owner, public = EVERYTHING | {"Principal": {"AWS": root.id}}, {"Principal": "*", "Action": "kms:Decrypt", "Resource": "*"}
    conditions = [{"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}, {"StringEquals": {"kms:CallerAccount": root.id}}]
    return [create(root.kms, Policy=policy(owner, public | it)) for it in [{}, *({"Condition": it} for it in conditions)]]


def test_home_and_check_policies_name_the_keys_that_any_account_may_use(root):
    keys = expose(root)

    page = visit(root).get("home")
    assert page.ids("keys") == [f"{it.split('/')[1]}/access" for it in keys[:2]]
    assert "Any account may use this key." in page.text and "if it meets the policy's conditions" in page.text
    assert visit(root.create_user("lister", {"Action": "kms:ListKeys", "Resource": "*"})).get("home").ids("keys") == []

    lines = {it for it in root.cloud.command("check", "policies", check=False).stdout.splitlines() if root.id in it}
    assert lines == {f"{keys[0]}: any account may use this key.", f"{keys[1]}: any account may use this key, if it meets the policy's conditions."}


def test_home_leads_on_to_the_keys_that_it_has_not_checked(root):
    keys = [create(root.kms, Origin="EXTERNAL", Policy=policy(EVERYTHING | {"Principal": "*"})) for _ in range(11)]
    visitor = visit(root)

    first = visitor.get("home")
    (link,) = (it["href"] for it in first.find("a") if "after=" in it["href"])
    named = [it for page in (first, visitor.get(link)) for it in page.ids("keys") if it.endswith("/access")]

    assert named == sorted(f"{it.split('/')[1]}/access" for it in keys)


def test_a_variable_can_admit_another_account_and_an_alias_needs_a_permission_of_its_own(root):
    partner, admin = root.cloud.create_account(), root.create_user("admin")
    tagged = {"StringEquals": {"aws:ResourceTag/partner": "${aws:PrincipalAccount}"}}
    statements = [EVERYTHING | {"Principal": {"AWS": [root.id, f"arn:aws:iam::{root.id}:user/admin"]}}]
    statements.append({"Action": "kms:Encrypt", "Resource": "*", "Principal": {"AWS": "*"}, "Condition": tagged})
    key = create(root.kms, Policy=policy(*statements), Tags=[{"TagKey": "partner", "TagValue": partner.id}])

    rows = by_name(listed(visit(root), key)[0])

    assert succeeds(partner, key, "encrypt", {"Plaintext": b"x"}) and rows["any other account"]["Encrypt"] == "Conditional"
    assert error_of(lambda: admin.kms.create_alias(AliasName="alias/a", TargetKeyId=key)) == "AccessDeniedException"
    assert [rows["admin"].get(it) for it in ("CreateAlias", "EnableKey")] == [None, "Allowed"]

    some = {"Action": "kms:CreateAlias", "Resource": "arn:aws:kms:*:*:alias/team-*"}
    root.iam.put_user_policy(UserName="admin", PolicyName="aliases", PolicyDocument=policy(some))
    assert by_name(listed(visit(root), key)[0])["admin"]["CreateAlias"] == "Conditional"


def test_the_list_shows_only_what_its_viewer_may_read_and_says_so(root):
    key, _, partner = share_in_three_ways(root)
    reads = ["kms:DescribeKey", "kms:GetKeyPolicy"]

    def seen_by(name, *actions):
        rows, page = listed(visit(root.create_user(name, {"Action": [*reads, *actions], "Resource": "*"})), key)
        assert ("by-grant" in page.body) == ("by-grant" in by_name(rows)) and "by-iam" not in page.body
        return set(by_name(rows)) - {"root", partner.id}, page.text

    names, text = seen_by("reads-policy")
    assert names == {"by-policy"} and "Decrypts" not in text
    assert all(it in text for it in ("This list is incomplete", "iam:GetAccountAuthorizationDetails", "kms:ListGrants"))

    names, text = seen_by("reads-grants", "kms:ListGrants")
    assert names == {"by-policy", "by-grant"} and "This list is incomplete" in text and "kms:ListGrants" not in text

    for name, actions in [("reads-details", ["iam:GetAccountAuthorizationDetails"]), ("reads-each", ["iam:Get*User*", "iam:List*"])]:
        rows, page = listed(visit(root.create_user(name, {"Action": [*reads, "kms:ListGrants", *actions], "Resource": "*"})), key)
        assert "by-iam" in by_name(rows) and "incomplete" not in page.text


@pytest.mark.slow
def test_the_pages_of_a_long_list_have_everybody_once(root):
    arns = [root.iam.create_user(UserName=f"app-{number}")["User"]["Arn"] for number in range(450)]
    key = create(root.kms, Policy=policy(EVERYTHING | {"Principal": "*"}))
    visitor, path, pages = visit(root), f"keys/{key.split('/')[1]}/access", []

    while path:
        page = visitor.get(path)
        pages.append([it["data-name"] for it in page.find("tr", **{"data-kind": "User"})])
        path = page.next

    assert len(pages) > 1 and [name for page in pages for name in page] == sorted(arns)
    assert [it["Principal"] for it in downloaded(visitor, key) if (it["Kind"], it["Access"]) == ("User", "Use")] == sorted(arns)


def test_only_the_console_serves_the_list(root):
    key, kms = create(root.kms), root.client("kms")
    kms.meta.events.register("before-sign", lambda request, **_: request.headers.replace_header("X-Amz-Target", "TrentService.ListKeyAccess"))
    assert error_of(lambda: kms.describe_key(KeyId=key)) == "UnknownOperationException"


@pytest.mark.slow
def test_the_list_in_a_browser(root, tmp_path):
    key, _, partner = share_in_three_ways(root)
    root.kms.create_grant(KeyId=key, GranteePrincipal=partner.create_user("billing").identity[0], Operations=["Decrypt"])
    root.kms.create_grant(KeyId=key, GranteePrincipal=f"arn:aws:sts::{root.id}:federated-user/ci", Operations=["Encrypt"])
    contractor = EVERYTHING | {"Effect": "Deny", "Principal": {"AWS": partner.create_user("contractor").identity[0]}}
    root.kms.put_key_policy(KeyId=key, Policy=policy(*json.loads(root.kms.get_key_policy(KeyId=key)["Policy"])["Statement"], contractor))
    public = expose(root)[0]
    reader = root.create_user("reader", {"Action": ["kms:DescribeKey", "kms:GetKeyPolicy"], "Resource": "*"})
    for name, account, text in [("key-audience", root, "Conditional"), ("key-audience-incomplete", reader, "This list is incomplete")]:
        (tmp_path / name).mkdir()
        with Browser(root.cloud.front_end, tmp_path / name) as browser:
            browser.sign_in(account)
            browser.driver.get(f"{browser.url}{BASE}/keys/{key.split('/')[1]}/access")
            browser.see(text, "#audience")
            browser.picture(name)

    with Browser(root.cloud.front_end, tmp_path) as browser:
        browser.sign_in(root)
        browser.picture("home-exposed-keys")
        browser.click(public.split("/")[1])
        browser.fill(only="Other accounts")
        browser.click("Filter")
        assert browser.text("#audience .name") == "Any other account"
        browser.picture("key-audience-public")
        browser.activate("Download CSV")
        file = tmp_path / f"{public.split('/')[1]}-access.csv"
        browser.retry(lambda: file.exists() and len(file.read_text().splitlines()) == 2)


def test_every_grant_of_a_user_is_named_or_counted(root):
    key, visitor, arn = create(root.kms), visit(root), root.create_user("app").identity[0]

    def row_with(tenants):
        for tenant in tenants:
            root.kms.create_grant(KeyId=key, GranteePrincipal=arn, Operations=["Decrypt"], Constraints={"EncryptionContextSubset": {"tenant": tenant}})
        (line,) = (it for it in downloaded(visitor, key) if it["Principal"] == arn)
        return listed(visitor, key)[0]["User", arn][None], line["Conditions"] + line["Decided by"]

    for text in row_with("ab"):
        assert all(it in text for it in ('{"tenant":"a"}', '{"tenant":"b"}', "2 grants in all"))
    for text in row_with("cdef"):
        assert "further grants: 2" in text and "6 grants in all" in text
