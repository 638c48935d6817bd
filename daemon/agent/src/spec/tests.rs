use super::*;
use crate::engine::{ContainerSpec, Mount, Network};
use gaggle_sched::state::{Expect, Key, Resource, Write};
use serde_json::{Value, json};

fn store(objects: Value) -> Store {
    let mut store = Store::default();
    for (kind, name, data) in
        objects.as_array().unwrap().iter().map(|o| (o[0].as_str().unwrap(), o[1].as_str().unwrap(), &o[2]))
    {
        let key = Key::new(Resource::new("", kind), "default", name);
        let value = json!({"metadata": {"name": name, "uid": name}, "data": data});
        store.apply(&Write::Put { key, value, expect: Expect::Any, intent: None }.into()).unwrap();
    }
    store
}

struct Setting {
    pod: Pod,
    store: Store,
    owner: Owner,
    desktop: Desktop,
}

impl Setting {
    fn new(spec: Value, objects: Value) -> Self {
        let pod = json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "u-1", "labels": {"app": "w"},
                         "annotations": {"note": "a \"b\""}},
            "spec": spec,
        });
        Self {
            pod: serde_json::from_value(pod).unwrap(),
            store: store(objects),
            owner: Owner { cluster: "lab".into(), node: "ada".into() },
            desktop: Desktop {
                host_ips: vec!["10.0.0.1".into()],
                cpus: 4,
                memory_bytes: 1 << 30,
                ..Desktop::default()
            },
        }
    }

    fn with<R>(&self, run: impl FnOnce(&Context) -> R) -> R {
        run(&Context {
            pod: &self.pod,
            store: &self.store,
            owner: &self.owner,
            desktop: &self.desktop,
            pod_ips: &["172.17.0.2".to_owned()],
            dir: Path::new("/pods/u-1"),
        })
    }

    fn container(&self) -> Result<ContainerSpec, SpecError> {
        self.with(|context| {
            let volumes = volumes(context)?;
            let built = container(context, &context.spec()?.containers[0], &volumes, "sandbox1", 2);
            built.map(|(spec, _)| spec)
        })
    }
}

fn main(fields: Value) -> Value {
    let mut container = json!({"name": "main", "image": "app:1"});
    for (name, value) in fields.as_object().unwrap() {
        container[name] = value.clone();
    }
    json!({"containers": [container]})
}

#[test]
fn variables_refer_to_earlier_ones_and_to_nothing_else() {
    let spec = main(json!({
        "env": [
            {"name": "A", "value": "1"},
            {"name": "B", "value": "$(A)-$(LATER)-$$(A)-$A-$"},
            {"name": "LATER", "value": "x"},
            {"name": "A", "value": "2"},
        ],
        "command": ["run", "$(A)", "$(NONE)"], "args": ["$$(A)", "$(B"],
    }));
    let built = Setting::new(spec, json!([])).container().unwrap();
    assert_eq!(built.env, ["A=2", "B=1-$(LATER)-$(A)-$A-$", "LATER=x"]);
    assert_eq!(built.entrypoint, ["run", "2", "$(NONE)"]);
    assert_eq!(built.cmd, ["$(A)", "$(B"]);
}

#[test]
fn variables_that_double_each_other_are_refused() {
    let doubled = |n: usize| json!({"name": format!("A{n}"), "value": format!("$(A{0})$(A{0})", n - 1)});
    let env: Vec<Value> =
        [json!({"name": "A0", "value": "x".repeat(16)})].into_iter().chain((1..36).map(doubled)).collect();
    let error = Setting::new(main(json!({"env": env})), json!([])).container().unwrap_err();
    assert_eq!(error.to_string(), "command, arguments and environment take more than 6 MiB together");
    let words = vec!["$(A9)"; 2_000];
    let error =
        Setting::new(main(json!({"env": env[..10], "args": words})), json!([])).container().unwrap_err();
    assert!(matches!(error, SpecError::Invalid(_)), "{error}");
}

