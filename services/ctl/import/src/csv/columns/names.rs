//! Lists the column headers that the import recognizes.

use super::Column;

/// The recognized headers for each field, separated by spaces. They are written in lowercase,
/// without spaces or punctuation.
pub(super) const NAMES: &[(Column, &str)] = &[
    (Column::Name, "name subnetname 名称"),
    (
        Column::Cidr,
        "cidr prefix subnet subnetcidr networkaddress subnetaddress 子网 网段",
    ),
    (Column::Ipv4Cidr, "ipv4cidr ipv4prefix ipv4subnet"),
    (Column::Ipv6Cidr, "ipv6cidr ipv6prefix ipv6subnet"),
    (
        Column::Mask,
        "mask netmask subnetmask prefixlength 掩码 子网掩码",
    ),
    (Column::Gateway, "gateway defaultgateway 网关 默认网关"),
    (Column::Ipv4Gateway, "ipv4gateway"),
    (Column::Ipv6Gateway, "ipv6gateway"),
    (Column::Zone, "zone 可用区"),
    (Column::Exclusions, "exclusions exclude"),
    (Column::Cooling, "cooling"),
    (Column::CoolingMs, "coolingms"),
    (Column::Network, "network"),
    (Column::CloudId, "cloudid"),
    (Column::Fencing, "fencing"),
    (Column::AutoAssign, "autoassign"),
    // Recognize these columns only if their header starts with `outside`, as in Berth's own export.
    // In other tools' exports, a plain "Interface" or "Announce" means something else.
    (Column::Masquerade, "outsidemasquerade"),
    (Column::MasqueradeExempt, "outsidemasqueradeexempt"),
    (Column::Announce, "outsideannounce"),
    (Column::Interface, "outsideinterface"),
    (Column::OutsideRouters, "outsiderouters"),
    (Column::Namespaces, "namespaces"),
    (Column::Tags, "tags"),
    (
        Column::Tag,
        "site scope region location role vlan vrf section subnetid vpc vpcid",
    ),
    (
        Column::Address,
        "address addresses ip ips ipaddress ipaddresses ipaddr ipv4 ipv6 ipv4address ipv6address range iprange startaddress start startip firstaddress \
         ip地址 ipv4地址 ipv6地址",
    ),
    (Column::Last, "endaddress endip lastaddress end"),
    (
        Column::Size,
        "size count quantity qty blocksize rangesize poolsize ipcount addresscount numberofips \
         numberofaddresses anzahl 数量 地址数量 ip数量",
    ),
    (Column::VSwitch, "vswitch"),
    (Column::Owner, "owner team contact 负责人 责任人 使用人"),
    (Column::Tenant, "tenant"),
    (
        Column::Host,
        "hostname host dnsname device 主机名 主机名称 设备名称",
    ),
    (
        Column::Description,
        "description comment comments note notes remark remarks 备注 描述 说明",
    ),
    (Column::Until, "until expires expiry enddate validuntil"),
    (
        Column::Status,
        "status state ipstate ipstatus zustand statut estado 状态 使用状态",
    ),
    (Column::Pod, "pod podname claim"),
    (Column::Namespace, "namespace"),
    (Column::Cluster, "cluster"),
    (Column::Policy, "policy"),
    (Column::SecurityGroups, "securitygroups"),
    (Column::EgressSelector, "egressspecpodselector"),
    (Column::EgressDestinations, "egressspecdestinations"),
    (Column::EgressExcept, "egressspecexcept"),
    (Column::EgressPortsPerNode, "egressspecportspernode"),
    (
        Column::Derived,
        "id revision free idle bound held excluded other node endsin endsinms awaits awaitsms generation holder holderpod \
         lostto lostsincems releaseatms children utilization depth created lastupdated assigned \
         available availableipaddresscount availableipv4addresses mastersubnet warnings \
         egressannouncers egressannouncing egressisending egressissuspended egressunready isending nextvswitch nextaddresses",
    ),
];

/// Fallback headers for some fields. A fallback header counts only if the file has no column with
/// the field's usual header from `NAMES`.
pub(super) const OTHER_NAMES: &[(Column, &str)] = &[
    (Column::Cidr, "cidrblock"),
    (Column::Ipv6Cidr, "ipv6cidrblock"),
    (Column::Ipv6Associations, "ipv6cidrblockassociationset"),
    (Column::Zone, "availabilityzone"),
    (Column::Host, "fqdn"),
    (
        Column::Mask,
        "length prefixlen masklength maskbits networkmask",
    ),
];

/// The headers of a range's start and end in a table that has no other column for addresses or
/// subnets. In a list of subnets, the same headers describe each subnet's usable addresses.
pub(super) const RANGE_NAMES: &[(Column, &str)] = &[
    (
        Column::Address,
        "firstip firstipaddress startipaddress ipstart rangestart fromip ipfrom \
         起始ip 起始地址 起始ip地址 开始ip",
    ),
    (
        Column::Last,
        "lastip lastipaddress endipaddress ipend rangeend toip ipto \
         结束ip 结束地址 结束ip地址 终止ip",
    ),
];
