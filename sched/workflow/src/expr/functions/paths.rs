//! Functions of slash-separated paths and of URLs. They look at the text only.

use crate::expr::error::{Error, Result};
use crate::expr::value::{Map, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

functions! { env;
    "sprig.base" | "sprig.osBase"(path: String) => match path.rsplit('/').find(|part| !part.is_empty()) {
        Some(name) => name,
        None if path.is_empty() => ".",
        None => "/",
    };
    "sprig.dir" | "sprig.osDir"(path: String) => clean(path.trim_end_matches(|c| c != '/'));
    "sprig.clean" | "sprig.osClean"(path: String) => clean(&path);
    "sprig.ext" | "sprig.osExt"(path: String) =>
        path.rfind(['.', '/']).map(|at| &path[at..]).filter(|end| end.starts_with('.')).unwrap_or_default();
    "sprig.isAbs" | "sprig.osIsAbs"(path: String) => path.starts_with('/');
    "sprig.urlParse"(url: String) => parse_url(&url)?;
    "sprig.urlJoin"(parts: Map) => join_url(&parts)?;
}

/// What Go escapes in a path.
#[rustfmt::skip]
const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'$').remove(b'&').remove(b'+').remove(b',')
    .remove(b'/').remove(b':').remove(b';').remove(b'=').remove(b'@');
const FRAGMENT: &AsciiSet = &PATH.remove(b'?').remove(b'!').remove(b'(').remove(b')').remove(b'*');

fn clean(path: &str) -> String {
    let root = if path.starts_with('/') { "/" } else { "" };
    let mut cleaned = String::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." && !cleaned.is_empty() && !cleaned.ends_with("/..") {
            cleaned.truncate(cleaned.rfind('/').unwrap_or(0));
        } else if part != ".." || root.is_empty() {
            cleaned.extend(["/", part]);
        }
    }
    match cleaned.strip_prefix('/') {
        Some(relative) => [root, relative].concat(),
        None if root.is_empty() => ".".into(),
        None => root.into(),
    }
}

/// The `url` crate would normalize the parts, and refuses relative URLs.
fn parse_url(url: &str) -> Result<Map> {
    let invalid = || Error::malformed(url, "a valid URL");
    let decode = |text| percent_decode_str(text).decode_utf8().map_err(|_| invalid());
    let is_scheme = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = rest.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", rest));
    let (opaque, rest) = if scheme.is_empty() || rest.starts_with('/') { ("", rest) } else { (rest, "") };
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let (userinfo, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (hostname, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, ""));
    if url.contains(char::is_control) || host.contains(' ') || !port.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Err(invalid());
    }
    let scheme = scheme.to_ascii_lowercase();
    let path = decode(path)?;
    let fragment = decode(fragment)?;
    let parts = [
        ("scheme", scheme.as_str()),
        ("userinfo", userinfo),
        ("host", host),
        ("hostname", hostname.trim_matches(['[', ']'])),
        ("path", &path),
        ("query", query),
        ("opaque", opaque),
        ("fragment", &fragment),
    ];
    Ok(parts.into_iter().map(|(name, part)| (name.into(), Value::from(part))).collect())
}

fn join_url(parts: &Map) -> Result<String> {
    let part =
        |name| parts.get(name).map_or(Ok(""), |part| part.text().ok_or_else(|| part.is_not("a string")));
    let marked = |before, text: &str, after| {
        if text.is_empty() { String::new() } else { [before, text, after].concat() }
    };
    let mut url = marked("", part("scheme")?, ":") + part("opaque")?;
    if part("opaque")?.is_empty() {
        let authority = marked("", part("userinfo")?, "@") + part("host")?;
        let path = utf8_percent_encode(part("path")?, PATH).to_string();
        if !authority.is_empty() || !(url.is_empty() || path.is_empty()) {
            url += "//";
        }
        url += &authority;
        url += &marked(if authority.is_empty() || path.starts_with('/') { "" } else { "/" }, &path, "");
    }
    let fragment = utf8_percent_encode(part("fragment")?, FRAGMENT).to_string();
    Ok(url + &marked("?", part("query")?, "") + &marked("#", &fragment, ""))
}