#[test]
fn variables_come_from_fields_config_maps_and_secrets() {
    let field =
        |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let spec = main(json!({
        "resources": {"limits": {"cpu": "1500m", "memory": "64Mi"}},
        "envFrom": [{"prefix": "C_", "configMapRef": {"name": "settings"}}, {"configMapRef": {"name": "none", "optional": true}}],
        "env": [
            field("NAME", "metadata.name"), field("UID", "metadata.uid"), field("APP", "metadata.labels['app']"),
            field("NOTE", "metadata.annotations['note']"), field("NODE", "spec.nodeName"),
            field("IP", "status.podIP"), field("HOST", "status.hostIP"),
            {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
            {"name": "MIB", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}},
            {"name": "DISK", "valueFrom": {"resourceFieldRef": {"resource": "limits.ephemeral-storage", "divisor": "1Mi"}}},
            {"name": "KEY", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "a"}}},
            {"name": "PASS", "valueFrom": {"secretKeyRef": {"name": "login", "key": "pass"}}},
            {"name": "MAYBE", "valueFrom": {"secretKeyRef": {"name": "none", "key": "x", "optional": true}}},
        ],
    }));
    let objects = json!([["configmaps", "settings", {"a": "1"}], ["secrets", "login", {"pass": "aHVzaA=="}]]);
    let mut setting = Setting::new(spec, objects);
    let node = json!({"metadata": {"name": "ada", "uid": "n"}, "status": {"allocatable": {"ephemeral-storage": "900Mi"}}});
    let key = Key::new(Resource::fixed("nodes"), "", "ada");
    let write = Write::Put { key, value: node, expect: Expect::Any, intent: None };
    setting.store.apply(&write.into()).unwrap();
    let built = setting.container().unwrap();
    let expected = [
        "C_a=1",
        "NAME=web",
        "UID=u-1",
        "APP=w",
        "NOTE=a \"b\"",
        "NODE=ada",
        "IP=172.17.0.2",
        "HOST=10.0.0.1",
        "CPU=2",
        "MIB=64",
        "DISK=900",
        "KEY=1",
        "PASS=hush",
    ];
    assert_eq!(built.env, expected);
    assert!(!format!("{built:?}").contains("hush"), "secrets are not shown");
}

#[test]
fn what_is_missing_is_named_as_kubernetes_names_it() {
    let from = |source: Value| main(json!({"env": [{"name": "A", "valueFrom": source}]}));
    let objects = || json!([["configmaps", "settings", {"a": "1"}]]);
    for (spec, message) in [
        (from(json!({"configMapKeyRef": {"name": "none", "key": "k"}})), "configmap \"none\" not found"),
        (from(json!({"secretKeyRef": {"name": "none", "key": "k"}})), "secret \"none\" not found"),
        (
            from(json!({"configMapKeyRef": {"name": "settings", "key": "k"}})),
            "couldn't find key k in ConfigMap default/settings",
        ),
        (from(json!({"fieldRef": {"fieldPath": "spec.hat"}})), "unsupported fieldPath: spec.hat"),
    ] {
        assert_eq!(Setting::new(spec, objects()).container().unwrap_err().to_string(), message);
    }
}

#[test]
fn resources_become_what_the_kernel_counts() {
    for (resources, shares, quota, memory, class) in [
        (json!({}), 2, None, None, "BestEffort"),
        (json!({"requests": {"cpu": "250m"}}), 256, None, None, "Burstable"),
        (
            json!({"limits": {"cpu": "2", "memory": "64Mi"}}),
            2048,
            Some(200_000),
            Some(64 << 20),
            "Guaranteed",
        ),
        (json!({"limits": {"cpu": "1m", "memory": "1Ki"}}), 2, Some(1000), Some(6 << 20), "Guaranteed"),
    ] {
        let setting = Setting::new(main(json!({"resources": resources})), json!([]));
        let built = setting.container().unwrap();
        assert_eq!((built.cpu_shares, built.cpu_quota_us, built.memory_bytes), (Some(shares), quota, memory));
        assert_eq!(qos_class(&setting.pod), class);
    }
}

