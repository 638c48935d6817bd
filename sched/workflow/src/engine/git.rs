//! The init container that clones a pod's Git inputs.
//!
//! Git runs in the pod, so it has the pod's network and confinement, and no node runs it on a stranger's repository.

use super::Outcome;
use crate::record::Artifact;
use crate::spec::decode;
use crate::spec::git::{Git, server};
use crate::task::GIT_VOLUME;
use serde_json::{Value, json};

const NAME: &str = "git-clone";
const IMAGE: &str = "buildpack-deps:bookworm-scm";
const DIRECTORY: &str = "/git";
const NOBODY: u32 = 65534;

/// The fields of an input's `git` source, if it has one.
pub(super) fn source(input: &Artifact) -> Option<Value> {
    Git::in_url(input.url.as_deref()?)
}

/// Where a Git input is in its volume.
pub(super) fn sub_path(input: &Artifact) -> String {
    match input.sub_path.as_deref().map(|below| below.trim_matches('/')) {
        None | Some("") => input.name.clone(),
        Some(below) => format!("{}/{below}", input.name),
    }
}

/// `None` without Git inputs. It runs as `main` does, in a pod with this `spec`.
pub(super) fn container(inputs: &[Artifact], main: &Value, spec: &Value) -> Outcome<Option<Value>> {
    let mut script = String::new();
    let mut env = Vec::new();
    for (index, input) in inputs.iter().enumerate() {
        let Some(fields) = source(input) else { continue };
        let field = format!("inputs.artifacts.{}.git", input.name);
        let git: Git = decode(&field, &fields).map_err(|invalid| invalid.to_string())?;
        let server = server(&git.repo).map_err(|why| format!("{field}.repo: {why}"))?;
        let mut lines = vec![format!("echo {}", quote(&format!("{field}:")))];
        if git.username_secret.is_some() || git.password_secret.is_some() {
            lines.push(credentials(&server, index));
        }
        for (name, secret) in [("USERNAME", &git.username_secret), ("PASSWORD", &git.password_secret)] {
            let variable =
                |from| json!({"name": format!("GIT_{name}_{index}"), "valueFrom": {"secretKeyRef": from}});
            env.extend(secret.as_ref().map(variable));
        }
        lines.extend(commands(input, &git));
        script += &format!("(\n{}\n)\n", lines.join("\n"));
    }
    if script.is_empty() {
        return Ok(None);
    }
    // Any user of the pod may edit the files. Kubernetes turns `$$` into `$`, and expands nothing else then.
    let script = format!("umask 0\nexport GIT_TERMINAL_PROMPT=0 GIT_ALLOW_PROTOCOL=https:http:git\n{script}");
    Ok(Some(json!({
        "name": NAME, "image": IMAGE, "command": ["sh", "-ec", script.replace('$', "$$")], "env": env,
        "volumeMounts": [{"name": GIT_VOLUME, "mountPath": DIRECTORY}],
        "securityContext": security_context(main, spec), "terminationMessagePolicy": "FallbackToLogsOnError",
    })))
}

/// The image's user is root, so `runAsNonRoot` needs another.
fn security_context(main: &Value, spec: &Value) -> Value {
    let mut own = main["securityContext"].as_object().cloned().unwrap_or_default();
    let setting = |name: &str| own.get(name).unwrap_or(&spec["securityContext"][name]).clone();
    if setting("runAsNonRoot") == true && setting("runAsUser").is_null() {
        own.insert("runAsUser".into(), NOBODY.into());
    }
    own.into()
}

/// Offers the credentials to the repository's server only, and keeps them out of the clone.
fn credentials(server: &str, index: usize) -> String {
    // A Secret that was made from a file ends in a newline, which the substitution drops.
    let value = |name: &str| format!(r#""$(printf %s "$GIT_{name}_{index}")""#);
    let helper = format!(
        r"!f() {{ printf 'username=%s\npassword=%s\n' {} {}; }}; f",
        value("USERNAME"),
        value("PASSWORD")
    );
    let key = quote(&format!("credential.{server}.helper"));
    format!("export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0={key} GIT_CONFIG_VALUE_0={}", quote(&helper))
}

fn commands(input: &Artifact, git: &Git) -> Vec<String> {
    let dir = quote(&format!("{DIRECTORY}/{}", input.name));
    let depth = if git.depth > 0 { format!("--depth={}", git.depth) } else { String::new() };
    let branches = match git.single_branch {
        true => format!("--single-branch --branch={}", quote(&git.branch)),
        false => "--no-single-branch".into(),
    };
    let mut lines = Vec::from_iter(git.insecure_skip_tls.then(|| "export GIT_SSL_NO_VERIFY=1".to_owned()));
    lines.push(format!("rm -rf {dir}"));
    lines.push(format!("git clone --quiet {depth} {branches} -- {} {dir}", quote(&git.repo)));
    lines.push(format!("cd {dir}"));
    if !git.fetch.is_empty() {
        let refspecs = Vec::from_iter(git.fetch.iter().map(|refspec| quote(refspec))).join(" ");
        lines.push(format!("git fetch --quiet --update-head-ok {depth} -- origin {refspecs}"));
    }
    if !git.revision.is_empty() {
        let find = |name: &str| {
            format!(
                "git rev-parse --quiet --verify --end-of-options {}",
                quote(&format!("{name}^{{commit}}"))
            )
        };
        // A commit may be beyond the depth, or on no branch.
        let fetch = format!("git fetch --quiet {depth} -- origin {}", quote(&git.revision));
        let branch = find(&format!("origin/{}", &*git.revision));
        lines.push(format!(
            "commit=$({} || {branch} || {{ {fetch} && {}; }})",
            find(&git.revision),
            find("FETCH_HEAD")
        ));
        lines.push("git checkout --quiet --detach $commit".into());
    }
    if !git.disable_submodules {
        lines.push("git submodule --quiet update --init --recursive".into());
    }
    let wanted = quote(&format!("{DIRECTORY}/{}", sub_path(input)));
    lines.push(format!("test -e {wanted} || {{ echo the repository has no such subPath; exit 1; }}"));
    if let Some(mode) = input.mode {
        lines.push(format!(
            "chmod {} {:o} {wanted}",
            if input.recurse_mode { "-R" } else { "" },
            mode & 0o777
        ));
    }
    lines
}

fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
