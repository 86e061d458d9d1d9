"""One backup, for the tests of access to it."""

import functools

from processes import wait_for


@functools.cache
def tagged_backup(cloud):
    """Returns the owner and a ready backup with the tag team=web. Leave it without a policy."""
    owner = cloud.create_account()
    cluster = owner.create_cluster()
    hsm = cluster.create_hsm()
    cluster.initialize()
    cluster.configure()
    cluster.casemate("cluster", "activate", "--password", "adminpassword")
    backup = wait_for(cluster.backups)[0]
    owner.hsm.delete_hsm(ClusterId=cluster.id, HsmId=hsm["HsmId"])
    owner.hsm.tag_resource(ResourceId=backup["BackupId"], TagList=[{"Key": "team", "Value": "web"}])
    return owner, backup
