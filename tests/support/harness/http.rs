//! A minimal client for the plain HTTP listeners of agents and aggregators, and a helper for
//! reading their metrics.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a GET request and returns the status code and body.
///
/// # Errors
/// Fails if the connection is refused or the response is not HTTP.
pub fn get(address: SocketAddr, path: &str) -> anyhow::Result<(u16, String)> {
    send(
        address,
        &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n"),
    )
}

/// Sends a JSON POST request and returns the status code and body.
///
/// # Errors
/// Fails if the connection is refused or the response is not HTTP.
pub fn post(address: SocketAddr, path: &str, document: &Value) -> anyhow::Result<(u16, String)> {
    let body = document.to_string();
    let head =
        format!("POST {path} HTTP/1.0\r\nHost: {address}\r\nContent-Type: application/json\r\n");
    send(
        address,
        &format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()),
    )
}

fn send(address: SocketAddr, request: &str) -> anyhow::Result<(u16, String)> {
    let mut stream =
        TcpStream::connect(address).with_context(|| format!("failed to connect to {address}"))?;
    stream
        .set_read_timeout(Some(RESPONSE_TIMEOUT))
        .context("failed to set a timeout")?;
    stream
        .write_all(request.as_bytes())
        .context("failed to send the request")?;

    let mut response = String::new();
    stream
        .read_to_string(&mut response)
        .context("failed to read the response")?;
    let (head, body) = response
        .split_once("\r\n\r\n")
        .context("the response has no body")?;
    let code = head
        .split(' ')
        .nth(1)
        .and_then(|code| code.parse().ok())
        .context("the response has no status code")?;
    Ok((code, body.to_owned()))
}

/// Sums an integer metric across all its series. `page` is in the Prometheus text format.
pub fn metric_sum(page: &str, metric: &str) -> u64 {
    page.lines()
        .filter_map(|line| line.strip_prefix(metric))
        .filter(|rest| rest.starts_with(['{', ' ']))
        .filter_map(|rest| rest.rsplit(' ').next())
        .filter_map(|value| value.parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_metric_across_series() {
        let page = "# HELP a Things.\na{x=\"1 2\"} 3\na{x=\"2\"} 4\na_other 9\nb 1\n";
        assert_eq!(metric_sum(page, "a"), 7);
        assert_eq!(metric_sum(page, "b"), 1);
        assert_eq!(metric_sum(page, "c"), 0);
    }
}
