use super::*;
use crate::services;
use crate::tests::{put, put_pod};
use gaggle_sched::state::Store;
use serde_json::json;
use std::collections::BTreeMap;

const NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// The headless Service `web` has this many pods.
fn zone(pods: u8) -> Zone {
    let mut store = Store::default();
    let spec =
        json!({"clusterIP": "None", "selector": {"app": "web"}, "ports": [{"name": "http", "port": 80}]});
    put(&mut store, "services", "web", json!({"apiVersion": "v1", "kind": "Service", "spec": spec}));
    for pod in 0..pods {
        put_pod(&mut store, "web", &pod.to_string(), &format!("10.112.1.{pod}"), "ready");
    }
    let nodes = ["pc1", "localhost"].map(|name| (name.to_owned(), vec![NODE]));
    Zone::of(&services::list(&store), &BTreeMap::from(nodes), "pc1")
}

fn query(name: &str, record_type: RecordType) -> Message {
    let mut query = Message::query();
    query.add_query(Query::query(zone::absolute(name).unwrap(), record_type));
    query
}

/// Only for queries that need no upstream.
async fn ask(zone: &Zone, query: &Message) -> Message {
    let asked = &query.queries[0];
    assert!(!matches!(zone.lookup(&asked.name, asked.query_type), Lookup::Outside));
    let response = answer(zone, &Upstreams::default(), &query.to_vec().unwrap(), Protocol::Udp).await;
    Message::from_vec(&response.unwrap()).unwrap()
}

#[tokio::test]
async fn a_nodes_name_has_its_address_and_nothing_else_is_hidden() {
    let zone = zone(0);
    assert_eq!(ask(&zone, &query("PC1", RecordType::A)).await.answers[0].data, RData::A(A(NODE)));
    let ipv6 = ask(&zone, &query("pc1", RecordType::AAAA)).await;
    assert_eq!((ipv6.metadata.response_code, ipv6.answers.len()), (ResponseCode::NoError, 0));
    for (name, record_type) in
        [("pc1", RecordType::MX), ("pc1.lab.test", RecordType::A), ("localhost", RecordType::A)]
    {
        assert!(
            matches!(zone.lookup(&zone::absolute(name).unwrap(), record_type), Lookup::Outside),
            "{name}"
        );
    }
}

#[test]
fn the_desktops_loopback_name_becomes_its_address() {
    let relayed = |address: Ipv4Addr| {
        let mut response = query("pc1.lab.test", RecordType::A);
        response.answers.push(Record::from_rdata(response.queries[0].name.clone(), 0, RData::A(A(address))));
        let changed = with_own_address(&response.to_vec().unwrap(), NODE)?;
        Some(Message::from_vec(&changed).unwrap().answers[0].data.clone())
    };
    assert_eq!([OWN_HOST, Ipv4Addr::LOCALHOST].map(relayed), [Some(RData::A(A(NODE))), None]);
}

#[tokio::test]
async fn a_services_name_with_a_search_domain_does_not_leave_the_node() {
    let response = ask(&zone(1), &query("web.default.svc.cluster.local.lab.test", RecordType::A)).await;
    assert_eq!(response.metadata.response_code, ResponseCode::NXDomain);
}

#[tokio::test]
async fn additional_records_are_dropped_before_answers() {
    let srv = query("_http._tcp.web.default.svc.cluster.local", RecordType::SRV);
    let counts = |it: Message| (it.answers.len(), it.additionals.len(), it.metadata.truncation);
    assert_eq!(counts(ask(&zone(2), &srv).await), (2, 2, false));
    assert_eq!(counts(ask(&zone(7), &srv).await), (7, 0, false));
    assert!(matches!(counts(ask(&zone(20), &srv).await), (1..20, 0, true)));
}

#[tokio::test]
async fn a_later_version_of_edns_is_refused() {
    let mut query = query("pc1", RecordType::A);
    query.edns.insert(Edns::new()).set_version(1);
    let response = ask(&zone(0), &query).await;
    assert_eq!(u16::from(response.metadata.response_code), u16::from(ResponseCode::BADVERS));
    assert_eq!((response.version(), response.answers.len()), (0, 0));
}

#[tokio::test]
async fn a_query_with_many_questions_is_refused_within_its_datagram() {
    let mut many = query("pc1", RecordType::A);
    many.queries = vec![many.queries[0].clone(); 200];
    let response = ask(&zone(0), &many).await;
    assert_eq!(response.metadata.response_code, ResponseCode::FormErr);
    assert!(response.to_vec().unwrap().len() <= 512);
}

#[test]
fn fuzz_dns() {
    let zone = zone(40);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut seeds = [
        query("web.default.svc.cluster.local", RecordType::A),
        query("_http._tcp.web.default.svc.cluster.local", RecordType::SRV),
        query("10-112-1-1.default.pod.cluster.local", RecordType::ANY),
        query("1.1.112.10.in-addr.arpa", RecordType::PTR),
        query("pc1", RecordType::A),
    ];
    seeds[1].edns = Some(Edns::new());
    seeds[4].answers.push(Record::from_rdata(Name::root(), 0, RData::A(A(OWN_HOST))));
    gaggle_fuzz::run(seeds.map(|seed| seed.to_vec().unwrap()), |bytes| {
        _ = with_own_address(bytes, NODE);
        let Ok(request) = Message::from_vec(bytes) else { return };
        // It would be sent to this machine's resolvers.
        if let [asked] = &request.queries[..]
            && matches!(zone.lookup(&asked.name, asked.query_type), Lookup::Outside)
        {
            return;
        }
        let response = runtime.block_on(answer(&zone, &Upstreams::default(), bytes, Protocol::Udp));
        assert_eq!(response.is_some(), request.metadata.message_type == MessageType::Query);
        if let Some(response) = response {
            assert!(response.len() <= request.max_payload().into(), "{} bytes", response.len());
            assert_eq!(Message::from_vec(&response).unwrap().metadata.id, request.metadata.id);
        }
    });
}
