//! The kinds of EC2 resources, and the condition keys that describe each.

use casemate_aws_wire::{AccountId, Code, Error, Region, Tags};
use casemate_database::Record;

use super::view;
use crate::network::{NetworkInterface, SecurityGroup, Subnet, Vpc};

/// Condition keys in lower case, with their values.
pub(super) type Conditions = Vec<(String, String)>;

pub(super) trait Resource: Record {
    /// The resource type, as it appears in ARNs.
    const KIND: &'static str;
    /// The request parameter that names a resource of this kind.
    const PARAMETER: &'static str;
    /// The condition key for the resource's id.
    const ID_KEY: &'static str;
    const NOT_FOUND: Code;

    fn tags(&mut self) -> &mut Tags;

    /// The resource's condition keys, other than its id and tags.
    fn conditions(&self) -> Conditions;

    fn arn(region: &Region, account: &AccountId, id: &str) -> String {
        format!("arn:aws:ec2:{region}:{account}:{}/{id}", Self::KIND)
    }

    fn not_found(id: &str) -> Error {
        Error::new(Self::NOT_FOUND, format!("The {} ID '{id}' does not exist", Self::KIND))
    }
}

macro_rules! resource {
    ($record:ty, $kind:literal, $parameter:literal, $id_key:literal, $not_found:path,
     |$it:pat_param| $($key:literal: $value:expr),*) => {
        impl Resource for $record {
            const KIND: &'static str = $kind;
            const PARAMETER: &'static str = $parameter;
            const ID_KEY: &'static str = $id_key;
            const NOT_FOUND: Code = $not_found;

            fn tags(&mut self) -> &mut Tags {
                &mut self.tags
            }

            fn conditions(&self) -> Conditions {
                let $it = self;
                vec![$(($key.into(), $value)),*]
            }
        }
    };
}

resource!(Vpc, "vpc", "VpcId", "ec2:vpcid", Code::InvalidVpcIDNotFound, |_|
    "ec2:tenancy": "default".into());
resource!(Subnet, "subnet", "SubnetId", "ec2:subnetid", Code::InvalidSubnetIDNotFound, |it|
    "ec2:vpc": Vpc::arn(&it.region, &it.account, &it.vpc_id),
    "ec2:availabilityzone": it.zone.clone(),
    "ec2:availabilityzoneid": view::zone_id(&it.zone));
resource!(SecurityGroup, "security-group", "GroupId", "ec2:securitygroupid",
    Code::InvalidGroupNotFound, |it|
    "ec2:vpc": Vpc::arn(&it.region, &it.account, &it.vpc_id));
resource!(NetworkInterface, "network-interface", "NetworkInterfaceId", "ec2:networkinterfaceid",
    Code::InvalidNetworkInterfaceIDNotFound, |it|
    "ec2:vpc": Vpc::arn(&it.region, &it.account, &it.vpc_id),
    "ec2:subnet": Subnet::arn(&it.region, &it.account, &it.subnet_id),
    "ec2:availabilityzone": it.zone.clone());
