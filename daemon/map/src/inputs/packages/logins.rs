//! Taking credentials out of addresses, so that no lock, image or log can show them. Pure.

use crate::spec::{Login, Logins};
use percent_encoding::percent_decode_str;

/// Returns the text without the user and password of any web address in it, and notes those.
pub(super) fn strip(text: &str, logins: &mut Logins) -> String {
    let mut parts = text.split("://");
    let mut stripped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_web = stripped.ends_with("http") || stripped.ends_with("https");
        let end = part.find(|c: char| c == '/' || c.is_whitespace()).unwrap_or(part.len());
        let (given, server) = part[..end].rsplit_once('@').filter(|_| is_web).unwrap_or(("", &part[..end]));
        stripped.extend(["://", server, &part[end..]]);
        let (user, password) = given.split_once(':').unwrap_or((given, ""));
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let login = (!given.is_empty()).then(|| Login { user: decode(user), password: decode(password) });
        let known = logins.by_host.entry(host(server).to_lowercase()).or_default();
        *known = login.or(known.take());
    }
    stripped
}

/// As [`strip`], and drops the token in `https://SERVER/t/TOKEN/CHANNEL`. micromamba 2.9 would write it into the image,
/// and sends asterisks in its place when it downloads what it has resolved.
pub(super) fn strip_channel(channel: &str, logins: &mut Logins) -> String {
    let channel = strip(channel, logins);
    let Some((address, rest)) = channel.split_once("/t/") else { return channel };
    let Some((_, server)) = address.split_once("://") else { return channel };
    let path = &rest[rest.find('/').unwrap_or(rest.len())..];
    logins.with_token.insert(server.into());
    format!("{address}{path}")
}

/// Without the port.
pub(super) fn host(server: &str) -> &str {
    server.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(server, |(host, _)| host)
}

/// Takes the entries of a `.netrc` for the hosts that addresses have named without credentials.
pub(super) fn add_netrc(text: &str, logins: &mut Logins) {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = Vec::from_iter(lines.flat_map(netrc_words));
    for entry in words.split(|word| word == "machine" || word == "default") {
        let value = |name| entry.get(1..)?.chunks(2).find(|pair| pair[0] == name)?.get(1).cloned();
        if let Some(known @ None) =
            entry.first().and_then(|host| logins.by_host.get_mut(&host.to_lowercase()))
        {
            *known =
                value("login").map(|user| Login { user, password: value("password").unwrap_or_default() });
        }
    }
}

fn netrc_words(line: &str) -> Vec<String> {
    let mut chars = line.chars().peekable();
    let mut words = Vec::new();
    while let Some(first) = chars.find(|c| !c.is_whitespace()) {
        let is_quoted = first == '"';
        let mut word = String::from_iter((!is_quoted).then_some(first));
        while let Some(next) = chars.next().filter(|c| if is_quoted { *c != '"' } else { !c.is_whitespace() })
        {
            word.extend(if is_quoted && next == '\\' { chars.next() } else { Some(next) });
        }
        words.push(word);
    }
    words
}

/// What uv, micromamba and git read.
pub(super) fn netrc(logins: &Logins) -> String {
    let quote = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
    let entries = logins.by_host.iter().filter_map(|(host, login)| {
        let Login { user, password } = login.as_ref()?;
        Some(format!("machine {host} login {} password {}\n", quote(user), quote(password)))
    });
    entries.collect()
}
