//! Request paths, so that a backend gets only paths that its rule covers, however it reads them.

use percent_encoding::percent_decode_str;

/// The form in which paths are compared, as in nginx: decoded, and without repeated slashes.
pub(crate) fn canonical(path: &str) -> String {
    let mut chars: Vec<char> = percent_decode_str(path).decode_utf8_lossy().chars().collect();
    chars.dedup_by(|one, other| *one == '/' && *other == '/');
    chars.into_iter().collect()
}

/// The path to forward: without dot segments (RFC 3986, 5.2.4), and otherwise as it was sent.
///
/// `None` if it leaves the root, or has a `..` that only some backends would see, as in `..%2F`, `..\` or `..;`.
pub(crate) fn without_dot_segments(path: &str) -> Option<String> {
    let mut kept = Vec::new();
    let mut segments = path.strip_prefix('/')?.split('/').peekable();
    while let Some(segment) = segments.next() {
        let decoded = percent_decode_str(segment).decode_utf8_lossy();
        match &*decoded {
            "." => {}
            ".." => _ = kept.pop()?,
            _ if decoded.split(['/', '\\']).any(|part| part.split(';').next() == Some("..")) => return None,
            _ => {
                kept.push(segment);
                continue;
            }
        }
        kept.extend(segments.peek().is_none().then_some(""));
    }
    Some(format!("/{}", kept.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dot_segments_are_resolved_and_the_rest_keeps_its_text() {
        for (path, forwarded) in [
            ("/", Some("/")),
            ("/public/../admin", Some("/admin")),
            ("/public/%2e%2E/admin/.", Some("/admin/")),
            ("/a/b/..", Some("/a/")),
            ("/a//b%2Fc/..d/e../%20;v=..", Some("/a//b%2Fc/..d/e../%20;v=..")),
            ("/..", None),
            ("/public/..%2fadmin", None),
            ("/public/..%5Cadmin", None),
            ("/public/..;/admin", None),
            ("*", None),
        ] {
            assert_eq!(without_dot_segments(path).as_deref(), forwarded, "{path}");
        }
        assert_eq!(canonical("//%63afe//a%2Fb/"), "/cafe/a/b/");
    }
}
