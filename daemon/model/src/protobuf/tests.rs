use super::encode::{enveloped, number, sized};
use super::*;
use proptest::prelude::*;

#[test]
fn a_deployment_is_read_with_inlined_and_special_messages() {
    let container = [
        sized(1, b"web"),
        sized(2, b"nginx"),
        // resources.limits[cpu]
        sized(8, &sized(1, &[sized(1, b"cpu"), sized(2, &sized(1, b"500m"))].concat())),
        // livenessProbe.handler.httpGet.port, which is inlined
        sized(10, &sized(1, &sized(2, &sized(2, &[number(1, 0), number(2, 80)].concat())))),
    ]
    .concat();
    let template = sized(2, &sized(2, &container));
    let spec = [number(1, 0), sized(3, &template), number(5, 0)].concat();
    let metadata = [sized(1, b"web"), sized(2, b""), sized(8, b"")].concat();
    let raw = [sized(1, &metadata), sized(2, &spec)].concat();
    let object = decode(&enveloped("apps/v1", "Deployment", &raw)).unwrap();
    let container = json!({"name": "web", "image": "nginx", "resources": {"limits": {"cpu": "500m"}},
        "livenessProbe": {"httpGet": {"port": 80}}});
    let expected = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"replicas": 0, "template": {"spec": {"containers": [container]}}}});
    assert_eq!(object, expected, "no replicas at all is not the same as unset");
}

#[test]
fn bytes_of_a_secret_become_base64() {
    let raw = [sized(2, &[sized(1, b"k"), sized(2, b"x")].concat()), sized(3, b"Opaque")].concat();
    let object = decode(&enveloped("v1", "Secret", &raw)).unwrap();
    assert_eq!(object["data"], json!({"k": "eA=="}));
}

#[test]
fn a_kind_is_read_as_its_version_has_it() {
    let reference = sized(1, &[sized(1, b"Deployment"), sized(2, b"web"), sized(3, b"apps/v1")].concat());
    let one = decode(&enveloped(
        "autoscaling/v1",
        "HorizontalPodAutoscaler",
        &sized(2, &[reference.clone(), number(3, 5), number(4, 80)].concat()),
    ));
    assert_eq!(one.unwrap()["spec"]["targetCPUUtilizationPercentage"], 80);
    let metric = sized(4, &[sized(1, b"Resource"), sized(4, &sized(1, b"cpu"))].concat());
    let two = decode(&enveloped(
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        &sized(2, &[reference, number(3, 5), metric].concat()),
    ));
    assert_eq!(two.unwrap()["spec"]["metrics"][0]["resource"]["name"], "cpu");
    let item =
        [sized(1, b"Container"), sized(2, &[sized(1, b"cpu"), sized(2, &sized(1, b"1"))].concat())].concat();
    let range = decode(&enveloped("v1", "LimitRange", &sized(2, &sized(1, &item)))).unwrap();
    assert_eq!(range["spec"]["limits"], json!([{"type": "Container", "max": {"cpu": "1"}}]));
}

/// What no message had a field for was lost when a controller in Go wrote a status.
#[test]
fn a_status_arrives_whole() {
    let address = sized(1, b"10.0.0.7");
    let status = sized(1, &sized(1, &address));
    let ingress = decode(&enveloped("networking.k8s.io/v1", "Ingress", &sized(3, &status))).unwrap();
    assert_eq!(ingress["status"], json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.7"}]}}));
}

#[test]
fn a_scale_is_read() {
    let raw = [sized(1, &sized(1, b"web")), sized(2, &number(1, 4)), sized(3, &number(1, 0))].concat();
    let scale = decode(&enveloped("autoscaling/v1", "Scale", &raw)).unwrap();
    let expected = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "web"},
        "spec": {"replicas": 4}, "status": {}});
    assert_eq!(scale, expected);
}

#[test]
fn an_empty_pointer_is_another_thing_than_none() {
    let claim = |class: &[u8]| {
        let raw = sized(2, &[sized(3, b""), class.to_vec()].concat());
        decode(&enveloped("v1", "PersistentVolumeClaim", &raw)).unwrap()["spec"].clone()
    };
    assert_eq!((claim(&sized(5, b"")), claim(b"")), (json!({"storageClassName": ""}), json!({})));
}

#[test]
fn what_is_one_of_several_types_is_that_one() {
    let properties = |schema: &[u8]| {
        let schema = sized(4, &sized(1, schema));
        let raw = sized(2, &sized(7, &[sized(1, b"v1"), schema].concat()));
        let definition = decode(&enveloped("apiextensions.k8s.io/v1", "CustomResourceDefinition", &raw));
        definition.unwrap()["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone()
    };
    let of_text = sized(5, b"string");
    // additionalProperties, whose number needs two bytes as a tag.
    let additional = |of: Vec<u8>| [vec![0xf2, 0x01, of.len() as u8], of].concat();
    assert_eq!(properties(&additional(number(1, 0))), json!({"additionalProperties": false}));
    let both = [number(1, 1), sized(2, &of_text)].concat();
    assert_eq!(properties(&additional(both)), json!({"additionalProperties": {"type": "string"}}));
    // default: any JSON.
    assert_eq!(properties(&sized(8, &sized(1, b"[0]"))), json!({"default": [0]}));
}

#[test]
fn broken_bodies_are_refused() {
    assert_eq!(decode(b"{}"), Err(ProtobufError::NotKubernetes));
    assert_eq!(decode(&enveloped("x/v1", "Toy", b"")), Err(ProtobufError::UnknownKind("Toy".into())));
    let mut short = enveloped("v1", "Namespace", &sized(1, &sized(1, b"name")));
    short.truncate(short.len() - 2);
    assert_eq!(decode(&short), Err(ProtobufError::Truncated));
    assert_eq!(decode(&enveloped("v1", "Namespace", &[0x0a, 0xff])), Err(ProtobufError::Truncated));
    let not_text = sized(1, &sized(1, &[0xff, 0xfe]));
    assert_eq!(decode(&enveloped("v1", "Namespace", &not_text)), Err(ProtobufError::Malformed));
}

proptest! {
    #[test]
    fn hostile_bytes_never_panic(
        (version, kind) in prop::sample::select(vec![
            ("apps/v1", "Deployment"),
            ("batch/v1", "Job"),
            ("v1", "Secret"),
            ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
            ("policy/v1", "DeleteOptions"),
        ]),
        raw in proptest::collection::vec(any::<u8>(), 0..300)
    ) {
        let _ = decode(&raw);
        let decoded = decode(&enveloped(version, kind, &raw));
        prop_assert!(!matches!(decoded, Err(ProtobufError::UnknownKind(_))));
    }

    #[test]
    fn a_cut_body_never_panics(cut in 0usize..60) {
        let raw = sized(2, &sized(3, &sized(2, &sized(2, &sized(1, b"name")))));
        let whole = enveloped("apps/v1", "Deployment", &raw);
        let _ = decode(&whole[..cut.min(whole.len())]);
    }
}
