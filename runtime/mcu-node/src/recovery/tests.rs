//! Uploads over a simulated line at 115,200 baud, in virtual time.

use std::collections::VecDeque;

use super::*;

const BYTE_TIME: Duration = Duration::from_micros(87);
/// Bytes of a write request besides its data.
const HEADER: usize = 8;

struct Simulation {
    recovery: Recovery,
    now: Instant,
    /// Probability that a byte is damaged.
    damage: f64,
    latency: Duration,
    is_half_duplex: bool,
    random: u64,
    board: Reader,
    /// Number of requests that the board has carried out.
    served: usize,
    /// Time at which the line is free. Both directions share it, which is the worst case.
    free: Instant,
    responses: VecDeque<(Instant, Vec<u8>)>,
}

impl Simulation {
    fn new(damage: f64, latency_ms: u64) -> Self {
        let now = Instant::now();
        Self {
            recovery: Recovery::new(u16::MAX - 100, now),
            now,
            damage,
            latency: Duration::from_millis(latency_ms),
            is_half_duplex: false,
            random: 1,
            board: Reader::default(),
            served: 0,
            free: now,
            responses: VecDeque::new(),
        }
    }

    fn carry(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        self.free = self.free.max(self.now) + BYTE_TIME * bytes.len() as u32;
        for byte in &mut bytes {
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            if ((self.random >> 32) as f64) < self.damage * f64::from(u32::MAX) {
                *byte ^= 1 << ((self.random >> 29) & 7);
            }
        }
        bytes
    }

    fn send(&mut self, bytes: Vec<u8>) {
        let mut bytes = self.carry(bytes).into_iter();
        while let Some(byte) = bytes.next() {
            let Some(frame) = self.board.feed(byte) else { continue };
            self.served += usize::from(!frame.message.is_empty());
            if self.is_half_duplex && bytes.len() > 0 {
                return;
            }

            let message = frame.message.get(..1).unwrap_or(&[2, 0]);
            let response = Frame { message, ..frame }.write(&mut [0; MAX_FRAME]).expect("a frame").to_vec();
            let response = self.carry(response);
            self.responses.push_back((self.free + self.latency, response));
        }
    }

    fn exchange(&mut self, message: &[u8], delivery: Delivery) -> Option<Message> {
        let end = self.now + Duration::from_secs(12);
        self.recovery.start(2, message, delivery, self.now)?;

        while self.now < end {
            let (bytes, deadline) = self.recovery.poll(self.now);
            self.send(bytes);

            let is_due = self.responses.front().is_some_and(|(time, _)| *time <= deadline);
            let (time, bytes) = if is_due { self.responses.pop_front()? } else { (deadline, Vec::new()) };
            self.now = time;
            if let Some(response) = self.recovery.receive(&bytes, time) {
                return Some(response);
            }
        }
        None
    }

    /// Writes 100 kB, and returns the seconds that it took.
    fn upload(&mut self) -> f64 {
        let start = self.now;
        let mut written = 0;
        while written < 100_000 {
            let size = self.recovery.noise().part_size();
            let tag = (written / 32) as u8;
            assert_eq!(self.exchange(&vec![tag; HEADER + size], Delivery::Repeated), Some((2, vec![tag])));
            written += size;
        }
        (self.now - start).as_secs_f64()
    }
}

#[test]
fn noisy_upload_takes_less_than_three_times_as_long() {
    for latency_ms in [0, 2, 16, 200] {
        let [clean, noisy] = [0.0, 0.003].map(|damage| Simulation::new(damage, latency_ms).upload());
        println!("{latency_ms} ms of latency: {clean:.1} s clean, {noisy:.1} s noisy, ratio {:.2}", noisy / clean);
        assert!(noisy < 3.0 * clean);
    }
}

#[test]
fn noise_is_reported_until_it_ends() {
    let mut line = Simulation::new(0.01, 2);
    line.upload();
    assert!(line.recovery.noise().is_high());

    line.damage = 0.0;
    line.upload();
    assert!(!line.recovery.noise().is_high());
    assert_eq!(line.recovery.noise().part_size(), MAX_PART);
}

#[test]
fn slow_board_gets_each_request_once() {
    let mut line = Simulation::new(0.0, 4000);
    line.upload();
    assert_eq!(line.served, 100_000_usize.div_ceil(MAX_PART));
    assert!(!line.recovery.noise().is_high());
}

#[test]
fn half_duplex_line_recovers() {
    let mut line = Simulation { is_half_duplex: true, ..Simulation::new(0.003, 2) };
    line.upload();

    line.damage = 0.0;
    line.upload();
    assert!(!line.recovery.noise().is_high());
}

#[test]
fn single_delivery_sends_nothing_more() {
    let now = Instant::now();
    let mut recovery = Recovery::new(0, now);
    recovery.start(1, &[5], Delivery::Once, now).expect("a frame");

    let (request, deadline) = recovery.poll(now);
    assert!(!request.is_empty() && recovery.poll(deadline).0.is_empty());
}

#[test]
fn timed_delivery_sends_only_the_request() {
    let now = Instant::now();
    let mut recovery = Recovery::new(0, now);
    recovery.start(1, &[0], Delivery::Timed, now).expect("a frame");

    let (request, deadline) = recovery.poll(now);
    assert_eq!(recovery.poll(deadline).0, request);
}
