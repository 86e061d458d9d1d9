"""Applies the cluster configuration of docs/use/cloud/opentofu.md."""

import pytest
from opentofu import documented, edit_every_resource, workspace

TAGS = 'tags = { stage = "edited" }'
ANYWHERE = 'cidr_blocks = ["0.0.0.0/0"]\nipv6_cidr_blocks = ["::/0"]'
EDITS = {
    "aws_vpc.main": [TAGS, "enable_dns_hostnames = true"],
    "aws_subnet.hsm": [TAGS, "map_public_ip_on_launch = true"],
    "aws_cloudhsm_v2_cluster.main": [TAGS],
    "aws_cloudhsm_v2_hsm.first": ["subnet_id = aws_subnet.hsm[1].id"],
    "aws_security_group.clients": [
        TAGS,
        f'egress {{\nprotocol = "-1"\nfrom_port = 0\nto_port = 0\n{ANYWHERE}\n}}',
        'ingress {\nprotocol = "icmpv6"\nfrom_port = -1\nto_port = -1\nipv6_cidr_blocks = ["::/0"]\ndescription = "ping"\n}',
    ],
    "aws_vpc_security_group_ingress_rule.clients": [TAGS, "to_port = 2225", 'description = "edited"'],
    "aws_network_interface.web": [TAGS, 'description = "edited"', "security_groups = [aws_cloudhsm_v2_cluster.main.security_group_id]"],
    "aws_iam_role.auditor": [TAGS, 'description = "edited"', "max_session_duration = 7200"],
    "aws_iam_role_policy_attachment.auditor": ['policy_arn = "arn:aws:iam::aws:policy/AmazonVPCReadOnlyAccess"'],
}


@pytest.mark.slow
def test_apply_edit_plan_and_destroy(sqlite_cloud, tmp_path):
    account = sqlite_cloud.create_account()
    tofu = workspace(tmp_path, account, documented("Clusters"))
    tofu("apply", "-auto-approve")
    (cluster,) = account.hsm.describe_clusters()["Clusters"]
    assert [hsm["State"] for hsm in cluster["Hsms"]] == ["ACTIVE"]
    assert "No changes" in tofu("plan", "-detailed-exitcode")
    edit_every_resource(tmp_path, tofu, EDITS)
    tofu("destroy", "-auto-approve")
    assert [cluster["State"] for cluster in account.hsm.describe_clusters()["Clusters"]] == ["DELETED"]
    assert account.ec2.describe_vpcs()["Vpcs"] == account.iam.list_roles()["Roles"] == []
