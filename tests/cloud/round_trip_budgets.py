"""The round trips to the database that a call may wait for."""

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
        5: "CreateOpenIDConnectProvider UpdateAccessKey",
        6: """
            AddClientIDToOpenIDConnectProvider DeleteOpenIDConnectProvider RemoveClientIDFromOpenIDConnectProvider TagOpenIDConnectProvider
            CreateAccessKey UntagOpenIDConnectProvider UpdateOpenIDConnectProviderThumbprint
        """,
        8: """
            AddUserToGroup AttachGroupPolicy AttachRolePolicy AttachUserPolicy CreateGroup CreatePolicy CreatePolicyVersion DeleteAccessKey
            CreateServiceLinkedRole CreateUser DeleteGroupPolicy DeletePolicyVersion DeleteRolePermissionsBoundary DeleteRolePolicy
            DeleteServiceLinkedRole DeleteUserPermissionsBoundary DeleteUserPolicy DetachGroupPolicy DetachRolePolicy DetachUserPolicy
            PutGroupPolicy PutRolePermissionsBoundary PutRolePolicy PutUserPermissionsBoundary PutUserPolicy RemoveUserFromGroup
            SetDefaultPolicyVersion TagPolicy TagRole TagUser UntagPolicy UntagRole UntagUser UpdateGroup UpdateRole UpdateRoleDescription
            UpdateUser
        """,
        10: "CreateRole DeleteGroup DeletePolicy DeleteUser UpdateAssumeRolePolicy",
        12: "CreateInstanceProfile",
        15: "AddRoleToInstanceProfile DeleteInstanceProfile RemoveRoleFromInstanceProfile TagInstanceProfile UntagInstanceProfile",
        17: "DeleteRole",
    },
    "tagging": {
        4: "TagResources UntagResources",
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
        5: "CreateVpc DeleteSubnet",
        9: "CreateDefaultVpc",
        10: """
            AuthorizeSecurityGroupEgress AuthorizeSecurityGroupIngress ModifySecurityGroupRules RevokeSecurityGroupEgress
            RevokeSecurityGroupIngress UpdateSecurityGroupRuleDescriptionsEgress UpdateSecurityGroupRuleDescriptionsIngress
        """,
        11: "CreateSubnet",
        12: "CreateSecurityGroup DeleteSecurityGroup",
        17: "DeleteVpc",
        25: "CreateNetworkInterface",
    },
}
BUDGETS = {f"{service}:{name}": budget for service, rows in TABLE.items() for budget, names in rows.items() for name in names.split()}
