//! Benchmark of tunnel packets without I/O: the cost of a gigabyte of a TCP stream in packets of 64 KB, for
//! cutting and sealing on one side, opening and joining on the other.
//!
//! Run with `cargo bench -p wsw-net-shim`. The modules are compiled into the benchmark, because the
//! crate exports none of them.

#![allow(
    dead_code,
    unused_imports,
    reason = "the modules have more than the benchmark uses"
)]
#![allow(clippy::expect_used, reason = "all input is valid")]

#[path = "../src/tunnel/codec.rs"]
mod codec;
#[path = "../src/tunnel/join.rs"]
mod join;
#[path = "../src/tunnel/offload.rs"]
mod offload;
#[path = "../src/tunnel/packet.rs"]
mod packet;
#[path = "../src/tunnel/replay.rs"]
mod replay;
#[path = "../src/tunnel/segments.rs"]
mod segments;

use codec::{HEADER, Header, OVERHEAD, Opener, Sealer};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use join::{Joiner, Packet};
use offload::Offload;
use packet::Headers;
use segments::{CutPacket, KIND};
use std::hint::black_box;
use std::io::IoSlice;
use wsw_api::overlay::tunnel::{Cipher, Secret};

const SECRET: Secret = Secret::new([1; 32]);
/// Payload of a segment with time stamps on an interface of 1,400 bytes.
const SEGMENT: usize = 1_348;
const SEGMENTS: usize = 48;
/// IPv4 and TCP headers with time stamps.
const HEADERS: usize = 52;
const CAPACITY: usize = 1_452 - OVERHEAD;

fn packet() -> Vec<u8> {
    let mut packet = vec![7; HEADERS + SEGMENT * SEGMENTS];
    let [high, low] = (packet.len() as u16).to_be_bytes();
    packet[..12].copy_from_slice(&[0x45, 0, high, low, 0, 0, 0x40, 0, 64, 6, 0, 0]);
    packet[32..34].copy_from_slice(&[0x80, 0x10]);
    packet
}

fn seal(sealer: &mut Sealer, packet: &mut [u8], out: &mut [u8]) -> Vec<usize> {
    let offload = Offload {
        checksum: Some((20, 16)),
        segment: Some(SEGMENT as u16),
    };
    let mut cut = CutPacket::new(offload, packet, CAPACITY, 0).expect("the packet is valid");
    let mut sizes = Vec::with_capacity(SEGMENTS);
    let mut from = 0;
    while let Some(length) = cut.next_length() {
        let tunnel_packet = &mut out[from..from + length + OVERHEAD];
        cut.write(codec::text_mut(tunnel_packet));
        sealer.seal(tunnel_packet).expect("there is room");
        from += tunnel_packet.len();
        sizes.push(tunnel_packet.len());
    }
    sizes
}

fn open(opener: &mut Opener, mut tunnel_packets: &mut [u8], sizes: &[usize]) {
    let mut joiner = Joiner::default();
    let mut write = |slices: &[IoSlice<'_>]| {
        black_box(slices);
    };
    for size in sizes {
        let (tunnel_packet, rest) = std::mem::take(&mut tunnel_packets).split_at_mut(*size);
        tunnel_packets = rest;
        let header = Header::parse(tunnel_packet).expect("it is a tunnel packet");
        let opened = opener.open(header, tunnel_packet).expect("it is authentic");
        let packet = Packet::new(&mut tunnel_packet[..HEADER + opened.length], HEADER + KIND);
        let packet = packet.expect("there is room");
        let headers = Headers::parse(packet.get()).expect("the packet is valid");
        joiner.push(packet, headers, true, &mut write);
    }
    joiner.flush(&mut write);
}

fn tunnel(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("tunnel");
    group.throughput(Throughput::Bytes((SEGMENT * SEGMENTS) as u64));
    for cipher in [Cipher::Aes128Gcm, Cipher::ChaCha20Poly1305] {
        let mut sealer = Sealer::new(1, cipher, &SECRET).expect("the key is valid");
        let mut opener = Opener::new(cipher, &SECRET).expect("the key is valid");
        let mut packet = packet();
        let mut out = vec![0; 80 << 10];
        group.bench_function(format!("cut and seal, {cipher:?}"), |bencher| {
            bencher.iter(|| seal(&mut sealer, &mut packet, &mut out));
        });
        group.bench_function(format!("open and join, {cipher:?}"), |bencher| {
            bencher.iter_batched_ref(
                || {
                    let sizes = seal(&mut sealer, &mut packet, &mut out);
                    (out.clone(), sizes)
                },
                |(tunnel_packets, sizes)| open(&mut opener, tunnel_packets, sizes),
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
}

criterion_group!(benches, tunnel);
criterion_main!(benches);
