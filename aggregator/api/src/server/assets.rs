//! Files of the web UI, and the security headers of all responses.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::LazyLock;

use actix_web::http::Method;
use actix_web::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, HeaderName,
    HeaderValue, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use actix_web::middleware::DefaultHeaders;
use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use flate2::Compression;
use flate2::write::GzEncoder;
use include_dir::{Dir, include_dir};

use crate::ApiError;

/// Built by `npm run build` in `aggregator/web`.
static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../web/dist");

/// Files that become smaller, by path.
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

/// Permits only files of this server, no inline scripts and no frames: alerts contain text chosen by attackers.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Headers of every response that does not set them itself.
pub(crate) fn headers() -> DefaultHeaders {
    let fixed: [(HeaderName, &str); 5] = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
    ];
    fixed
        .into_iter()
        .fold(DefaultHeaders::new(), |headers, (name, value)| {
            headers.add((name, HeaderValue::from_static(value)))
        })
}

/// Serves the files of the UI, and its page for all paths outside of the API. They contain no data, so they need no
/// permission.
pub(crate) async fn serve(request: HttpRequest) -> Result<HttpResponse, ApiError> {
    let path = request.path();
    if request.method() != Method::GET || path.starts_with("/api/") {
        return elsewhere(request).await;
    }
    if !path.starts_with("/assets/") {
        return Ok(HttpResponse::Ok()
            .content_type("text/html; charset=utf-8")
            .body(page(path)));
    }
    match FILES.get_file(&path[1..]) {
        Some(file) => Ok(asset(&path[1..], file.contents(), accepts_gzip(&request))),
        None => elsewhere(request).await,
    }
}

/// Returns the page with the relative path to its files, so that a proxy can serve the UI below any path.
fn page(path: &str) -> String {
    let html = FILES
        .get_file("index.html")
        .and_then(|file| file.contents_utf8())
        .expect("the UI has a page");
    let up = "../".repeat(path.matches('/').count().saturating_sub(1));
    html.replace("\"./", &format!("\"./{up}"))
}

/// The names of assets contain a digest of their content, so they never change.
fn asset(path: &str, content: &'static [u8], accepts_gzip: bool) -> HttpResponse {
    let mut response = HttpResponse::Ok();
    response
        .insert_header((CACHE_CONTROL, "public, max-age=31536000, immutable"))
        .insert_header((VARY, "accept-encoding"));
    response.content_type(match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    });
    match COMPRESSED.get(path).filter(|_| accepts_gzip) {
        Some(compressed) => response
            .insert_header((CONTENT_ENCODING, "gzip"))
            .body(compressed.clone()),
        None => response.body(Bytes::from_static(content)),
    }
}

/// Whether the client can decompress the response.
pub(crate) fn accepts_gzip(request: &HttpRequest) -> bool {
    request
        .headers()
        .get(ACCEPT_ENCODING)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|it| it.contains("gzip"))
}

fn compress(path: &str) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(FILES.get_file(path)?.contents()).ok()?;
    encoder.finish().ok().map(Bytes::from)
}

pub(crate) async fn elsewhere(request: HttpRequest) -> Result<HttpResponse, ApiError> {
    if request.method() != actix_web::http::Method::GET {
        return Err(ApiError::MethodNotAllowed {
            method: request.method().to_string(),
        });
    }
    Err(ApiError::NotFound {
        message: format!("unknown path {}", request.path()),
        hint: "see GET /api/v1/openapi.json",
    })
}
