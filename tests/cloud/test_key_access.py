"""docs/use/cloud/console.md: the Access tab lists everybody who can use or administer a key."""

import collections
import html
import random
import re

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


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def listed(visitor, arn):
    """For each row's kind and name, the badge of each action, and the row's text under `None`."""
    page = visitor.get(f"keys/{arn.split('/')[1]}/access")
    assert page.status == 200 and '<table class="audience"' in page.body, " ".join(page.text.split())
    rows = {}
    for kind, name, row in re.findall(r'<tr data-kind="(\w+)" data-name="(.*?)">(.*?)</tr>', page.body, re.DOTALL):
        badges = re.findall(r'title="(.*?)">(Allowed|Conditional)<', row)
        rows[kind, html.unescape(name)] = {action: badge for actions, badge in badges for action in actions.split(", ")} | {None: html.unescape(row)}
    return rows, page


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
        self.add_federated_user()
        self.add_sessions()

        for account in self.partner, unrelated:
            rows = [("Account", account.id), ("Public", "any other account")]
            self.callers += [(account, rows), (account.create_user("guest", EVERYTHING), rows)]

    def add_federated_user(self):
        ana, arn = self.callers[1][0], f"{self.prefix}:user/ana"
        self.root.iam.put_user_policy(UserName="ana", PolicyName="federate", PolicyDocument=policy({"Action": "sts:*", "Resource": "*"}))
        credentials = ana.sts.get_federation_token(Name="visitor", Policy=policy(EVERYTHING))["Credentials"]
        self.callers.append((ana.using(credentials), [("Federated", arn), ("User", arn), ("Session", f"{self.sessions}:federated-user/visitor")]))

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

    def create_key(self):
        """A key with a random policy and grants, and new policies for every identity."""
        iam, kms = self.root.iam, self.auditor.kms
        statements = [self.statement() | {"Principal": {"AWS": self.random.choice(["*", self.principal(), self.principal()])}} for _ in range(3)]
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


def succeeds(caller, key, method, request):
    error = error_of(lambda: getattr(caller.kms, method)(KeyId=key, **request))
    assert error in (None, "AccessDeniedException"), error
    return error is None


@pytest.mark.parametrize(("seed", "keys"), [(1, 4), *(pytest.param(seed, 60, marks=pytest.mark.slow) for seed in (2, 3))])
def test_nobody_who_succeeds_is_missing_and_nobody_who_is_allowed_fails(root, seed, keys):
    world, seen = World(root, seed), collections.Counter()
    visitor = visit(world.auditor)
    for _ in range(keys):
        key = world.create_key()
        rows, page = listed(visitor, key)
        assert "incomplete" not in page.text

        for caller, names in world.callers:
            for action, forms in REQUESTS.items():
                results = [succeeds(caller, key, *form) for form in forms]
                badges = [rows.get(name, {}).get(action) for name in names]
                case = names, action, results, badges, key
                assert any(badges) or not any(results), case
                # A session's own row, or else its role's. Another account or a federated user's issuer can allow less.
                own = next((rows[it].get(action) for it in names if it in rows), None)
                is_exact = names[0][0] not in ("Account", "Federated")
                assert all(results) or own != "Allowed" or not is_exact, case
                seen[own, any(results)] += is_exact

    print(seen)
    assert min(seen["Allowed", True], seen["Conditional", True], seen[None, False]) > 0
    assert seen["Conditional", False] < seen[None, False] / 2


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


def test_a_variable_can_admit_another_account_and_an_alias_needs_a_permission_of_its_own(root):
    partner, admin = root.cloud.create_account(), root.create_user("admin")
    tagged = {"StringEquals": {"aws:ResourceTag/partner": "${aws:PrincipalAccount}"}}
    statements = [EVERYTHING | {"Principal": {"AWS": [root.id, f"arn:aws:iam::{root.id}:user/admin"]}}]
    statements.append({"Action": "kms:Encrypt", "Resource": "*", "Principal": {"AWS": "*"}, "Condition": tagged})
    key = create(root.kms, Policy=policy(*statements), Tags=[{"TagKey": "partner", "TagValue": partner.id}])

    rows = by_name(listed(visit(root), key)[0])

    assert succeeds(partner, key, "encrypt", {"Plaintext": b"x"}) and rows["any other account"]["Encrypt"] == "Conditional"
    assert error_of(lambda: admin.kms.create_alias(AliasName="alias/a", TargetKeyId=key)) == "AccessDeniedException"
    assert [rows["admin"][it] for it in ("CreateAlias", "EnableKey")] == ["Conditional", "Allowed"]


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


def test_only_the_console_serves_the_list(root):
    key, kms = create(root.kms), root.client("kms")
    kms.meta.events.register("before-sign", lambda request, **_: request.headers.replace_header("X-Amz-Target", "TrentService.ListKeyAccess"))
    assert error_of(lambda: kms.describe_key(KeyId=key)) == "UnknownOperationException"


@pytest.mark.slow
def test_the_list_in_a_browser(root, tmp_path):
    key, _, _ = share_in_three_ways(root)
    reader = root.create_user("reader", {"Action": ["kms:DescribeKey", "kms:GetKeyPolicy"], "Resource": "*"})
    for name, account, text in [("key-audience", root, "Conditional"), ("key-audience-incomplete", reader, "This list is incomplete")]:
        (tmp_path / name).mkdir()
        with Browser(root.cloud.front_end, tmp_path / name) as browser:
            browser.sign_in(account)
            browser.driver.get(f"{browser.url}{BASE}/keys/{key.split('/')[1]}/access")
            browser.see(text, "#audience")
            browser.picture(name)
