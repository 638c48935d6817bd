//! The text for the projector. Pure.

use gaggle_sched::strings::quote;
use std::collections::BTreeMap;

const CONTAINER: &str =
    "docker run -d --name gaggle --privileged --cgroupns=private --restart unless-stopped --stop-timeout 60";

/// `code` is an invitation's. `urls`: where each served file is, by its name.
pub(super) fn text(peer: &str, code: &str, urls: &BTreeMap<String, String>) -> String {
    let join = format!("--peer {} --invitation {code}", quote(peer));
    let fetch = |ending: &str, then: &str| {
        let files = urls.iter().filter(|(name, _)| name.ends_with(ending));
        files
            .map(|(name, url)| format!("  curl -fO {}\n  {}\n", quote(url), then.replace("FILE", name)))
            .collect::<String>()
    };
    let packages = [
        fetch(".deb", "sudo apt install ./FILE"),
        fetch(".tar.gz", "sudo tar -xf FILE --strip-components=1 -C /usr/local"),
    ];
    let packages =
        Vec::from_iter(packages.into_iter().filter(|lines| !lines.is_empty())).join("or, without apt:\n");
    let image = fetch(".tgz", "docker load -i FILE");
    let on_windows = if image.is_empty() { "" } else { " (on Windows, type curl.exe)" };
    let version = env!("CARGO_PKG_VERSION");
    format!(
        "Linux with Docker Engine:\n{packages}  sudo gaggle up --guest {join}\n\
         To leave: Ctrl-C\n\n\
         macOS, Windows, and Linux with Docker Desktop, Podman or a snap{on_windows}:\n{image}  \
         {CONTAINER} gaggle-node:{version} {join}\n\
         To leave: docker rm -fv gaggle\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_laptop_gets_its_downloads_and_the_code() {
        let urls = ["gaggle_1_amd64.deb", "gaggle-node-amd64.tgz"]
            .map(|name| (name.into(), format!("http://pc/t/{name}")));
        let text = text("pc", "1234-code", &urls.into());
        let (native, container) = text.split_once("\n\n").unwrap();
        assert!(
            native.contains(
                "curl -fO http://pc/t/gaggle_1_amd64.deb\n  sudo apt install ./gaggle_1_amd64.deb\n"
            )
        );
        assert!(
            container.contains("  docker load -i gaggle-node-amd64.tgz\n") && !container.contains(".deb")
        );
        assert_eq!(text.matches("--peer pc --invitation 1234-code").count(), 2, "{text}");
    }
}
