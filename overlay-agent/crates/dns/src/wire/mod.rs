//! Reads queries and writes answers.

pub(super) mod header;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{
        DNSClass, Name, RData, RecordType,
        rdata::{A, AAAA, CNAME, PTR, SRV},
    },
    serialize::binary::{BinEncodable as _, BinEncoder},
};

use super::{
    exchange::Question,
    lookup::{Answer, Kind, Record},
};

/// The longest UDP message for a client without EDNS (RFC 1035, 4.2.1).
const DEFAULT_UDP_SIZE: u16 = 512;

/// The longest UDP message that is sent, whatever the client accepts.
const MAX_UDP_SIZE: u16 = 4096;

/// The longest TCP message.
pub(super) const MAX_MESSAGE_SIZE: u16 = u16::MAX;

/// A valid query.
#[derive(Debug)]
pub(super) struct ParsedQuery {
    /// The name in lower case without its final dot; `None` if no name of ours can be spelt so, or has this class.
    pub(super) name: Option<String>,
    pub(super) kind: Kind,
    /// Where the question section ends.
    pub(super) end: usize,
    /// The longest UDP message that the client accepts.
    pub(super) max_udp_size: u16,
    id: u16,
    query: Query,
    wants_recursion: bool,
    pub(super) has_edns: bool,
}

#[derive(Debug)]
pub(super) enum Parsed {
    Query(Box<ParsedQuery>),
    /// No valid query, with the reply that says so.
    Declined(Vec<u8>),
    /// Not a query; no client waits for an answer.
    Garbage,
}

pub(super) fn parse(message: &[u8]) -> Parsed {
    let (Some(id), true) = (header::id(message), message.len() >= header::LENGTH) else {
        return Parsed::Garbage;
    };
    if header::is_response(message) {
        return Parsed::Garbage;
    }
    let id = u16::from_be_bytes(id);
    match parse_query(message, id) {
        Ok(query) => Parsed::Query(Box::new(query)),
        Err(reply) => reply
            .bytes(DEFAULT_UDP_SIZE)
            .map_or(Parsed::Garbage, Parsed::Declined),
    }
}

fn parse_query(message: &[u8], id: u16) -> Result<ParsedQuery, Reply> {
    let declined = |code| Reply {
        message: Box::new(Message::error_msg(id, OpCode::Query, code)),
        has_edns: false,
    };
    let read = Message::from_vec(message).map_err(|_malformed| declined(ResponseCode::FormErr))?;
    if read.metadata.op_code != OpCode::Query || read.metadata.message_type != MessageType::Query {
        return Err(declined(ResponseCode::NotImp));
    }
    let end = header::question_end(message).ok_or_else(|| declined(ResponseCode::FormErr))?;
    let query = read.queries.first().cloned();
    let query = query.ok_or_else(|| declined(ResponseCode::FormErr))?;
    let query = ParsedQuery {
        name: text(query.name()).filter(|_| query.query_class() == DNSClass::IN),
        kind: kind(query.query_type()),
        end,
        max_udp_size: read.edns.as_ref().map_or(DEFAULT_UDP_SIZE, |edns| {
            edns.max_payload().clamp(DEFAULT_UDP_SIZE, MAX_UDP_SIZE)
        }),
        id,
        wants_recursion: read.metadata.recursion_desired,
        has_edns: read.edns.is_some(),
        query,
    };
    if read.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
        return Err(query.reply(ResponseCode::BADVERS));
    }
    Ok(query)
}

fn kind(requested: RecordType) -> Kind {
    const KINDS: [(RecordType, Kind); 6] = [
        (RecordType::A, Kind::A),
        (RecordType::AAAA, Kind::Aaaa),
        (RecordType::ANY, Kind::Any),
        (RecordType::MX, Kind::Mx),
        (RecordType::PTR, Kind::Ptr),
        (RecordType::SRV, Kind::Srv),
    ];
    let known = KINDS.iter().find(|(known, _)| *known == requested);
    known.map_or(Kind::Other, |(_, kind)| *kind)
}

/// A name as text, if its labels have only printable ASCII characters and no dots.
fn text(name: &Name) -> Option<String> {
    let mut text = String::new();
    for label in name {
        if !label
            .iter()
            .all(|byte| byte.is_ascii_graphic() && *byte != b'.')
        {
            return None;
        }
        if !text.is_empty() {
            text.push('.');
        }
        let letters = label
            .iter()
            .map(|byte| char::from(byte.to_ascii_lowercase()));
        text.extend(letters);
    }
    Some(text)
}

impl ParsedQuery {
    fn reply(&self, code: ResponseCode) -> Reply {
        let mut reply = Message::error_msg(self.id, OpCode::Query, code);
        reply.metadata.recursion_desired = self.wants_recursion;
        reply.metadata.recursion_available = true;
        reply.add_query(self.query.clone());
        Reply {
            message: Box::new(reply),
            has_edns: self.has_edns,
        }
    }

    /// The reply with an answer.
    pub(super) fn answer(&self, answer: &Answer, ttl: u32, limit: u16) -> Option<Vec<u8>> {
        let code = if answer.exists {
            ResponseCode::NoError
        } else {
            ResponseCode::NXDomain
        };
        let mut reply = self.reply(code);
        let message = &mut reply.message;
        message.metadata.authoritative = true;
        let owner = self.query.name();
        let records = answer.records.iter().filter_map(|record| {
            let data = match record {
                Record::Address(address) => data(*address),
                Record::Pointer(name) => RData::PTR(PTR(host(name)?)),
                Record::Service { port, host: name } => {
                    RData::SRV(SRV::new(0, 0, *port, host(name)?))
                }
            };
            Some(hickory_proto::rr::Record::from_rdata(
                owner.clone(),
                ttl,
                data,
            ))
        });
        message.add_answers(records);
        let more = answer.additional.iter().filter_map(|(name, address)| {
            let data = data(*address);
            Some(hickory_proto::rr::Record::from_rdata(
                host(name)?,
                ttl,
                data,
            ))
        });
        message.add_additionals(more);
        reply.bytes(limit)
    }

