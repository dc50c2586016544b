//! The web UI's static files, and the security headers added to every response.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::LazyLock;

use axum::body::Bytes;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method};
use axum::response::{Html, IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use include_dir::{Dir, include_dir};

use crate::ApiError;

/// Built by `npm run build` in `aggregator/web`.
static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../web/dist");

/// Gzip-compressed assets, by path. Fonts are skipped because they are already compressed.
static COMPRESSED: LazyLock<BTreeMap<&str, Bytes>> = LazyLock::new(|| {
    let files = FILES
        .get_dir("assets")
        .into_iter()
        .flat_map(Dir::files)
        .filter_map(|file| file.path().to_str());
    files
        .filter(|path| !path.ends_with(".woff2"))
        .filter_map(|path| Some((path, compress(path)?)))
        .collect()
});

/// The Content Security Policy. Alerts contain attacker-controlled text, so it allows only
/// same-origin resources, with no inline scripts or frames.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; \
                      connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'";

/// Adds any security headers that the response doesn't already have.
pub(crate) async fn add_security_headers(mut response: Response) -> Response {
    let defaults = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
    ];
    for (name, value) in defaults {
        let header = response.headers_mut().entry(name);
        header.or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Serves the web UI's assets, falling back to `index.html` for any other non-API path. These files
/// contain no cluster data, so they are public.
pub(crate) async fn serve(request: Parts) -> Result<Response, ApiError> {
    let path = request.uri.path();
    if request.method != Method::GET || path.starts_with("/api/") {
        return Err(no_route(request).await);
    }
    if !path.starts_with("/assets/") {
        return Ok(Html(index_html(path)).into_response());
    }

    let name = path.trim_start_matches('/');
    match FILES.get_file(name) {
        Some(file) => Ok(asset(name, file.contents(), accepts_gzip(&request))),
        None => Err(no_route(request).await),
    }
}

/// Returns `index.html` with asset URLs made relative to `path`, so that a proxy can serve the UI
/// under any prefix.
fn index_html(path: &str) -> String {
    let html = FILES
        .get_file("index.html")
        .and_then(|file| file.contents_utf8())
        .expect("`index.html` is embedded in the binary");
    let path_to_root = "../".repeat(path.matches('/').count().saturating_sub(1));
    html.replace("\"./", &format!("\"./{path_to_root}"))
}

/// Serves an asset. Asset filenames contain a content hash, so browsers can cache them
/// indefinitely.
fn asset(path: &str, content: &'static [u8], accepts_gzip: bool) -> Response {
    let content_type = match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    };
    let headers = [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (VARY, "accept-encoding"),
    ];

    match COMPRESSED.get(path).filter(|_| accepts_gzip) {
        Some(compressed) => {
            (headers, [(CONTENT_ENCODING, "gzip")], compressed.clone()).into_response()
        }
        None => (headers, content).into_response(),
    }
}

pub(crate) fn accepts_gzip(request: &Parts) -> bool {
    request
        .headers
        .get(ACCEPT_ENCODING)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|encodings| encodings.contains("gzip"))
}

fn compress(path: &str) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(FILES.get_file(path)?.contents()).ok()?;
    encoder.finish().ok().map(Bytes::from)
}

/// Returns the error for a request that doesn't match any route.
pub(crate) async fn no_route(request: Parts) -> ApiError {
    if request.method == Method::GET {
        ApiError::NotFound {
            message: format!("unknown path {}", request.uri.path()),
            hint: "see GET /api/v1/openapi.json",
        }
    } else {
        ApiError::MethodNotAllowed {
            method: request.method.to_string(),
        }
    }
}