#[test]
fn a_container_joins_its_sandbox() {
    let mut spec = main(json!({"ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 81}]}));
    spec["shareProcessNamespace"] = json!(true);
    spec["hostAliases"] = json!([{"ip": "10.1.1.1", "hostnames": ["db"]}]);
    let setting = Setting::new(spec, json!([]));
    let built = setting.container().unwrap();
    assert_eq!(built.network, Network::Join("sandbox1".into()));
    assert_eq!(built.pid.as_deref(), Some("container:sandbox1"));
    assert_eq!((built.hostname, built.ports.len()), (None, 0), "Docker refuses both beside a joined network");
    assert_eq!(built.name, "gaggle_main_web_default_u1_2");
    let sandbox = setting.with(|context| sandbox(context, 0)).unwrap();
    assert_eq!((sandbox.hostname.as_deref(), sandbox.network), (Some("web"), Network::Own));
    assert_eq!(sandbox.extra_hosts, ["db:10.1.1.1"]);
    assert_eq!(sandbox.ports.len(), 1);
    assert_eq!((sandbox.ports[0].container.as_str(), sandbox.ports[0].host_port), ("80/tcp", 8080));
}

#[test]
fn volumes_are_mounted_where_they_are_wanted() {
    let mut spec = main(json!({"volumeMounts": [
        {"name": "scratch", "mountPath": "/scratch", "subPath": "part"},
        {"name": "host", "mountPath": "/host", "readOnly": true, "mountPropagation": "HostToContainer"},
        {"name": "settings", "mountPath": "/settings"},
        {"name": "memory", "mountPath": "/memory"},
    ]}));
    spec["volumes"] = json!([
        {"name": "scratch", "emptyDir": {}},
        {"name": "host", "hostPath": {"path": "/data"}},
        {"name": "settings", "configMap": {"name": "settings", "items": [{"key": "a", "path": "x/y", "mode": 256}]}},
        {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
    ]);
    let setting = Setting::new(spec, json!([["configmaps", "settings", {"a": "1", "b": "2"}]]));
    let built = setting.container().unwrap();
    let bind = |source: &str, target: &str, read_only, propagation| Mount::Bind {
        source: source.into(),
        target: target.into(),
        read_only,
        propagation,
    };
    assert_eq!(
        built.mounts,
        [
            bind("/pods/u-1/messages/main.2", "/dev/termination-log", false, None),
            bind("/pods/u-1/volumes/scratch/part", "/scratch", false, None),
            bind("/data", "/host", true, Some("rslave")),
            bind("/pods/u-1/volumes/settings", "/settings", true, None),
            Mount::Memory {
                name: "gaggle_u-1_memory".into(),
                target: "/memory".into(),
                read_only: false,
                size_bytes: Some(1 << 20)
            },
        ]
    );
    let volumes = setting.with(volumes).unwrap();
    let Source::Files { files, .. } = &volumes[2].source else { panic!("{volumes:?}") };
    assert_eq!(files, &[File { path: "x/y".into(), content: b"1".to_vec().into(), mode: 0o400 }]);
}

#[test]
fn paths_do_not_lead_out_of_a_volume() {
    for sub_path in ["../x", "/etc", "a/../../b"] {
        let mut spec = main(json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": sub_path}]}));
        spec["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
        assert!(Setting::new(spec, json!([])).container().is_err(), "{sub_path}");
    }
    let by_name = |expression: &str| {
        let mount = json!({"name": "v", "mountPath": "/v", "subPathExpr": expression});
        let mut spec = main(json!({"env": [{"name": "RUN", "value": "7"}], "volumeMounts": [mount]}));
        spec["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
        Setting::new(spec, json!([])).container()
    };
    let Mount::Bind { source, .. } = &by_name("runs/$(RUN)").unwrap().mounts[1] else {
        panic!("no directory")
    };
    assert_eq!(source, "/pods/u-1/volumes/v/runs/7");
    assert_eq!(by_name("$(B)/$(A)/$(RUN)").unwrap_err().to_string(), "missing value for A, B");
    let mut spec = main(json!({}));
    spec["volumes"] =
        json!([{"name": "v", "configMap": {"name": "c", "items": [{"key": "a", "path": "../../a"}]}}]);
    assert!(Setting::new(spec, json!([["configmaps", "c", {"a": "1"}]])).container().is_err());
}

#[test]
fn an_unknown_kind_of_volume_is_named() {
    let mut spec = main(json!({}));
    spec["volumes"] = json!([{"name": "data", "gcePersistentDisk": {"pdName": "disk"}}]);
    let error = Setting::new(spec, json!([])).container().unwrap_err().to_string();
    assert!(error.contains("\"data\""), "{error}");
}

fn with_api(spec: Value, accounts: Value) -> Setting {
    let mut setting = Setting::new(spec, accounts);
    setting.desktop.gateway = Some([172, 17, 0, 1].into());
    let listens = ([0, 0, 0, 0], 6443).into();
    setting.desktop.api = Some(ApiPlace { listens, authority_pem: "PEM".into() });
    setting
}

const ACCOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

#[test]
fn a_program_finds_the_api_and_its_token() {
    let accounts = json!([["serviceaccounts", "default", {}], ["serviceaccounts", "bot", {}]]);
    let mut spec = main(json!({}));
    spec["serviceAccountName"] = "bot".into();
    let setting = with_api(spec, accounts.clone());
    let built = setting.container().unwrap();
    for variable in ["KUBERNETES_SERVICE_HOST=172.17.0.1", "KUBERNETES_SERVICE_PORT=6443"] {
        assert!(built.env.iter().any(|one| one == variable), "{:?}", built.env);
    }
    let mounted = |built: &ContainerSpec| {
        built.mounts.iter().any(|mount| matches!(mount, Mount::Bind { target, .. } if target == ACCOUNT_PATH))
    };
    assert!(mounted(&built));
    let hosts = setting.with(|context| sandbox(context, 0)).unwrap().extra_hosts;
    assert!(hosts.contains(&"kubernetes.default.svc:172.17.0.1".to_owned()), "{hosts:?}");
    let volumes = setting.with(volumes).unwrap();
    let Some(Volume { source: Source::Files { files, .. }, .. }) = volumes.last() else {
        panic!("{volumes:?}")
    };
    let Content::Token(request) = &files[0].content else { panic!("{files:?}") };
    let bound = request.account.bound.as_ref().unwrap();
    assert_eq!((request.account.name.as_str(), request.account.uid.as_str()), ("bot", "bot"));
    assert_eq!((bound.kind.as_str(), bound.uid.as_str()), ("Pod", "u-1"));
    assert!(files[1].content == "PEM".into() && files[2].content == "default".into());

    let mut mute = main(json!({}));
    mute["automountServiceAccountToken"] = false.into();
    assert!(!mounted(&with_api(mute, accounts.clone()).container().unwrap()));
    let mut own = main(json!({"volumeMounts": [{"name": "v", "mountPath": ACCOUNT_PATH}]}));
    own["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    let built = with_api(own, accounts.clone()).container().unwrap();
    assert_eq!(built.mounts.len(), 2, "what it has there itself stays: {:?}", built.mounts);
    let mut on_host = main(json!({}));
    on_host["hostNetwork"] = true.into();
    let built = with_api(on_host, accounts).container().unwrap();
    assert!(built.env.contains(&"KUBERNETES_SERVICE_HOST=127.0.0.1".to_owned()), "{:?}", built.env);

    let mut unknown = main(json!({}));
    unknown["serviceAccountName"] = "nobody".into();
    let error = with_api(unknown, json!([])).container().unwrap_err().to_string();
    assert_eq!(error, "serviceaccount \"nobody\" not found");
    let error = with_api(main(json!({})), json!([])).container().unwrap_err().to_string();
    assert_eq!(error, "serviceaccount \"default\" not found", "it is there in a moment");
}

#[test]
fn a_pod_that_states_its_token_has_the_same_and_only_once() {
    let objects =
        json!([["serviceaccounts", "default", {}], ["configmaps", "kube-root-ca.crt", {"ca.crt": "PEM"}]]);
    let mut setting = with_api(main(json!({})), objects);
    gaggle_sched::admission::complete(&setting.store, &mut setting.pod).unwrap();
    let volumes = setting.with(volumes).unwrap();
    let [Volume { source: Source::Files { dir, files }, .. }] = volumes.as_slice() else {
        panic!("{volumes:?}")
    };
    let Content::Token(request) = &files[0].content else { panic!("{files:?}") };
    assert_eq!((request.account.name.as_str(), request.seconds), ("default", 3607));
    assert!(files[1].content == "PEM".into() && files[2].content == "default".into());
    let names: Vec<_> = files.iter().map(|file| file.path.to_str().unwrap()).collect();
    assert_eq!(names, ["token", "ca.crt", "namespace"]);
    let built = setting.container().unwrap();
    let sources = built.mounts.iter().filter_map(|mount| match mount {
        Mount::Bind { source, target, .. } if target == ACCOUNT_PATH => Some(Path::new(source)),
        _ => None,
    });
    assert_eq!(sources.collect::<Vec<_>>(), [dir.as_path()]);
}

#[test]
fn a_token_for_others_is_projected() {
    let token = json!({"serviceAccountToken": {"path": "vault/token", "audience": "vault", "expirationSeconds": 700}});
    let mut spec = main(json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}));
    spec["volumes"] = json!([{"name": "v", "projected": {"sources": [token]}}]);
    let setting = Setting::new(spec, json!([["serviceaccounts", "default", {}]]));
    let volumes = setting.with(volumes).unwrap();
    let Source::Files { files, .. } = &volumes[0].source else { panic!("{volumes:?}") };
    let Content::Token(request) = &files[0].content else { panic!("{files:?}") };
    assert_eq!((request.audiences.as_slice(), request.seconds), (&["vault".to_owned()][..], 700));
}

#[test]
fn what_a_running_pod_lacks_later_costs_only_its_own_volume() {
    let mut spec = main(json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}));
    spec["volumes"] = json!([{"name": "gone", "configMap": {"name": "gone"}}, {"name": "v", "configMap": {"name": "there"}}]);
    let objects = json!([["serviceaccounts", "default", {}], ["configmaps", "there", {"a": "1"}]]);
    let setting = with_api(spec, objects);
    assert_eq!(setting.with(volumes).unwrap_err().to_string(), "configmap \"gone\" not found");
    let present = setting.with(present_volumes);
    let names: Vec<&str> = present.iter().map(|volume| volume.name.as_str()).collect();
    assert_eq!(names.len(), 2, "{names:?}");
    assert_eq!(names[0], "v");
    assert_eq!(crate::files::token_specs(&present).count(), 1, "its token is renewed as before");
}
