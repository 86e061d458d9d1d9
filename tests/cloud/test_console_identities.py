"""What the console shows of a user's or a role's policies, and what a new access key comes with."""

import re
import shutil
import sys

import pytest
from browser import Browser
from installation import Cloud
from kms_keys import create
from processes import run
from tenant import policy, refused
from test_aws_errors import AS_TEXT, OWN_KEYS
from visitor import BASE, visit

ADMINISTRATOR = "arn:aws:iam::aws:policy/AdministratorAccess"
WHO_AM_I = "import boto3; print(boto3.client('sts').get_caller_identity()['Arn'])"


@pytest.fixture
def root(sqlite_cloud):
    return sqlite_cloud.create_account()


def allowing(action):
    return policy({"Action": action, "Resource": "*"})


def create_team(root):
    """The user ana and the role job, with a policy from every source."""
    iam = root.iam
    limit, keys = (iam.create_policy(PolicyName=it, Path="/team/", PolicyDocument=allowing("kms:Replaced"))["Policy"]["Arn"] for it in ("limit", "keys"))
    for arn, action in (limit, "kms:*"), (keys, "kms:Encrypt"):
        iam.create_policy_version(PolicyArn=arn, PolicyDocument=allowing(action), SetAsDefault=True)
    trust = policy({"Principal": {"AWS": root.id}, "Action": "sts:AssumeRole"})
    iam.create_user(UserName="ana", PermissionsBoundary=limit)
    iam.create_role(RoleName="job", AssumeRolePolicyDocument=trust, PermissionsBoundary=limit)
    iam.create_group(GroupName="team")
    iam.add_user_to_group(GroupName="team", UserName="ana")
    for kind, name, attached, action in [("user", "ana", ADMINISTRATOR, "Sign"), ("role", "job", keys, "Verify"), ("group", "team", keys, "Decrypt")]:
        holder = {f"{kind.title()}Name": name}
        getattr(iam, f"attach_{kind}_policy")(**holder, PolicyArn=attached)
        getattr(iam, f"put_{kind}_policy")(**holder, PolicyName=action.lower(), PolicyDocument=allowing(f"kms:{action}"))


def policies(page):
    """The name, origin and action of each policy."""
    pattern = r'class="name">(.*?)<.*?class="muted">(.*?)<(?:(?!</details>).)*?Action&#34;: \[?\s*&#34;(.*?)&#34;'
    return re.findall(pattern, page.body, re.DOTALL)


def test_every_policy_of_a_user_and_a_role_is_shown(root):
    create_team(root)
    visitor, boundary = visit(root), ("limit", "Permissions boundary, which only limits", "kms:*")
    assert policies(visitor.get("users/details", name="ana")) == [
        boundary,
        ("AdministratorAccess", "Attached", "*"),
        ("sign", "Inline", "kms:Sign"),
        ("keys", "Attached, through the group team", "kms:Encrypt"),
        ("decrypt", "Inline, through the group team", "kms:Decrypt"),
    ]
    assert visitor.get("roles").find("a", href=f"{BASE}/roles/details?name=job")
    page = visitor.get("roles/details", name="job")
    assert policies(page) == [boundary, ("keys", "Attached", "kms:Encrypt"), ("verify", "Inline", "kms:Verify")] and "sts:AssumeRole" in page.text
    assert visitor.get("roles/details", name="none").status == 404


def test_policies_that_cannot_be_read_are_not_taken_for_none(root):
    create_team(root)
    reader = root.create_user("reader", {"Action": ["iam:GetUser", "iam:ListAttachedUserPolicies"], "Resource": "*"})
    root.create_user("plain")
    assert "It has no IAM policy" in visit(root).get("users/details", name="plain").text
    visitor = visit(reader)
    text = visitor.get("users/details", name="plain").text
    assert "It has no IAM policy" not in text and all(f"You need iam:{it} " in text for it in ("ListUserPolicies", "ListGroupsForUser"))
    text = visitor.get("users/details", name="ana").text
    assert ADMINISTRATOR in text and "You need iam:GetPolicy " in text
    assert visitor.get("roles/details", name="job").status == 403


@pytest.mark.parametrize(("kind", "name"), [("user", "ana"), ("role", "job")])
def test_a_user_or_role_is_deleted_whole_or_not_at_all(root, kind, name):
    create_team(root)
    path, form, noun = f"{kind}s/details?name={name}", {"action": f"delete-{kind}"}, kind.title()
    before = policies(visit(root).get(path))
    needed = [f"iam:Delete{noun}", f"iam:Delete{noun}Policy", f"iam:Detach{noun}Policy", *["iam:RemoveUserFromGroup"] * (kind == "user")]

    for number, lacking in enumerate(needed):
        clerk = root.create_user(f"clerk-{number}", {"NotAction": lacking, "Resource": "*"})
        page = visit(clerk).post(path, **form, confirm="delete")
        assert page.status == 403 and lacking in page.text
    visitor = visit(root.create_user("clerk", {"Action": needed, "Resource": "*"}))
    assert "stop applying" in visitor.post(path, **form).text
    assert policies(visit(root).get(path)) == before

    assert visitor.submit(path, **form, confirm="delete") == f"{BASE}/{kind}s"
    with refused("NoSuchEntity"):
        getattr(root.iam, f"get_{kind}")(**{f"{noun}Name": name})
    assert (root.iam.get_group(GroupName="team")["Users"] == []) == (kind == "user")


