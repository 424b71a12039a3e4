//! Handles requests from the serial line. Anyone with access to the line may read state, delete pods and reset the
//! board, but only signed bundles run.

use alloc::vec::Vec;

use husk_core::Input;
use husk_mcu_wire::Ring;
use husk_mcu_wire::admission::Admission;
use husk_mcu_wire::frame::{self, Frame, MAX_FRAME, MAX_PART, Reader};
use husk_mcu_wire::manifest::{MAX_PODS, Manifest};
use husk_mcu_wire::message::{Cause, PodAdmissionState, Refusal, Request, Response, Running, Subject, Summary, Usage};

use crate::agent::pods::{Pod, Role};
use crate::agent::slots::UpdateState;
use crate::agent::state::write;
use crate::agent::{Agent, millis};

impl Agent<'_> {
    /// Reads at most one frame's worth of bytes, so that line noise cannot starve the guests. Returns the milliseconds
    /// spent sending a response.
    pub(crate) fn listen(&mut self, reader: &mut Reader) -> u64 {
        for _ in 0..MAX_FRAME {
            let Some(byte) = self.hardware.console.read() else { break };
            if let Some(frame) = reader.feed(byte) {
                return self.answer(frame);
            }
        }
        0
    }

    #[inline(never)]
    fn answer(&mut self, frame: Frame<'_>) -> u64 {
        let mut line = [0; MAX_FRAME];
        let bytes = self.response_to(frame, &mut line);
        let start = self.hardware.clock.now();
        for byte in bytes.unwrap_or_default() {
            self.hardware.console.write(*byte);
        }
        self.finish_request(frame);
        self.hardware.clock.now() - start
    }

    /// Handles a request, and returns the frame of its response.
    pub(crate) fn response_to<'a>(&mut self, frame: Frame<'_>, line: &'a mut [u8; MAX_FRAME]) -> Option<&'a [u8]> {
        #[cfg(feature = "node")]
        if matches!(frame.version, husk_mcu_wire::node::VERSION | husk_mcu_wire::node::v3::VERSION) {
            return self.response_to_gateway(frame, line);
        }

        let response = frame.read().ok_or(Refusal::NotUnderstood).and_then(|request| self.respond(request));
        frame::write(frame.sequence, &response.unwrap_or_else(Response::Refused), line)
    }

    /// Does the part of a request that must follow its response.
    pub(crate) fn finish_request(&mut self, frame: Frame<'_>) {
        if let Some(Request::Reset) = frame.read() {
            self.reset(Cause::Requested);
        }
    }

    fn respond(&mut self, request: Request<'_>) -> Result<Response<'_>, Refusal> {
        match request {
            Request::Read { subject, offset } => {
                let whole = self.read(subject, offset == 0)?;
                let rest = whole.get(offset as usize..).unwrap_or_default();
                let (total, checksum) = (whole.len() as u32, frame::checksum(whole));
                return Ok(Response::Part { total, checksum, bytes: &rest[..rest.len().min(MAX_PART)] });
            }
            Request::Delete { generation, .. } if generation != self.slots.generation => return Err(Refusal::NotFound),
            Request::Delete { pod, grace_seconds, .. } => self.delete(pod, grace_seconds)?,
            Request::Begin(length) => self.begin_upload(length as usize)?,
            Request::Write { offset, bytes } => self.upload(offset as usize, bytes)?,
            Request::Apply { ready_within } => self.apply(ready_within)?,
            Request::Reset => {}
        }
        Ok(Response::Done)
    }

    /// Deletes a pod. The deletion is persisted before the response is sent.
    #[inline(never)]
    fn delete(&mut self, number: u8, grace_seconds: Option<u32>) -> Result<(), Refusal> {
        self.object(number)?;
        let uid = self.pod(number).ok().map(|pod| pod.uid.clone());
        if let Some(pod) = uid.clone() {
            self.send_input(Input::DeleteRequested { pod, grace_seconds: grace_seconds.map(i64::from) });
        }
        self.execute_actions();

        // A pod without a grace period is gone before its containers have stopped, and must stay so after a reset.
        if uid.is_none_or(|uid| self.node.status(&uid).is_none()) && !self.slots.is_deleted(number) {
            self.forget(number);
        }
        self.save_records();
        Ok(())
    }

    fn pod(&self, number: u8) -> Result<&Pod, Refusal> {
        self.pods.iter().find(|pod| pod.number == number).ok_or(Refusal::NotFound)
    }

    /// Returns the serialized Pod object that the bundle contains for pod `number`. The pods in places are not among
    /// them, so only their gateway can delete those.
    fn object(&self, number: u8) -> Result<&'static [u8], Refusal> {
        let pod = self.manifest.and_then(|manifest| manifest.pods.iter().take(MAX_PODS).nth(number.into()));
        pod.map(|pod| pod.object).ok_or(Refusal::NotFound)
    }

    /// Returns the serialized data that a read request selects. Clients fetch it in parts: the first part takes a
    /// snapshot, and later parts fail if that snapshot has been overwritten.
    #[inline(never)]
    fn read(&mut self, subject: Subject, is_first_part: bool) -> Result<&[u8], Refusal> {
        let tail = |ring: &Ring<'_>, buffer| write(&(ring.gone(), ring.bytes()), buffer);
        let written = match (subject, self.cached_response.take()) {
            (Subject::Object(pod), _) => return self.gateway.object(pod).map_or_else(|| self.object(pod), Ok),
            (_, cached) if !is_first_part => {
                Some(cached.filter(|cached| cached.0 == subject).ok_or(Refusal::Interrupted)?.1)
            }
            (Subject::Summary, _) => write(&self.summary(), self.scratch),
            (Subject::Record(pod), _) => {
                let uid = self.pod(pod)?.uid.clone();
                self.node.status(&uid).ok_or(Refusal::NotFound)?;
                self.node.write_record(&uid, self.scratch)
            }
            (Subject::Log(pod, number), _) => {
                let container =
                    self.containers.iter().find(|it| (self.pods[it.pod].number, it.number) == (pod, number));
                tail(&container.ok_or(Refusal::NotFound)?.log, self.scratch)
            }
            (Subject::Events, _) => tail(&self.events, self.scratch),
        };
        let length = written.ok_or(Refusal::TooBig)?;
        self.cached_response = Some((subject, length));
        Ok(&self.scratch[..length])
    }

    fn summary(&self) -> Summary {
        Summary {
            board: self.peripherals.model().into(),
            version: env!("CARGO_PKG_VERSION").into(),
            now: millis(self.now()),
            booted: self.booted,
            slept: self.slept,
            heap_peak: self.heap.peak.get() as u32,
            stack_peak: self.hardware.processor.stack_peak() as u32,
            written: self.write_budget.written,
            bundle: self.manifest.as_ref().map(|manifest| self.bundle_summary(manifest)),
        }
    }

    /// Returns the usage of each running container.
    pub(crate) fn usage(&self) -> Vec<Usage> {
        let usage = self.processes.iter().filter(|process| process.role == Role::Main).filter_map(|process| {
            let container = &self.containers[process.container];
            Some(Usage {
                pod: self.pods[container.pod].number,
                container: container.number,
                cpu: self.queue.usage(container.live.as_ref()?.share)?.cpu.as_micros() as u64,
                memory: process.instance.as_ref()?.shared.size as u32,
            })
        });
        usage.collect()
    }

    fn bundle_summary(&self, manifest: &Manifest<'_>) -> Running {
        let mut admission = Admission::new(self.board, self.engine_heap);
        let pods = (0..MAX_PODS as u8).zip(manifest.pods.iter()).map(|(number, wanted)| {
            match (admission.admit(&wanted, &mut |_, _| {}), self.pod(number)) {
                (Err(rejection), _) if !self.slots.is_deleted(number) => PodAdmissionState::Rejected(rejection),
                (_, Ok(pod)) if self.node.status(&pod.uid).is_some() => PodAdmissionState::Admitted(pod.revision),
                _ => PodAdmissionState::Gone,
            }
        });
        Running {
            name: manifest.name.into(),
            slot: self.slots.active,
            generation: self.slots.generation,
            is_settled: self.update_state == UpdateState::Settled,
            fuel_per_second: self.fuel_per_second,
            pods: pods.collect(),
            usage: self.usage(),
            memory: admission.memory() as u32,
        }
    }
}
