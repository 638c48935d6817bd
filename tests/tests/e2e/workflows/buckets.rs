//! Artifacts in buckets, `data` templates and metrics.

use super::cloud::Cloud;
use super::{files, play_all};
use anyhow::Context;
use gaggle_lab::bench::{Desktop, on_bench};
use gaggle_tests::script::{Line, line, refused, without};

const STEPS: &[Line] = &[
    line(
        "echo ann > id && kubectl create secret generic keys --from-file=id,s3.crt,account.json \
         --from-literal=secret=let-me-in --from-literal=wrong=not-the-key",
        &["created"],
    ),
    line("mkdir -p gcs/public && echo open > gcs/public/open && ./s3 public/open -T gcs/public/open", &[]),
    line(
        "./s3 lab/plain/marker.txt/ -X PUT -H Content-Length:0 && ./s3 'lab?list-type=2'",
        &["plain/marker.txt/"],
    ),
    line("kubectl create -f buckets.yaml && ./argo watch buckets", &["Succeeded"]),
    line(
        "./argo logs buckets",
        &[r#"noted noted noted open open ["plain/link.txt","plain/sub/a b+%ü.txt"]"#],
    ),
    line("./s3 lab/runs/buckets/packed.tgz | tar tz", &["tree/large", "tree/sub/empty"]),
    line("./s3 lab/one.txt", &["noted"]),
    line("./s3 lab/plain/link.txt", &["noted"]),
    refused("./argo cp buckets out", &["artifacts in buckets were not copied", "lab/"]),
    line(
        "kubectl get --raw /metrics | grep argo_",
        &[
            "# TYPE argo_workflows_writes counter",
            "argo_workflows_writes{status=\"Succeeded\",workflow_namespace=\"default\"} 1\n",
            "argo_workflows_seconds_bucket{workflow_namespace=\"default\",le=\"1000\"} 1\n",
        ],
    ),
    line(
        "sed s/S3_ADDRESS/$(awk '/s3.test/ {print $1}' /etc/hosts)/ bucket-outage.yaml | kubectl create -f -",
        &["created"],
    ),
    line("kubectl get events", &["ArtifactUnavailable", "minio:9000", "Connection refused"]),
    line(
        r#"kubectl patch endpointslice minio -p '{"ports": [{"port": 9000}]}' && ./argo wait outage && ./s3 lab/after//outage"#,
        &["kept"],
    ),
    refused(
        "./argo submit bucket-errors.yaml --watch",
        &[
            "outputs.artifacts.out: s3://lab/out",
            "SignatureDoesNotMatch",
            "no Secret 'keys' with the key 'missing'",
            "the key 's3.crt' of the Secret 'keys' must be one line",
            "the bucket \"a/../b\" must be",
            "inputs.artifacts.in: s3://lab/one.txt",
            "AccessDenied",
            "UnknownIssuer",
            "must be a service account's key in JSON",
        ],
    ),
    line(
        "export AWS_ACCESS_KEY_ID=ann AWS_SECRET_ACCESS_KEY=let-me-in AWS_ENDPOINT_URL=http://s3.test:9000; \
         g() { gaggle --kubeconfig $KUBECONFIG \"$@\"; }; seq 2000000 > long && g volume create data && \
         g volume put long data: && ! g backup s3://lab/plain 2> said && grep 'lacks the Secrets' said && \
         g backup s3://lab/copies --key-file backup.key && g backup s3://lab/copies/ --key-file backup.key && \
         gaggle restore s3://lab/copies --key-file backup.key --to restored && cmp long restored/default/data/long",
        &["14.20 MiB copied", "; 0 B copied"],
    ),
    line(
        "export AWS_ACCESS_KEY_ID=ann AWS_SECRET_ACCESS_KEY=let-me-in AWS_ENDPOINT_URL=http://s3.test:9000; \
         g() { gaggle --kubeconfig $KUBECONFIG \"$@\"; }; g volume rm data:long && g backup s3://lab/copies --key-file backup.key && \
         g backup s3://lab/copies --repair && gaggle backup s3://lab/copies --prune --keep 1 && \
         gaggle restore s3://lab/copies --verify",
        &["14.20 MiB intact", "14.20 MiB freed; backups kept: 1", "all files are intact"],
    ),
    refused("gaggle restore s3://lab/copies --list", &["set AWS_ACCESS_KEY_ID"]),
    without(
        "kubectl get wf,pods,events -o yaml",
        &["accessKeySecret"],
        &["let-me-in", "not-the-key", "PRIVATE KEY"],
    ),
];

#[test]
fn artifacts_pass_through_buckets() {
    on_bench(1, |bench| {
        let (dir, node) = (files(bench)?, bench.desktop(1));
        let cloud = Cloud::start(bench, &dir, &["lab", "public"])?;
        bench.up_with(&[1], &cloud.trusting("gcs.crt"))?;
        bench.each(Desktop::make_kubeconfig)?;
        play_all(node, &dir, STEPS).with_context(|| cloud.gcs_log())
    });
}
