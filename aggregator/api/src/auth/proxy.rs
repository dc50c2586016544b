//! Trusted reverse proxies.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName};
use tiercel_aggregator_config::ApiProxy;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

#[derive(Debug)]
pub(super) struct TrustedProxies(pub(super) ApiProxy);

impl TrustedProxies {
    fn contains(&self, address: IpAddr) -> bool {
        self.0
            .addresses
            .iter()
            .any(|network| network.contains(&address.to_canonical()))
    }

    pub(super) fn allows(&self, peer: IpAddr) -> bool {
        self.0.addresses.is_empty() || self.contains(peer)
    }

    pub(crate) fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        if !self.contains(peer) {
            return peer;
        }

        // Each proxy appends its client's address, so scan from right to left. Anything to the left
        // of the first untrusted address could be spoofed.
        let values = headers
            .get_all(FORWARDED_FOR)
            .iter()
            .filter_map(|value| value.to_str().ok());
        let hops: Vec<&str> = values.flat_map(|text| text.split(',')).collect();
        let mut addresses = hops
            .iter()
            .rev()
            .map_while(|text| text.trim().parse::<IpAddr>().ok());
        addresses
            .find(|address| !self.contains(*address))
            .unwrap_or(peer)
    }

    /// Returns the user authenticated by a trusted proxy, if any.
    pub(super) fn user<'a>(&self, peer: IpAddr, headers: &'a HeaderMap) -> Option<&'a str> {
        let header = self.0.user_header.as_deref()?;
        if !self.contains(peer) {
            return None;
        }

        // Use the last value, which the proxy added. Earlier values may come from the client.
        headers.get_all(header).iter().next_back()?.to_str().ok()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn trusts_headers_only_from_configured_proxies() {
        let network = |text: &str| text.parse().unwrap();
        let addresses = vec![network("10.0.0.0/24"), network("192.0.2.1/32")];
        let proxies = TrustedProxies(ApiProxy {
            addresses,
            user_header: Some("x-forwarded-user".to_owned()),
        });

        // Proxies append their values, so the client can spoof the earlier ones.
        let mut headers = HeaderMap::new();
        for (name, value) in [
            (
                "x-forwarded-for",
                "203.0.113.9, forged, 198.51.100.7, 10.0.0.9",
            ),
            ("x-forwarded-user", "admin"),
            ("x-forwarded-user", "ada"),
        ] {
            headers.append(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            );
        }
        let peer = |text: &str| text.parse::<IpAddr>().unwrap();

        // Behind a trusted proxy, the client is the rightmost untrusted address.
        assert_eq!(
            proxies
                .client_address(peer("10.0.0.7"), &headers)
                .to_string(),
            "198.51.100.7"
        );

        // Headers from any other peer are ignored.
        assert_eq!(
            proxies
                .client_address(peer("198.51.100.8"), &headers)
                .to_string(),
            "198.51.100.8"
        );

        // Only a trusted proxy can set the user, and the last header value wins. IPv4-mapped
        // addresses are recognized.
        assert_eq!(
            proxies.user(peer("::ffff:192.0.2.1"), &headers),
            Some("ada")
        );
        assert_eq!(proxies.user(peer("192.0.2.2"), &headers), None);
    }
}
