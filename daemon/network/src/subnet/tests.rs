use super::*;
use crate::tests::seeded;
use proptest::collection::vec;
use proptest::prelude::*;

fn networks(texts: &[&str]) -> Vec<Ipv4Net> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn peer(claim: Claim, local: &[Ipv4Net]) -> Peer {
    Peer {
        id: "other".into(),
        name: "pc".into(),
        alive: true,
        labels: labels(claim, local),
        ..Peer::default()
    }
}

fn elsewhere() -> Claim {
    Claim { subnet: "198.18.0.0/24".parse().unwrap(), since_s: 300 }
}

#[test]
fn the_older_claim_keeps_a_shared_subnet() {
    let own = choose("me", &[], &[], &[], 100).unwrap();
    let older = [peer(Claim { since_s: 99, ..own }, &[])];
    assert_eq!(conflict("me", own, &[], &[peer(Claim { since_s: 101, ..own }, &[])]), None);
    assert_eq!(conflict("me", own, &[], &[Peer { alive: false, ..older[0].clone() }]), None);
    assert_eq!(conflict("me", own, &[], &older), Some(Conflict::OlderClaimOf("pc")));
    assert_ne!(choose("me", &[], &older, &[], 200).unwrap().subnet, own.subnet);
    assert_ne!(choose("me", &[], &[], &[own.subnet], 100).unwrap().subnet, own.subnet);
}

#[test]
fn only_the_desktop_with_the_route_gives_way() {
    let own = choose("me", &[], &[], &[], 100).unwrap();
    let vpn = networks(&["10.0.0.0/8"]);
    assert_eq!(conflict("me", own, &vpn, &[]), Some(Conflict::OwnNetwork(vpn[0])));
    let with = |addresses: [Ipv4Addr; 2]| {
        [Peer { addresses: addresses.map(IpAddr::V4).into(), ..peer(elsewhere(), &vpn) }]
    };
    let lan = Ipv4Addr::new(192, 0, 2, 1);
    assert_eq!(conflict("me", own, &[], &with([lan, gateway(own.subnet)])), None);
    assert_eq!(conflict("me", own, &[], &with([gateway(own.subnet), lan])), Some(Conflict::AddressOf("pc")));
}

#[test]
fn a_new_subnet_avoids_other_desktops_networks_unless_they_leave_none() {
    let first_byte = |local: &[&str], other: &[&str]| {
        let claim = choose("me", &networks(local), &[peer(elsewhere(), &networks(other))], &[], 0);
        claim.map(|claim| claim.subnet.addr().octets()[0])
    };
    let both = ["10.0.0.0/8", "198.18.0.0/15"];
    assert_eq!(
        [first_byte(&[], &both[..1]), first_byte(&[], &both), first_byte(&both, &[])],
        [Some(198), Some(10), None]
    );
}

fn any_networks() -> impl Strategy<Value = Vec<Ipv4Net>> {
    let network = (0..2_usize, 0..1_u32 << 20, 14..=32_u8).prop_map(|(pool, offset, prefix)| {
        Ipv4Net::new_assert(Ipv4Addr::from_bits(POOLS[pool].network().to_bits() + offset), prefix).trunc()
    });
    vec(network, 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..seeded() })]

    #[test]
    fn nodes_that_join_one_by_one_never_have_to_move(desktops in vec(any_networks(), 1..6)) {
        let mut peers: Vec<Peer> = Vec::new();
        for (index, local) in (0..).zip(&desktops) {
            let id = index.to_string();
            let claim = choose(&id, local, &peers, &[], index).unwrap();
            peers.push(Peer { id, ..peer(claim, local) });
        }
        for (own, local) in peers.iter().zip(&desktops) {
            let claim = own.claim().unwrap();
            prop_assert!(is_pod_address(claim.subnet.addr()));
            prop_assert_eq!(conflict(&own.id, claim, local, &peers), None);
        }
    }

    #[test]
    fn labels_fit_and_cover_every_network_in_a_pool(local in any_networks()) {
        let peer = peer(elsewhere(), &local);
        prop_assert!(peer.labels.values().all(|value| value.len() <= 63));
        for network in local.iter().filter(|network| overlaps(&POOLS, **network)) {
            prop_assert!(peer.networks().any(|announced| announced.contains(network)));
        }
    }
}
