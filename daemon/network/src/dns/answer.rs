//! The response to one query.

use super::MAX_DATAGRAM_BYTES;
use super::upstream::Upstreams;
use super::zone::{self, Lookup, Zone};
use crate::services::Protocol;
use gaggle_base::network::CLUSTER_DOMAIN;
use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::seq::SliceRandom;
use std::net::Ipv4Addr;

const TTL_S: u32 = 1;
const MAX_ALIASES: usize = 8;
/// What Debian's and Ubuntu's `/etc/hosts` give the machine's own name. A stub resolver passes it on.
const OWN_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// `None` if `bytes` is no query.
pub(super) async fn answer(
    zone: &Zone,
    upstreams: &Upstreams,
    bytes: &[u8],
    protocol: Protocol,
) -> Option<Vec<u8>> {
    let request =
        Message::from_vec(bytes).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    response.metadata.recursion_available = true;
    // Several questions are refused, and might not fit the datagram.
    response.queries.extend(request.queries.first().cloned());
    if request.edns.is_some() {
        response.edns.insert(Edns::new()).set_max_payload(MAX_DATAGRAM_BYTES);
    }
    response.metadata.response_code = match request.queries.as_slice() {
        _ if request.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
        _ if request.version() > 0 => ResponseCode::BADVERS,
        [query] if matches!(zone.lookup(&query.name, query.query_type), Lookup::Outside) => {
            match relay(zone, upstreams, bytes, protocol).await {
                Some(relayed) => return Some(relayed),
                None => ResponseCode::ServFail,
            }
        }
        [query] => resolve(zone, upstreams, query, &mut response).await,
        _ => ResponseCode::FormErr,
    };
    match protocol {
        Protocol::Tcp => response.to_vec().ok(),
        Protocol::Udp => fit(response, request.max_payload().into()),
    }
}

/// Drops the additional records, which is no truncation (RFC 2181, 9), and then answers. Clients that cannot retry over
/// TCP still get some addresses.
fn fit(mut response: Message, max_bytes: usize) -> Option<Vec<u8>> {
    loop {
        let encoded = response.to_vec().ok()?;
        if encoded.len() <= max_bytes || response.answers.is_empty() {
            return Some(encoded);
        }
        if std::mem::take(&mut response.additionals).is_empty() {
            response.metadata.truncation = true;
            response.answers.truncate(response.answers.len() * 3 / 4);
        }
    }
}

/// Answers a query for a name in the zone, following aliases.
async fn resolve(zone: &Zone, upstreams: &Upstreams, query: &Query, response: &mut Message) -> ResponseCode {
    response.metadata.authoritative = true;
    let mut name = query.name.clone();
    for _ in 0..MAX_ALIASES {
        let mut records = match zone.lookup(&name, query.query_type) {
            Lookup::Found(records) => records,
            Lookup::NoSuchName => {
                response.authorities.extend(start_of_authority());
                return ResponseCode::NXDomain;
            }
            Lookup::Outside => {
                let Some(outside) = ask_upstream(zone, upstreams, name, query.query_type).await else {
                    // The alias alone is still an answer.
                    return ResponseCode::NoError;
                };
                response.answers.extend(outside.answers);
                return outside.metadata.response_code;
            }
        };
        if let [RData::CNAME(alias)] = records.as_slice()
            && query.query_type != RecordType::CNAME
        {
            let owner = std::mem::replace(&mut name, alias.0.clone());
            response.answers.push(Record::from_rdata(owner, TTL_S, RData::CNAME(alias.clone())));
            continue;
        }
        records.retain(|record| [record.record_type(), RecordType::ANY].contains(&query.query_type));
        records.shuffle(&mut rand::rng());
        if records.is_empty() {
            response.authorities.extend(start_of_authority());
        }
        for record in records {
            if let RData::SRV(service) = &record
                && let Lookup::Found(addresses) = zone.lookup(&service.target, RecordType::A)
            {
                let additional = |address| Record::from_rdata(service.target.clone(), TTL_S, address);
                response.additionals.extend(addresses.into_iter().map(additional));
            }
            response.answers.push(Record::from_rdata(name.clone(), TTL_S, record));
        }
        return ResponseCode::NoError;
    }
    ResponseCode::ServFail
}

/// It tells clients how long they may cache a negative answer.
fn start_of_authority() -> Option<Record> {
    let name = |host: &str| zone::absolute(&format!("{host}{CLUSTER_DOMAIN}"));
    let authority = SOA::new(name("ns.dns.")?, name("hostmaster.")?, 1, 7200, 1800, 86400, TTL_S);
    Some(Record::from_rdata(name("")?, TTL_S, RData::SOA(authority)))
}

async fn ask_upstream(
    zone: &Zone,
    upstreams: &Upstreams,
    name: Name,
    record_type: RecordType,
) -> Option<Message> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(name, record_type));
    request.edns.insert(Edns::new()).set_max_payload(MAX_DATAGRAM_BYTES);
    Message::from_vec(&relay(zone, upstreams, &request.to_vec().ok()?, Protocol::Udp).await?).ok()
}

async fn relay(zone: &Zone, upstreams: &Upstreams, query: &[u8], protocol: Protocol) -> Option<Vec<u8>> {
    let response = upstreams.ask(query, protocol).await?;
    Some(zone.own_address.and_then(|own| with_own_address(&response, own)).unwrap_or(response))
}

/// `None` if the response stays as it is. In a pod, a loopback address is the pod's own.
fn with_own_address(response: &[u8], own: Ipv4Addr) -> Option<Vec<u8>> {
    response.windows(4).find(|bytes| *bytes == OWN_HOST.octets())?;
    let mut message = Message::from_vec(response).ok()?;
    for record in message.answers.iter_mut().filter(|record| record.data == RData::A(A(OWN_HOST))) {
        record.data = RData::A(A(own));
    }
    message.to_vec().ok()
}

#[cfg(test)]
mod tests;
