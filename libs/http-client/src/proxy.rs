//! Proxy selection.

use std::net::IpAddr;

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{ClientBuilder, Proxy, Url};

/// A client's proxy settings.
#[derive(Debug)]
pub struct Proxies(Matcher);

impl Proxies {
    /// Configures a client to use `proxy_url`, falling back to the proxy environment variables.
    /// Loopback addresses and IPv4 link-local addresses, such as those of cloud metadata services,
    /// always bypass the proxy. Kubernetes Services bypass a proxy from the environment, but not an
    /// explicit `proxy_url`.
    pub fn configure(
        builder: ClientBuilder,
        server: &Url,
        proxy_url: Option<Url>,
    ) -> (ClientBuilder, Self) {
        match proxy_url {
            _ if is_local(server) => (builder.no_proxy(), Self(Matcher::builder().build_lossy())),
            None if is_kubernetes_service(server) || is_excluded(server, &no_proxy_from_env()) => {
                (builder.no_proxy(), Self(Matcher::builder().build_lossy()))
            }
            None => (builder, Self(Matcher::from_env())),
            Some(url) => {
                let matcher = Matcher::builder().all(url.as_str()).build_lossy();
                (
                    builder.proxy(Proxy::all(url).expect("an HTTP URL has a host")),
                    Self(matcher),
                )
            }
        }
    }

    /// Returns whether requests to `url` go through a proxy.
    pub fn is_proxied(&self, url: &Url) -> bool {
        url.as_str()
            .parse()
            .is_ok_and(|url| self.0.intercept(&url).is_some())
    }

    /// Describes a request's server and proxy for error messages, omitting paths, queries and
    /// passwords.
    pub fn describe_route(&self, url: &Url) -> String {
        let origin = url.origin().ascii_serialization();
        match url
            .as_str()
            .parse()
            .ok()
            .and_then(|url| self.0.intercept(&url))
        {
            Some(proxy) => format!("{origin} through proxy {}", proxy.uri()),
            None => origin,
        }
    }
}

/// Returns whether requests to `url` are safe from eavesdropping and tampering because they use TLS
/// or loopback.
pub fn is_confidential(url: &Url) -> bool {
    let is_loopback =
        || host(url) == "localhost" || ip_address(url).is_some_and(|address| address.is_loopback());
    url.scheme() == "https" || (url.scheme() == "http" && is_loopback())
}

fn is_local(url: &Url) -> bool {
    // All subdomains of `localhost` are loopback names (RFC 6761, section 6.3).
    host(url) == "localhost"
        || host(url).ends_with(".localhost")
        || ip_address(url).is_some_and(|address| match address {
            IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
            IpAddr::V6(address) => address.is_loopback(),
        })
}

fn is_kubernetes_service(url: &Url) -> bool {
    host(url)
        .trim_end_matches(".cluster.local")
        .ends_with(".svc")
}

fn host(url: &Url) -> &str {
    url.host_str()
        .unwrap_or_default()
        .trim_matches(['[', ']'])
        .trim_end_matches('.')
}

fn ip_address(url: &Url) -> Option<IpAddr> {
    host(url)
        .parse::<IpAddr>()
        .ok()
        .map(|address| address.to_canonical())
}

fn no_proxy_from_env() -> String {
    let variables = ["NO_PROXY", "no_proxy"]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok());
    variables
        .into_iter()
        .find(|value| !value.is_empty())
        .unwrap_or_default()
}

/// Returns whether `NO_PROXY` matches the server. In addition to the HTTP library's syntax, this
/// supports Go's `*.domain` and `host:port` forms.
fn is_excluded(server: &Url, no_proxy: &str) -> bool {
    let hosts = no_proxy.split(',').filter_map(|entry| {
        let (host, port) = parse_no_proxy_entry(entry.trim());
        (port.is_none() || port == server.port_or_known_default()).then_some(host)
    });

    // Reuse the library's host matching by checking whether the server would bypass a dummy proxy.
    let matcher = Matcher::builder()
        .all("http://proxy")
        .no(hosts.collect::<Vec<_>>().join(","))
        .build_lossy();
    server
        .as_str()
        .parse()
        .is_ok_and(|url| matcher.intercept(&url).is_none())
}

