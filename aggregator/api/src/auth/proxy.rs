//! Reverse proxies whose headers are trusted.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName};
use tiercel_aggregator_config::ApiProxy;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

#[derive(Debug)]
pub(super) struct Proxies(pub(super) ApiProxy);

impl Proxies {
    fn contains(&self, address: IpAddr) -> bool {
        self.0
            .addresses
            .iter()
            .any(|network| network.contains(&address.to_canonical()))
    }

    pub(super) fn admits(&self, peer: IpAddr) -> bool {
        self.0.addresses.is_empty() || self.contains(peer)
    }

    pub(crate) fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        if !self.contains(peer) {
            return peer;
        }

        // Each proxy appends the address of its client, so the list is read from the end. The
        // client can forge everything before the last address that is not a trusted proxy.
        let texts = headers
            .get_all(FORWARDED_FOR)
            .iter()
            .filter_map(|value| value.to_str().ok());
        let texts: Vec<&str> = texts.flat_map(|text| text.split(',')).collect();
        let mut addresses = texts
            .iter()
            .rev()
            .map_while(|text| text.trim().parse::<IpAddr>().ok());
        addresses
            .find(|address| !self.contains(*address))
            .unwrap_or(peer)
    }

    /// Returns the user that a proxy has authenticated.
    pub(super) fn user<'a>(&self, peer: IpAddr, headers: &'a HeaderMap) -> Option<&'a str> {
        let header = self.0.user_header.as_deref()?;
        if !self.contains(peer) {
            return None;
        }

        // The proxy's header is the last one. The client may have sent one of the same name.
        headers.get_all(header).iter().next_back()?.to_str().ok()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn only_headers_of_configured_proxies_count() {
        let network = |text: &str| text.parse().unwrap();
        let addresses = vec![network("10.0.0.0/24"), network("192.0.2.1/32")];
        let proxy = Proxies(ApiProxy {
            addresses,
            user_header: Some("x-forwarded-user".to_owned()),
        });

        // Proxies append their values, so the first values may be forged by the client.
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

        // Behind a configured proxy, the client is the last address that is not such a proxy.
        assert_eq!(
            proxy.client_address(peer("10.0.0.7"), &headers).to_string(),
            "198.51.100.7"
        );

        // Any other peer is itself the client, whatever its headers say.
        assert_eq!(
            proxy
                .client_address(peer("198.51.100.8"), &headers)
                .to_string(),
            "198.51.100.8"
        );

        // Only a configured proxy can name the user, also with its address in the IPv6 form.
        // The last value of the header counts, because the proxy has added that one.
        assert_eq!(proxy.user(peer("::ffff:192.0.2.1"), &headers), Some("ada"));
        assert_eq!(proxy.user(peer("192.0.2.2"), &headers), None);
    }
}
