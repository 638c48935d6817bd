//! Object stores on the test network: SeaweedFS as a real S3 server, and a mock of Google Cloud Storage.
//!
//! The nodes' `/etc/hosts` gives them the host names that the lessons use.

use anyhow::{Context, Result};
use gaggle_lab::bench::{Bench, Running, Up, poll};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Its certificate is trusted by the nodes.
const LESSON_HOST: &str = "s3.pub1.infomaniak.cloud";
const INSTALLED_WITHIN: Duration = Duration::from_secs(300);
const ANSWERS_WITHIN: Duration = Duration::from_secs(90);

const KEYS: &str = r#"
    certificate() {
        openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
            -keyout $1.key -out $1.crt -subj /CN=$1 -addext subjectAltName=$2
    }
    certificate s3 DNS:$1,DNS:s3.test
    certificate gcs DNS:storage.googleapis.com
    openssl genpkey -algorithm RSA -out account.key
    openssl pkey -in account.key -pubout -out account.pub
"#;

/// `./s3 PATH [OPTION...]` is a client that shares no code with gaggle.
const CLIENT: &str = r#"#!/bin/sh
path=$1; shift
exec curl -sS --fail-with-body --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user ann:let-me-in \
    -H x-amz-content-sha256:UNSIGNED-PAYLOAD "$@" "http://s3.test:9000/$path"
"#;

/// The servers run until this is dropped.
pub(super) struct Cloud {
    dir: PathBuf,
    servers: Vec<Running>,
}

impl Cloud {
    /// Starts the servers with their files in `dir`, and creates the buckets. Anybody may read the bucket `public`.
    pub(super) fn start(bench: &Bench, dir: &Path, buckets: &[&str]) -> Result<Self> {
        let weed = crate::skim::install("--s3-server", INSTALLED_WITHIN)?;
        let mut keys = Command::new("sh");
        keys.args(["-ec", KEYS, "keys", LESSON_HOST]).current_dir(dir);
        Running::start(keys)?.wait(ANSWERS_WITHIN)?.context("openssl takes too long")?.ok()?;
        let (gateway, read) = (bench.layout().gateway(), |file| std::fs::read_to_string(dir.join(file)));
        // The S3 server has port 443 of the gateway.
        let google = bench.desktop(1).address();
        let users = json!({"identities": [
            {"name": "ann", "credentials": [{"accessKey": "ann", "secretKey": "let-me-in"}], "actions": ["Admin"]},
            {"name": "anonymous", "actions": ["Read:public"]},
        ]});
        let account =
            json!({"private_key": read("account.key")?, "private_key_id": "1", "client_email": "a@b.test"});
        for (file, content) in [
            ("s3.json", users.to_string()),
            ("account.json", account.to_string()),
            ("all.crt", read("s3.crt")? + &read("gcs.crt")?),
            (
                "hosts",
                format!(
                    "127.0.0.1 localhost\n{google} storage.googleapis.com\n{gateway} s3.test {LESSON_HOST}\n"
                ),
            ),
            ("s3", CLIENT.into()),
        ] {
            std::fs::write(dir.join(file), content)?;
        }
        // It gets its own /tmp, where it leaves sockets.
        let serve = format!(
            "cd '{}' && exec unshare --mount sh -ec 'mount -t tmpfs s3 /tmp; cp s3.* /tmp; cd /tmp; exec /dev/fd/3 \"$@\"' weed \
             server -dir=. -ip={gateway} -master.telemetry=false -master.volumeSizeLimitMB=100 -volume.max=100 -s3 \
             -s3.config=s3.json -s3.port=9000 -s3.port.https=443 -s3.cert.file=s3.crt -s3.key.file=s3.key 3< '{weed}'",
            dir.display()
        );
        let mut servers = vec![Running::start(bench.visitor(&serve)?)?];
        let (enter, mock) = (format!("cd '{}'", dir.display()), crate::python::clients().join("gcs_mock.py"));
        for node in bench.desktops() {
            node.exec(&format!("{enter} && chmod +x s3 && mount --bind hosts /etc/hosts"))?.ok()?;
        }
        servers.push(
            bench
                .desktop(1)
                .start(&format!("{enter} && exec /usr/bin/python3 '{}' {google}", mock.display()))?,
        );
        for bucket in buckets {
            let create = format!("{enter} && ./s3 {bucket} -X PUT");
            poll(ANSWERS_WITHIN, "the S3 server", || bench.desktop(1).exec(&create)?.ok().map(Some))
                .with_context(|| servers[0].stderr())?;
        }
        Ok(Self { dir: dir.into(), servers })
    }

    /// Options for a daemon that trusts only the certificates in `file`: `gcs.crt` or `all.crt`.
    pub(super) fn trusting(&self, file: &str) -> Up {
        let environment = vec![("SSL_CERT_FILE".into(), self.dir.join(file).display().to_string())];
        Up { environment, ..Up::default() }
    }

    /// What the GCS mock has logged.
    pub(super) fn gcs_log(&self) -> String {
        self.servers[1].stderr()
    }
}
