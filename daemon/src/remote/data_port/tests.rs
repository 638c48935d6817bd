use super::*;
use gaggle_gossip::transport::MemoryHub;
use tokio::io::AsyncReadExt;

const PROTOCOL: &str = "/test/1";
const SEED: [u8; 32] = [7; 32];

async fn node(hub: &MemoryHub, seed: &[u8; 32]) -> (PeerId, DataPort) {
    let peer = PeerId::random();
    (peer, DataPort::start(hub.transport(peer), seed, [127, 0, 0, 1].into(), Some(0)).await.unwrap())
}

async fn assert_carries(mut from: impl Connection, mut to: impl Connection) {
    write_frame(&mut from, &42).await.unwrap();
    assert_eq!(read_frame::<i32>(&mut to, 16).await.unwrap(), 42);
}

#[tokio::test]
async fn a_connection_uses_tls_until_its_peer_is_evicted() {
    let hub = MemoryHub::new();
    let ((a, client), (b, server)) = (node(&hub, &SEED).await, node(&hub, &SEED).await);
    assert_eq!(client.open(b, PROTOCOL).await.err().unwrap().kind(), io::ErrorKind::Unsupported);
    let mut incoming = server.accept(PROTOCOL, 4).unwrap();
    let mut opened = client.open(b, PROTOCOL).await.unwrap();
    let (peer, mut accepted) = incoming.direct.try_recv().unwrap();
    assert_eq!(peer, a);
    assert_carries(&mut opened, &mut accepted).await;
    assert_carries(&mut accepted, &mut opened).await;

    server.0.transport.refuse([a].into());
    assert!(timeout(Duration::from_secs(3), accepted.read_u8()).await.unwrap().is_err());
    assert!(client.dial(b, server.0.address, PROTOCOL, None).await.is_err());
}

#[tokio::test]
async fn a_connection_to_a_lost_peer_breaks() {
    let hub = MemoryHub::new();
    let ((a, client), (b, server)) = (node(&hub, &SEED).await, node(&hub, &SEED).await);
    let _incoming = server.accept(PROTOCOL, 4).unwrap();
    let mut opened = client.open(b, PROTOCOL).await.unwrap();
    hub.partition(a, b);
    assert!(timeout(Duration::from_secs(30), opened.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn certificates_must_name_both_ends() {
    let hub = MemoryHub::new();
    let ((_, client), (b, server)) = (node(&hub, &SEED).await, node(&hub, &SEED).await);
    let _incoming = server.accept(PROTOCOL, 4).unwrap();
    assert!(client.dial(PeerId::random(), server.0.address, PROTOCOL, None).await.is_err());

    let tcp = TcpStream::connect(server.0.address).await.unwrap();
    let mut stream = client.0.tls.connect(b, tcp).await.unwrap();
    let hello = Hello { peer: PeerId::random().to_string(), protocol: PROTOCOL.into(), call_back: None };
    write_frame(&mut stream, &hello).await.unwrap();
    assert!(read_frame::<bool>(&mut stream, 16).await.is_err());
}

#[tokio::test]
async fn libp2p_carries_connections_to_older_peers_and_failing_ports() {
    let hub = MemoryHub::new();
    let (_, client) = node(&hub, &SEED).await;
    let older = hub.transport(PeerId::random());
    let mut streams = older.accept(PROTOCOL, 4).unwrap();
    assert_carries(client.open(older.local(), PROTOCOL).await.unwrap(), streams.next().await.unwrap().1)
        .await;

    let (b, other_authority) = node(&hub, &[8; 32]).await;
    let mut incoming = other_authority.accept(PROTOCOL, 4).unwrap();
    assert_carries(client.open(b, PROTOCOL).await.unwrap(), incoming.next().await.unwrap().1).await;
    assert_eq!(client.locate(b).await.unwrap(), None, "the port is not tried again at once");
}

#[tokio::test]
async fn a_taken_port_is_an_error_only_if_it_was_chosen() {
    let hub = MemoryHub::new();
    let start = |port| DataPort::start(hub.transport(PeerId::random()), &SEED, [127, 0, 0, 1].into(), port);
    let (first, second) = (start(None).await.unwrap(), start(None).await.unwrap());
    assert_ne!(first.0.address, second.0.address);
    let error = start(Some(first.0.address.port())).await.err().unwrap();
    assert!(error.to_string().contains("--data-port"), "{error}");
}

#[tokio::test]
async fn a_peer_that_cannot_be_dialled_calls_back() {
    let hub = MemoryHub::new();
    let ((a, client), (b, server)) = (node(&hub, &SEED).await, node(&hub, &SEED).await);
    let mut incoming = server.accept(PROTOCOL, 4).unwrap();
    lock(&client.0.blocked).insert(b, Instant::now());
    let opened = client.open(b, PROTOCOL).await.unwrap();
    let (peer, accepted) = incoming.direct.try_recv().unwrap();
    assert_eq!(peer, a);
    assert_carries(opened, accepted).await;
    assert!(lock(&client.0.call_backs).is_empty());
    assert!(server.dial(a, client.0.address, PROTOCOL, Some(1)).await.unwrap().is_none(), "nobody asked");
}
