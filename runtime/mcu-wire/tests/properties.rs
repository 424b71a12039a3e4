//! Property tests for admission, ring buffers and framing.

use std::collections::VecDeque;
use std::ops::Range;

use husk_mcu_wire::admission::{Admission, GUARD, Region};
use husk_mcu_wire::frame::{self, MAX_FRAME, MAX_PART, Reader};
use husk_mcu_wire::manifest::{Command, Container, Cpu, Kind, Pod};
use husk_mcu_wire::message::Request;
use husk_mcu_wire::{List, Ring, VIRT_RISCV32 as BOARD};
use proptest::collection::vec;
use proptest::prelude::*;

fn command(memory: u32) -> Command<'static> {
    Command { module: 0, function: "", arguments: &[], memory, heap: 3000 }
}

fn container() -> impl Strategy<Value = Vec<u8>> {
    let size = || prop_oneof![9 => 0..30_000_u32, 1 => any::<u32>()].prop_map(command);
    let kinds = proptest::sample::select(&[Kind::Init, Kind::Sidecar, Kind::App]);
    (kinds, size(), vec(size(), 0..2), vec(size(), 0..2), any::<bool>()).prop_map(
        |(kind, command, probes, hooks, has_mailbox)| {
            let probes: Vec<u8> = probes.iter().flat_map(|probe| List::bytes_of(&(0_u8, Some(*probe)))).collect();
            let hooks: Vec<u8> = hooks.iter().flat_map(|hook| List::bytes_of(&(0_u8, *hook))).collect();
            let (probes, hooks) = (List::new(&probes), List::new(&hooks));
            let (name, env, cpu, fuel, devices, handles_signals) = Default::default();
            List::bytes_of(&Container {
                name,
                kind,
                command,
                env,
                cpu,
                fuel,
                devices,
                handles_signals,
                has_mailbox,
                probes,
                hooks,
            })
        },
    )
}

/// Owner of a memory range. Owners that never run at the same time may share a range.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Owner {
    /// The range is never shared.
    Alone,
    Probe,
    /// A hook of the pod with this index.
    Hook(usize),
    /// The main process of a container, by pod index and container kind.
    Own(usize, Kind),
}

proptest! {
    #[test]
    fn concurrent_regions_are_disjoint_and_within_the_pool(pods in vec(vec(container(), 1..5), 1..6)) {
        let mut admission = Admission::new(&BOARD, 999);
        let room = |memory, start: usize| {
            let room = Region::new(&BOARD, &command(memory), start);
            assert!(room.heap.end.is_multiple_of(GUARD) && room.memory.len() == memory as usize);
            start..room.stack.end
        };
        let (mut places, mut probes): (Vec<(Owner, Range<usize>)>, Vec<u32>) = (vec![(Owner::Alone, 0..999)], Vec::new());
        for (pod, containers) in pods.iter().map(|containers| containers.concat()).enumerate() {
            let wanted = Pod { object: &[], spec: &[], cpu: Cpu::default(), containers: List::new(&containers) };
            let _ = admission.admit(&wanted, &mut |container, at| {
                places.extend([(Owner::Alone, at.log), (Owner::Alone, at.mailbox)]);
                places.push((Owner::Own(pod, container.kind), room(container.command.memory, at.own)));
                places.extend(container.hooks.iter().map(|hook| (Owner::Hook(pod), room(hook.1.memory, at.hooks))));
                probes.extend(container.probes.iter().filter_map(|probe| Some(probe.1?.memory)));
            });
        }
        places.extend(probes.iter().map(|probe| (Owner::Probe, room(*probe, admission.end()))));
        for (at, (one, here)) in places.iter().enumerate() {
            prop_assert!(here.end <= BOARD.pool);
            for (other, there) in &places[..at] {
                let take_turns = match (*one, *other) {
                    (Owner::Own(a, Kind::Init), Owner::Own(b, Kind::Init | Kind::App))
                    | (Owner::Own(a, Kind::App), Owner::Own(b, Kind::Init))
                    | (Owner::Hook(a), Owner::Hook(b)) => a == b,
                    both => both == (Owner::Probe, Owner::Probe),
                };
                prop_assert!(take_turns || here.end <= there.start || there.end <= here.start, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn ring_keeps_the_newest_items_that_fit(items in vec(vec(any::<u8>(), 0..100), 0..30)) {
        let (mut room, mut newest) = ([0; 200], VecDeque::new());
        let mut ring = Ring::new(&mut room);
        for item in &items {
            ring.push(item);
            newest.push_back(item);
            while newest.iter().map(|item| item.len() + 1).sum::<usize>() > 200 {
                newest.pop_front();
            }
        }
        prop_assert_eq!(ring.gone() as usize, items.len() - newest.len());
        for item in newest {
            prop_assert_eq!(ring.first(), Some(&item[..]));
            ring.pop();
        }
        prop_assert_eq!(ring.first(), None);
    }

    #[test]
    fn longest_request_fits_and_bit_flips_are_detected(bytes in vec(any::<u8>(), MAX_PART), bit in 8..8 * MAX_PART) {
        let request = Request::Write { offset: u32::MAX, bytes: &bytes };
        let mut sent = frame::write(7, &request, &mut [0; MAX_FRAME]).expect("it fits").to_vec();
        let mut reader = Reader::default();
        prop_assert!(sent.iter().any(|byte| reader.feed(*byte).is_some_and(|frame| frame.read() == Some(request))));
        sent[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(sent.iter().all(|byte| reader.feed(*byte).is_none()));
    }
}