/// Splits an entry into host and port. `*.domain` becomes `.domain`.
fn parse_no_proxy_entry(entry: &str) -> (&str, Option<u16>) {
    // An IPv6 address has a port only if it is in brackets.
    let (host, port) = match entry.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
            (host, port.parse().ok())
        }
        Some(_) | None => (entry, None),
    };

    let host = host.trim_matches(['[', ']']);
    let host = host
        .strip_prefix('*')
        .filter(|domain| !domain.is_empty())
        .unwrap_or(host);
    (host, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_local_hosts() {
        let is_local = |host: &str| is_local(&format!("http://{host}:1/x").parse().unwrap());
        for host in [
            "localhost",
            "LOCALHOST.",
            "hook.localhost",
            "127.0.0.1",
            "127.8.9.1",
            "[::1]",
            "[::ffff:127.0.0.1]",
            "169.254.169.254",
        ] {
            assert!(is_local(host), "{host}");
        }
        for host in ["localhost.example", "notlocalhost", "128.0.0.1", "[::2]"] {
            assert!(!is_local(host), "{host}");
        }
    }

    #[test]
    fn only_tls_and_loopback_are_confidential() {
        for (url, expected) in [
            ("https://sso.example", true),
            ("HTTPS://sso.example", true),
            ("http://localhost:8080/realms/a", true),
            ("http://127.0.0.1:8080", true),
            ("http://127.1", true),
            ("http://[::1]:8080", true),
            ("http://[::ffff:127.0.0.1]", true),
            ("http://sso.example", false),
            ("http://localhost.evil.example", false),
            ("http://localhost@evil.example", false),
            ("http://localhost:x@evil.example", false),
            ("http://127.0.0.1.evil.example", false),
            ("http://127.0.0.1@evil.example", false),
            ("http://evil.example/localhost", false),
            ("http://[::2]", false),
            ("http://169.254.169.254", false),
            // DNS may resolve a subdomain of `localhost` to another host.
            ("http://evil.localhost", false),
            ("ftp://localhost", false),
            ("file:///etc/passwd", false),
        ] {
            assert_eq!(is_confidential(&url.parse().unwrap()), expected, "{url}");
        }
    }

    #[test]
    fn no_proxy_supports_curl_and_go_syntax() {
        #[track_caller]
        fn check(no_proxy: &str, excluded: &[&str], proxied: &[&str]) {
            for (url, expected) in excluded
                .iter()
                .map(|url| (url, true))
                .chain(proxied.iter().map(|url| (url, false)))
            {
                assert_eq!(
                    is_excluded(&url.parse().unwrap(), no_proxy),
                    expected,
                    "{url}"
                );
            }
        }

        let (chat, pager) = ("https://chat.corp/hook", "http://pager.corp:8080/hook");
        check("", &[], &[chat, pager]);
        check("*", &[chat, pager], &[]);
        check("example.org, corp", &[chat, pager], &["https://notcorp/"]);
        check(".corp", &[chat, pager], &["https://notcorp/"]);
        check("*.corp", &[chat, pager], &["https://notcorp/"]);
        check("pager.corp:8080", &[pager], &[chat, "http://pager.corp/"]);
        check("chat.corp:443,pager.corp:80", &[chat], &[pager]);
        check(
            "10.0.0.0/8,192.0.2.1:81",
            &["http://10.9.8.7/", "http://192.0.2.1:81/"],
            &["http://192.0.2.1/"],
        );
        check(
            "2001:db8::1,[2001:db8::2]:81",
            &["http://[2001:db8::1]/", "http://[2001:db8::2]:81/"],
            &["http://[2001:db8::2]/"],
        );
    }
}