    /// The name in the question.
    pub(super) fn full_name(&self) -> &Name {
        self.query.name()
    }

    /// The answer to a query for another name, of which the name in the question is an alias.
    pub(super) fn answer_by_alias(
        &self,
        alias: &Name,
        answer: &[u8],
        ttl: u32,
        limit: u16,
    ) -> Option<Vec<u8>> {
        let answer = Message::from_vec(answer).ok()?;
        let mut reply = self.reply(answer.metadata.response_code);
        let message = &mut reply.message;
        message.metadata.truncation = answer.metadata.truncation;
        let owner = self.query.name().clone();
        let canonical = RData::CNAME(CNAME(alias.clone()));
        message.add_answer(hickory_proto::rr::Record::from_rdata(owner, ttl, canonical));
        message.add_answers(answer.answers);
        reply.bytes(limit)
    }

    /// The reply that there is no such name.
    pub(super) fn denial(&self) -> Option<Vec<u8>> {
        self.reply(ResponseCode::NXDomain).bytes(DEFAULT_UDP_SIZE)
    }

    /// The reply to a datagram whose query has failed at once. It asks the client to retry over TCP and get the error
    /// there. Clients with musl wait for seconds after a datagram that says so. Others, which use EDNS, get it at once.
    pub(super) fn failure_of_datagram(&self) -> Option<Vec<u8>> {
        if self.has_edns {
            return self.failure();
        }
        let mut reply = self.reply(ResponseCode::NoError);
        reply.message.metadata.truncation = true;
        reply.bytes(DEFAULT_UDP_SIZE)
    }

    /// The reply that refuses.
    pub(super) fn refusal(&self) -> Option<Vec<u8>> {
        self.reply(ResponseCode::Refused).bytes(DEFAULT_UDP_SIZE)
    }

    pub(super) fn failure(&self) -> Option<Vec<u8>> {
        self.reply(ResponseCode::ServFail).bytes(DEFAULT_UDP_SIZE)
    }
}

fn data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

fn host(name: &str) -> Option<Name> {
    let mut name = Name::from_labels(name.split('.').map(str::as_bytes)).ok()?;
    name.set_fqdn(true);
    Some(name)
}

/// A query for all IPv4 addresses of a name, in one datagram of any size.
pub(super) fn ask_for_addresses(name: &str) -> Option<Question> {
    let (mut query, mut edns) = (Message::query(), Edns::new());
    edns.set_max_payload(MAX_MESSAGE_SIZE);
    query.add_query(Query::query(host(name)?, RecordType::A));
    let message = query.set_edns(edns).to_vec().ok()?;
    Some(Question {
        end: header::question_end(&message)?,
        message,
        is_tcp: false,
    })
}

/// The addresses in a reply.
pub(super) fn addresses(reply: &[u8]) -> Vec<IpAddr> {
    let records = Message::from_vec(reply).map(|reply| reply.answers);
    let records = records.into_iter().flatten();
    records.filter_map(|record| record.data.ip_addr()).collect()
}

/// The TTL of a reply's first record, in seconds.
pub(super) fn ttl(reply: &[u8]) -> Option<u32> {
    Some(Message::from_vec(reply).ok()?.answers.first()?.ttl)
}

/// As much of a reply as the limit allows, marked as truncated: clients that do not come again over TCP make do with it.
pub(super) fn shorten(reply: Vec<u8>, end: usize, limit: u16) -> Vec<u8> {
    let decoded = Message::from_vec(&reply).ok();
    let shorter = decoded.and_then(|mut message| {
        message.authorities.clear();
        message.additionals.clear();
        let reply = Reply {
            has_edns: message.edns.take().is_some(),
            message: Box::new(message),
        };
        reply.bytes(limit)
    });
    match shorter {
        Some(shorter) if header::is_truncated(&shorter) => shorter,
        Some(_) | None => header::cut(reply, end),
    }
}

/// A reply to be encoded.
struct Reply {
    message: Box<Message>,
    has_edns: bool,
}

impl Reply {
    /// The reply's bytes, truncated at the limit. The OPT record stays even then (RFC 6891, 7); the encoder would
    /// have no space for it in a truncated message, so it is added here.
    fn bytes(&self, limit: u16) -> Option<Vec<u8>> {
        let opt = self.opt();
        let mut bytes = Vec::with_capacity(DEFAULT_UDP_SIZE.into());
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_max_size(limit.checked_sub(opt.len().try_into().ok()?)?);
        self.message.emit(&mut encoder).ok()?;
        // Removes the part of a record that did not fit.
        encoder.trim();
        if !opt.is_empty() {
            bytes.extend(opt);
            header::count_additional(&mut bytes)?;
        }
        Some(bytes)
    }

    /// The OPT record, if the query had one.
    fn opt(&self) -> Vec<u8> {
        const KIND: u16 = 41;
        if !self.has_edns {
            return Vec::new();
        }
        let mut opt = vec![0];
        opt.extend(KIND.to_be_bytes());
        opt.extend(MAX_UDP_SIZE.to_be_bytes());
        // The upper bits of the response code, the version and no flags; then no options.
        opt.extend([self.message.metadata.response_code.high(), 0, 0, 0, 0, 0]);
        opt
    }
}
