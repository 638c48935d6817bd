//! Watches as they were asked for before there was `?watch=true`: `/api/v1/watch/...` and `/apis/GROUP/VERSION/watch/...`, of a
//! collection or of one object. Kubernetes still answers them, and some clients (in Ruby) ask no other way.

use axum::extract::Request;
use axum::http::{Method, Uri};

/// Makes such a request an ordinary one, before anybody looks what it is about. For `axum::middleware::map_request`.
pub(crate) async fn to_query(mut request: Request) -> Request {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    if let Some(uri) = with_query(request.uri()).filter(|_| reads) {
        *request.uri_mut() = uri;
    }
    request
}

/// The same watch by a query; `None` for any other path.
fn with_query(uri: &Uri) -> Option<Uri> {
    let words: Vec<&str> = uri.path().trim_matches('/').split('/').collect();
    let (root, about) = match words.as_slice() {
        ["api", _, "watch", about @ ..] => (&words[..2], about),
        ["apis", _, _, "watch", about @ ..] => (&words[..3], about),
        _ => return None,
    };
    // `namespaces/x/pods` is a collection like `pods`, and `namespaces/x` an object like `pods/x`.
    let (collection, name) = match about.split_last()? {
        (name, collection) if collection.len() % 2 == 1 => (collection, Some(*name)),
        _ => (about, None),
    };
    let given = uri.query().unwrap_or_default();
    let mut query = vec!["watch=true".to_owned()];
    if let Some(name) = name {
        let more = given.split('&').find_map(|pair| pair.strip_prefix("fieldSelector="));
        let more = more.filter(|more| !more.is_empty()).map(|more| format!("%2C{more}")).unwrap_or_default();
        query.push(format!("fieldSelector=metadata.name%3D{name}{more}"));
    }
    // Of a parameter that stands there twice the first one counts.
    query.extend(Some(given.to_owned()).filter(|given| !given.is_empty()));
    let path = [root, collection].concat().join("/");
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("/{path}?{}", query.join("&")).parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_by_its_path_is_one_by_a_query() {
        for (path, expected) in [
            ("/api/v1/watch/pods", Some("/api/v1/pods?watch=true")),
            (
                "/api/v1/watch/namespaces/a/pods?resourceVersion=7&watch=false",
                Some("/api/v1/namespaces/a/pods?watch=true&resourceVersion=7&watch=false"),
            ),
            (
                "/api/v1/watch/namespaces/a/pods/b",
                Some("/api/v1/namespaces/a/pods?watch=true&fieldSelector=metadata.name%3Db"),
            ),
            (
                "/api/v1/watch/namespaces/a",
                Some("/api/v1/namespaces?watch=true&fieldSelector=metadata.name%3Da"),
            ),
            (
                "/apis/apps/v1/watch/namespaces/a/deployments/b?fieldSelector=x%3Dy",
                Some(
                    "/apis/apps/v1/namespaces/a/deployments?watch=true&fieldSelector=metadata.name%3Db%2Cx%3Dy\
                     &fieldSelector=x%3Dy",
                ),
            ),
            ("/api/v1/watch", None),
            ("/api/v1/pods?watch=true", None),
            ("/api/v1/namespaces/watch/pods", None),
            ("/apis/apps/v1/deployments", None),
            ("/", None),
        ] {
            let found = with_query(&path.parse().unwrap());
            assert_eq!(found.map(|uri| uri.to_string()).as_deref(), expected, "{path}");
        }
    }
}
