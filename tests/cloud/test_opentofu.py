"""Applies the cluster configuration of docs/use/cloud/opentofu.md."""

import pytest
from opentofu import documented, workspace


@pytest.mark.slow
def test_apply_plan_and_destroy(sqlite_cloud, tmp_path):
    account = sqlite_cloud.create_account()
    tofu = workspace(tmp_path, account, documented("Clusters"))
    tofu("apply", "-auto-approve")
    (cluster,) = account.hsm.describe_clusters()["Clusters"]
    assert [hsm["State"] for hsm in cluster["Hsms"]] == ["ACTIVE"]
    assert "No changes" in tofu("plan", "-detailed-exitcode")
    tofu("destroy", "-auto-approve")
    assert [cluster["State"] for cluster in account.hsm.describe_clusters()["Clusters"]] == ["DELETED"]
    assert account.ec2.describe_vpcs()["Vpcs"] == account.iam.list_roles()["Roles"] == []
