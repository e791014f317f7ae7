//! Ranges of IP addresses in CIDR notation.

use core::net::IpAddr;

use ipnet::IpNet;

/// A network such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

impl Network {
    /// Parses `10.0.0.0/8`. An address without a length means only itself. A network within
    /// the IPv4-mapped range, such as `::ffff:10.0.0.0/104`, becomes its IPv4 network.
    pub fn parse(text: &str) -> Option<Self> {
        // The parser of `ipnet` refuses forms that stored policies can contain, such as `10.0.0.1`
        // and `10.0.0.0/008`.
        let (address, bits) = text.split_once('/').unwrap_or((text, ""));
        let address: IpAddr = address.parse().ok()?;
        let network = match bits {
            "" => IpNet::from(address),
            bits => IpNet::new(address, bits.parse().ok()?).ok()?,
        };
        match (address.to_canonical(), network.prefix_len()) {
            (mapped @ IpAddr::V4(_), bits @ 96..) => IpNet::new(mapped, bits - 96).ok().map(Self),
            _ => Some(Self(network)),
        }
    }

    /// Returns the number of leading bits that its addresses share.
    pub fn prefix_len(self) -> u8 {
        self.0.prefix_len()
    }

    /// Returns whether its addresses are IPv4 addresses.
    pub fn is_ipv4(self) -> bool {
        self.0.addr().is_ipv4()
    }

    /// Returns whether `address` is in this network. An IPv4-mapped IPv6 address counts as its IPv4
    /// address.
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapped_address_counts_as_its_ipv4_address() {
        for (network, address, expected) in [
            ("::ffff:127.0.0.1", "127.0.0.1", true),
            ("::ffff:127.0.0.1", "::ffff:127.0.0.1", true),
            ("::ffff:127.0.0.1", "127.0.0.2", false),
            ("127.0.0.1", "::ffff:127.0.0.1", true),
            ("::ffff:10.0.0.0/104", "10.9.9.9", true),
            ("::ffff:10.0.0.0/104", "11.0.0.0", false),
            ("::ffff:0:0/96", "192.0.2.7", true),
            ("::ffff:0:0/96", "::1", false),
            ("::ffff:0:0/95", "192.0.2.7", false),
            ("::1", "::1", true),
        ] {
            let parsed = Network::parse(network).unwrap();
            let found = parsed.contains(address.parse().unwrap());
            assert_eq!(found, expected, "{network} {address}");
        }
        assert_eq!(Network::parse("::ffff:10.0.0.0/129"), None);
        assert_eq!(Network::parse("10.0.0.0/104"), None);
    }

    #[test]
    fn each_form_that_a_stored_policy_can_contain_is_read() {
        #[rustfmt::skip]
        let cases = [
            // network         inside             outside
            ("10.0.0.1",       "10.0.0.1",        "10.0.0.0"),
            ("10.0.0.1/",      "10.0.0.1",        "10.0.0.2"),
            ("10.1.2.3/8",     "10.0.0.0",        "11.0.0.0"),
            ("10.0.0.0/008",   "10.255.255.255",  "9.255.255.255"),
            ("10.0.0.0/+8",    "10.255.255.255",  "11.0.0.0"),
            ("192.0.2.7/31",   "192.0.2.6",       "192.0.2.8"),
            ("0.0.0.0/0",      "255.255.255.255", "::1"),
            ("::/0",           "ffff::1",         "::ffff:192.0.2.7"),
            ("2001:DB8::1/32", "2001:db8:ffff::", "2001:db9::"),
            ("::10.0.0.0/104", "::10.0.0.1",      "10.0.0.1"),
        ];
        for (text, inside, outside) in cases {
            let network = Network::parse(text).unwrap();
            assert!(network.contains(inside.parse().unwrap()), "{text}");
            assert!(!network.contains(outside.parse().unwrap()), "{text}");
        }

        for wrong in [
            "",
            "/8",
            "10/8",
            "010.0.0.0/8",
            "10.0.0.0/33",
            "10.0.0.0/264",
            "10.0.0.0/-0",
            "10.0.0.0/8/8",
            "10.0.0.0/255.0.0.0",
            " 10.0.0.0/8",
            "[::1]",
        ] {
            assert_eq!(Network::parse(wrong), None, "{wrong}");
        }
    }
}
