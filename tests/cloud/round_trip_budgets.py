"""The round trips to the database, and the requests to an HSM, that a call may wait for."""

# These services' budgets apply when the caches have the caller and the key. The other services bring their caches up to date
# in every call, which takes longest directly after a write. Their budgets allow for that.
WARM_SERVICES = ("kms", "sts", "tagging")

# By the service's signing name, and then by budget.
TABLE = {
    "kms": {
        0: "Decrypt DescribeKey Encrypt GenerateDataKey Sign",
        2: """
            CancelKeyDeletion CreateAlias DisableKeyRotation EnableKey ReplicateKey TagResource UntagResource UpdateKeyDescription
            UpdatePrimaryRegion
        """,
        3: """
            CreateGrant DeleteAlias DeleteCustomKeyStore DeleteImportedKeyMaterial DisableKey DisconnectCustomKeyStore
            EnableKeyRotation PutKeyPolicy RetireGrant RevokeGrant UpdateAlias
        """,
        4: "ConnectCustomKeyStore CreateCustomKeyStore GetParametersForImport RotateKeyOnDemand ScheduleKeyDeletion UpdateCustomKeyStore",
        5: "CreateKey ImportKeyMaterial",
    },
    "sts": {
        0: "GetCallerIdentity",
        3: "AssumeRole AssumeRoleWithWebIdentity GetFederationToken GetSessionToken",
    },
    "iam": {
        4: """
            AddClientIDToOpenIDConnectProvider AddRoleToInstanceProfile AddUserToGroup AttachGroupPolicy AttachRolePolicy AttachUserPolicy
            CreateAccessKey CreateGroup CreateInstanceProfile CreateOpenIDConnectProvider CreatePolicy CreatePolicyVersion CreateRole
            CreateServiceLinkedRole CreateUser DeleteAccessKey DeleteGroup DeleteGroupPolicy DeleteInstanceProfile
            DeleteOpenIDConnectProvider DeletePolicy DeletePolicyVersion DeleteRole DeleteRolePermissionsBoundary DeleteRolePolicy
            DeleteServiceLinkedRole DeleteUser DeleteUserPermissionsBoundary DeleteUserPolicy DetachGroupPolicy DetachRolePolicy
            DetachUserPolicy PutGroupPolicy PutRolePermissionsBoundary PutRolePolicy PutUserPermissionsBoundary PutUserPolicy
            RemoveClientIDFromOpenIDConnectProvider RemoveRoleFromInstanceProfile RemoveUserFromGroup SetDefaultPolicyVersion
            TagInstanceProfile TagOpenIDConnectProvider TagPolicy TagRole TagUser UntagInstanceProfile UntagOpenIDConnectProvider
            UntagPolicy UntagRole UntagUser UpdateAccessKey UpdateAssumeRolePolicy UpdateGroup UpdateOpenIDConnectProviderThumbprint
            UpdateRole UpdateRoleDescription UpdateUser
        """,
    },
    "tagging": {
        3: "TagResources UntagResources",
    },
    "cloudhsm": {
        3: """
            CreateCluster DeleteBackup DeleteCluster DeleteHsm DeleteResourcePolicy ModifyBackupAttributes ModifyCluster RestoreBackup
            TagResource UntagResource
        """,
        4: "InitializeCluster",
        5: "PutResourcePolicy",
        7: "CopyBackupToRegion",
        9: "CreateHsm",
    },
    "ec2": {
        3: "CreateTags DeleteNetworkInterface DeleteTags ModifyNetworkInterfaceAttribute ModifySubnetAttribute ModifyVpcAttribute",
        4: """
            AuthorizeSecurityGroupEgress AuthorizeSecurityGroupIngress CreateDefaultVpc CreateNetworkInterface CreateSecurityGroup
            CreateSubnet CreateVpc DeleteSecurityGroup DeleteSubnet DeleteVpc ModifySecurityGroupRules RevokeSecurityGroupEgress
            RevokeSecurityGroupIngress UpdateSecurityGroupRuleDescriptionsEgress UpdateSecurityGroupRuleDescriptionsIngress
        """,
    },
}
BUDGETS = {f"{service}:{name}": budget for service, rows in TABLE.items() for budget, names in rows.items() for name in names.split()}

# The same caller has just made the same call, on the same front end. These hold at each of `SIZES`, which is the number of tags,
# of named principals or of resources.
REPEATED = {
    "kms:CreateAlias": 1,
    "kms:CreateGrant": 1,
    "kms:CreateKey": 2,
    "kms:PutKeyPolicy": 1,
    "kms:TagResource": 1,
    "sts:AssumeRole": 1,
    "sts:GetSessionToken": 1,
    "tagging:TagResources": 3,
    "ec2:CreateTags": 3,
    "iam:GetCredentialReport": 3,
    "iam:UpdateAssumeRolePolicy": 4,
}
SIZES = [1, 10, 20]
# A longer policy takes another round trip for each further batch of this many users and roles.
PRINCIPALS_PER_TRIP = 16

# The requests to the HSM, for each size of key.
HSM_REQUESTS = {"Encrypt": 1, "GenerateDataKeyPair": 3, "DeriveSharedSecret": 2}