def test_a_user_with_an_access_key_is_not_deleted(root):
    ana = root.create_user("ana", {"Action": "kms:*", "Resource": "*"})
    assert "must delete access keys first" in visit(root).post("users/details?name=ana", action="delete-user", confirm="delete").text
    assert ana.kms.list_keys()["Keys"] == []


def test_a_statement_that_can_never_apply_gets_a_warning(root):
    root.create_user("ana", {"Effect": "Deny", "Action": "kms:Decrypt", "Resource": "arn:aws:kms:*:*:alias/orders"})
    admin = {"Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"}
    key = create(root.kms, Policy=policy(admin, admin | {"Action": "kms:CreateKey"}))
    warnings = {
        "users/details?name=ana": "Statement 1 denies nothing, because its actions apply only to keys.",
        f"keys/{key.split('/')[1]}/policy": "Statement 2 allows nothing, because its actions apply only to the resource *",
    }

    visitor, listed = visit(root), root.cloud.command("check", "policies", check=False).stdout
    own = "\n".join(it for it in listed.splitlines() if root.id in it)
    assert all(it in visitor.get(path).text and it in own for path, it in warnings.items()), own


def test_policies_are_paged(root):
    root.create_user("ana")
    names = [f"p{number:02}" for number in range(21)]
    for name in names:
        root.iam.put_user_policy(UserName="ana", PolicyName=name, PolicyDocument=allowing("kms:Sign"))
    visitor = visit(root)
    first = visitor.get("users/details", name="ana")
    second = visitor.get(first.next)
    assert [it[0] for it in policies(first) + policies(second)] == names and second.next is None


def caller_of(commands, directory):
    """Pastes the commands into a shell that knows nothing of the installation, and has an earlier session."""
    assert "AWS_ENDPOINT_URL=https://127." in commands
    return run("sh", "-ec", f'{commands}\ncd /\nexec "$@"', "sh", sys.executable, "-c", WHO_AM_I, cwd=directory, env={"AWS_SESSION_TOKEN": "earlier"}).stdout.strip()


def new_key(account):
    """The page and its commands. The browser's script would fill in the address."""
    page = visit(account).post("users/details?name=app", action="create")
    return page, re.sub("<span.*</span>", account.cloud.front_end.url, page.contents("pre"))


def test_a_new_access_key_works_when_pasted(root, tmp_path):
    arn = root.iam.create_user(UserName="app")["User"]["Arn"]
    assert caller_of(new_key(root)[1], tmp_path) == arn


@pytest.mark.slow
def test_the_operators_certificate_gets_only_a_ca_that_issued_it(sqlite_cloud, tmp_path):
    with Cloud() as cloud:
        identity, beside = tmp_path / "api.pem", tmp_path / "ca.crt"
        shutil.copy(cloud.directory / "api.pem", identity)
        cloud.front_end.kill()
        cloud.settings["tls"] = {"certificate": str(identity), "key": str(identity)}
        cloud.front_end.start()
        account = cloud.create_account()
        arn = account.iam.create_user(UserName="app")["User"]["Arn"]
        beside.write_text(sqlite_cloud.ca.read_text())
        page, commands = new_key(account)
        assert "AWS_CA_BUNDLE" not in commands and "If a private CA has issued" in page.text
        beside.write_text(sqlite_cloud.ca.read_text() + cloud.ca.read_text())
        assert caller_of(new_key(account)[1], tmp_path) == arn


@pytest.mark.slow
def test_the_pages_in_a_browser(root, tmp_path):
    create_team(root)
    root.iam.put_user_policy(UserName="ana", PolicyName="old", PolicyDocument=policy(OWN_KEYS).replace("2012", "2008"))
    admin = {"Principal": {"AWS": root.id}, "Action": "kms:*", "Resource": "*"}
    by_name = admin | {"Effect": "Deny", "Action": "kms:Decrypt", "Condition": {"StringEquals": {"kms:EncryptionContext:user": "${aws:username}"}}}
    key = create(root.kms, Policy=policy(admin, by_name).replace("2012", "2008"))
    with Browser(root.cloud.front_end, tmp_path) as browser:
        browser.sign_in(root)
        browser.click("Users")
        browser.click("ana")
        browser.see(AS_TEXT, "#permissions")
        browser.element("#permissions details:nth-of-type(2) summary").click()
        browser.see('"Action"', "#permissions")
        browser.picture("user")
        browser.click("Create access key")
        browser.picture("user-access-key")
        assert caller_of(browser.text("#credentials pre"), tmp_path).endswith("user/ana")
        browser.click("Roles")
        browser.picture("roles")
        browser.click("job")
        browser.see("sts:AssumeRole", "#trust")
        browser.picture("role")
        browser.click("Delete role")
        browser.picture("role-deletion")
        browser.enter("delete")
        browser.see("The role was deleted.")

        browser.driver.get(f"{browser.url}{BASE}/keys/{key.split('/')[-1]}/policy")
        browser.see(AS_TEXT, "#faults")
        browser.picture("key-policy-faults")
        root.kms.put_key_policy(KeyId=key, Policy=policy(admin))
        browser.fill(policy=policy(admin, by_name))
        browser.click("Save policy")
        browser.see("was changed after you opened this tab", "#changed")
        browser.picture("key-policy-changed")
        browser.click("Replace the stored policy")
        browser.see("The key policy was saved.")
