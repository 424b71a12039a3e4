//! Compiles a guest with each kind of metering, and puts it into a flash image.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use ed25519_dalek::{Signer as _, SigningKey};
use husk_images::ImageTable;
use husk_images::bundle::PodFile;
use husk_mcu_host::build;
use husk_mcu_wire::bundle::{self, ALIGNMENT, Bundle, SIGNATURE};
use husk_mcu_wire::manifest::{Manifest, Module};
use husk_mcu_wire::{Board, List};
use object::{Object as _, ObjectSection as _};
use wasmtime::{Config, Engine, OptLevel, WasmFeatures};

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: compute},
    spec: {restartPolicy: Never, containers: [{name: compute, image: guest}]}}";
/// Replaces the endless calibration loop, which the benchmark firmware would never preempt.
const EMPTY_CALIBRATION: &str = r#"(module (func (export "_start")))"#;
/// Signing key of the bundles. Only the flash images of this benchmark trust it.
const KEY: [u8; 32] = [1; 32];

/// The way in which compiled code counts its fuel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Unmetered,
    HuskMeter,
    /// Wasmtime's fuel, as in the output of `husk bundle build`.
    Fuel,
    /// The same, with `--native`.
    Native,
}

impl Form {
    /// Returns the size in bytes of a guest's bytecode, and of its whole compiled module.
    pub(crate) fn sizes(self, guest: &[u8]) -> Result<(u64, usize)> {
        let code = self.compile(&self.rewrite(guest)?)?;
        let bytecode = object::File::parse(&*code)?.section_by_name(".text").context("no .text section")?.size();
        Ok((bytecode, code.len()))
    }

    /// Returns a flash image with one pod that runs the guest.
    pub(crate) fn flash(self, board: &'static Board, firmware: &[u8], guest: &[u8]) -> Result<Vec<u8>> {
        let guest = self.rewrite(guest)?;
        let regular = self.bundle(board, &guest)?;
        if self == Self::Native {
            return sign_and_flash(firmware, regular);
        }

        let regular = Bundle::read(&regular)?;
        let regular_code = regular.manifest.modules.iter().next().and_then(|module| regular.code(module));
        ensure!(
            regular_code == Some(&Self::Fuel.compile(&guest)?),
            "the benchmark compiles with other settings than `husk bundle build`: copy them from modules.rs"
        );

        let (mut code, mut modules) = (Vec::new(), Vec::new());
        for binary in [guest, wat::parse_str(EMPTY_CALIBRATION)?] {
            let compiled = self.compile(&binary)?;
            modules.extend(List::bytes_of(&Module { offset: code.len() as u32, length: compiled.len() as u32 }));
            code.extend(compiled);
            code.resize(code.len().next_multiple_of(ALIGNMENT), 0);
        }
        // The benchmark firmware configures its engine by this name.
        let name = if self == Self::Fuel { "fuel" } else { "no-fuel" };
        sign_and_flash(
            firmware,
            bundle::write(&Manifest { name, modules: List::new(&modules), ..regular.manifest }, &code),
        )
    }

    /// Builds a bundle as `husk bundle build` does. Its modules are the guest and the calibration loop, in that order.
    pub(crate) fn bundle(self, board: &'static Board, guest: &[u8]) -> Result<Vec<u8>> {
        let path = std::path::absolute(Path::new("guest.wasm"))?;
        fs::write(&path, guest)?;
        let files = [PodFile { name: "pod.yaml".into(), text: POD.into() }];
        let images = ImageTable::new([("guest".into(), path)]);
        let built = build(board, "compute", &files, &images, &|_| self == Self::Native, &mut |_, _| {})?;
        ensure!(built.errors.is_empty() && built.rejected.is_empty(), "{:?} {:?}", built.errors, built.rejected);
        Ok(built.bundle)
    }

    fn rewrite(self, guest: &[u8]) -> Result<Vec<u8>> {
        Ok(if self == Self::HuskMeter { husk_meter::instrument(guest)? } else { guest.to_vec() })
    }

    /// Compiles with the settings of the library, which deliberately has no way to turn fuel off.
    fn compile(self, binary: &[u8]) -> Result<Vec<u8>> {
        let features = WasmFeatures::WASM2.difference(WasmFeatures::SIMD | WasmFeatures::GC_TYPES)
            | WasmFeatures::CUSTOM_PAGE_SIZES
            | WasmFeatures::EXTENDED_CONST
            | WasmFeatures::TAIL_CALL;
        let mut config = Config::new();
        config.concurrency_support(false).cranelift_opt_level(OptLevel::SpeedAndSize);
        config.generate_address_map(false).debug_symbols(false);
        config.wasm_features(WasmFeatures::all(), false).wasm_features(features, true);
        config.consume_fuel(self == Self::Fuel).signals_based_traps(false).memory_init_cow(false);
        config.memory_reservation(0).memory_guard_size(0).memory_reservation_for_growth(0);
        let engine = config.target("pulley32").and_then(|config| Engine::new(config));
        let mut code =
            engine.and_then(|engine| engine.precompile_module(binary)).map_err(|error| anyhow!("{error:#}"))?;
        husk_mcu_host::convert_for_firmware(&mut code)?;
        Ok(code)
    }
}

fn sign_and_flash(firmware: &[u8], mut bundle: Vec<u8>) -> Result<Vec<u8>> {
    let key = SigningKey::from_bytes(&KEY);
    let signature = key.sign(&bundle[..SIGNATURE.start]);
    bundle[SIGNATURE].copy_from_slice(&signature.to_bytes());
    husk_mcu_host::flash_image(firmware, key.verifying_key().as_bytes(), &bundle)
}
