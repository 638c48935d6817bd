use super::*;
use crate::services::Protocol;
use crate::tests::seeded;
use gaggle_sched::state::{Key, Resource};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use std::net::SocketAddrV4;

/// The words that follow one of these.
fn after<'a>(script: &'a str, keywords: &[&str]) -> BTreeSet<&'a str> {
    let words: Vec<_> = script.split([' ', '\n', ',', '@']).collect();
    words.windows(2).filter(|pair| keywords.contains(&pair[0])).map(|pair| pair[1]).collect()
}

/// A whole table defines every chain and set that it uses, and has no empty list. Either fault would make `nft` refuse it.
pub(crate) fn assert_closed(script: &str) {
    let used_sets = script.split('@').skip(1).filter_map(|rest| rest.split(' ').next());
    assert!(after(script, &["jump", "goto"]).is_subset(&after(script, &["chain"])), "{script}");
    assert!(BTreeSet::from_iter(used_sets).is_subset(&after(script, &["set"])), "{script}");
    assert!(!script.contains("{  }"), "{script}");
}

fn any_rules() -> impl Strategy<Value = Ruleset> {
    let address = || (0..3_u8).prop_map(|host| Ipv4Addr::new(10, 112, 1, host));
    let entry = prop_oneof![
        address().prop_map(Entry::Cluster),
        address().prop_map(Entry::External),
        prop_oneof![address(), Just(Ipv4Addr::UNSPECIFIED), Just(Ipv4Addr::LOCALHOST)].prop_map(Entry::Node),
    ];
    let protocol = prop_oneof![Just(Protocol::Tcp), Just(Protocol::Udp)];
    let endpoints = vec(address().prop_map(|address| SocketAddrV4::new(address, 80)), 0..3);
    let sources = option::of(vec(address().prop_map(Ipv4Net::from), 0..2));
    let frontend = (entry, protocol, 1..3_u16, endpoints, option::of(1..9), sources).prop_map(
        |(entry, protocol, port, endpoints, affinity_s, sources)| {
            let owner = Key::new(Resource::fixed("services"), "users-text", "users-text");
            Frontend { owner, entry, protocol, port, endpoints, affinity_s, sources }
        },
    );
    (vec(frontend, 0..6), vec(address(), 0..2)).prop_map(|(frontends, cluster_ips)| {
        render(
            subnet::of([10, 112, 1, 0].into()),
            &frontends,
            &cluster_ips.into_iter().collect(),
            &Isolation::default(),
        )
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_table_is_complete_and_has_no_text_of_users(rules in any_rules()) {
        let script = rules.script(None);
        assert_closed(&script);
        prop_assert!(!script.contains("users-text"));
    }

    #[test]
    fn an_update_deletes_exactly_what_is_no_longer_defined(old in any_rules(), new in any_rules()) {
        let [before, now, update] = [old.script(None), new.script(None), new.script(Some(&old))];
        let deleted = update.lines().filter(|line| line.starts_with("delete ")).filter_map(|line| line.rsplit(' ').next());
        let defined = |script: &str| {
            let lines = script.lines().filter(|line| line.starts_with("chain ") || line.starts_with("set "));
            BTreeSet::from_iter(lines.filter_map(|line| line.split(' ').nth(1)).map(str::to_owned))
        };
        prop_assert_eq!(BTreeSet::from_iter(deleted.map(str::to_owned)), &defined(&before) - &defined(&now));
        prop_assert_eq!(defined(&update), defined(&now));
    }
}
